"""Runs the kernels over a copy of the few rows that the index search has found."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, cast

import numpy as np
import pyarrow as pa

from alder.v1 import leaf_pb2
from alder_common.arrays.buffers import integer_array
from alder_common.fragments.physical_plan import FEW_ROWS_MAX, FragmentMode
from leaf.compiled.page_source import ROW_BITS
from leaf.kernels.runner import KernelJob
from leaf.query.few_rows import FewRows
from leaf.query.model import FragmentTools
from leaf.query.prepared import PreparedFragment
from leaf.query.search import TooMany
from leaf.scan.found_rows import FoundRows
from leaf.scan.row_values import ShardPart, ValueReader
from leaf.scan.tasks import ScanTask
from leaf.scan.unsupported import Unsupported
from leaf.segment.descriptions import DOCUMENTS
from leaf.segment.page_reader import TooLarge
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.partial_cache import fingerprint
from leaf.snapshot.selection import SelectedRows

_ROW_IDS: Final = "_birth"


@dataclass(frozen=True, slots=True)
class _Shape:
    """An aggregation without its conditions, its name, and the stored columns that it reads."""

    fragment: leaf_pb2.Fragment
    name: bytes
    columns: tuple[str, ...] | None
    has_expressions: bool
    is_finished_by_engine: bool


def kernels_over_few_rows(few: FewRows, tools: FragmentTools, mode: FragmentMode) -> KernelJob:
    """The aggregation. Raises Unsupported, and AlderError: CORRUPT, DEADLINE."""
    shape, key = _shape_of(few.prepared, few.reader), _cache_key(few, mode)
    if shape.columns is None:
        raise Unsupported("indexes leave few rows")
    # One statement over the rows costs less than the kernels and a statement after them, but its
    # result is not cached.
    needs_engine = shape.has_expressions or (mode.hands_over_few and shape.is_finished_by_engine)
    if needs_engine and few.estimate <= FEW_ROWS_MAX and not key:
        raise Unsupported("DuckDB is needed anyway")
    tables = _copy(rows := few.matches(), shape)
    if key:
        is_sealed = np.isin(rows.positions >> ROW_BITS, [*rows.stored_parts()])
        sealed = [one.filter(is_sealed) for one in tables]
        owner = next(one.view.segments[one.places[-1]] for one in few.shards if one.places)
        tools.partials.put(key, sealed, sum([one.nbytes for one in sealed]), owner=owner)
    return _job(tables, shape, few, tools)


def kernels_over_cached_rows(
    few: FewRows, tools: FragmentTools, mode: FragmentMode
) -> KernelJob | None:
    """The same without a search, if an earlier run has cached the rows of the segments."""
    if not (key := _cache_key(few, mode)) or (sealed := tools.partials.get(key)) is None:
        return None
    shape = _shape_of(few.prepared, few.reader)
    tail = _copy(few.matches_in_tails(), shape)
    return _job([*cast("list[pa.Table]", sealed), *tail], shape, few, tools)


def _cache_key(few: FewRows, mode: FragmentMode) -> tuple[bytes, ...]:
    """Empty unless the fragment is repeated, as by a dashboard, and reads only whole segments."""
    shards, prepared = few.shards, few.prepared
    if not (prepared.runs > 1 and mode.memoise and mode.kernels and prepared.values_decide):
        return ()
    if not all(one.is_searchable and one.partly_visible.isdisjoint(one.places) for one in shards):
        return ()
    scopes = [one.view.segments.scopes[one.places].tobytes() for one in shards if one.places]
    return (prepared.name, *scopes) if scopes else ()


def _copy(rows: FoundRows, shape: _Shape) -> list[pa.Table]:
    """A chunk of the live tail must have row ids, although no aggregate here reads them."""
    if not len(rows):
        return []
    try:
        values = rows.values(names := shape.columns or ())
    except TooLarge:
        raise TooMany("the rows are too large") from None
    row_ids = integer_array(bytes(8 * len(rows)))
    return [pa.Table.from_arrays([row_ids, *map(values.get, names)], [_ROW_IDS, *names])]


def _job(
    tables: Sequence[pa.Table], shape: _Shape, few: FewRows, tools: FragmentTools
) -> KernelJob:
    tasks, view = [], few.shards[0].view
    if any(map(len, tables)):
        chunk = MemtableChunk(0, tables[0] if len(tables) == 1 else pa.concat_tables(tables))
        part = ShardPart(chunk, view.streams, view.replica, temporary=True)
        tasks.append(ScanTask(part, SelectedRows(chunk, None)))
    projection = few.prepared.columns.projection
    return KernelJob(tools.kernels, shape.fragment, shape.name, projection, tasks, few.reader)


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
    is_copied = not (needs.row_ids or needs.reads_lists or DOCUMENTS in needs.stored)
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
