"""The physical plan of a fragment: which operators run it, and why. Planning reads no data.

All operators give the same rows, so a plan only decides what a result costs. Some facts are known
only from the data, such as how many rows an index leaves. So an operator may pass the fragment on
to the next one. The last operator of a plan can run any fragment.

Leaves run these plans. Aggregators compute them too, so that EXPLAIN need not run a fragment.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum
from functools import lru_cache
from operator import attrgetter
from typing import Final

from alder.v1 import leaf_pb2, query_pb2

TOP_N_ROWS_MIN: Final = 1 << 15
"""Fewer rows are sorted in less time than the search for the first ones takes."""
LOOKUP_ROWS_MAX: Final = 1 << 15
"""For more rows of a shard's segments, starting DuckDB costs little beside reading them."""
FEW_ROWS_MAX: Final = 1 << 10
"""Up to this many candidates are fetched for conditions that no index of the search has decided."""
WHOLE_ROWS_MAX: Final = 1 << 15
"""Up to this many rows are handed over whole, because an index lookup would cost more."""
SEARCHED_ROWS_MIN: Final = 1 << 18
"""Up to this many rows are aggregated from cached columns, whatever an index would leave."""
SELECTIVE_SHARE: Final = 32
"""Reading 1/N of the rows costs less than a pass over all."""
TABLE_ROWS_MAX: Final = 1 << 20
"""A collection with up to this many rows may be handed over as a table, which DuckDB caches."""
PICKED_SHARE: Final = 512
"""Picking more than 1/N of the rows of such a table costs more than DuckDB's scan of all."""


class Operator(StrEnum):
    """The operators, with their names in EXPLAIN."""

    ESTIMATE = "estimate"
    SEARCH = "index search"
    USUAL_ROWS = "usual rows"
    TOP_N = "top-N"
    LOOKUP = "direct lookup"
    STORED_PARTIALS = "stored partials"
    KERNELS = "kernels"
    HANDOVER = "handover"
    ENGINE = "DuckDB"


@dataclass(frozen=True, slots=True)
class FragmentMode:
    """Which operators are allowed. They all give the same rows.

    ``memoise``: partials, and the results of conditions and expressions, are cached and reused.
    ``excluded_indexes`` are the kinds of index that are not used. ``hands_over``: the result may
    also be the rows that the fragment reads; the caller then runs the fragment over them.
    ``defers_builds``: someone waits for the result, so the kernels leave costly inputs to a build
    in the background. ``explains``: the leaf only reports which rollup it would use.
    ``hands_over_few``: like ``hands_over``, for the candidates of the index search.
    ``only_lookup``: if the fragment is no lookup, the caller has a better plan, and needs no rows.
    """

    memoise: bool = True
    kernels: bool = True
    point_lookup: bool = True
    excluded_indexes: frozenset[str] = frozenset()
    hands_over: bool = False
    defers_builds: bool = False
    explains: bool = False
    hands_over_few: bool = False
    only_lookup: bool = False

    @classmethod
    def of(
        cls, request: leaf_pb2.FragmentRequest | query_pb2.ExecuteRequest, hands_over: bool
    ) -> FragmentMode:
        """The mode for a user's query."""
        is_for_few = only_lookup = False
        if isinstance(request, leaf_pb2.FragmentRequest):
            is_for_few, only_lookup = request.hands_over_only_few, request.HasField("lookup")
        return cls(
            not request.no_memoised_partials,
            not request.no_code_kernels,
            not request.no_direct_lookup,
            frozenset(request.no_index_kinds),
            hands_over and not is_for_few,
            defers_builds=True,
            hands_over_few=hands_over,
            only_lookup=only_lookup,
        )


@dataclass(frozen=True, slots=True)
class Step:
    """An operator and the reason for it. A search or lookup reads at most ``rows_max`` rows."""

    operator: Operator
    reason: str
    rows_max: int = 0


_step: Final = lru_cache(64)(Step)
"""Most queries have the same few steps, and finding one costs less than creating it."""
_EQUAL: Final = frozenset({"=", "in"})
_OPERATOR: Final = attrgetter("operator")


@dataclass(frozen=True, slots=True)
class Statistics:
    """What is known about the shards of a fragment before anything is read.

    ``has_new_types``: a column may have values of a type that the aggregator did not know.
    ``is_joined``: the fragment also reads another collection's shards on this leaf.
    """

    rows: int
    has_stored_partials: bool = False
    has_new_types: bool = False
    is_joined: bool = False


def physical_plan(
    fragment: leaf_pb2.Fragment, statistics: Statistics, mode: FragmentMode
) -> list[Step]:
    """The operators for a fragment, in the order in which they run."""
    if fragment.HasField("estimate"):
        return [Step(Operator.ESTIMATE, "only the number of rows is needed")]
    if statistics.has_new_types:
        return [Step(Operator.ENGINE, "every row is checked for values of a new type")]
    if fragment.inputs or statistics.is_joined:
        return [Step(Operator.ENGINE, "the fragment joins tables")]
    last = _step(Operator.ENGINE, "runs any fragment over a scan")
    if mode.hands_over:
        last = _step(Operator.HANDOVER, "the aggregator is in this process and reads the scan")
    if fragment.HasField("selection"):
        return [*_for_selection(fragment, statistics.rows, mode), last]
    return [*_for_aggregation(fragment, statistics, mode), last]


def accepts_any_rows(fragment: leaf_pb2.Fragment) -> bool:
    """True for a LIMIT without ORDER BY: any rows that match are a correct result."""
    selection = fragment.selection
    return selection.HasField("limit") and not selection.orders


def counts_rows(fragment: leaf_pb2.Fragment) -> bool:
    """True if a fragment only counts the rows that meet its conditions."""
    calls = fragment.aggregation.aggregates
    counts = all(one.function == "count_star" and not one.HasField("filter") for one in calls)
    return bool(calls and counts and fragment.terms and not fragment.aggregation.keys)


def _search(fragment: leaf_pb2.Fragment, rows_max: int, mode: FragmentMode) -> list[Step]:
    if not (rows_max and mode.point_lookup) or _EQUAL.isdisjoint(map(_OPERATOR, fragment.terms)):
        return []
    return [_step(Operator.SEARCH, f"an equality may leave at most {rows_max} rows", rows_max)]


def _usual_rows(fragment: leaf_pb2.Fragment) -> list[Step]:
    if not fragment.HasField("usual") or fragment.key_filters:
        return []
    return [_step(Operator.USUAL_ROWS, "the few rows with values of rare types are read apart")]


def _for_selection(fragment: leaf_pb2.Fragment, rows: int, mode: FragmentMode) -> list[Step]:
    selection, rows_max, reason = fragment.selection, 0, "few rows may be left"
    is_top_n = selection.orders and selection.limit > 0 and rows >= TOP_N_ROWS_MIN
    if accepts_any_rows(fragment):
        rows_max, reason = LOOKUP_ROWS_MAX, "LIMIT accepts the first matches"
    elif not mode.hands_over:
        if is_top_n or fragment.terms or (rows <= LOOKUP_ROWS_MAX and not selection.orders):
            rows_max = LOOKUP_ROWS_MAX
    elif is_top_n or (fragment.terms and rows > WHOLE_ROWS_MAX):
        is_table = rows <= TABLE_ROWS_MAX and not (is_top_n or fragment.key_filters)
        rows_max = max(rows // PICKED_SHARE, 1) if is_table else LOOKUP_ROWS_MAX
    steps = _search(fragment, rows_max, mode)
    if (is_top_n or fragment.usual.terms) and not accepts_any_rows(fragment):
        steps += _usual_rows(fragment)
    if is_top_n:
        steps.append(_step(Operator.TOP_N, "ORDER BY with LIMIT needs only the first rows"))
    if rows_max and mode.point_lookup:
        steps.append(_step(Operator.LOOKUP, reason, rows_max))
    return steps


def _for_aggregation(
    fragment: leaf_pb2.Fragment, statistics: Statistics, mode: FragmentMode
) -> Iterator[Step]:
    if mode.point_lookup and counts_rows(fragment):
        yield Step(Operator.LOOKUP, "an index may have the count", LOOKUP_ROWS_MAX)
    aggregates = fragment.partial_aggregate or fragment.HasField("aggregation")
    if mode.memoise and aggregates and statistics.has_stored_partials and not fragment.key_filters:
        yield Step(Operator.STORED_PARTIALS, "the groups may follow from an accelerated view")
    if mode.defers_builds and statistics.rows > SEARCHED_ROWS_MIN and not fragment.key_filters:
        yield from _search(fragment, min(LOOKUP_ROWS_MAX, statistics.rows // SELECTIVE_SHARE), mode)
    yield from _usual_rows(fragment)
    if mode.kernels and fragment.HasField("aggregation") and not fragment.key_filters:
        yield Step(Operator.KERNELS, "the aggregates are counts, sums, averages or extremes")
