"""Each command runs with the privileges listed here, and is refused if any of them is missing."""

import importlib
import pkgutil
from collections.abc import Iterable, Iterator

import pytest
from aggregator_model import Cluster

from aggregator import commands
from aggregator.commands.parts import Parts
from aggregator.commands.registry import command_of
from aggregator.service import AggregatorSettings
from alder.auth.model import Grant, Identity, Right
from alder.errors import AlderError, Reason
from alder_common.rpc.caller import IDENTITY

NEEDS = {
    "SHOW TABLES": "",
    "SHOW VIEWS": "",
    "SHOW SAVED QUERIES": "",
    "SHOW QUERIES": "",
    "CANCEL 'x'": "",
    "DESCRIBE EV": "query:ev",
    "SHOW CREATE VIEW v@1": "define:v",
    "EXPLAIN FROM ev": "query:ev",
    "DIFF (FROM ev, range(1)) BETWEEN POSITION 'log/0:0' AND 'log/0:1'": "query:ev",
    # It was published without authentication, so it lends no privileges.
    "EXECUTE q": "query:q query:ev",
    "CREATE VIEW a AS FROM ev": "define:a query:ev",
    "CREATE QUERY b AS FROM ev": "define:b query:ev",
    "ALTER VIEW V SET (accelerate = false)": "define:v",
    "CREATE SNAPSHOT s OF v": "define:v define:ev",
    "DROP SNAPSHOT s": "",
    "SHOW SNAPSHOTS": "",
    "CREATE SINK s INTO t AS FROM ev": "define:s append:t query:ev define:ev",
    "ALTER SINK s PAUSE": "define:s",
    "SHOW SINKS": "",
    "ALTER VIEW V SET (retain = '1 year')": "define:v",
    "CREATE ALERT a WEBHOOK 'http://127.0.0.1:1' AS FROM ev": "define:a query:ev",
    "DROP ALERT a": "define:a",
    "SHOW ALERTS": "",
    "SHOW ALERT HISTORY": "",
    "TEST ALERT KEY (missing) AS FROM ev": "query:ev",
    "REFRESH MATERIALIZED VIEW v": "define:v",
    "ALTER TABLE ev ADD IF NOT EXISTS n int": "define:ev query:ev",
    "ALTER TABLE ev SET (index = 'n=auto')": "define:ev",
    "DROP VIEW a": "define:a",
    "ALTER COLLECTION ev SET REPLICAS 1": "operate:ev",
    "INSERT INTO ev (n) FROM v LIMIT 0": "append:ev query:v query:ev",
    "CREATE TABLE IF NOT EXISTS ev AS SELECT 1": "define:ev append:ev",
    "UPDATE ev SET n = 2 WHERE n = 0": "delete:ev append:ev query:ev",
    "DELETE FROM ev WHERE n = 0": "delete:ev append:ev query:ev",
    "EXPLAIN DELETE FROM ev": "delete:ev append:ev query:ev",
    "ERASE FROM b WHERE n = 0": "delete:b operate:b query:b",
    "SHOW ERASURES": "",
    "CREATE INDEX ON ev (n)": "define:ev",
    "ALTER TABLE ev RENAME TO c": "define:ev query:ev define:c",
    "COPY ev TO 'ev.parquet'": "operate:*",
    "CHECK INDEX b": "operate:b query:b",
    "SHOW QUARANTINED STATEMENTS": "operate:*",
    "RELEASE 'x'": "operate:*",
}


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    settings = AggregatorSettings(catalog_wait_s=0.0, webhook_hosts="http://127.0.0.1:1")
    made = Cluster({"ev": [{"n": 1}]}, settings=settings)
    made.ask("CREATE VIEW v AS FROM ev")
    made.ask("CREATE QUERY q AS FROM ev")
    yield made
    made.close()


async def outcome(cluster: Cluster, sql: str, grants: Iterable[Grant]) -> object:
    before = IDENTITY.set(Identity("ana", frozenset(grants)))
    try:
        return await cluster.aggregate(sql)
    except AlderError as error:
        return error.reason
    finally:
        IDENTITY.reset(before)


def test_every_command_is_listed() -> None:
    found = pkgutil.walk_packages(commands.__path__, f"{commands.__name__}.")
    things = (one for each in found for one in vars(importlib.import_module(each.name)).values())
    kinds = {one for one in things if isinstance(one, type) and hasattr(one, "always_runs")}
    # Parts has no SQL form. Its privileges are tested in tests/integration/answers/test_parts.py.
    assert {Parts, *(type(command_of(sql)) for sql in NEEDS)} == kinds


@pytest.mark.parametrize("sql", NEEDS)
def test_a_command_needs_exactly_its_listed_privileges(cluster: Cluster, sql: str) -> None:
    pairs = (one.split(":") for one in NEEDS[sql].split())
    needed = {Grant(Right(right), name) for right, name in pairs}
    for lacking in needed:
        useless = {Grant(right, lacking.pattern) for right in Right}
        useless |= {Grant(lacking.right, name) for name in ("other", "EV", "V")}
        assert (
            cluster.run(outcome(cluster, sql, (needed | useless) - {lacking})) is Reason.FORBIDDEN
        )
    assert cluster.run(outcome(cluster, sql, needed)) is not Reason.FORBIDDEN


@pytest.mark.parametrize(
    ("what", "name"), [("TABLES", "ev"), ("VIEWS", "v"), ("SAVED QUERIES", "q")]
)
def test_lists_show_only_names_that_the_caller_has_a_privilege_on(
    cluster: Cluster, what: str, name: str
) -> None:
    assert cluster.run(outcome(cluster, f"SHOW {what}", [Grant(Right.QUERY, "other")])) == []
    [row] = cluster.run(outcome(cluster, f"SHOW {what}", [Grant(Right.APPEND, name)]))
    assert row[0] == name
