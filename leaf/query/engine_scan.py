"""Runs a fragment in DuckDB, over a scan of all rows that may match.

This can run every fragment, and tests compare other operators with it. Indexes and the row filter
leave out rows that can't match; the fragment's own WHERE decides (I3). A caller in this process may
get the scan itself, and then runs the fragment as a part of its own statement.

If rows have values of a type that the plan does not know, because they came since, the fragment
fails and is planned again. Such values are never left out of a result (I5).
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import reduce
from operator import attrgetter
from typing import NamedTuple

import pyarrow as pa
from pyroaring import FrozenBitMap

from alder.errors import AlderError, Reason
from alder.v1 import leaf_pb2
from alder_common.catalog.schema import Schema
from alder_common.fragments.derived_columns import derived_column
from alder_common.fragments.physical_plan import accepts_any_rows
from alder_common.sql import integer_ranges
from leaf.engine.duckdb_pool import Cancellation, EngineInput
from leaf.engine.input_tables import filtered_sql
from leaf.engine.projection import Projection, projection
from leaf.kernels.plan import is_too_wide
from leaf.query import handover
from leaf.query.kernel_choice import is_selective
from leaf.query.model import FragmentResult, FragmentTools, JoinedCollection
from leaf.query.scan import Scan, ScanPart, requested_columns
from leaf.query.shard_filter import Filtering
from leaf.query.shard_read import ShardAtCut, reading_whole
from leaf.remote.reading import reading_for
from leaf.scan.conditions import conditions
from leaf.scan.row_filter import RowFilter
from leaf.scan.row_values import ValueReader
from leaf.scan.tasks import ScanTask
from leaf.segment.read_ahead import ReadAhead, Step
from leaf.segment.reader import Segment
from leaf.snapshot.partial_cache import hidden_rows
from leaf.snapshot.view import ShardView
from leaf.windows.window import Piece, Window


@dataclass(frozen=True, slots=True)
class EngineScan:
    """A fragment, and how DuckDB is to run it.

    With a ``window``, the partials of its pieces are cached. ``hands_over``: the
    rows themselves may be the result. ``repeats``: if the query comes again, DuckDB runs it again,
    so a copy of a small collection may pay.
    """

    fragment: leaf_pb2.Fragment
    inputs: Sequence[EngineInput]
    plan: Projection
    row_filter: RowFilter | None
    tools: FragmentTools
    cancellation: Cancellation
    window: Window | None = None
    hands_over: bool = False
    repeats: bool = True

    def scan(self, parts: Sequence[ScanPart]) -> Scan:
        """Prepares to read the fragment's columns from these rows."""
        may_stop = accepts_any_rows(self.fragment)
        return Scan(parts, self.plan, self.row_filter, self.tools, self.cancellation, may_stop)

    def with_ranges(self, scan: Scan) -> Projection:
        """The projection, with the ranges of integers for large joins and for many aggregates."""
        fragment = self.fragment
        may_be_joined = fragment.HasField("selection") and not fragment.selection.orders
        is_join = fragment.inputs or (may_be_joined and self.hands_over)
        pays = scan.rows_max >= integer_ranges.ROWS_MIN and (
            is_join or is_too_wide(fragment.aggregation)
        )
        if self.row_filter is None or not pays:
            return self.plan
        reader = self.row_filter.reader
        return projection(fragment.columns, reader.fields, reader.keyed, scan.integer_bounds())

    def run(self, scan: Scan) -> pa.Table:
        """Runs the fragment over the rows of a scan."""
        tools, fragment = self.tools, self.fragment
        rows = scan.table(tools.scan_bytes_max) if scan.is_small() else scan
        projected, inputs = self.with_ranges(scan).sql, self.inputs
        if scan.checks_keys(len(fragment.key_filters)):
            begin = len(fragment.inputs)
            inputs = [*inputs[:begin], *inputs[begin + len(fragment.key_filters) :]]
        else:
            projected = filtered_sql(projected, fragment.key_filters)
        return tools.engine.run(
            rows,
            projected,
            fragment.sql,
            self.cancellation,
            inputs,
            tools.collect,
            fragment.time_zone,
        )


def engine_result(shards: Sequence[ShardAtCut], context: EngineScan) -> FragmentResult:
    """The result of DuckDB; or the rows, if ``hands_over`` allows it.

    Raises AlderError: SCHEMA_CHANGED, LIMIT, CORRUPT, and what :meth:`Engine.run` raises.
    """
    for shard in shards:
        shard.engine = leaf_pb2.FRAGMENT_ENGINE_DUCKDB
    partials, rest, edges = _partials_and_rest(shards, context)
    hands_over = context.hands_over and not (partials or edges or context.plan.watched)
    copies = hands_over and context.repeats
    if copies and handover.is_small(shards, context.plan.needs, context.fragment):
        with reading_whole(shards, context.plan.needs.stored):
            return handover.as_table(shards, context.plan, context.cancellation)
    scan = context.scan([*edges, *_candidates(rest, context)])
    if hands_over:
        return handover.as_stream(scan, context.with_ranges(scan), context.cancellation)
    if scan.rows_max or not partials:
        partials.append(context.run(scan))
    return FragmentResult(pa.concat_tables(partials))


class _Kept(NamedTuple):
    """The partial of a piece without these rows; None if no row matched."""

    hidden: FrozenBitMap
    partial: pa.Table | None


def _partials_and_rest(
    shards: Sequence[ShardAtCut], context: EngineScan
) -> tuple[list[pa.Table], Iterable[tuple[ShardAtCut, ScanTask]], list[ScanPart]]:
    """The partials of a window's pieces, cached or new; the other tasks; and the window's edges.

    If the first partial turns out to have too many groups to be cached, it is dropped. Aggregating
    all rows at once is then cheaper than aggregating the groups a second time. No partial is
    computed either if indexes leave few rows.
    """
    cache, window = context.tools.partials, context.window
    if window is None or cache.is_refused(window.name):
        return [], ((shard, task) for shard in shards for task in shard.each_task()), []
    tasks = [(shard, task) for shard in shards for task in shard.tasks]
    shard_of = {shard.view.replica: shard for shard in shards}
    partials: list[pa.Table] = []
    rest = [one for one in tasks if not isinstance(one[1].shard_part.data, Segment)]
    ahead = _read_ahead(tasks, context) if shards[0].reading else None
    for piece in window.pieces:
        context.cancellation.check()
        task, key, hidden = piece.task, (_Kept, piece.key), hidden_rows(piece.task.selected)
        shard, kept = shard_of[task.shard_part.replica], cache.get(key)
        if isinstance(kept, _Kept) and kept.hidden == hidden:
            task.cache_hit = kept.partial is not None and not task.cache_missed
        elif cache.is_refused(window.name):
            rest.append((shard, window.narrowed(task, piece.spans)))
            continue
        elif not partials and is_selective(shards, window):
            return [], tasks, []
        else:
            with reading_for(shard.reading, ahead):
                kept, is_small = _computed(shard, piece, window, context, hidden)
            if is_small:
                size_bytes = hidden.__sizeof__() + (kept.partial.nbytes if kept.partial else 0)
                owner = window.owner_of(piece.key, task.shard_part.data)
                cache.put(key, kept, size_bytes, owner=owner)
                task.cache_hit, task.cache_missed = False, kept.partial is not None
            elif not partials:
                shard.forget_scanned()
                return [], tasks, []
        partials += [] if kept.partial is None else [kept.partial]
    edges = [ScanPart(shard_of[one.shard_part.replica], one.selected) for one in window.edges]
    return partials, rest, edges


def _computed(
    shard: ShardAtCut, piece: Piece, window: Window, context: EngineScan, hidden: FrozenBitMap
) -> tuple[_Kept, bool]:
    """The partial of a piece, and whether it is small enough to be cached."""
    task = window.narrowed(piece.task, piece.spans)
    scan = context.scan(_candidates([(shard, task)], context))
    if not scan.rows_max:
        return _Kept(hidden, None), True
    partial = context.run(scan)
    # The few rows of a short piece don't show whether the fragment's groups repeat.
    rows = scan.rows_max + piece.task.selected.rows_count - task.selected.rows_count
    return _Kept(hidden, partial), context.tools.partials.accepts(window.name, len(partial), rows)


def _read_ahead(tasks: Sequence[tuple[ShardAtCut, ScanTask]], context: EngineScan) -> ReadAhead:
    """One plan for the scans of single segments in object storage."""
    parts = ((shard, task.selected.part) for shard, task in tasks)
    steps = (
        Step(one, shard.filter.known_rows(one)) for shard, one in parts if isinstance(one, Segment)
    )
    return ReadAhead(steps, requested_columns(context.plan, context.row_filter))


def _candidates(
    tasks: Iterable[tuple[ShardAtCut, ScanTask]], context: EngineScan
) -> list[ScanPart]:
    """The rows of the tasks that indexes leave.

    For a LIMIT without ORDER BY, no more rows are taken once enough of them surely match.
    """
    fragment, parts = context.fragment, []
    stops = accepts_any_rows(fragment) and not context.plan.needs.unnested  # A list may be empty.
    left = fragment.selection.limit if stops else None
    for shard, task in tasks:
        context.cancellation.check()
        if left is not None and left <= 0:
            break
        selected, exact = shard.candidates(task.selected)
        exact = exact and shard.terms_decide
        if left is not None and exact:
            selected = selected.between(0, left)
            left -= selected.rows_count
        parts.append(ScanPart(shard, selected, exact))
    return parts


def joined_rows(
    joined: JoinedCollection,
    tools: FragmentTools,
    cancellation: Cancellation,
    excluded_indexes: frozenset[str],
) -> tuple[EngineInput, list[ShardAtCut]]:
    """The rows of another collection as a table for a fragment, and the shards that have them.

    Raises AlderError: SCHEMA_CHANGED, CORRUPT.
    """
    asked = leaf_pb2.Fragment(columns=joined.message.columns, terms=joined.message.terms)
    check_overflow(joined.views, asked)
    fields = reduce(Schema.merged, (one.schema for one in joined.views.values()), Schema()).fields
    reader = ValueReader(tools.engine, fields, joined.keyed, cancellation)
    filtering = Filtering(conditions(asked), reader, excluded_indexes)
    shards = [
        ShardAtCut(number, view, joined.cut, None, filtering)
        for number, view in sorted(joined.views.items())
    ]
    for shard in shards:
        shard.engine = leaf_pb2.FRAGMENT_ENGINE_DUCKDB
    plan = reader.projection(asked.columns)
    context = EngineScan(asked, (), plan, None, tools, cancellation)
    tasks = [(shard, task) for shard in shards for task in shard.tasks]
    scan = context.scan(_candidates(tasks, context))
    return EngineInput(joined.message.name, scan, plan.select_list), shards


def run_over_rows(
    fragment: leaf_pb2.Fragment,
    parts: Sequence[ScanPart],
    reader: ValueReader,
    tools: FragmentTools,
) -> pa.Table:
    """Runs a fragment in DuckDB over the given rows. Raises what :func:`engine_result` raises."""
    plan = reader.projection(fragment.columns)
    context = EngineScan(fragment, [], plan, None, tools, reader.cancellation)
    return context.run(context.scan(parts))


def check_overflow(views: Mapping[int, ShardView], fragment: leaf_pb2.Fragment) -> None:
    """Raises AlderError(SCHEMA_CHANGED) for values without a column that the plan ignores."""
    if any(map(attrgetter("schema.overflow"), views.values())) and any(
        (one.types and not one.overflow) or derived_column(one.path) for one in fragment.columns
    ):
        raise AlderError(
            Reason.SCHEMA_CHANGED,
            "the leaf has values without a column, which the plan does not know; plan again",
        )
