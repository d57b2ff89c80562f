"""Within one process, the keys of a selective table narrow the scans of real leaves."""

import re
from collections.abc import Iterator
from dataclasses import replace

import duckdb
import pytest
from listening_server import ListeningServer, listening
from waiting import eventually

import alder
from aggregator.gather import stages
from aggregator.planning import join_order
from aggregator.planning.join_strategy import JoinLimits
from aggregator.service import AggregatorSettings
from alder.client import Connection
from alder_server.serve.standalone import StandaloneSettings
from leaf.settings import LeafSettings

EVENTS = 40_000
_KEYS = (
    "o, 'order ' || o AS code, DATE '2020-01-01' + o::INT AS day, "
    "TIMESTAMP '2020-01-01' + to_seconds(o) AS placed, (o - 7)::DOUBLE * {} AS weight"
)
TABLES = {
    "events": f"SELECT {_KEYS.format(1)}, i % 10 AS step "
    f"FROM (SELECT i, i // 10 AS o FROM range({EVENTS}) t(i))",
    "orders": f"SELECT {_KEYS.format(-1)}, o // 8 AS customer FROM range({EVENTS // 10}) t(o)",
    "watched": "SELECT o FROM range(5, 8) t(o)",
}


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ListeningServer]:
    root = tmp_path_factory.mktemp("joins")
    settings = StandaloneSettings(
        leaf=LeafSettings(seal_rows=2_000),
        aggregator=AggregatorSettings(joins=JoinLimits(keys_max=1_000)),
    )
    with (
        listening(root, auth=True, postgres=False, http=False, settings=settings) as server,
        server.connect() as admin,
    ):
        for name, sql in TABLES.items():
            file = root / f"{name}.parquet"
            duckdb.sql(sql).write_parquet(str(file))
            admin.create_collection(name, shards=1, source_urls=[f"file://{file}"])

        def is_loaded() -> bool:
            shards = [admin.status().shards(name)[0] for name in TABLES]
            sizes = [(one.rows, one.tail_rows < 2_000) for one in shards]
            return sizes == [(EVENTS, True), (EVENTS // 10, True), (3, True)]

        eventually(is_loaded, "sealed tables")
        yield server


@pytest.fixture
def admin(server: ListeningServer, monkeypatch: pytest.MonkeyPatch) -> Iterator[Connection]:
    costs = replace(join_order.SHARED_MEMORY, stage_rows=500)
    monkeypatch.setattr(join_order, "SHARED_MEMORY", costs)
    monkeypatch.setattr(stages, "SMALL_ROWS", 500)
    with server.connect() as connection:
        yield connection


def analyzed(admin: Connection, sql: str) -> str:
    """The report of EXPLAIN ANALYZE, after checking the result."""
    expected = admin.execute(sql, plan_class="gather").fetchall()
    assert admin.execute(sql).fetchall() == expected
    return "\n".join(line for (line,) in admin.execute(f"EXPLAIN ANALYZE {sql}").fetchall())


def events_read(report: str) -> int:
    return int(re.findall(rf"{EVENTS} rows in the cut, .*?(\d+) read;", report)[0])


@pytest.mark.parametrize("key", ["o", "code", "day", "placed", "weight"])
def test_keys_of_each_type_narrow_the_scan(admin: Connection, key: str) -> None:
    sql = f"SELECT count(*), sum(step) FROM events JOIN orders USING ({key}) WHERE customer = 0"
    report = analyzed(admin, sql)
    assert f"8 values of {key} in orders are sent as a filter on {key} of events" in report
    assert key not in {"o", "code"} or events_read(report) == 80


def test_a_short_list_narrows_but_a_whole_dimension_does_not(admin: Connection) -> None:
    sql = "SELECT count(*), sum(step) FROM events JOIN {} USING (o)"
    assert events_read(analyzed(admin, sql.format("watched"))) == 30
    assert "reduce:" not in analyzed(admin, sql.format("orders"))


def test_a_source_that_turns_out_large_is_abandoned(admin: Connection) -> None:
    sql = "SELECT count(*), sum(step) FROM events JOIN orders USING (o) WHERE customer % 9 > 0"
    assert "not a source of keys: orders has more than 1000 rows" in analyzed(admin, sql)


def test_an_accelerated_view_keeps_its_fragment(admin: Connection) -> None:
    admin.execute("CREATE VIEW steps AS SELECT o, count(*) AS n FROM events GROUP BY o")
    sql = "SELECT sum(n) FROM steps JOIN orders USING (o) WHERE customer = 0"
    assert "filter on o of events" in analyzed(admin, sql)
    admin.execute("ALTER VIEW steps SET (accelerate = true)")
    assert "filter on o of events" not in analyzed(admin, sql)


def test_no_failure_reveals_the_key_of_a_hidden_row(
    server: ListeningServer, admin: Connection
) -> None:
    """The reader's condition fails for the order 3, which the view hides, or for no stored one."""
    admin.execute(
        "CREATE VIEW v_few AS SELECT o FROM orders WHERE o < 9 QUALIFY o = max(o) OVER ()"
    )
    for name in ("v_few", "events"):
        admin.access.grant("reader", ["query"], on=name)
    sql = (
        "SELECT count(*) FROM v_few JOIN events e USING (o) "
        "WHERE CASE WHEN e.o = {} THEN e.code::INT > 0 ELSE true END"
    )
    with server.connect(token=admin.access.create_token("r", roles=["reader"]).secret) as reader:
        reader.execute("SET join_strategy = reduce")
        assert reader.execute(sql.format(-1)).fetchall() == [(10,)]
        outcomes = []
        for key in (3, 30):
            try:
                outcomes.append(reader.execute(sql.format(key)).fetchall())
            except alder.Error as error:
                outcomes.append(error.reason)
    assert outcomes[0] == outcomes[1]


def test_a_table_is_narrowed_earlier_if_its_rows_are_costly(
    admin: Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    costs = replace(join_order.SHARED_MEMORY, stage_rows=EVENTS)
    monkeypatch.setattr(join_order, "SHARED_MEMORY", costs)
    sql = "SELECT e.{} FROM events e JOIN orders USING (o) WHERE customer = 0 ORDER BY 1"
    assert "reduce:" not in analyzed(admin, sql.format("step"))
    assert events_read(analyzed(admin, sql.format("_doc"))) == 80
