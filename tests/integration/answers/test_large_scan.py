"""A streamed scan of batches of full size, over a column with a large dictionary.

Before version 25, pyarrow crashed when it exported the string views of such a scan.
"""

import duckdb
import pyarrow as pa
import pytest
from listening_server import listening
from waiting import eventually

from alder_server.serve.standalone import StandaloneSettings
from leaf.scan.batches import Batch
from leaf.settings import LeafSettings
from tailer.settings import TailerSettings

ROWS = 330_000
STRINGS = 5_000


@pytest.mark.quick
def test_many_distinct_short_strings_are_streamed(tmp_path, monkeypatch):
    streamed, column = [], Batch.column

    def counted(self, name, kind):
        if kind == pa.string_view():
            streamed.append(len(self))
        return column(self, name, kind)

    def is_sealed():
        shards = connection.status().shards("events")
        return sum(shard.rows - shard.tail_rows for shard in shards) == ROWS

    monkeypatch.setattr("leaf.query.handover.TABLE_ROWS_MAX", 0)
    monkeypatch.setattr(Batch, "column", counted)
    settings = StandaloneSettings(
        LeafSettings(seal_rows=ROWS, merge_factor=0), TailerSettings(discovery_settle_s=0.01)
    )
    file = tmp_path / "events.parquet"
    sql = "SELECT sum(hash(name || n)) FROM events"
    with duckdb.connect() as truth:
        rows = f"SELECT i AS n, 'u' || i % {STRINGS} AS name FROM range({ROWS}) t(i)"
        truth.execute(f"CREATE TABLE events AS {rows}").table("events").write_parquet(str(file))
        expected = truth.sql(sql).fetchall()
    with (
        listening(tmp_path, postgres=False, http=False, settings=settings) as server,
        server.connect() as connection,
    ):
        connection.create_collection("events", shards=1, source_urls=[f"file://{file}"])
        eventually(is_sealed, "sealing")
        assert connection.execute(sql).fetchall() == expected
    assert sum(streamed) == ROWS
