"""Typed tables in a server of this process and in DuckDB, and counters for the work of a scan.

The tables are small, so the limits that separate few rows from many are lowered.
"""

import re
from collections import Counter
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import partial

import duckdb
import pytest
from listening_server import listening
from waiting import eventually

from aggregator.planning import join_order
from alder_server.serve.standalone import StandaloneSettings
from leaf.calls import fragment
from leaf.scan.batches import Batch
from leaf.segment.columns import ColumnPages
from leaf.settings import LeafSettings
from tailer.settings import TailerSettings

ROWS = 100_000
SEAL_ROWS = 40_000
BATCH_ROWS = 16_384
_TABLES = {
    "events": f"""
        SELECT i AS id, i // 10 AS owner, (hash(i) % 100)::BIGINT - 50 AS small,
          (hash(i, 1) >> 1)::BIGINT - {1 << 62} AS large,
          CASE WHEN i BETWEEN 20000 AND 45000 OR i % 7 = 0 THEN NULL ELSE i % 1000 END AS gaps,
          CASE i % 5000 WHEN 1 THEN 'NaN'::DOUBLE WHEN 2 THEN 'inf'::DOUBLE WHEN 3 THEN NULL
            WHEN 4 THEN -0.0::DOUBLE ELSE (hash(i, 2) % 4000)::DOUBLE / 4 - 500 END AS odd,
          (hash(i, 3) % 100000)::DOUBLE / 8 AS price,
          (nullif((hash(i, 7) % 20000)::BIGINT - 9000, 5) / 100)::DECIMAL(12, 2) AS cents,
          TIMESTAMP '2026-01-01' + to_seconds(60 * i + (hash(i, 4) % 600)::BIGINT) AS seen,
          DATE '2026-01-01' + (i // 1440)::INT AS day,
          nullif(['get', 'put', 'löschen', '', 'none'][1 + (hash(i, 5) % 5)::INT], 'none') AS kind,
          CASE WHEN i % 11 > 0 THEN '/page/' || hash(i, 6) % 6000 END AS page,
          CASE WHEN i % 13 > 0 THEN 'note ' || md5(i::VARCHAR) END AS note,
          CASE WHEN i < {SEAL_ROWS} THEN 'x' || i % 9 ELSE 'x' || i END AS drifting,
          nullif(i % 3, 2) = 1 AS flag,
          list_filter(['a', 'b', 'c'], lambda t: hash(i, t) % 3 = 0) AS tags,
          {{'city': 'c' || i % 30, 'floor': i % 12}} AS place
        FROM range({ROWS}) t(i)""",
    "owners": f"""
        SELECT i AS owner, 'owner ' || i AS name, i % 500 AS team, '/page/' || i AS home
        FROM range({ROWS // 10}) t(i)""",
}
_LOWERED = {
    "leaf.query.handover.TABLE_ROWS_MAX": 0,
    "alder_common.fragments.physical_plan.TABLE_ROWS_MAX": 0,
    "leaf.query.shard_filter.LARGE_ROWS_MIN": 0,
    "leaf.query.shard_filter.COSTLY_S": 0,
    "leaf.scan.row_values.PARALLEL_ROWS_MIN": 0,
    "leaf.kernels.partials.BATCH_ROWS": BATCH_ROWS,
    "alder_common.sql.integer_ranges.ROWS_MIN": 100,
    "alder_common.fragments.physical_plan.WHOLE_ROWS_MAX": 0,
    "alder_common.fragments.physical_plan.LOOKUP_ROWS_MAX": 256,
    "leaf.query.kernel_choice.BUILT_ROWS_MAX": 0,
    "alder_common.fragments.physical_plan.TOP_N_ROWS_MIN": 0,
    "leaf.query.scan.INLINE_ROWS_MAX": 100,
    "leaf.scan.row_filter._SAVED_BYTES_MIN": 0,
    "leaf.scan.checks.SPAN_ROWS_MAX": BATCH_ROWS,
    "leaf.scan.batches.SPAN_ROWS_MAX": BATCH_ROWS,
    "leaf.segment.columns.SPAN_ROWS_MAX": BATCH_ROWS,
    "leaf.kernels.filters._ZONED_ROWS_MIN": 0,
    "leaf.kernels.grouping._TRIMMED_ROWS_MIN": 0,
    "aggregator.gather.some_groups.ROWS_MIN": 0,
    "aggregator.gather.stages.SMALL_ROWS": 500,
    "aggregator.planning.join_order.SHARED_MEMORY": replace(
        join_order.SHARED_MEMORY, stage_rows=2000
    ),
}


@contextmanager
def lowered_limits():
    """Makes every collection count as large."""
    with pytest.MonkeyPatch.context() as patch:
        for name, value in _LOWERED.items():
            patch.setattr(name, value)
        yield


def reference():
    """The tables in DuckDB."""
    engine = duckdb.connect()
    for name, sql in _TABLES.items():
        engine.execute(f"CREATE TABLE {name} AS {sql}")
    return engine


@contextmanager
def serving(root, **leaf):
    """A connection to a server with the tables, which are loaded unless ``root`` has them.

    The events are in two segments and the live tail. Partials are not cached.
    """
    settings = StandaloneSettings(
        LeafSettings(seal_rows=SEAL_ROWS, merge_factor=0, seal_age_s=3600.0, **leaf),
        TailerSettings(discovery_interval_s=0.1, discovery_settle_s=0.01),
    )
    is_new = not (root / "data").exists()
    with (
        listening(root, postgres=False, http=False, settings=settings) as server,
        server.connect() as connection,
    ):
        if is_new:
            _load(connection, root)
        connection.execute("SET memoise_partials = false")
        eventually(lambda: _rows(connection) == (ROWS, ROWS // 10), "all rows")
        yield connection


def _rows(connection):
    sql = "SELECT count(*), (SELECT count(*) FROM owners) FROM events"
    return connection.execute(sql).fetchone()


def _load(connection, root):
    """Adds one file for each segment, and a last one for the live tail."""
    for name in _TABLES:
        connection.create_collection(name, shards=1, source_urls=[f"file://{root}/{name}*.parquet"])

    def add(engine, name, begin):
        unfinished = root / "unfinished"
        engine.table(name).limit(SEAL_ROWS, begin).write_parquet(str(unfinished))
        unfinished.rename(root / f"{name}{begin}.parquet")

    def has_sealed(rows):
        [shard] = connection.status().shards("events")
        return shard.rows - shard.tail_rows == rows

    with reference() as engine:
        add(engine, "owners", 0)
        for begin in range(0, ROWS, SEAL_ROWS):
            eventually(partial(has_sealed, begin), "sealing")
            add(engine, "events", begin)


@dataclass
class Work:
    """By path: the stored pages that were decoded, and the values that were given to DuckDB."""

    pages: Counter = field(default_factory=Counter)
    values: Counter = field(default_factory=Counter)
    results: list = field(default_factory=list)

    @property
    def scans(self):
        every = (one.final_scans() if one.final_scans else one.scans for one in self.results)
        return [scan for scans in every for scan in scans]


@contextmanager
def counting():
    """Counts the work of the leaves of this process."""
    work, pages, values = Work(), [], []
    decoded, column, run = ColumnPages._decoded, Batch.column, fragment.run_fragment

    def counted_pages(self, name, numbers):
        pages.append((name, len(numbers)))
        return decoded(self, name, numbers)

    def counted_values(self, name, kind):
        values.append((name, len(self)))
        return column(self, name, kind)

    def recorded(*arguments):
        work.results.append(run(*arguments))
        return work.results[-1]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ColumnPages, "_decoded", counted_pages)
        patch.setattr(Batch, "column", counted_values)
        patch.setattr(fragment, "run_fragment", recorded)
        yield work
    for calls, counter in ((pages, work.pages), (values, work.values)):
        for name, count in calls:
            counter[re.sub(r"^.*:", "", name)] += count
