"""A lookup: a fragment that an index search and a fetch answer, prepared once for all its values.

It selects or aggregates rows by conditions on stored values. A selection needs an equality among
them. A run binds the values, and searches the segments and live tails of all shards
(:mod:`leaf.query.search`). If the rows turn out to be many, the operators run the fragment
(:mod:`leaf.query.operators`). They also run a large aggregate whose values are repeated, because
they can reuse its partials.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import compress
from typing import Final, cast

import orjson
import pyarrow as pa

from alder.catalog.positions import PositionVector
from alder.v1 import leaf_pb2
from alder_common.arrays.buffers import integer_array
from alder_common.fragments.physical_plan import FEW_ROWS_MAX, FragmentMode, Operator, counts_rows
from leaf.compiled import search_source as loop
from leaf.compiled.value_source import HITS
from leaf.engine.duckdb_pool import Cancellation
from leaf.query.few_rows import HANDED_ROWS_MAX, UNSEARCHED_ROWS_MAX
from leaf.query.found_columns import FoundColumns, SortKeys
from leaf.query.index_filter import BIRTHS, IndexScope
from leaf.query.model import FragmentResult, FragmentTools
from leaf.query.prepared import PreparedFragment
from leaf.query.pruning import pruned
from leaf.query.search import (
    GROUPED_ROWS_MAX,
    ROWS_MAX,
    VALUES_MAX,
    Search,
    SearchPlan,
    TooMany,
    comparison_of,
    is_equality,
)
from leaf.query.search_groups import SearchGroups
from leaf.query.search_inputs import parts_to_search
from leaf.query.shard_read import BRIEF_TAIL_ROWS, positions_of, visibility_of
from leaf.rows.row_ids import Streams, is_id, parse_ids
from leaf.scan.checks import Comparison, IdCheck, ValueCheck
from leaf.scan.conditions import Condition, Scalar
from leaf.scan.row_values import ValueReader
from leaf.scan.unsupported import Unsupported
from leaf.segment.read_counts import ReadCounts
from leaf.snapshot.view import ShardView

_Searched = ValueCheck | IdCheck
_WINDOW_ROWS_MAX: Final = GROUPED_ROWS_MAX // 4
"""The kernels refresh a larger range from its edges in less time. With a key they must also
subtract the replaced rows, so the limit is four times as high."""
_SPARE_OBJECTS_MAX: Final = 64
"""For more candidates the operators pay, because they build only the objects within a LIMIT."""
_SEARCHED_SEGMENTS_MAX: Final = 16
"""The loop tries a value in so many open segments faster than their summaries exclude it."""
_BY_ID: Final = Comparison("_birth", "in", ())
_FETCHED: Final = f"{Operator.LOOKUP}: few rows are left"
_GROUPED: Final = f"{Operator.LOOKUP}: the search aggregates its rows in one pass"
_HANDED: Final = f"{Operator.HANDOVER}: the fragment runs over a copy of the candidates"
_DIRECT, _DUCKDB = leaf_pb2.FRAGMENT_ENGINE_DIRECT, leaf_pb2.FRAGMENT_ENGINE_DUCKDB


class Lookup:
    """Thread-safe. Raises Unsupported for a fragment that is no such lookup.

    If it ``hands_over``, its result is the fragment's input: the rows that pass the simple
    conditions. The caller runs the fragment's SQL over them.
    """

    def __init__(self, prepared: PreparedFragment, hands_over: bool) -> None:
        fragment, columns = prepared.fragment, prepared.columns
        self.columns: Final = columns
        self.hands_over: Final = hands_over
        self.is_for_new_values: Final = hands_over and not fragment.HasField("selection")
        self._terms = _searched_terms(prepared)
        checks = [_BY_ID if isinstance(one, IdCheck) else one for _, _, one in self._terms.values()]
        has_all = len(checks) == len(fragment.terms)
        decides = has_all and fragment.terms_exact
        aggregates = not (hands_over or fragment.HasField("selection"))
        counts = aggregates and counts_rows(fragment)
        groups = SearchGroups(fragment, columns) if aggregates and not counts else None
        if not ((groups or any(map(is_equality, checks))) and (hands_over or decides)):
            raise Unsupported
        self._rows_max, self._candidates_max = FEW_ROWS_MAX, ROWS_MAX
        if groups and any(map(is_equality, checks)):
            self._candidates_max = GROUPED_ROWS_MAX
        elif groups:
            self._candidates_max = _WINDOW_ROWS_MAX * (4 if columns.keyed else 1)
        self._counts = [call.name for call in fragment.aggregation.aggregates] if counts else []
        self._last_step = _HANDED if hands_over else _GROUPED if groups else _FETCHED
        selection = leaf_pb2.Selection() if hands_over else fragment.selection
        names: Sequence[str] = selection.columns
        if hands_over:
            names = [*columns.by_name]
            self._rows_max = HANDED_ROWS_MAX if has_all else UNSEARCHED_ROWS_MAX
        self._sort = SortKeys(selection, columns)
        self._selected = FoundColumns(columns, names, for_engine=hands_over)
        if hands_over and fragment.selection.limit and self._selected.has_objects:
            self._rows_max = min(self._rows_max, _SPARE_OBJECTS_MAX)
        self._plan = SearchPlan(checks, self._sort.first, counts, groups)
        self._is_by_id = _BY_ID in checks
        self._unsought = [one is _BY_ID or not is_equality(one) for one in checks]

    def run(
        self,
        views: Mapping[int, ShardView],
        cut: PositionVector | None,
        texts: Sequence[tuple[str, ...]],
        limit: int | None,
        tools: FragmentTools,
        cancellation: Cancellation,
        is_repeated: bool = False,
    ) -> FragmentResult:
        """``texts``: the JSON of each term's values. ``is_repeated``: opening segments will pay.

        Raises Unsupported, NeedsThread, and AlderError: CORRUPT, DEADLINE, OUT_OF_RANGE.
        """
        if limit == 0 or not views:
            raise Unsupported
        terms, checks = self._bind(texts)
        values = _values_of(checks, next(iter(views.values())))
        order, columns = self._plan.order, self.columns
        fields, keyed, threads = columns.fields, columns.keyed, tools.threads
        reader = partial(ValueReader, tools.engine, fields, keyed, cancellation, threads=threads)
        enough = limit
        if self._plan.groups:
            enough = None
        elif not order:
            needs_all = self.hands_over or self._sort.names or limit is None
            enough = min(self._rows_max + 1, ROWS_MAX if needs_all else limit or 0)
        with (
            ReadCounts(loader=lambda load, keys: reader().load(load, keys)) as counts,
            Search(self._plan, values, enough, cancellation) as search,
        ):
            streams: list[Streams] = []
            scans: list[leaf_pb2.ShardScan] = []
            for number, view in views.items():
                if scans and self._is_by_id:  # Each shard has its own row ids.
                    search.seek(_values_of(checks, view))
                tries_all = is_repeated and len(view.segments) <= _SEARCHED_SEGMENTS_MAX
                pruning = [*compress(terms, self._unsought)] if tries_all else terms
                scans.append(self._search_shard(search, number, view, cut, pruning))
                streams += [view.streams] * (len(search.parts) - len(streams))
            run = search.run
            if run[loop.FOUND] > self._rows_max:
                raise TooMany
            if run[loop.FOUND] > 1 and self._sort.names and (run[loop.HAS_TIES] or not order):
                search.keep(self._sort.sorted(search.found(streams, reader), limit))
            omitted = None
            if self._plan.groups:
                table, omitted = search.groups(limit)
            elif self._counts:
                table = pa.table(dict.fromkeys(self._counts, integer_array([run[loop.COUNTED]])))
            else:
                table = self._selected.table(search.found(streams, reader))
        scans[0].pages_cached += sum(counts.cached.values())  # The fetch does not count by shard.
        for scan, view in zip(scans, views.values(), strict=True) if counts.read else ():
            scan.pages_read = counts.read_of(view.segments.scope_set)
        projection = self._selected.select_list if self.hands_over else ""
        is_large = bool(self._plan.groups) and run[loop.COUNTED] > ROWS_MAX
        return FragmentResult(table, (*scans,), omitted, projection, lookup=self, is_large=is_large)

    def _bind(self, texts: Sequence[tuple[str, ...]]) -> tuple[list[Condition], list[_Searched]]:
        """The searched conditions and their checks, with the given values."""
        terms, checks = [], []
        for at, (known, term, check) in self._terms.items():
            if texts[at] != known:
                given = [one for one in map(orjson.loads, texts[at]) if one is not None]
                term = term.with_values((*given,))
                check = cast(_Searched, self.columns.checks.one(term))
            terms.append(term)
            checks.append(check)
        return terms, checks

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
        search.add(parts_to_search(at, wanted, self._plan.order), self._candidates_max, at)
        paths += [f"{BIRTHS}(_id)"] if self._is_by_id else self._plan.paths(run)
        searched = f"{Operator.SEARCH}: the most selective index has {run[loop.ESTIMATE]} rows"
        return leaf_pb2.ShardScan(
            shard=number,
            operators=[searched, self._last_step],
            positions=positions_of(view),
            rows_total=at.summary.rows_max,
            rows_candidate=run[loop.CANDIDATES],
            rows_scanned=run[loop.SCANNED],
            segments_total=len(segments),
            segments_pruned=len(segments) - run[loop.PARTS_WITH_ROWS],
            access_paths=dict.fromkeys(paths),
            pages_cached=run[HITS] - hits,
            engine=_DUCKDB if self.hands_over else _DIRECT,
            quarantined=view.counters.quarantined,
        )


def _searched_terms(
    prepared: PreparedFragment,
) -> dict[int, tuple[tuple[str, ...], Condition, _Searched]]:
    """By position, the terms that the search can check, with their JSON and their checks."""
    given, terms, found = prepared.fragment.terms, prepared.terms, {}
    if [(one.path, one.operator) for one in given] == [(one.path, one.operator) for one in terms]:
        for at, term in enumerate(terms):
            (check,) = prepared.columns.checks.of([term]) or (None,)
            if isinstance(check, _Searched) and len(term.values) <= VALUES_MAX:
                found[at] = (*given[at].values_json,), term, check
    return found


def _values_of(checks: Sequence[_Searched], view: ShardView) -> list[Sequence[Scalar]]:
    return [
        _row_ids(one, view) if isinstance(one, IdCheck) else comparison_of(one).values
        for one in checks
    ]


def _row_ids(check: IdCheck, view: ShardView) -> Sequence[Scalar]:
    """No row has the id -1."""
    ids = [one for one in check.condition.values if isinstance(one, str) and is_id(one)]
    return parse_ids(ids, view.streams).tolist() or [-1]


def lookup_of(prepared: PreparedFragment, mode: FragmentMode, may_group: bool) -> Lookup | None:
    """The lookup that fragments share if they differ only in their values; None if it is none.

    Without ``may_group``, an aggregate other than a count is left to the operators.
    """
    fragment, columns = prepared.fragment, prepared.columns
    is_plain = not (fragment.inputs or fragment.key_filters or columns.watched or columns.unnests)
    is_other = fragment.HasField("estimate") or mode.explains or mode.excluded_indexes
    if is_other or not (is_plain and fragment.terms) or prepared.is_large_lookup:
        return None
    selects, may_group = fragment.HasField("selection"), may_group and mode.kernels
    finishes = selects or counts_rows(fragment) or (may_group and fragment.HasField("aggregation"))
    # The operators cache what a repeated aggregate needs, and then run no statement.
    hands_over = mode.hands_over_few and (selects or (may_group and prepared.runs == 1))
    shape = leaf_pb2.Fragment(selection=fragment.selection, aggregation=fragment.aggregation)
    shape.time_zone = fragment.time_zone
    shape.aggregation.ClearField("conditions")
    if shape.aggregation.HasField("top"):
        shape.aggregation.top.rows = 1
    if fragment.selection.limit:
        shape.selection.limit = 1
    terms = [(one.path, one.operator, len(one.values_json)) for one in fragment.terms]
    key = shape.SerializeToString(), selects, fragment.terms_exact, finishes, hands_over, *terms
    if (found := columns.derived.get(key)) is None:
        found = False
        for is_input in [False] * finishes + [True] * hands_over:
            with suppress(Unsupported):
                found = found or Lookup(prepared, is_input)
        columns.derived.put(key, found)
    return cast(Lookup, found) or None
