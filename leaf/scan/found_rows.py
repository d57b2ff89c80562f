"""The few rows that a query has found, in the segments and live tails of any shards.

They add to :class:`leaf.segment.picked_rows.PickedRows` what needs a query: derived columns,
objects that only DuckDB can cut out, and lists of structs.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final, cast

import numpy as np
import pyarrow as pa

from alder_common.arrays.buffers import single_array
from alder_common.catalog.members import LIST
from leaf.compiled.page_source import ROW_BITS
from leaf.format import shredding
from leaf.format.value_texts import string_bytes, strings_from
from leaf.rows.row_ids import Streams
from leaf.scan.document_objects import objects_in
from leaf.scan.list_reads import lists_of_rows
from leaf.scan.row_values import ValueReader
from leaf.scan.unsupported import Unsupported
from leaf.segment.descriptions import DOCUMENTS, JSON_MARK, Part, Parts
from leaf.segment.page_reader import BRIEF_VALUES, PageReader, Positions, Unreadable
from leaf.segment.picked_rows import WHOLE_DOCUMENTS, PickedRows
from leaf.segment.reader import Segment
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.selection import MemberColumn, SelectedRows, stored_column


class FoundRows(PickedRows):
    """``streams`` has the partitions of each part's shard. Methods may also raise Unsupported."""

    def __init__(
        self,
        pages: PageReader,
        positions: Positions,
        streams: Sequence[Streams],
        reader: Callable[[], ValueReader],
    ) -> None:
        super().__init__(pages, positions)
        self.streams: Final = streams
        self._reader = reader

    @staticmethod
    def joined(rows: Sequence[tuple[SelectedRows, Streams]], reader: ValueReader) -> FoundRows:
        """The rows of single parts, each with the partitions of its shard."""
        pages, positions = PageReader(reader.cancellation), [np.empty(0, np.int64)]
        for place, (selected, _) in enumerate(rows):
            if not pages.extend(Parts.of(selected.part)):
                raise Unsupported("the shards have separate caches")
            positions.append(selected.numbers().astype(np.int64) | place << ROW_BITS)
        streams = [one for _, one in rows]
        return FoundRows(pages, np.concatenate(positions), streams, lambda: reader)

    def selections(self) -> Iterator[tuple[SelectedRows, Streams]]:
        """The reverse of :meth:`joined`."""
        for place, rows in self.by_part():
            yield _selected(self.pages.parts[place], rows), self.streams[place]

    def _unpicked(self, names: Sequence[str]) -> dict[str, pa.Array]:
        objects = [one for one in names if one[0] == JSON_MARK and one != WHOLE_DOCUMENTS]
        others = [one for one in names if one not in objects]
        if others and (self.stored_parts() or len(self) * len(others) > BRIEF_VALUES):
            self.pages.work.may_take_long()
        found = super()._unpicked(others) if others else {}
        if objects:
            known = found if WHOLE_DOCUMENTS in found else self.values((WHOLE_DOCUMENTS,))
            cut = objects_in(known[WHOLE_DOCUMENTS], [one[1:] for one in objects], self._reader())
            found.update(zip(objects, cut, strict=True))
        return found

    def _respelled(self, texts: Sequence[bytes]) -> Sequence[bytes]:
        (values,) = objects_in(strings_from(texts, None), [DOCUMENTS], self._reader())
        return string_bytes(values.fill_null("null") if values.null_count else values)

    def _of_parts(
        self, parts: Sequence[tuple[Part, Positions]], name: str
    ) -> list[pa.ChunkedArray]:
        """Reads on all cores, if many rows lie in columns that must be decoded."""

        def read(selected: SelectedRows) -> pa.ChunkedArray:
            if name == DOCUMENTS and isinstance(selected.part, Segment):
                return selected.part.unpicked(name, selected.numbers())
            if not selected.part.has(name):
                self.pages.work.may_take_long()  # The column may be derived.
            return stored_column(selected, name)

        selections = [_selected(part, rows) for part, rows in parts]
        segments = (one for one, _ in parts if isinstance(one, Segment))
        unread = sum(one.rows for one in segments if not one.has_cached(name))
        return self._reader().map(read, selections, unread if len(self) > BRIEF_VALUES else 0)

    def struct_lists(self, column: MemberColumn) -> pa.Array:
        """The lists of one field as lists of structs, for at least one row.

        The segments that store the lists' lengths are read together. The live tail and the other
        segments have caches of parsed members, so each of these is read as by a scan.
        """
        every, parts = [*_with_members(column)], self.stored_parts().items()
        members = {at: cast(Segment, part).members(column.path) for at, part in parts}
        lengths = [one.name for one in every if one.tag == LIST]
        stored = {
            at: one for at, one in members.items() if not any(map(one.needs_parsing, lengths))
        }
        is_stored = np.isin(self.positions >> ROW_BITS, [*stored])
        if not is_stored.all():
            self.pages.work.may_take_long()
            parsed, others = self.taken(~is_stored), self.taken(is_stored)
            pieces = [parsed.in_order([lists_of_rows(*one, column) for one in parsed.selections()])]
            pieces += [others.struct_lists(column)] if len(others) else []
            return pa.concat_arrays(pieces).take(is_stored.argsort(kind="stable").argsort())
        scalars = [one.name for one in every if one.tag != LIST]
        unstored = [
            name for name in scalars if any(one.needs_parsing(name) for one in stored.values())
        ]
        try:
            values = self.member_values([name for name in scalars if name not in unstored])
            if unstored:
                values |= self._parse_members(column.path, unstored)
            return self._assemble(column, len(self), values)
        except Unreadable:
            # A scan reads long lists in batches, and reports damage.
            raise Unsupported("the lists are too long, or malformed") from None

    def _parse_members(self, field: str, names: Sequence[str]) -> dict[str, pa.Array]:
        """Reads members that some segment does not store, from the JSON of these rows alone."""
        self.pages.work.may_take_long()
        counts = [len(self.lists(shredding.table_of(name)).elements) for name in names]
        stored = self.values(columns := shredding.list_columns(field))
        texts = shredding.list_texts([single_array(stored[name]) for name in columns], len(self))
        return {
            name: shredding.extract(texts, name).dense(count)
            for name, count in zip(names, counts, strict=True)
        }

    def _assemble(
        self, column: MemberColumn, count: int, values: Mapping[str, pa.Array]
    ) -> pa.Array:
        """Builds a column's ``count`` values from those of the scalar members in it."""
        if column.tag != LIST:
            return values[column.name]
        kind, (buffers, elements) = column.arrow_type(), self.lists(column.path)
        fields = [self._assemble(one, len(elements), values) for _, one in column.fields]
        fields = fields or [pa.repeat(True, len(elements))]
        structs = pa.Array.from_buffers(kind.value_type, len(elements), [None], children=fields)
        return pa.Array.from_buffers(kind, count, buffers, children=[structs])


def _selected(part: Part, rows: Positions) -> SelectedRows:
    return SelectedRows(cast("Segment | MemtableChunk", part), rows)


def _with_members(column: MemberColumn) -> Iterator[MemberColumn]:
    yield column
    for _, inner in column.fields:
        yield from _with_members(inner)
