"""Makes the result of a point lookup from its rows: their columns, in order and up to the limit."""

from collections.abc import Iterator, Sequence
from functools import partial
from itertools import groupby, islice
from operator import call
from typing import Final, NamedTuple, cast

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.catalog.field_types import ROW_COLUMN
from alder.v1 import leaf_pb2
from leaf.compiled import page_loops
from leaf.query.document_objects import is_object, objects_at
from leaf.query.prepared import InputColumns, PreparedFragment
from leaf.query.selective import BRIEF_VALUES, selections
from leaf.remote.reading import CONTEXT
from leaf.rows.row_ids import Streams
from leaf.scan.checks import TAGS
from leaf.scan.lookup_values import BoundColumn
from leaf.scan.row_values import ValueReader
from leaf.scan.unsupported import Unsupported
from leaf.segment.documents import DOCUMENTS
from leaf.segment.read_ahead import Step, reading_ahead
from leaf.segment.reader import Segment
from leaf.segment.segment_rows import SegmentRows
from leaf.snapshot.selection import SelectedRows


class Matched(NamedTuple):
    """Rows of a shard that meet all conditions, and the shard's partitions."""

    rows: SegmentRows | SelectedRows
    streams: Streams

    def columns(
        self, readers: Sequence[BoundColumn], reader: ValueReader
    ) -> list[pa.Array | pa.ChunkedArray]:
        """The values of at least one row. Raises AlderError(CORRUPT)."""
        reading, plan = CONTEXT.get()
        if reading and not plan:
            with reading_ahead(self._steps(), [name for one in readers for name in one.needed]):
                return self.columns(readers, reader)
        rows, streams = self
        names = [one.stored for one in readers if one.stored]
        is_many = rows.rows_count * len(names) > BRIEF_VALUES
        if is_many or len(names) < len(readers):
            reader.cancellation.may_take_long()
        if isinstance(rows, SelectedRows):
            return [one.of(rows, streams) for one in readers]
        unread, groups = 0, [names]
        if is_many:
            unread = sum(one.rows for one in rows.segments if not all(map(one.has_cached, names)))
            names = [one for one in names if not rows.prefers_decoded(one)]
            groups = [one for one in (names[::2], names[1::2]) if one]
        found = reader.map(rows.values, groups, unread)
        known = {
            name: values
            for group, own in zip(groups, found, strict=True)
            for name, values in zip(group, own or (), strict=False)
        }
        others = [one for one in readers if one.stored not in known]
        rest = _by_segment(rows, streams, others, reader, unread)
        return [known[one.stored] if one.stored in known else next(rest) for one in readers]

    def _steps(self) -> Iterator[Step]:
        for one in selections(self.rows) if isinstance(self.rows, SegmentRows) else [self.rows]:
            if isinstance(one.part, Segment):
                yield Step(one.part, one.rows)


def _by_segment(
    rows: SegmentRows,
    streams: Streams,
    readers: Sequence[BoundColumn],
    reader: ValueReader,
    unread: int,
) -> Iterator[pa.ChunkedArray]:
    """Reads each column in each segment by itself; on all cores if many rows are ``unread``."""
    reader.cancellation.may_take_long()
    parts, order = list(selections(rows)), rows.positions.argsort()
    places = None if (order[1:] > order[:-1]).all() else pa.array(order.argsort())
    reads = [partial(one.of, part, streams) for one in readers for part in parts]
    pieces = iter(reader.map(call, reads, unread))
    for one in readers:
        chunks = [chunk for piece in islice(pieces, len(parts)) for chunk in piece.chunks]
        column = pa.chunked_array(chunks, one.kind)
        yield column if places is None else column.take(places)


class ResultColumns:
    """The columns and the order of a fragment's result. All values of its WHERE share them."""

    def __init__(self, selection: leaf_pb2.Selection, columns: InputColumns) -> None:
        """Raises Unsupported for columns that need DuckDB."""
        self._selection = selection
        self._objects = {
            one.name: one.path
            for one in columns.bindings
            if is_object(one) and one.name in selection.columns
        }
        readers = {
            name: columns.reader(name) for name in selection.columns if name not in self._objects
        }
        if self._objects:
            readers[DOCUMENTS] = BoundColumn(leaf_pb2.ColumnBinding(path=DOCUMENTS), (), False)
        self._readers = list(readers.values())
        self.stored: Final = [one.stored for one in self._readers if one.stored]
        self.needed: Final = [name for one in self._readers for name in one.needed]
        self._schema = pa.schema([(name, one.kind) for name, one in readers.items()])
        self._orders = [
            columns.reader(one.column or one.nulls_first_column) for one in selection.orders
        ]
        if not all(one.kind in TAGS for one in self._orders):
            raise Unsupported

    def table(self, found: Sequence[Matched], is_sorted: bool, reader: ValueReader) -> pa.Table:
        """The result. ``is_sorted``: the rows are the first by the first sort key, in order.

        Raises Unsupported, AlderError: CORRUPT, DEADLINE, LIMIT.
        """
        if not self._readers:
            count = sum(one.rows.rows_count for one in found)
            return pa.table({ROW_COLUMN: pa.repeat(True, count)})
        if len(found) > 1 or (found and isinstance(found[0].rows, SelectedRows)):
            found = _joined(found) if page_loops.are_loaded() else found
        if not (self._orders and found) or (is_sorted and len(self._orders) == 1):
            table = self._table(found, reader)
        elif len(found) == 1 and isinstance(rows := found[0].rows, SegmentRows):
            rows = rows.taken(self._sorted(found, reader))
            table = self._table([Matched(rows, found[0].streams)], reader)
        else:
            chosen = self._sorted(found, reader)
            begins = np.cumsum([0, *(one.rows.rows_count for one in found[:-1])])
            order = chosen.argsort()
            parts = np.split(chosen[order], chosen[order].searchsorted(begins[1:]))
            found = [
                Matched(one.rows.taken(part - begin), one.streams)
                for one, part, begin in zip(found, parts, begins, strict=True)
                if len(part)
            ]
            table = self._table(found, reader).take(pa.array(order.argsort()))
        return self._with_objects(table, reader) if self._objects else table

    def _table(self, found: Sequence[Matched], reader: ValueReader) -> pa.Table:
        schema, readers = self._schema, self._readers
        tables = [
            pa.Table.from_arrays(one.columns(readers, reader), schema=schema)
            for one in found
            if one.rows.rows_count
        ]
        if len(tables) == 1:
            return tables[0]
        return pa.concat_tables(tables) if tables else schema.empty_table()

    def _with_objects(self, table: pa.Table, reader: ValueReader) -> pa.Table:
        """The result, with the selected objects in the place of the documents that have them."""
        found = objects_at(
            table[DOCUMENTS], list(self._objects.values()), reader.engine, reader.cancellation
        )
        made = dict(zip(self._objects, found, strict=True))
        names = self._selection.columns
        return pa.table({name: made[name] if name in made else table[name] for name in names})

    def _sorted(self, found: Sequence[Matched], reader: ValueReader) -> NDArray[np.int64]:
        """The indexes of the top-N rows, in order. Raises Unsupported for NaN and intervals."""
        selection, names = self._selection, [*map(str, range(len(self._orders)))]
        parts = [one.columns(self._orders, reader) for one in found]
        keys = pa.concat_tables([pa.table(one, names) for one in parts])
        for column, one in zip(keys.columns, selection.orders, strict=True):
            if pa.types.is_interval(column.type) or (column.null_count and one.nulls_first_column):
                raise Unsupported
            if column.type == pa.float64() and pc.any(pc.is_nan(column)).as_py():
                raise Unsupported
        directions = ["descending" if one.descending else "ascending" for one in selection.orders]
        order = pc.sort_indices(keys, sort_keys=list(zip(names, directions, strict=True)))
        places = np.asarray(order).astype(np.int64)
        return places[: selection.limit] if selection.HasField("limit") else places


def result_columns(prepared: PreparedFragment) -> ResultColumns:
    """The cached columns of a fragment's selection. Raises Unsupported."""
    data, cache = prepared.fragment.selection.SerializeToString(), prepared.columns.derived
    if (found := cache.get(data)) is None:
        found = ResultColumns(leaf_pb2.Selection.FromString(data), prepared.columns)
        cache.put(data, found)
    return cast(ResultColumns, found)


def _joined(found: Sequence[Matched]) -> list[Matched]:
    """Joins the rows of single segments of each shard, so that they are read together."""
    joined: list[Matched] = []
    for _, same in groupby(found, lambda one: (id(one.streams), _segment_of(one) is None)):
        own = list(same)
        rows = [
            (segment, cast(SelectedRows, one.rows).numbers())
            for one in own
            if (segment := _segment_of(one))
        ]
        joined += [Matched(SegmentRows.of(rows), own[0].streams)] if rows else own
    return joined


def _segment_of(one: Matched) -> Segment | None:
    part = one.rows.part if isinstance(one.rows, SelectedRows) else None
    return part if isinstance(part, Segment) else None
