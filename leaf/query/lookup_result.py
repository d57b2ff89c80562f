"""Fetches the columns of the few rows that are left: sort keys first, and then all others."""

from collections.abc import Sequence
from itertools import groupby
from typing import Final, NamedTuple, cast

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.catalog.field_types import ROW_COLUMN, quote
from alder.v1 import leaf_pb2
from leaf.engine.projection import TABLE, engine_names, is_stored, projection, reads_lists
from leaf.format.segment_meta import TEMPLATES
from leaf.query.prepared import InputColumns, PreparedFragment
from leaf.query.search_inputs import Order
from leaf.remote.reading import CONTEXT
from leaf.rows.pushed_rows import column_type
from leaf.rows.row_ids import Streams
from leaf.scan.checks import TAGS
from leaf.scan.document_objects import DocumentParts, is_document_part
from leaf.scan.lookup_values import BoundColumn
from leaf.scan.member_fetch import StructLists
from leaf.scan.row_fetch import BRIEF_VALUES, fetch_values, reading_rows
from leaf.scan.row_values import ValueReader, plain_column
from leaf.scan.unsupported import Unsupported
from leaf.segment.documents import DOCUMENTS
from leaf.segment.reader import Segment
from leaf.segment.segment_rows import SegmentRows
from leaf.snapshot.selection import SelectedRows

_NUMBERS: Final = "int:", "float:", "timestamp:", "date:", "_time"


class Matched(NamedTuple):
    """Some rows of a shard, and the shard's partitions."""

    rows: SegmentRows | SelectedRows
    streams: Streams


class RowColumns:
    """Reads some input columns of a fragment, for some rows."""

    def __init__(self, columns: InputColumns, names: Sequence[str], for_engine: bool) -> None:
        """Raises Unsupported for columns that DuckDB must compute, unless it reads the table.

        The table ``for_engine`` then begins with the stored columns that these are computed from.
        """
        if not columns.by_name.keys() >= {*names}:
            raise Unsupported
        readers: dict[str, BoundColumn | str] = {}
        computed = []
        for one in map(columns.by_name.__getitem__, names):
            try:
                readers[one.name] = one.path if is_document_part(one) else columns.reader(one.name)
            except Unsupported:
                if not (for_engine and is_stored(one)) or (columns.unnests and reads_lists(one)):
                    raise
                computed.append(one)
        plan = projection(computed, columns.fields, columns.keyed)
        self._inputs, self._readers = plan.needs.stored, [*readers.values()]
        self._lists = [*map(StructLists, plan.needs.members)]
        paths = [one for one in self._readers if isinstance(one, str)]
        self._parts = DocumentParts(paths) if paths else None
        self.has_objects: Final = bool(paths)
        stored = (name for one in self._readers if not isinstance(one, str) for name in one.needed)
        self.stored: Final = [*dict.fromkeys([*self._inputs, *stored]), *[TEMPLATES] * bool(paths)]
        self.needed: Final = [*self.stored, *[DOCUMENTS] * bool(paths)]
        """The columns to request from object storage."""
        kinds = [*map(column_type, self._inputs), *[one.kind for one in self._lists]]
        kinds += [pa.string() if isinstance(one, str) else one.kind for one in self._readers]
        known_as = engine_names(len(kinds))
        self.schema: Final = pa.schema(zip(known_as if for_engine else names, kinds, strict=True))
        items = [
            f"{known}::{columns.by_name[name].sql_type} AS {quote(name)}"
            for known, name in zip(known_as[len(kinds) - len(readers) :], readers, strict=True)
        ]
        self.select_list: Final = ", ".join([plan.select_list, *items] if computed else items)
        """Makes the input columns from a table ``for_engine``."""
        self.sql: Final = f"SELECT {self.select_list} FROM {TABLE}"

    def table(self, found: Sequence[Matched], reader: ValueReader) -> pa.Table:
        """The values of the rows, in their order. Raises AlderError: CORRUPT, DEADLINE, LIMIT."""
        if not len(self.schema):
            return pa.table({ROW_COLUMN: pa.repeat(True, count_rows(found))})
        if len(found) == 1:
            return self._table(found[0], reader)
        tables = [self._table(one, reader) for one in found]
        return pa.concat_tables(tables) if tables else self.schema.empty_table()

    def _table(self, matched: Matched, reader: ValueReader) -> pa.Table:
        (rows, streams), (reading, plan) = matched, CONTEXT.get()
        if reading and not plan:
            with reading_rows(rows, self.needed):
                return self._table(matched, reader)
        if (count := rows.rows_count) * len(self.stored) > BRIEF_VALUES:
            reader.cancellation.may_take_long()
        stored = fetch_values(rows, self.stored, reader)
        texts = self._parts.read(rows, reader) if self._parts else {}
        arrays = [*map(stored.__getitem__, self._inputs)]
        arrays += [one.read(rows, streams, reader) for one in self._lists] if self._lists else ()
        arrays += [
            texts[one]
            if isinstance(one, str)
            else stored[one.stored]
            if one.stored
            else one.build(stored, count, streams)
            for one in self._readers
        ]
        return pa.Table.from_arrays(arrays, schema=self.schema)


def engine_columns(columns: InputColumns, names: tuple[str, ...]) -> RowColumns:
    """The cached reader of some input columns for DuckDB. Raises Unsupported."""
    if (found := columns.derived.get(names)) is None:
        columns.derived.put(names, found := RowColumns(columns, names, for_engine=True))
    return cast(RowColumns, found)


class SortKeys:
    """The ORDER BY of a selection. Raises Unsupported for keys that need DuckDB."""

    def __init__(self, selection: leaf_pb2.Selection, columns: InputColumns) -> None:
        orders: dict[str, leaf_pb2.RowOrder] = {}
        for one in selection.orders:
            orders.setdefault(one.column, one)
        if not all(columns.reader(name).kind in TAGS for name in orders):
            raise Unsupported
        self.names: Final = [*orders]
        self._nulls_first = [one.nulls_first for one in orders.values()]
        self._directions = [
            (name, "descending" if one.descending else "ascending") for name, one in orders.items()
        ]
        self.first: Final = first_order(selection, columns)

    def sorted(self, keys: pa.Table, limit: int | None) -> NDArray[np.int64]:
        """The indexes of the first rows, in order. Raises Unsupported for NaN."""
        for column, nulls_first in zip(keys.columns, self._nulls_first, strict=True):
            if column.null_count and nulls_first:
                raise Unsupported
            if column.type == pa.float64() and pc.any(pc.is_nan(column)).as_py():
                raise Unsupported
        places = np.asarray(pc.sort_indices(keys, sort_keys=self._directions))
        return places[:limit].astype(np.int64)


def first_order(selection: leaf_pb2.Selection, columns: InputColumns) -> Order | None:
    """The first sort key of a selection, if a search can sort by it."""
    for order in selection.orders[:1]:
        binding = None if order.nulls_first else columns.by_name.get(order.column)
        if (column := (binding and plain_column(binding)) or "").startswith(_NUMBERS):
            return Order(column, order.descending, len(selection.orders) == 1)
    return None


class ResultColumns:
    """The columns and the order of a selection. All values of its WHERE share them."""

    def __init__(self, selection: leaf_pb2.Selection, columns: InputColumns) -> None:
        """Raises Unsupported for columns that need DuckDB."""
        self._selection = selection
        self.selected: Final = RowColumns(columns, selection.columns, for_engine=False)
        self._sort = SortKeys(selection, columns)
        self._keys = RowColumns(columns, self._sort.names, for_engine=False)

    def table(self, found: Sequence[Matched], is_sorted: bool, reader: ValueReader) -> pa.Table:
        """The result. ``is_sorted``: the rows are the first by the first sort key, in order.

        Raises Unsupported, AlderError: CORRUPT, DEADLINE, LIMIT.
        """
        if not (self._sort.names and found) or (is_sorted and len(self._selection.orders) == 1):
            return self.selected.table(found, reader)
        chosen = self._sort.sorted(self._keys.table(found, reader), limit_of(self._selection))
        if len(found) == 1 and isinstance(rows := found[0].rows, SegmentRows):
            return self.selected.table([Matched(rows.taken(chosen), found[0].streams)], reader)
        order = chosen.argsort()
        table = self.selected.table(take_rows(found, chosen[order]), reader)
        return table.take(pa.array(order.argsort()))


def limit_of(selection: leaf_pb2.Selection) -> int | None:
    """The LIMIT of a selection, if it has one."""
    return selection.limit if selection.HasField("limit") else None


def result_columns(prepared: PreparedFragment) -> ResultColumns | None:
    """The cached columns of a fragment's selection; None if they need DuckDB."""
    data, columns = prepared.fragment.selection.SerializeToString(), prepared.columns
    if (found := columns.derived.get(data)) is None:
        try:
            found = ResultColumns(leaf_pb2.Selection.FromString(data), columns)
        except Unsupported:
            return None
        columns.derived.put(data, found)
    return cast(ResultColumns, found)


def count_rows(found: Sequence[Matched]) -> int:
    """The number of rows in all parts."""
    return sum([one.rows.rows_count for one in found])


def take_rows(found: Sequence[Matched], indexes: NDArray[np.int64]) -> list[Matched]:
    """The rows at some ascending indexes, which count through all parts."""
    taken, begin = [], 0
    for rows, streams in found:
        first, end = indexes.searchsorted([begin, begin + rows.rows_count]).tolist()
        if first < end:
            taken.append(Matched(rows.taken(indexes[first:end] - begin), streams))
        begin += rows.rows_count
    return taken


def join_segments(found: Sequence[Matched]) -> list[Matched]:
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
