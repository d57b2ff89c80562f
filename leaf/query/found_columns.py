"""Builds the columns of a result for the few rows that are left: first sort keys, then the rest."""

from collections.abc import Sequence
from typing import Final, cast

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.catalog.field_types import ROW_COLUMN, quote
from alder.catalog.paths import split
from alder.common_errors import invalid
from alder.v1 import leaf_pb2
from leaf.compiled.page_source import ROW_BITS
from leaf.engine.projection import TABLE, engine_names, is_stored, projection, reads_lists
from leaf.query.prepared import InputColumns
from leaf.query.search import TooMany
from leaf.query.search_inputs import Order
from leaf.remote.reading import CONTEXT
from leaf.scan.checks import TAGS
from leaf.scan.document_objects import is_document_part
from leaf.scan.found_rows import FoundRows
from leaf.scan.lookup_values import BoundColumn
from leaf.scan.row_values import plain_column
from leaf.scan.unsupported import Unsupported
from leaf.segment.descriptions import DOCUMENTS, JSON_MARK
from leaf.segment.page_reader import TooLarge, type_of
from leaf.segment.read_ahead import Step, reading_ahead
from leaf.segment.reader import Segment

_NUMBERS: Final = "int:", "float:", "timestamp:", "date:", "_time"


class FoundColumns:
    """Some input columns of a fragment. Thread-safe."""

    def __init__(self, columns: InputColumns, names: Sequence[str], for_engine: bool) -> None:
        """Raises Unsupported for columns that DuckDB must compute, unless it reads the table.

        The table ``for_engine`` then begins with the stored columns that these are computed from.
        """
        if not columns.by_name.keys() >= {*names}:
            raise Unsupported
        sources: dict[str, BoundColumn | str] = {}
        computed = []
        for one in map(columns.by_name.__getitem__, names):
            try:
                sources[one.name] = _source_of(one, columns)
            except Unsupported:
                if not (for_engine and is_stored(one)) or (columns.unnests and reads_lists(one)):
                    raise
                computed.append(one)
        plan = projection(computed, columns.fields, columns.keyed)
        self._inputs = [_fetched_name(name) for name in plan.needs.stored]
        self._lists, self._sources = plan.needs.members, [*sources.values()]
        fetched = [*self._inputs]
        for source in self._sources:
            fetched += [source] if isinstance(source, str) else source.needed
        self._fetched = (*dict.fromkeys(fetched),)
        self.needed: Final = {DOCUMENTS if one[0] == JSON_MARK else one for one in fetched}
        """The stored columns that are read."""
        self.has_objects: Final = DOCUMENTS in self.needed
        kinds = [*map(type_of, self._inputs), *[one.arrow_type() for one in self._lists]]
        kinds += [type_of(one) if isinstance(one, str) else one.kind for one in self._sources]
        known_as = engine_names(len(kinds))
        self._schema = pa.schema(zip(known_as if for_engine else names, kinds, strict=True))
        self._empty = self._schema.empty_table()
        items = [
            f"{known}::{columns.by_name[name].sql_type} AS {quote(name)}"
            for known, name in zip(known_as[len(kinds) - len(sources) :], sources, strict=True)
        ]
        self.select_list: Final = ", ".join([plan.select_list, *items] if computed else items)
        """Makes the input columns from a table ``for_engine``."""
        self.sql: Final = f"SELECT {self.select_list} FROM {TABLE}"

    def table(self, rows: FoundRows) -> pa.Table:
        """The values of the rows, in their order.

        Raises Unsupported, NeedsThread, and AlderError: CORRUPT, DEADLINE, LIMIT.
        """
        if not len(self._schema):
            return pa.table({ROW_COLUMN: pa.repeat(True, len(rows))})
        if not len(rows.positions):
            return self._empty
        reading, plan = CONTEXT.get()
        if reading and not plan:
            parts = ((one.part, one.rows) for one, _ in rows.selections())
            steps = (Step(part, own) for part, own in parts if isinstance(part, Segment))
            with reading_ahead(steps, self.needed):
                return self.table(rows)
        try:
            stored = rows.values(self._fetched)
            arrays = [*map(stored.__getitem__, self._inputs), *map(rows.struct_lists, self._lists)]
        except TooLarge:
            raise TooMany("the rows are too large") from None
        arrays += [
            stored[one] if isinstance(one, str) else _build(one, stored, rows)
            for one in self._sources
        ]
        return pa.Table.from_arrays(arrays, schema=self._schema)


def _source_of(binding: leaf_pb2.ColumnBinding, columns: InputColumns) -> BoundColumn | str:
    """The name under which a column is fetched as it is, or else how it is made."""
    if not is_document_part(binding):
        return (reader := columns.reader(binding.name)).stored or reader
    try:
        split(binding.path)
    except ValueError as error:
        raise invalid(str(error)) from error
    return JSON_MARK + binding.path


def _fetched_name(column: str) -> str:
    return JSON_MARK + column if column == DOCUMENTS else column


def _build(column: BoundColumn, stored: dict[str, pa.Array], rows: FoundRows) -> pa.Array:
    """Makes a column from stored ones. Each shard has its own meaning for row ids."""
    if not column.needs_streams or len({*map(id, rows.streams)}) == 1:
        return column.build(stored, len(rows), rows.streams[0])
    shards = np.array([*map(id, rows.streams)])[rows.positions >> ROW_BITS]
    order, pieces = shards.argsort(kind="stable"), []
    for own in np.split(order, np.flatnonzero(np.diff(shards[order])) + 1):
        values = {name: stored[name].take(own) for name in column.needed}
        pieces.append(
            column.build(values, len(own), rows.streams[rows.positions[own[0]] >> ROW_BITS])
        )
    return pa.concat_arrays(pieces).take(order.argsort())


def found_columns(columns: InputColumns, names: Sequence[str], for_engine: bool) -> FoundColumns:
    """The cached reader of some input columns. Raises Unsupported."""
    if (found := columns.derived.get(key := (for_engine, *names))) is None:
        columns.derived.put(key, found := FoundColumns(columns, names, for_engine))
    return cast(FoundColumns, found)


class SortKeys:
    """The ORDER BY of a selection. Raises Unsupported for keys that need DuckDB."""

    def __init__(self, selection: leaf_pb2.Selection, columns: InputColumns) -> None:
        orders: dict[str, leaf_pb2.RowOrder] = {}
        for one in selection.orders:
            orders.setdefault(one.column, one)
        if not all(columns.reader(name).kind in TAGS for name in orders):
            raise Unsupported
        self.names: Final = [*orders]
        self._keys = found_columns(columns, self.names, for_engine=False)
        self._nulls_first = [one.nulls_first for one in orders.values()]
        self._directions = [
            (name, "descending" if one.descending else "ascending") for name, one in orders.items()
        ]
        self.first: Final = first_order(selection, columns)

    def sorted(self, rows: FoundRows, limit: int | None) -> NDArray[np.int64]:
        """The indexes of the first rows, in order. Raises Unsupported for NaN."""
        keys = self._keys.table(rows)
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
