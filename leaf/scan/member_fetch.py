"""Fetches lists of structs for a few rows, reading only the elements of these rows.

The compiled loops read the segments that store the lists' lengths, all at once. A member that one
of them does not store is parsed from the JSON of the few rows. The live tail and the other segments
have caches of parsed members, so each of these is read as by a scan.
"""

from collections.abc import Iterator, Mapping
from functools import partial
from typing import Final

import numpy as np
import pyarrow as pa

from alder_common.arrays.buffers import single_array
from alder_common.catalog.members import LIST
from leaf.compiled import page_loops
from leaf.compiled.page_source import ROW_BITS
from leaf.format import shredding
from leaf.rows.row_ids import Streams
from leaf.scan.list_reads import lists_of_rows
from leaf.scan.row_fetch import announce_values, fetch_values, selections
from leaf.scan.row_values import ValueReader
from leaf.scan.unsupported import Unsupported
from leaf.segment.segment_rows import SegmentRows
from leaf.snapshot.selection import MemberColumn, SelectedRows


class StructLists:
    """Reads the lists of one field as lists of structs, which have the Arrow type ``kind``."""

    def __init__(self, column: MemberColumn) -> None:
        self._column, every = column, [*_with_members(column)]
        self._types = {one.name: one.arrow_type() for one in every}
        self.kind: Final = self._types[column.name]
        self._lengths = [one.name for one in every if one.tag == LIST]
        self._scalars = [one.name for one in every if one.tag != LIST]

    def read(
        self, rows: SegmentRows | SelectedRows, streams: Streams, reader: ValueReader
    ) -> pa.Array:
        """The lists of at least one row. Raises AlderError(CORRUPT), Unsupported for too many."""
        if isinstance(rows, SelectedRows):
            reader.cancellation.may_take_long()
            return lists_of_rows(rows, streams, self._column)
        places = rows.positions >> ROW_BITS
        members = {at: rows.segments[at].members(self._column.path) for at in {*places.tolist()}}
        parsed = [at for at, one in members.items() if any(map(one.needs_parsing, self._lengths))]
        if not parsed:
            unstored = [
                name
                for name in self._scalars
                if any(one.needs_parsing(name) for one in members.values())
            ]
            return self._from_columns(rows, unstored, reader)
        is_parsed = np.isin(places, parsed)
        parts = [self.read(one, streams, reader) for one in selections(rows.taken(is_parsed))]
        if not is_parsed.all():
            parts.append(self.read(rows.taken(~is_parsed), streams, reader))
        # The parts have the parsed rows by position, and then the others in their given order.
        own = np.flatnonzero(is_parsed)
        order = np.append(own[rows.positions[own].argsort()], np.flatnonzero(~is_parsed))
        return pa.concat_arrays(parts).take(order.argsort())

    def _from_columns(
        self, rows: SegmentRows, unstored: list[str], reader: ValueReader
    ) -> pa.Array:
        stored = [name for name in self._scalars if name not in unstored]
        try:
            values = rows.member_values(stored, partial(announce_values, reader))
            if unstored:
                values |= self._parse(rows, unstored, reader)
            return self._assemble(self._column, rows, rows.rows_count, values)
        except page_loops.Malformed:
            # A scan reads long lists in batches, and reports damage.
            raise Unsupported("the lists are too long, or malformed") from None

    def _parse(
        self, rows: SegmentRows, names: list[str], reader: ValueReader
    ) -> dict[str, pa.Array]:
        reader.cancellation.may_take_long()
        counts = [rows.lists(shredding.table_of(name)).elements.rows_count for name in names]
        columns = shredding.list_columns(self._column.path)
        stored = fetch_values(rows, columns, reader)
        texts = shredding.list_texts([single_array(stored[name]) for name in columns], len(rows))
        return {
            name: shredding.extract(texts, name).dense(count)
            for name, count in zip(names, counts, strict=True)
        }

    def _assemble(
        self, column: MemberColumn, rows: SegmentRows, count: int, values: Mapping[str, pa.Array]
    ) -> pa.Array:
        """Builds a column's ``count`` values from those of the scalar members in it."""
        if column.tag != LIST:
            return values[column.name]
        kind, (buffers, elements) = self._types[column.name], rows.lists(column.path)
        size = elements.rows_count
        fields = [self._assemble(one, rows, size, values) for _, one in column.fields]
        fields = fields or [pa.repeat(True, size)]
        structs = pa.Array.from_buffers(kind.value_type, size, [None], children=fields)
        return pa.Array.from_buffers(kind, count, buffers, children=[structs])


def _with_members(column: MemberColumn) -> Iterator[MemberColumn]:
    yield column
    for _, inner in column.fields:
        yield from _with_members(inner)
