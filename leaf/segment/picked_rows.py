"""A few rows of any segments and chunks of the live tail, and their values.

The compiled fetch reads all parts and columns at once (:mod:`leaf.segment.page_reader`). This
module adds what it can't do: it fills in skeletons, writes unusual values as JSON, and reads
columns of other types in each part by itself.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from copy import copy
from functools import lru_cache
from itertools import chain, pairwise
from typing import Final, NamedTuple, Self

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog.paths import split
from alder_common.arrays.buffers import numbers_of, single_array
from alder_common.arrays.json_tokens import offsets_of, ranges
from alder_common.catalog.members import LIST, list_path
from leaf.compiled.page_source import ROW_BITS, ROW_MASK
from leaf.format.document_templates import QUOTED, Slot, Style
from leaf.format.json_objects import UnsureError, object_text
from leaf.format.pages import PAGE_ROWS, UNDECODABLE
from leaf.format.segment_meta import TEMPLATES
from leaf.format.shredding import table_of
from leaf.format.skeletons import restored_rows, restored_without_columns
from leaf.format.typed_documents import TypedTemplate
from leaf.format.value_texts import string_bytes
from leaf.segment.descriptions import (
    DOCUMENTS,
    JSON_MARK,
    OBJECT_SLOT_MARK,
    Part,
    Parts,
    StoredPart,
    name_of,
)
from leaf.segment.page_reader import (
    CODES_MARK,
    ELEMENTS_MARK,
    AnyWork,
    Miss,
    PageReader,
    Positions,
    Unreadable,
    outputs_of,
    type_of,
)

JSON_ROWS_MAX: Final = 1 << 10
"""The JSON of more rows is built by each segment, with Arrow."""
WHOLE_DOCUMENTS: Final = JSON_MARK + DOCUMENTS
VALUES_MAX: Final = 1 << 19
_FETCHED_VALUES_MAX: Final = 1 << 16
"""More values are fetched column by column, because a fetch keeps the interpreter's lock."""
_PARSED_BYTES_MAX: Final = 2 << 10
_JSON: Final = JSON_MARK, "json:"
_TEMPLATE_CODES: Final = CODES_MARK + TEMPLATES


class Lists(NamedTuple):
    """The lists of some rows: the buffers of an Arrow list array, and the rows of the elements."""

    buffers: list[pa.Buffer | None]
    elements: PickedRows


class PickedRows:
    """Rows of the parts of a reader, in any order. For member columns, they are elements of lists.

    A name is that of a stored column, or has a mark. Methods raise TooLarge, AlderError(CORRUPT),
    and what the reader's ``work`` raises.
    """

    def __init__(self, pages: PageReader, positions: Positions) -> None:
        self.pages: Final = pages
        self.positions = positions
        self._lists: dict[str, Lists] = {}

    @staticmethod
    def of(part: Part, rows: Positions) -> PickedRows:
        """Some rows of one part."""
        (pages := PageReader(AnyWork())).extend(Parts.of(part))
        return PickedRows(pages, np.ascontiguousarray(rows, np.int64))

    def __len__(self) -> int:
        return len(self.positions)

    def at(self, positions: Positions) -> Self:
        """Other rows of the same parts."""
        other = copy(self)
        other.positions, other._lists = np.ascontiguousarray(positions, np.int64), {}
        return other

    def taken(self, which: Positions | NDArray[np.bool_] | slice) -> Self:
        """Some of the rows, by their indexes or by a mask."""
        return self.at(self.positions[which])

    def by_part(self) -> Iterator[tuple[int, Positions]]:
        """Yields the index of each part that has any of the rows, and those rows. All ascend."""
        positions = np.sort(self.positions)
        places = positions >> ROW_BITS
        begins = np.flatnonzero(np.diff(places, prepend=-1)).tolist()
        for begin, end in pairwise([*begins, len(positions)]):
            yield places.item(begin), positions[begin:end] & ROW_MASK

    def stored_parts(self) -> dict[int, StoredPart]:
        """The segments that have any of the rows, by their indexes."""
        parts = ((at, self.pages.parts[at]) for at in {*(self.positions >> ROW_BITS).tolist()})
        return {at: part for at, part in parts if isinstance(part, StoredPart)}

    def in_order(self, pieces: Sequence[pa.Array | pa.ChunkedArray]) -> pa.Array:
        """Joins values that are in the order of :meth:`by_part`, in the order of the rows."""
        values, positions = pa.concat_arrays([*map(single_array, pieces)]), self.positions
        is_sorted = (positions[1:] > positions[:-1]).all()
        return values if is_sorted else values.take(positions.argsort().argsort())

    def values(self, names: tuple[str, ...]) -> dict[str, pa.Array]:
        """The values of at least one row by name, in the types of :func:`type_of`."""
        count, wanted = len(self.positions), names
        if count > JSON_ROWS_MAX:
            wanted = (*[name for name in names if not name.startswith(_JSON)],)
        if count * len(wanted) <= _FETCHED_VALUES_MAX:
            found = self.picked(wanted)
        else:
            found = {name: one for own in wanted for name, one in self.picked((own,)).items()}
        if len(found) < len(names):
            found |= self._unpicked([name for name in names if name not in found])
        return found

    def picked(self, names: tuple[str, ...]) -> dict[str, pa.Array]:
        """Like :meth:`values`, for only those columns that the compiled loops can read."""
        if not (outputs := outputs_of(names)).names:
            return {}
        try:
            arrays = self.pages.fetch(outputs, self.positions, self._supply)
        except Unreadable as error:
            others = (*[name for name in names if name != error.column],)
            return self.picked(others) if len(others) < len(names) else {}
        found = dict(zip(outputs.names, arrays, strict=True))
        for name in [name for name in found if name.startswith("json:")]:
            try:
                found[name] = self._restored(name, found[name])
            except (Unreadable, *UNDECODABLE):
                del found[name]
        return found

    def _unpicked(self, names: Sequence[str]) -> dict[str, pa.Array]:
        """Reads columns, or whole documents, in each part by itself."""
        parts = [(self.pages.parts[at], rows) for at, rows in self.by_part()]
        return {
            name: self.in_order(self._of_parts(parts, name.removeprefix(JSON_MARK))).cast(
                type_of(name)
            )
            for name in names
        }

    def _of_parts(
        self, parts: Sequence[tuple[Part, Positions]], name: str
    ) -> list[pa.ChunkedArray]:
        return [part.unpicked(name, rows) for part, rows in parts if isinstance(part, StoredPart)]

    def _restored(self, name: str, texts: pa.Array) -> pa.Array:
        """Fills in the skeletons among some texts."""
        fillers = [one.raw_column(name).fillers for one in self.stored_parts().values()]
        if not (known := [one for one in fillers if one is not None]):
            return texts
        if (found := restored_without_columns(texts)) is not None:
            return found
        return restored_rows(texts, self.member_values([*dict.fromkeys(chain(*known))]))

    def lists(self, path: str) -> Lists:
        """The lists at a path, which are in the rows or in their elements at any depth.

        A part that does not store their lengths has nulls. Raises Unreadable, also for too many.
        """
        if path not in self._lists:
            rows = self.lists(above).elements if (above := list_path(path)) else self
            self._lists[path] = rows._open_lists(f"{LIST}:{path}")
        return self._lists[path]

    def _open_lists(self, name: str) -> Lists:
        if not len(self):
            return Lists([None, pa.py_buffer(bytes(4))], self)
        if (spans := self.picked((ELEMENTS_MARK + name,)).get(ELEMENTS_MARK + name)) is None:
            raise Unreadable(name)
        firsts, lengths = np.divmod(numbers_of(spans), 1 << ROW_BITS)
        if (offsets := offsets_of(lengths))[-1] > VALUES_MAX:
            raise Unreadable(name)
        starts = {at: one.raw_column(name).starts for at, one in self.stored_parts().items()}
        firsts += [
            (one & ~ROW_MASK) + own[(one & ROW_MASK) // PAGE_ROWS]
            if (own := starts.get(one >> ROW_BITS))
            else one & ~ROW_MASK
            for one in self.positions.tolist()
        ]
        buffers = [spans.buffers()[0], pa.py_buffer(offsets.astype(np.int32))]
        return Lists(buffers, self.at(ranges(firsts, lengths)))

    def member_values(self, names: Sequence[str]) -> dict[str, pa.Array]:
        """The values of member columns in the elements of the rows' lists.

        A part that does not store a column has nulls. Raises Unreadable, also for too many.
        """
        tables: dict[str, list[str]] = {}
        for name in names:
            tables.setdefault(table_of(name), []).append(name)
        found: dict[str, pa.Array] = {}
        for table, own in tables.items():
            if not len(rows := self.lists(table).elements):
                found |= {name: pa.nulls(0, type_of(name)) for name in own}
            elif len(rows) * len(own) <= VALUES_MAX:
                found |= rows.picked((*own,))
        if len(found) < len(names):
            raise Unreadable
        return {name: found[name] for name in names}

    def _supply(self, missed: Sequence[Miss]) -> None:
        """Gives the fetch the texts that it can't write: those of slots, and of whole rows."""
        wanted: dict[int, list[int]] = {}
        for place, number, row in missed:
            if (text := _cut_out(self.pages.parts[place], number, row)) is None:
                wanted.setdefault(number, []).append(place << ROW_BITS | row)
            else:
                self.pages.hold_text(number, place << ROW_BITS | row, text or None)
        for number, positions in wanted.items():
            name, rows = name_of(number), self.at(np.array(positions))
            texts = rows._json_texts(name) if name[0] == JSON_MARK else rows._slot_texts(name)
            for position, text in zip(positions, texts, strict=True):
                self.pages.hold_text(number, position, text)

    def _slot_texts(self, name: str) -> Sequence[bytes | None]:
        """All are None if any can't be written. The readers of whole rows then report why."""
        style, _, column = name[1:].partition(":")
        slot, values = Slot(column, Style(style)), self.values((column,))[column]
        try:
            written = slot.texts(values)
        except pa.ArrowException, ValueError:
            written = None
        if written is None or values.null_count or written.null_count:
            return [None] * len(self)
        if name[0] != OBJECT_SLOT_MARK:
            return string_bytes(written)
        if slot.style not in QUOTED:
            return self._respelled(string_bytes(written))
        return [
            one[1:-1] for one in self._respelled([b'"%b"' % one for one in string_bytes(written)])
        ]

    def _respelled(self, texts: Sequence[bytes]) -> Sequence[bytes]:
        """JSON values as DuckDB writes them in an object. Only a query reads objects."""
        raise NotImplementedError

    def _json_texts(self, name: str) -> Sequence[bytes | None]:
        """The JSON of rows that the fetch has no template for; None for NULL."""
        texts: dict[int, bytes] = {}
        for template, positions in self._typed_rows().items() if name == WHOLE_DOCUMENTS else ():
            values = self.at(np.array(positions)).values(template.columns)
            with suppress(*UNDECODABLE):
                texts.update(zip(positions, template.join(values, len(positions)), strict=True))
        if others := [one for one in self.positions.tolist() if one not in texts]:
            values = self.at(np.array(others))._unpicked([name])[name]
            filled = values.fill_null("") if values.null_count else values
            texts.update(zip(others, string_bytes(filled), strict=True))
        return [texts[one] or None for one in self.positions.tolist()]

    def _typed_rows(self) -> dict[TypedTemplate, list[int]]:
        """The positions of the rows of segments that were sent as typed values, by layout."""
        found: dict[TypedTemplate, list[int]] = {}
        if (codes := self.picked((_TEMPLATE_CODES,)).get(_TEMPLATE_CODES)) is None:
            return found
        parts = self.stored_parts()
        for position, code in zip(self.positions.tolist(), codes.to_pylist(), strict=True):
            template = None if code is None else parts[position >> ROW_BITS].template(code)
            if isinstance(template, TypedTemplate):
                found.setdefault(template, []).append(position)
        return found


def _cut_out(part: Part, path: int, row: int) -> bytes | None:
    """The JSON at a path in a small document of the live tail, which has no templates."""
    if isinstance(part, StoredPart) or (document := part.document(row)) is None:
        return None
    if not (keys := _keys_of(path)):
        return document
    with suppress(UnsureError):
        return (object_text(document, keys) or b"") if len(document) <= _PARSED_BYTES_MAX else None
    return None


@lru_cache(1 << 10)
def _keys_of(number: int) -> Sequence[str]:
    return () if (name := name_of(number)) == WHOLE_DOCUMENTS else split(name[1:])
