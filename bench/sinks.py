"""Measures how many changed rows a second a sink sends to each kind of target.

    python -m bench.sinks [GROUPS]

A view has one group for each customer. Its sink is paused while every group changes, and the time
runs from RESUME until SHOW SINKS has counted the rows. A changed group counts as one row.
"""

import sys
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from confluent_kafka.admin import AdminClient, NewTopic

from alder.client import Connection
from bench.harness.alder import Alder
from bench.harness.broker import RESPONSE_S_MAX, broker

POLL_S: Final = 0.02
WAIT_S_MAX: Final = 300.0
_VIEW: Final = (
    "CREATE VIEW totals AS SELECT customer, region, sum(units) AS units, sum(price) AS due, "
    "max(_time) AS last FROM usage GROUP BY ALL"
)
_EVENTS: Final = (
    "SELECT 'customer-' || range AS customer, ['north', 'south'][range % 2 + 1] AS region, "
    "range % 97 + 1 AS units, (range % 1000 / 100)::DECIMAL(9, 2) AS price FROM range({})"
)


def main(groups: int = 200_000) -> None:
    """Prints one line for each target."""
    with tempfile.TemporaryDirectory() as scratch, broker(Path(scratch, "kafka")) as bootstrap:
        admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})
        compacted = NewTopic("bench-keyed", 3, 1, config={"cleanup.policy": "compact"})
        for created in admin.create_topics([compacted, NewTopic("bench-log", 1, 1)]).values():
            created.result(RESPONSE_S_MAX)
        topics, config = f"kafka://{bootstrap}/bench-", Path(scratch, "alder.toml")
        config.write_text(f'[aggregator]\nsink_topics = "{topics}*"\nexport_to = "{scratch}/out"\n')
        targets = {
            "topic, with a key": f"'{topics}keyed' KEY (customer)",
            "topic": f"'{topics}log'",
            "collection, with a key": "latest KEY (customer)",
            "collection": "changes",
            "folder": "'files/'",
        }
        alder = Alder(Path(scratch, "server"), arguments=["--config", str(config)])
        try:
            _measure(alder.memoising, targets, groups)
        finally:
            alder.stop()


def _measure(connection: Connection, targets: Mapping[str, str], groups: int) -> None:
    connection.execute(f"CREATE TABLE usage AS {_EVENTS.format(groups)}")
    connection.execute(_VIEW)
    for name, target in targets.items():
        connection.execute(f"CREATE SINK s INTO {target} AS FROM totals")
        _await_rows(connection, groups)
        connection.execute("ALTER SINK s PAUSE")
        connection.execute(f"INSERT INTO usage {_EVENTS.format(groups)}")
        begun = time.perf_counter()
        connection.execute("ALTER SINK s RESUME")
        _await_rows(connection, 3 * groups)
        print(f"{name}: {groups / (time.perf_counter() - begun):,.0f} rows/s", flush=True)
        connection.execute("DROP SINK s")


def _await_rows(connection: Connection, count: int) -> None:
    give_up_s = time.monotonic() + WAIT_S_MAX
    while (sink := connection.execute("SHOW SINKS").fetch_arrow_table().to_pylist()[0])[
        "rows"
    ] < count:
        if sink["error"] or time.monotonic() > give_up_s:
            raise RuntimeError(f"the sink is {sink['state']}: {sink['error']}")
        time.sleep(POLL_S)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
