"""Runs a fragment in DuckDB, over a table with all rows that may match.

This can answer every fragment, and the other ways are compared with it. Indexes leave out rows that
can't match; the fragment's own WHERE decides (I3).

The size of the table is limited. If rows have values of a type that the plan does not know, because
they came since, the fragment fails and is planned again. Such values are never left out of an
answer (I5).
"""

from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from functools import reduce
from typing import Final

import pyarrow as pa

from alder.catalog.schema import Schema
from alder.common_errors import over_limit
from alder.contract.fragment_answer import FixedRows
from alder.errors import AlderError, Reason
from alder.v1 import leaf_pb2
from leaf.engine.duckdb_pool import Cancellation, EngineInput
from leaf.engine.input_tables import filtered_sql
from leaf.engine.projection import Projection, engine_names, projection
from leaf.query.index_filter import CandidateRows, Condition, conditions
from leaf.query.model import FragmentResult, FragmentTools, JoinedCollection
from leaf.query.point_lookup import accepts_any_rows
from leaf.query.shard_read import Filtering, ShardAtCut
from leaf.segment.documents import DOCUMENTS
from leaf.segment.reader import Segment
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.partial_cache import fingerprint, rows_key
from leaf.snapshot.selection import ColumnNeeds, Rows, SelectedRows, selected_table, whole_table
from leaf.snapshot.view import ShardView

HANDED_OVER_BYTES_MAX: Final = 256 << 20
"""Rows up to this size are handed over to a caller who can run the fragment; more are filtered."""
PICKED_SHARE: Final = 8
"""More than one row in so many costs more to pick out than to hand over with all others."""
WHOLE_ROWS_MAX: Final = 1 << 15
"""Up to so many rows are handed over whole: to ask an index costs more than to compare them."""


@dataclass(frozen=True, slots=True)
class EngineScan:
    """A fragment, and how DuckDB is to run it.

    ``memoise``: partials of segments are cached under ``name``. ``unfinished``: the rows themselves
    may be the result. ``small``: there are so few rows that no index is asked.
    """

    fragment: leaf_pb2.Fragment
    inputs: Sequence[EngineInput]
    plan: Projection
    tools: FragmentTools
    cancellation: Cancellation
    name: bytes
    memoise: bool
    unfinished: bool = False
    small: bool = False

    def leaves_whole(self, segment: Segment, rows: Rows | None) -> bool:
        """True if handing over all rows of a segment is cheaper than picking these."""
        return self.unfinished and rows is not None and len(rows) * PICKED_SHARE > segment.rows


class _Kind(IntEnum):
    """Where rows of a table come from. They are put in this order."""

    SEGMENT = 0
    TAIL = 1
    PICKED = 2


@dataclass(frozen=True, slots=True)
class _GatheredRows:
    """Selected rows of a part of a shard.

    ``name`` names the rows of a whole segment or chunk, which never change. ``size_bytes`` is kept,
    because computing it for many chunks takes time.
    """

    table: pa.Table
    size_bytes: int
    kind: _Kind
    name: Hashable = None


def engine_result(shards: Sequence[ShardAtCut], context: EngineScan) -> FragmentResult:
    """The result of DuckDB; or the rows, if ``unfinished`` allows it and they are few enough.

    Raises AlderError: SCHEMA_CHANGED, LIMIT, CORRUPT, and what :meth:`Engine.run` raises.
    """
    needs, tools = context.plan.needs, context.tools
    gathered: list[_GatheredRows] = []
    partials: list[pa.Table] = []
    scans = []
    size_bytes = kept_bytes = 0
    for shard in shards:
        rest, kept, scan = _read_shard(shard, context)
        gathered.extend(rest)
        partials.extend(kept)
        scans.append(scan)
        size_bytes += sum(rows.size_bytes for rows in rest)
        kept_bytes += sum(table.nbytes for table in kept)
        _check_size(size_bytes + kept_bytes, tools)
    if gathered or not partials:
        gathered.sort(key=lambda rows: rows.kind)
        empty = needs.schema().empty_table()
        physical = pa.concat_tables([empty, *(rows.table for rows in gathered)])
        _check_watched(context.plan, physical)
        handed_over = size_bytes <= HANDED_OVER_BYTES_MAX and not partials
        if context.unfinished and handed_over:
            named = physical.rename_columns(engine_names(physical.num_columns))
            fixed = _fixed(gathered, physical.column_names)
            return FragmentResult(
                named, tuple(scans), projection=context.plan.select_list, fixed=fixed
            )
        partials.append(_run(physical, context))
    return FragmentResult(pa.concat_tables(partials), tuple(scans))


def _fixed(gathered: Sequence[_GatheredRows], columns: Sequence[str]) -> tuple[FixedRows, ...]:
    """Names the rows that never change: those of segments together, and of live tails."""
    found: list[FixedRows] = []
    begin = 0
    for kind in (_Kind.SEGMENT, _Kind.TAIL):
        own = [rows for rows in gathered if rows.kind is kind]
        count = sum(rows.table.num_rows for rows in own)
        if count:
            name = (kind, *(rows.name for rows in own))
            found.append(FixedRows(name, tuple(columns), begin, count))
        begin += count
    return tuple(found)


def _run(physical: pa.Table, context: EngineScan) -> pa.Table:
    physical = physical.rename_columns(engine_names(physical.num_columns))
    return context.tools.engine.run(
        physical,
        filtered_sql(context.plan.sql, context.fragment.key_filters),
        context.fragment.sql,
        context.cancellation,
        context.inputs,
    )


def _read_shard(
    shard: ShardAtCut, context: EngineScan
) -> tuple[list[_GatheredRows], list[pa.Table], leaf_pb2.ShardScan]:
    """The rows that are still to be aggregated, the partials of the others, and the statistics."""
    view, needs, partials = shard.view, context.plan.needs, context.tools.partials
    tables, kept = list[_GatheredRows](), list[pa.Table]()
    wanted = shard.filter.wanted
    rows_scanned = rows_candidate = pruned = 0
    left = _rows_enough(context.fragment, wanted)
    paths: dict[str, None] = {}
    causes = None if shard.changes is None else shard.changes.causes
    for task in shard.tasks:
        context.cancellation.check()
        segment, selected = task.shard_part.data, task.selected
        exact = not wanted
        key: Hashable = None
        if isinstance(segment, Segment):
            if context.memoise and not partials.is_refused(context.name):
                key = (context.name, *rows_key(segment, selected))
                found = partials.get(key)
                if isinstance(found, pa.Table):
                    task.cache_hit = True
                    kept.append(found)
                    continue
            if key is None and not selected.rows_count:
                pruned += 1
                continue
            unasked = CandidateRows((), segment.rows, False)
            candidates = unasked if context.small else shard.filter.of_segment(segment)
            paths.update(dict.fromkeys(candidates.paths))
            rows_candidate += segment.rows if candidates.rows is None else len(candidates.rows)
            pruned += candidates.rows is not None and not len(candidates.rows)
            if not context.leaves_whole(segment, candidates.rows) or left is not None:
                selected = selected.narrowed(candidates.rows)
            exact = exact or (candidates.exact and candidates.rows is not None)
        elif context.fragment.HasField("selection") and not context.unfinished:
            selected, exact = shard.filter.matching(selected)
        if left is not None and exact:
            selected = selected.between(0, left)
            left -= selected.rows_count
        rows_scanned += selected.rows_count
        if key is not None:
            partial = _run(selected_table(selected, view.streams, needs), context)
            task.cache_missed = partials.keep(context.name, key, partial, selected.rows_count)
            kept.append(partial)
        elif selected.rows_count:
            tables.append(_rows(view, selected, needs, causes))
    scan = shard.scan()
    scan.rows_scanned = rows_scanned
    scan.rows_candidate = rows_candidate
    scan.segments_pruned = pruned
    scan.access_paths.extend(paths)
    scan.engine = leaf_pb2.FRAGMENT_ENGINE_DUCKDB
    return tables, kept, scan


def _rows(
    view: ShardView,
    selected: SelectedRows,
    needs: ColumnNeeds,
    causes: Callable[[Rows], pa.Array] | None,
) -> _GatheredRows:
    """The selected rows as a table. Only if all rows of a part are selected, they get a name."""
    fixed = selected.rows is None and not needs.row_ids and DOCUMENTS not in needs.stored
    if fixed and isinstance(selected.part, Segment):
        table, size_bytes = whole_table(selected.part, needs)
        return _GatheredRows(table, size_bytes, _Kind.SEGMENT, (view.replica, selected.part.number))
    table = selected_table(selected, view.streams, needs, causes)
    if fixed and isinstance(selected.part, MemtableChunk):
        return _GatheredRows(table, table.nbytes, _Kind.TAIL, selected.part.number)
    return _GatheredRows(table, table.nbytes, _Kind.PICKED)


def joined_rows(
    joined: JoinedCollection,
    tools: FragmentTools,
    cancellation: Cancellation,
    excluded_indexes: frozenset[str],
) -> tuple[EngineInput, tuple[leaf_pb2.ShardScan, ...]]:
    """Rows of another collection as a table, and how its shards were read.

    Raises AlderError: SCHEMA_CHANGED, LIMIT, CORRUPT.
    """
    asked = leaf_pb2.Fragment(columns=joined.message.columns, terms=joined.message.terms)
    check_overflow(joined.views, asked)
    filtering = Filtering(conditions(asked), joined.keyed, excluded_indexes, cancellation)
    shards = [
        ShardAtCut(number, view, joined.cut, None, filtering)
        for number, view in sorted(joined.views.items())
    ]
    fields = reduce(Schema.merged, (shard.view.schema for shard in shards), Schema()).fields
    plan = projection(asked.columns, fields, joined.keyed)
    context = EngineScan(asked, (), plan, tools, cancellation, b"", False)
    tables, scans = [plan.needs.schema().empty_table()], []
    for shard in shards:
        rest, _, scan = _read_shard(shard, context)
        tables += [rows.table for rows in rest]
        scans.append(scan)
    _check_size(sum(table.nbytes for table in tables), tools)
    physical = pa.concat_tables(tables)
    _check_watched(plan, physical)
    known_as = physical.rename_columns(engine_names(physical.num_columns))
    return EngineInput(joined.message.name, known_as, plan.select_list), tuple(scans)


def segment_partial(
    view: ShardView,
    selected: SelectedRows,
    fragment: leaf_pb2.Fragment,
    keyed: bool,
    tools: FragmentTools,
    cancellation: Cancellation,
) -> pa.Table:
    """The partial of a fragment over rows of a segment, by DuckDB.

    Raises what :func:`engine_result` raises.
    """
    check_overflow({0: view}, fragment)
    plan = projection(fragment.columns, view.schema.fields, keyed)
    physical = selected_table(selected, view.streams, plan.needs)
    _check_watched(plan, physical)
    name = fingerprint(fragment, keyed)
    context = EngineScan(fragment, [], plan, tools, cancellation, name, False)
    return _run(physical, context)


def check_overflow(views: Mapping[int, ShardView], fragment: leaf_pb2.Fragment) -> None:
    """Raises AlderError(SCHEMA_CHANGED) for values without a column that the plan ignores."""
    unaware = any(binding.types and not binding.overflow for binding in fragment.columns)
    if unaware and any(view.schema.overflow for view in views.values()):
        raise AlderError(
            Reason.SCHEMA_CHANGED,
            "the leaf has values without a column, which the plan does not know; plan again",
        )


def _check_watched(plan: Projection, physical: pa.Table) -> None:
    for name in plan.watched:
        if physical.column(name).null_count < physical.num_rows:
            raise AlderError(
                Reason.SCHEMA_CHANGED,
                f"the leaf has values in {name!r} that the plan does not know; plan again",
                column=name,
            )


def _check_size(size_bytes: int, tools: FragmentTools) -> None:
    if size_bytes > tools.scan_bytes_max:
        raise over_limit(
            f"the query reads more than {tools.scan_bytes_max >> 20} MiB on one leaf; "
            "name fewer columns or filter more"
        )


def _rows_enough(fragment: leaf_pb2.Fragment, wanted: Sequence[Condition]) -> int | None:
    """How many matching rows of a shard are enough; None if all are needed.

    That is the LIMIT of a query without ORDER BY, but only if the index filter decides all of its
    conditions. ``wanted`` are those that it knows.
    """
    known = fragment.terms_exact and len(wanted) == len(fragment.terms)
    return fragment.selection.limit if known and accepts_any_rows(fragment) else None
