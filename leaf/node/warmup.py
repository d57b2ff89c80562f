"""Runs a query over dummy rows when a leaf starts, so that the first real query is not slow.

The first query of a process takes tens of milliseconds more: DuckDB opens a connection and loads
its catalog of functions, and libraries import modules only when they need them.
"""

from collections.abc import Generator
from typing import Final

import pyarrow as pa

from alder.catalog.positions import PositionVector
from alder.v1 import leaf_pb2
from alder_common.catalog.schema import Schema
from alder_common.fragments.physical_plan import FragmentMode
from leaf.engine.duckdb_pool import Cancellation
from leaf.engine.projection import TABLE
from leaf.format.keyspace import Counters
from leaf.query.executor import run_fragment
from leaf.query.model import FragmentResult, FragmentTools
from leaf.query.shard_filter import LARGE_ROWS_MIN
from leaf.rollups.syntax import parse_grouping
from leaf.rows.pushed_rows import column_type
from leaf.rows.row_ids import Streams
from leaf.rows.tombstones import Tombstones
from leaf.segment.segment_list import Segments
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.view import ShardView

_COLUMNS: Final = {
    "_birth": [0, 1],
    "_time": [0, 1],
    "string:key": ["one", None],
    "int:number": [1, 2],
}
_MODES: Final = (FragmentMode(), FragmentMode(memoise=False, kernels=False))


class _NoRows:
    """An empty RowStream."""

    schema: Final = pa.schema([("p0", pa.int64())])
    rows_max: Final = 0

    def batches(self) -> Generator[pa.RecordBatch]:
        yield from ()

    def interrupt(self) -> None:
        pass


def warm_up(tools: FragmentTools) -> list[FragmentResult]:
    """Runs a small aggregation twice: with Alder's own kernels, and with DuckDB.

    Returns both results. Also opens a connection for streams, and the parser that rollups use.
    """
    parse_grouping(_fragment())
    tools.engine.run(
        _NoRows(), f"SELECT * FROM {TABLE}", "SELECT count(*) FROM rows", Cancellation()
    )
    table = pa.table({name: pa.array(c, column_type(name)) for name, c in _COLUMNS.items()})
    view = ShardView(
        streams=Streams([("rehearsal", 0)]),
        positions=PositionVector({("rehearsal", 0): table.num_rows}),
        segments=Segments(),
        tail=(MemtableChunk(0, table),),
        tombstones=Tombstones(),
        schema=Schema().with_columns(["string:key", "int:number"]),
        counters=Counters(),
    )
    return [
        run_fragment({0: view}, _fragment(), None, False, tools, Cancellation(), mode)
        for mode in _MODES
    ]


def is_large(view: ShardView) -> bool:
    """True if a shard has so many rows that a process should spend memory to read it faster."""
    return view.rows_stored >= LARGE_ROWS_MIN


def _fragment() -> leaf_pb2.Fragment:
    key = leaf_pb2.ColumnBinding(name="k", path="key", sql_type="VARCHAR", types=["string"])
    number = leaf_pb2.ColumnBinding(name="n", path="number", sql_type="BIGINT", types=["int"])
    condition, plain = "(k = 'one')", leaf_pb2.RowValue(columns=["n"])
    aggregation = leaf_pb2.Aggregation(
        keys=[
            leaf_pb2.GroupKey(
                name="g", value=leaf_pb2.RowValue(columns=["n"], sql="hour(make_timestamp(n))")
            )
        ],
        aggregates=[
            leaf_pb2.AggregateCall(name="rows", function="count_star"),
            leaf_pb2.AggregateCall(name="least", function="min", argument=plain),
            leaf_pb2.AggregateCall(name="total", function="sum", argument=plain),
        ],
        conditions=[
            leaf_pb2.RowCondition(value=leaf_pb2.RowValue(columns=["k"], sql=condition)),
        ],
    )
    return leaf_pb2.Fragment(
        sql="SELECT hour(make_timestamp(n)) AS g, count_star() EXPORT_STATE AS rows, "
        "min(n) EXPORT_STATE AS least, sum(n) EXPORT_STATE AS total "
        f"FROM rows WHERE {condition} GROUP BY 1",
        columns=[key, number],
        partial_aggregate=True,
        aggregation=aggregation,
    )
