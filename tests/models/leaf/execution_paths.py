"""Compares the ways in which a leaf may run the same fragment.

The rows that meet a predicate are counted by a DuckDB scan, and then by every other execution path:
a scan narrowed by indexes, cached partials, kernels on dictionary codes, and point lookup. All of
them read the shard as queries do, including its live tail, its deleted rows and its caches.
"""

from collections.abc import Iterator
from typing import Final

import pyarrow.compute as pc

from alder.v1 import leaf_pb2
from alder_common.fragments.physical_plan import FragmentMode
from leaf.engine.duckdb_pool import Cancellation
from leaf.query.executor import run_fragment
from leaf.query.model import FragmentResult, FragmentTools
from leaf.snapshot.view import ShardView
from leaf.verify.predicates import Predicate

NARROWED: Final = "narrowed scan"
PARTIALS: Final = "partials"
KERNELS: Final = "kernels"
DIRECT: Final = "direct lookup"
_COUNT: Final = "n"
_SCAN: Final = FragmentMode(memoise=False, kernels=False, point_lookup=False)
_MEMOISED: Final = FragmentMode(memoise=True, kernels=False, point_lookup=False)
_DIRECTLY: Final = FragmentMode(memoise=False, kernels=False, point_lookup=True)
_BY_KERNELS: Final = FragmentMode(memoise=False, kernels=True, point_lookup=False)


def count_by_every_path(
    view: ShardView,
    keyed: bool,
    binding: leaf_pb2.ColumnBinding,
    predicate: Predicate,
    tools: FragmentTools,
    cancellation: Cancellation,
) -> Iterator[tuple[str, int, int]]:
    """Counts the rows that match a predicate, once by each execution path that supports it.

    For each execution path, yields its name, its count, and the expected count from a full scan.
    Raises AlderError: CORRUPT, LIMIT, DEADLINE.
    """
    fragment = _count_fragment(binding, predicate)

    def run(asked: leaf_pb2.Fragment, mode: FragmentMode) -> FragmentResult:
        return run_fragment({0: view}, asked, None, keyed, tools, cancellation, mode)

    def counted(result: FragmentResult) -> int:
        # The exported state of a count is the count itself, so the states can be summed.
        return pc.sum(result.table.column(_COUNT)).as_py() or 0

    plain = leaf_pb2.Fragment()
    plain.CopyFrom(fragment)
    plain.ClearField("terms")
    expected = counted(run(plain, _SCAN))
    narrowed = run(fragment, _SCAN)
    if narrowed.scans[0].access_paths:
        yield NARROWED, counted(narrowed), expected
    run(fragment, _MEMOISED)
    from_memory = run(fragment, _MEMOISED)
    if from_memory.scans[0].partials_hits:
        yield PARTIALS, counted(from_memory), expected
    by_kernels = run(fragment, _BY_KERNELS)
    if by_kernels.scans[0].engine == leaf_pb2.FRAGMENT_ENGINE_KERNELS:
        yield KERNELS, counted(by_kernels), expected
    directly = run(fragment, _DIRECTLY)
    if directly.scans[0].engine == leaf_pb2.FRAGMENT_ENGINE_DIRECT:
        yield DIRECT, counted(directly), expected


def _count_fragment(binding: leaf_pb2.ColumnBinding, predicate: Predicate) -> leaf_pb2.Fragment:
    condition = leaf_pb2.RowCondition(
        value=leaf_pb2.RowValue(columns=[binding.name], sql=predicate.sql),
        terms=[predicate.term] if predicate.exact else [],
    )
    return leaf_pb2.Fragment(
        sql=f"SELECT count_star() EXPORT_STATE AS {_COUNT} FROM rows WHERE {predicate.sql}",
        columns=[binding],
        terms=[predicate.term],
        terms_exact=predicate.exact,
        partial_aggregate=True,
        aggregation=leaf_pb2.Aggregation(
            aggregates=[leaf_pb2.AggregateCall(name=_COUNT, function="count_star")],
            conditions=[condition],
        ),
    )
