"""An alert does not fire on the partial total of a table whose first snapshot is being loaded."""

import asyncio
import threading
from contextlib import contextmanager

import deltalake
import pyarrow as pa
import pytest
from listening_server import listening
from source_database import source_database
from waiting import eventually
from webhook_receiver import receiving, rows, shown

import alder
from aggregator.alerts import worker
from aggregator.service import AggregatorSettings
from alder_server.serve.standalone import StandaloneSettings
from tailer.sources.connector import ConnectorLog

ROWS = 200_000
"""So many that a snapshot needs several appends."""


@contextmanager
def postgres_table(_folder):
    """Yields the URL of a table, and a function that adds a row to it."""
    with source_database() as pg:
        pg.sql("CREATE TABLE t (id int PRIMARY KEY)")
        pg.sql(f"INSERT INTO t SELECT generate_series(1, {ROWS})")
        yield pg.url("t"), lambda: pg.sql("INSERT INTO t VALUES (0)")


@contextmanager
def delta_table(folder):
    def append(ids):
        deltalake.write_deltalake(folder, pa.table({"id": ids}), mode="append")

    append(range(1, ROWS + 1))
    yield f"file://{folder}?format=delta", lambda: append([0])


@pytest.fixture
def load_may_continue(monkeypatch):
    """Connectors stop after their first records, until this event is set."""
    event, append = threading.Event(), ConnectorLog.append

    async def append_and_wait(self, records, state):
        end = await append(self, records, state)
        while records and not event.is_set():  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        return end

    monkeypatch.setattr(ConnectorLog, "append", append_and_wait)
    return event


@pytest.mark.parametrize("make_table", [postgres_table, delta_table])
def test_an_alert_waits_for_all_rows(make_table, load_may_continue, tmp_path, monkeypatch):
    monkeypatch.setattr(worker, "RETRY_S_MAX", 0.2)
    (tmp_path / "server").mkdir()
    with receiving() as hooks, make_table(tmp_path / "table") as (url, add_row):
        settings = StandaloneSettings(aggregator=AggregatorSettings(webhook_hosts=hooks.url))
        with listening(tmp_path / "server", settings=settings) as server, server.connect() as db:
            db.create_collection("t", source_urls=[url], shards=2)
            inbox = hooks.create(db, "a", f"AS SELECT count(*) AS n FROM t HAVING n <> {ROWS}")
            loaded = eventually(lambda: db.log_end("t").positions["t"]["log", 0], "some rows")
            assert loaded < ROWS
            # The alert has as much time to see these rows as the query.
            with pytest.raises(alder.OperationalError, match="has not loaded all rows"):
                db.execute("SELECT count(*) FROM t", timeout_s=3)
            assert not inbox.attempts()

            load_may_continue.set()
            eventually(lambda: shown(db, "a")["state"] == "ok", "a result for the whole table")
            add_row()
            first = inbox.next()
            assert (first["type"], rows(first)) == ("alert.fired", [{"n": ROWS + 1}])
