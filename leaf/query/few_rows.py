"""Finishes a fragment over copies of the few rows that the index search has found."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import Final, cast

import pyarrow as pa

from alder.v1 import leaf_pb2
from alder_common.arrays.buffers import integer_array
from alder_common.fragments.physical_plan import FEW_ROWS_MAX, FragmentMode
from leaf.kernels.runner import KernelJob
from leaf.kernels.tail_partials import ScanTask
from leaf.query.lookup_result import Matched, count_rows, engine_columns
from leaf.query.model import FragmentResult, FragmentTools
from leaf.query.point_lookup import NEEDS_ENGINE, PointLookup
from leaf.query.prepared import PreparedFragment
from leaf.query.shard_read import ShardAtCut
from leaf.scan.batches import BATCH_BYTES_MAX, row_bytes
from leaf.scan.row_fetch import Values, fetch_values, selections
from leaf.scan.row_values import ShardPart, ValueReader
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
    reader = shards[0].reader
    shape, tables = _shape_of(prepared, reader), list[pa.Table]()
    if (names := shape.columns) is None:
        raise Unsupported("indexes leave few rows")
    # One statement over the rows costs less than the kernels and a statement after them.
    needs_engine = shape.has_expressions or (mode.hands_over_few and shape.is_finished_by_engine)
    if needs_engine and lookup.estimate <= FEW_ROWS_MAX:
        raise Unsupported("DuckDB is needed anyway")
    if lookup.undecided:
        raise Unsupported(NEEDS_ENGINE)
    sealed = {id(one.found): one for one in shards if one.partly_visible.isdisjoint(one.places)}
    for rows, _ in lookup.rows(shards):
        # A statement that is repeated, as by a dashboard, reuses the rows of whole segments.
        shard = sealed.get(id(rows)) if mode.memoise and prepared.runs > 1 else None
        key = shard and (prepared.name, shard.view.segments.scopes[shard.places].tobytes())
        if not key or (table := tools.partials.get(key)) is None:
            table = _table(fetch_values(rows, names, reader), names, rows.rows_count)
            if shard and key:
                owner = shard.view.segments[shard.places[-1]]
                tools.partials.put(key, table, table.nbytes, owner=owner)
        tables.append(table)
    tasks, view = [], shards[0].view
    if tables:
        chunk = MemtableChunk(0, tables[0] if len(tables) == 1 else pa.concat_tables(tables))
        part = ShardPart(chunk, view.streams, view.replica, temporary=True)
        tasks.append(ScanTask(part, SelectedRows(chunk, None)))
    projection = prepared.columns.projection
    return KernelJob(tools.kernels, shape.fragment, shape.name, projection, tasks, reader, False)


def _table(values: Mapping[str, Values], names: Sequence[str], rows: int) -> pa.Table:
    """A chunk of the live tail must have row ids, although no aggregate here reads them."""
    columns = map(values.__getitem__, names)
    return pa.Table.from_arrays([integer_array(bytes(8 * rows)), *columns], [_ROW_IDS, *names])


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
