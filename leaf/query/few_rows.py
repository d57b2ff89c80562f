"""Gathers the few rows that an equality leaves for an aggregation, so that it reads no others."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, cast

import pyarrow as pa

from alder.v1 import leaf_pb2
from alder_common.arrays.buffers import integer_array
from alder_common.fragments.physical_plan import LOOKUP_ROWS_MAX
from leaf.kernels.runner import KernelJob
from leaf.kernels.tail_partials import ScanTask
from leaf.query.kernel_choice import BUILT_ROWS_MAX, SELECTIVE_SHARE
from leaf.query.model import FragmentTools
from leaf.query.point_lookup import PointLookup
from leaf.query.prepared import PreparedFragment
from leaf.query.selective import search_of, stored_values_of
from leaf.query.shard_read import ShardAtCut
from leaf.scan.row_values import ShardPart, ValueReader
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.partial_cache import fingerprint
from leaf.snapshot.selection import SelectedRows, stored_column

_ROW_IDS: Final = "_birth"


@dataclass(frozen=True, slots=True)
class _Shape:
    """An aggregation without its conditions, its name, and the stored columns that it reads."""

    fragment: leaf_pb2.Fragment
    name: bytes
    columns: Sequence[str] | None


def job_over_few_rows(
    shards: Sequence[ShardAtCut],
    prepared: PreparedFragment,
    reader: ValueReader,
    tools: FragmentTools,
    memoise: bool,
) -> KernelJob | None:
    """The aggregation over copies of the matching rows; None unless an index leaves few.

    Raises Unsupported, and AlderError: CORRUPT, DEADLINE.
    """
    if prepared.has_many_rows or not prepared.terms:
        return None
    rows = sum([shard.rows_total for shard in shards])
    if rows <= BUILT_ROWS_MAX or not any(one.places for one in shards):
        return None
    rows_max = min(LOOKUP_ROWS_MAX, rows // SELECTIVE_SHARE // len(shards))
    searches = [search_of(shard, prepared, rows_max) for shard in shards]
    if any(one.places and not search for one, search in zip(shards, searches, strict=True)):
        return None
    shape, tables = _shape_of(prepared, reader), list[pa.Table]()
    if (names := shape.columns) is None:
        return None
    for shard, search in zip(shards, searches, strict=True):
        # A statement that is repeated, as by a dashboard, reuses the rows of whole segments.
        keeps = memoise and prepared.runs > 1 and shard.partly_visible.isdisjoint(shard.places)
        key = keeps and (prepared.name, shard.view.segments.scopes[shard.places].tobytes())
        if key and (known := tools.partials.get(key)) is not None:
            tables.append(known)
        elif search:
            if (found := search.rows()) is None:
                for one in shards:
                    one.forget_scanned()
                prepared.has_many_rows = True
                return None
            values = stored_values_of(found, names, reader.cancellation) if len(found) else []
            tables.append(_table(values, names, len(found)))
            if key:
                owner = shard.view.segments[shard.places[-1]]
                tools.partials.put(key, tables[-1], tables[-1].nbytes, owner=owner)
    for shard in [one for one in shards if one.tail_tasks]:
        for own in PointLookup(prepared, reader, rows_max).matching(shard, shard.tail_tasks):
            if own.rows_count:
                columns = [stored_column(own, name) for name in names]
                tables.append(_table(columns, names, own.rows_count))
    tasks, view = [], shards[0].view
    if tables := [one for one in tables if one.num_rows]:
        chunk = MemtableChunk(0, tables[0] if len(tables) == 1 else pa.concat_tables(tables))
        part = ShardPart(chunk, view.streams, view.replica, temporary=True)
        tasks.append(ScanTask(part, SelectedRows(chunk, None)))
    projection = prepared.columns.projection
    return KernelJob(tools.kernels, shape.fragment, shape.name, projection, tasks, reader, False)


def _table(columns: Sequence[pa.Array], names: Sequence[str], rows: int) -> pa.Table:
    """A chunk of the live tail must have row ids, although no aggregate here reads them."""
    if not rows:
        return pa.table({})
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
    shape = _Shape(fragment, name, needs.stored if is_copied else None)
    prepared.columns.derived.put(key, shape)
    return shape
