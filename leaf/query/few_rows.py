"""Finishes a fragment over copies of the few rows that the index search has found."""

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import chain
from typing import Final, cast

import pyarrow as pa

from alder.v1 import leaf_pb2
from alder_common.arrays.buffers import integer_array
from alder_common.fragments.physical_plan import FEW_ROWS_MAX, FragmentMode
from leaf.kernels.runner import KernelJob
from leaf.query.lookup_result import Matched, count_rows, engine_columns
from leaf.query.model import FragmentResult, FragmentTools
from leaf.query.point_lookup import NEEDS_ENGINE, PointLookup
from leaf.query.prepared import PreparedFragment
from leaf.query.shard_read import ShardAtCut
from leaf.scan.batches import BATCH_BYTES_MAX, row_bytes
from leaf.scan.row_fetch import fetch_values, selections
from leaf.scan.row_values import ShardPart, ValueReader
from leaf.scan.tasks import ScanTask
from leaf.scan.unsupported import Unsupported
from leaf.segment.segment_rows import SegmentRows
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.partial_cache import fingerprint
from leaf.snapshot.selection import SelectedRows

_ROW_IDS: Final = "_birth"
_ANY_SIZE_ROWS_MAX: Final = 64


@dataclass(frozen=True, slots=True)
class _Shape:
    """An aggregation without its conditions, its name, and the stored columns that it reads."""

    fragment: leaf_pb2.Fragment
    name: bytes
    columns: Sequence[str] | None
    has_expressions: bool
    is_finished_by_engine: bool


def engine_over_few_rows(
    shards: Sequence[ShardAtCut],
    lookup: PointLookup,
    prepared: PreparedFragment,
    tools: FragmentTools,
    hands_over: bool,
) -> FragmentResult:
    """Runs the fragment's SQL over its candidates, or hands these over.

    Raises Unsupported if they need a scan, and what :meth:`Engine.run` raises.
    """
    fragment, reader = prepared.fragment, shards[0].reader
    if fragment.key_filters:
        raise Unsupported
    columns = engine_columns(prepared.columns, (*prepared.columns.by_name,))
    count = count_rows(found := lookup.candidates(shards))
    if count > FEW_ROWS_MAX or (count > _ANY_SIZE_ROWS_MAX and _is_large(found, columns.needed)):
        raise Unsupported
    table = columns.table(found, reader)
    if hands_over:
        return FragmentResult(table, projection=columns.select_list)
    zone, cancellation = fragment.time_zone, reader.cancellation
    return FragmentResult(
        tools.engine.run(table, columns.sql, fragment.sql, cancellation, zone=zone)
    )


def _is_large(found: Sequence[Matched], names: Sequence[str]) -> bool:
    """True if the rows may be so wide that they should be streamed, and not be held in memory."""
    every = (selections(rows) if isinstance(rows, SegmentRows) else [rows] for rows, _ in found)
    sizes = (one.rows_count * row_bytes(names, one.part) for one in chain.from_iterable(every))
    return sum(sizes) > BATCH_BYTES_MAX


def kernels_over_few_rows(
    shards: Sequence[ShardAtCut],
    lookup: PointLookup,
    prepared: PreparedFragment,
    tools: FragmentTools,
    mode: FragmentMode,
) -> KernelJob:
    """The aggregation over copies of the matching rows.

    Raises Unsupported, and AlderError: CORRUPT, DEADLINE.
    """
    shape = _shape_of(prepared, shards[0].reader)
    if shape.columns is None:
        raise Unsupported("indexes leave few rows")
    key = _cache_key(shards, prepared, mode)
    # One statement over the rows costs less than the kernels and a statement after them, but its
    # result is not cached.
    needs_engine = shape.has_expressions or (mode.hands_over_few and shape.is_finished_by_engine)
    if needs_engine and lookup.estimate <= FEW_ROWS_MAX and not key:
        raise Unsupported("DuckDB is needed anyway")
    if lookup.undecided:
        raise Unsupported(NEEDS_ENGINE)
    found = [one.rows for one in lookup.rows(shards)]
    tables = [_table(rows, shape, shards[0].reader) for rows in found]
    if key:
        pairs = zip(found, tables, strict=True)
        sealed = [table for rows, table in pairs if isinstance(rows, SegmentRows)]
        owner = next(one.view.segments[one.places[-1]] for one in shards if one.places)
        tools.partials.put(key, sealed, sum([one.nbytes for one in sealed]), owner=owner)
    return _job(tables, shape, shards[0], prepared, tools)


def kernels_over_cached_rows(
    shards: Sequence[ShardAtCut],
    lookup: PointLookup,
    prepared: PreparedFragment,
    tools: FragmentTools,
    mode: FragmentMode,
) -> KernelJob | None:
    """The same without a search, if an earlier run has cached the rows of the segments."""
    key = _cache_key(shards, prepared, mode)
    if not key or (sealed := tools.partials.get(key)) is None:
        return None
    shape = _shape_of(prepared, reader := shards[0].reader)
    tail = (rows for one in shards for rows in lookup.matching(one, one.tail_tasks))
    tables = [_table(rows, shape, reader) for rows in tail if rows.rows_count]
    return _job([*cast("list[pa.Table]", sealed), *tables], shape, shards[0], prepared, tools)


def _cache_key(
    shards: Sequence[ShardAtCut], prepared: PreparedFragment, mode: FragmentMode
) -> tuple[bytes, ...]:
    """Empty unless the fragment is repeated, as by a dashboard, and reads only whole segments."""
    if not (prepared.runs > 1 and mode.memoise and mode.kernels and prepared.values_decide):
        return ()
    if not all(one.partly_visible.isdisjoint(one.places) for one in shards):
        return ()
    scopes = [one.view.segments.scopes[one.places].tobytes() for one in shards if one.places]
    return (prepared.name, *scopes) if scopes else ()


def _table(rows: SegmentRows | SelectedRows, shape: _Shape, reader: ValueReader) -> pa.Table:
    """A chunk of the live tail must have row ids, although no aggregate here reads them."""
    names = shape.columns or ()
    columns = map(fetch_values(rows, names, reader).__getitem__, names)
    row_ids = integer_array(bytes(8 * rows.rows_count))
    return pa.Table.from_arrays([row_ids, *columns], [_ROW_IDS, *names])


def _job(
    tables: Sequence[pa.Table],
    shape: _Shape,
    shard: ShardAtCut,
    prepared: PreparedFragment,
    tools: FragmentTools,
) -> KernelJob:
    tasks, view, reader = [], shard.view, shard.reader
    if tables:
        chunk = MemtableChunk(0, tables[0] if len(tables) == 1 else pa.concat_tables(tables))
        part = ShardPart(chunk, view.streams, view.replica, temporary=True)
        tasks.append(ScanTask(part, SelectedRows(chunk, None)))
    projection = prepared.columns.projection
    return KernelJob(tools.kernels, shape.fragment, shape.name, projection, tasks, reader)


def _shape_of(prepared: PreparedFragment, reader: ValueReader) -> _Shape:
    given = prepared.fragment
    fragment = leaf_pb2.Fragment(aggregation=given.aggregation, time_zone=given.time_zone)
    fragment.aggregation.ClearField("conditions")
    key = _Shape, fragment.SerializeToString()
    if (known := prepared.columns.derived.get(key)) is not None:
        return cast(_Shape, known)
    fragment.columns.extend(given.columns)
    name = fingerprint(fragment, reader.keyed)
    fragment.sql = given.sql  # The kernels take only the types of the result from it.
    wanted = fragment.aggregation
    values = [one.value for one in wanted.keys]
    values += [own for one in wanted.aggregates for own in (one.argument, one.filter.value)]
    read = {name for one in values for name in one.columns}
    needs = reader.projection([one for one in given.columns if one.name in read]).needs
    is_copied = not (needs.row_ids or needs.reads_lists)
    shape = _Shape(
        fragment,
        name,
        needs.stored if is_copied else None,
        has_expressions=any(one.sql for one in values),
        is_finished_by_engine=any(
            one.distinct or one.function == "avg" for one in wanted.aggregates
        ),
    )
    prepared.columns.derived.put(key, shape)
    return shape
