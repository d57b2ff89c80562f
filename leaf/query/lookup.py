"""A lookup: a fragment that an index search and a fetch answer, prepared once for all its values.

It selects or aggregates rows by conditions on stored values, of which one is an equality. A run
binds the values, and searches the segments and live tails of all shards (:mod:`leaf.query.search`).
If the rows turn out to be many, the operators run the fragment (:mod:`leaf.query.operators`).
"""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final, cast

import orjson

from alder.catalog.positions import PositionVector
from alder.v1 import leaf_pb2
from alder_common.fragments.physical_plan import FEW_ROWS_MAX, FragmentMode, Operator, counts_rows
from leaf.compiled import search_source as loop
from leaf.compiled.value_source import HITS
from leaf.engine.duckdb_pool import Cancellation
from leaf.query.few_groups import FewGroups
from leaf.query.found_columns import FoundColumns
from leaf.query.index_filter import BIRTHS, IndexScope
from leaf.query.lookup_result import SortKeys
from leaf.query.model import FragmentResult, FragmentTools
from leaf.query.prepared import PreparedFragment
from leaf.query.pruning import pruned
from leaf.query.search import (
    ROWS_MAX,
    Search,
    SearchPlan,
    TooMany,
    comparison_of,
    is_compiled,
    is_equality,
)
from leaf.query.search_inputs import parts_to_search
from leaf.query.shard_read import BRIEF_TAIL_ROWS, positions_of, visibility_of
from leaf.rows.row_ids import Streams, is_id, parse_ids
from leaf.scan.checks import Check, Comparison, IdCheck, ValueCheck
from leaf.scan.conditions import Condition, Scalar
from leaf.scan.row_values import ValueReader
from leaf.scan.unsupported import Unsupported
from leaf.segment.read_counts import ReadCounts
from leaf.snapshot.view import ShardView

_GROUPED_ROWS_MAX: Final = 1 << 12
_BY_ID: Final = Comparison("_birth", "in", ())
_FETCHED: Final = f"{Operator.LOOKUP}: few rows are left"


class Lookup:
    """Thread-safe. Raises Unsupported for a fragment that is no lookup."""

    def __init__(self, prepared: PreparedFragment) -> None:
        fragment, columns = prepared.fragment, prepared.columns
        self.columns: Final = columns
        self._terms, self._checks = prepared.terms, prepared.term_checks or []
        self._texts = [(*one.values_json,) for one in fragment.terms]
        checks = [_BY_ID if isinstance(one, IdCheck) else one for one in self._checks]
        compiled = [one for one in checks if isinstance(one, ValueCheck) and is_compiled(one)]
        if len(compiled) < len(fragment.terms) or not any(map(is_equality, compiled)):
            raise Unsupported
        is_selection = fragment.HasField("selection")
        self._groups = None if is_selection else FewGroups(fragment.aggregation, columns)
        names = self._groups.names if self._groups else fragment.selection.columns
        self._sort = SortKeys(fragment.selection, columns)
        self._keys = FoundColumns(columns, self._sort.names)
        self._selected = FoundColumns(columns, names)
        self._plan = SearchPlan(compiled, self._sort.first, counts=not (is_selection or names))
        self._is_by_id = _BY_ID in compiled

    def bind(self, texts: Sequence[tuple[str, ...]]) -> tuple[list[Condition], list[Check]]:
        """The conditions and checks for the JSON of each term's values. Raises Unsupported."""
        terms, checks = [*self._terms], [*self._checks]
        for at, own in enumerate(texts):
            if own != self._texts[at]:
                values = [one for one in map(orjson.loads, own) if one is not None]
                terms[at] = terms[at].with_values((*values,))
                checks[at] = self.columns.checks.one(terms[at])
        return terms, checks

    def run(
        self,
        views: Mapping[int, ShardView],
        cut: PositionVector | None,
        bound: tuple[Sequence[Condition], Sequence[Check]],
        limit: int | None,
        tools: FragmentTools,
        cancellation: Cancellation,
    ) -> FragmentResult:
        """Raises Unsupported, NeedsThread, and AlderError: CORRUPT, DEADLINE, OUT_OF_RANGE."""
        terms, checks = bound
        if limit == 0 or (self._is_by_id and len(views) > 1):
            raise Unsupported  # Each shard has its own row ids.
        values = [_values_of(one, views) for one in checks]
        order, columns = self._plan.order, self.columns
        fields, keyed, threads = columns.fields, columns.keyed, tools.threads
        reader = partial(ValueReader, tools.engine, fields, keyed, cancellation, threads=threads)
        enough = limit if order or not self._sort.names else None
        rows_max = _GROUPED_ROWS_MAX if self._groups else FEW_ROWS_MAX
        if not order:
            enough = min(enough or ROWS_MAX, rows_max + 1)
        with (
            ReadCounts(loader=lambda load, keys: reader().load(load, keys)) as counts,
            Search(self._plan, values, enough, cancellation) as search,
        ):
            streams: list[Streams] = []
            scans = []
            for number, view in views.items():
                scans.append(self._search_shard(search, number, view, cut, terms))
                streams += [view.streams] * (len(search.parts) - len(streams))
            run, hits = search.run, search.run[HITS]
            if run[loop.FOUND] > rows_max:
                raise TooMany
            if run[loop.FOUND] > 1 and self._sort.names and (run[loop.HAS_TIES] or not order):
                search.keep(self._sort.sorted(self._keys.table(search, streams, reader), limit))
            table = self._selected.table(search, streams, reader)
        if self._groups:
            table = self._groups.table(table, run[loop.FOUND] + run[loop.COUNTED])
        scans[0].pages_cached += run[HITS] - hits  # The fetch does not count by shard.
        for scan, view in zip(scans, views.values(), strict=True) if counts.read else ():
            scan.pages_read = counts.read_of(view.segments.scope_set)
        return FragmentResult(table, (*scans,))

    def _search_shard(
        self,
        search: Search,
        number: int,
        view: ShardView,
        cut: PositionVector | None,
        terms: Sequence[Condition],
    ) -> leaf_pb2.ShardScan:
        at, segments, run = visibility_of(view, cut), view.segments, search.run
        if segments.remote_bytes or at.tail_rows > BRIEF_TAIL_ROWS or not at.is_current:
            raise Unsupported  # Operators plan the requests, and scan on all cores.
        scope, hits = IndexScope(view.schema.fields, self.columns.keyed, view.streams), run[HITS]
        wanted, paths = pruned(segments, at.summary.filled, terms, scope)
        search.add(parts_to_search(at, wanted, self._plan.order), ROWS_MAX, at.of, at.derived)
        paths += [f"{BIRTHS}(_id)"] if self._is_by_id else self._plan.paths(run)
        searched = f"{Operator.SEARCH}: the most selective index has {run[loop.ESTIMATE]} rows"
        return leaf_pb2.ShardScan(
            shard=number,
            operators=[searched, _FETCHED],
            positions=positions_of(view),
            rows_total=at.summary.rows_max,
            rows_candidate=run[loop.CANDIDATES],
            rows_scanned=run[loop.SCANNED],
            segments_total=len(segments),
            segments_pruned=len(segments) - run[loop.PARTS_WITH_ROWS],
            access_paths=dict.fromkeys(paths),
            pages_cached=run[HITS] - hits,
            engine=leaf_pb2.FRAGMENT_ENGINE_DIRECT,
            quarantined=view.counters.quarantined,
        )


def _values_of(check: Check, views: Mapping[int, ShardView]) -> Sequence[Scalar]:
    if not isinstance(check, IdCheck):
        return comparison_of(cast(ValueCheck, check)).values
    (view,) = views.values()
    ids = [one for one in check.condition.values if isinstance(one, str) and is_id(one)]
    return parse_ids(ids, view.streams).tolist() or [-1]


def lookup_of(prepared: PreparedFragment, mode: FragmentMode, may_group: bool) -> Lookup | None:
    """The lookup that fragments share if they differ only in their values; None if it is none.

    Without ``may_group``, an aggregate other than a count is left to the operators.
    """
    fragment, columns = prepared.fragment, prepared.columns
    is_plain = not (fragment.inputs or fragment.key_filters or columns.watched or columns.unnests)
    selects = fragment.HasField("selection") and not mode.hands_over
    groups = fragment.HasField("aggregation") and mode.kernels and may_group
    if not (is_plain and (selects or groups or counts_rows(fragment)) and prepared.term_checks):
        return None
    is_other = fragment.HasField("estimate") or mode.explains or mode.excluded_indexes
    if is_other or prepared.is_large_lookup:
        return None
    shape = leaf_pb2.Fragment(selection=fragment.selection, aggregation=fragment.aggregation)
    shape.aggregation.ClearField("conditions")
    shape.aggregation.ClearField("top")
    shape.selection.ClearField("limit")
    terms = [(one.path, one.operator, len(one.values)) for one in prepared.terms]
    key = Lookup, shape.SerializeToString(), *terms
    if (found := columns.derived.get(key)) is None:
        try:
            found = Lookup(prepared)
        except Unsupported:
            found = False
        columns.derived.put(key, found)
    return cast(Lookup, found) or None
