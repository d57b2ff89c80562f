"""Builds the columns of a result for the rows that a search has found.

The compiled fetch (:mod:`leaf.compiled.fetch_source`) writes those that are stored as they are, and
documents and objects. The general readers make all others.
"""

import ctypes
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Final, cast

import numpy as np
import pyarrow as pa

from alder.catalog.field_types import ROW_COLUMN
from alder.catalog.paths import split
from alder_common.arrays.buffers import single_array
from alder_common.compiled.interpreter import key_of
from leaf.compiled import fetch_source as loop
from leaf.compiled.fetch_source import OUTPUT_WORDS
from leaf.compiled.library import LIBRARY
from leaf.compiled.page_loops import zeros
from leaf.compiled.page_source import ROW_BITS, ROW_MASK
from leaf.compiled.search_source import FOUND
from leaf.compiled.value_source import ADDRESS, MISSED
from leaf.format.json_objects import UnsureError, object_text
from leaf.format.segment_meta import TEMPLATES
from leaf.format.value_texts import string_bytes
from leaf.query.lookup_result import Matched, RowColumns
from leaf.query.prepared import InputColumns
from leaf.query.search import Search, TooMany, Unreadable
from leaf.query.search_inputs import JSON_MARK, Part, name_of, number_of
from leaf.rows.row_ids import Streams
from leaf.scan.document_objects import DocumentParts, is_document_part
from leaf.scan.row_fetch import BRIEF_VALUES
from leaf.scan.row_values import ValueReader
from leaf.segment.documents import DOCUMENTS
from leaf.segment.page_reader import Positions
from leaf.segment.reader import Segment
from leaf.segment.segment_rows import SegmentRows
from leaf.snapshot.selection import SelectedRows

_KINDS: Final = {
    **dict.fromkeys([pa.int64(), pa.float64(), pa.timestamp("us")], loop.WIDE),
    pa.date32(): loop.NARROW,
    pa.bool_(): loop.BITS,
    pa.string(): loop.TEXT,
}
_COMPILED: Final = "string:", "int:", "float:", "bool:", "timestamp:", "date:", "list<", "_"
_PARSED_BYTES_MAX: Final = 2 << 10
_FIRST_BYTES: Final = 16 << 10
_BRIEF_BYTES: Final = 1 << 20
_BYTES_MAX: Final = 32 << 20


class FoundColumns:
    """Some input columns of a fragment. Raises Unsupported if DuckDB must compute one."""

    def __init__(
        self, columns: InputColumns, names: Sequence[str], for_engine: bool = False
    ) -> None:
        """``for_engine``: the columns get the names from which ``select_list`` reads them."""
        kinds = RowColumns(columns, names, for_engine=False).schema.types
        self._all = RowColumns(columns, names, for_engine)
        self._schema = self._all.schema
        self.select_list: Final = self._all.select_list
        self.has_objects: Final = self._all.has_objects
        self._empty = self._schema.empty_table()
        self._outputs, self._kinds = zeros(0), list[pa.DataType]()
        self._paths: list[int] = []
        self._other_places = []
        for place, (name, kind) in enumerate(zip(names, kinds, strict=True)):
            binding, output = columns.by_name[name], zeros(OUTPUT_WORDS)
            element = kind.value_type if pa.types.is_list(kind) else kind
            if is_document_part(binding):
                self._paths.append(number_of(JSON_MARK + binding.path))
                output[loop.SOURCE], output[loop.KIND] = self._paths[-1], loop.JSON
                output[loop.TEMPLATES] = number_of(TEMPLATES)
            elif (stored := columns.reader(name).copied).startswith(
                _COMPILED
            ) and element in _KINDS:
                output[loop.SOURCE], output[loop.KIND] = number_of(stored), _KINDS[element]
                output[loop.ARE_LISTS] = element is not kind
            else:
                self._other_places.append(place)
                continue
            self._outputs += output
            self._kinds.append(kind)
        self._others = RowColumns(columns, [names[at] for at in self._other_places], False)

    def table(
        self, search: Search, streams: Sequence[Streams], reader: Callable[[], ValueReader]
    ) -> pa.Table:
        """The values of the found rows, in their order. ``streams``: those of each part's shard.

        Raises TooMany, NeedsThread, and AlderError: CORRUPT, DEADLINE, LIMIT.
        """
        if not len(self._schema):
            return pa.table({ROW_COLUMN: pa.repeat(True, search.run[FOUND])})
        if not search.run[FOUND]:
            return self._empty
        try:
            arrays = self._fetch(search, reader) if self._kinds else []
        except Unreadable:
            return _read(self._all, search, streams, reader())
        if self._other_places:
            others = _read(self._others, search, streams, reader()).columns
            for place, column in zip(self._other_places, others, strict=True):
                arrays.insert(place, column)
        return pa.Table.from_arrays(arrays, schema=self._schema)

    def _fetch(self, search: Search, reader: Callable[[], ValueReader]) -> list[pa.Array]:
        run, outputs, data = search.run, self._outputs[:], bytearray(_FIRST_BYTES)
        fetch, count = LIBRARY.functions[loop.fetch,], len(self._kinds)
        if run[FOUND] * count > BRIEF_VALUES:
            search.cancellation.may_take_long()
        while True:
            target = ctypes.addressof(ctypes.c_char.from_buffer(data))
            size = fetch(run[ADDRESS], outputs.buffer_info()[0], count, target, len(data))
            if size > _BYTES_MAX:
                raise TooMany("the rows are too large")
            if size > _BRIEF_BYTES:
                search.cancellation.may_take_long()
            if run[MISSED]:
                search.cancellation.check()
                _supply(search, search.load_missed(self._paths), reader)
            elif size <= len(data):
                break
            if size > len(data):
                data = bytearray(2 * size)
        del data[size:]
        whole, rows = pa.py_buffer(data), run[FOUND]
        return [
            _array(kind, rows, whole, outputs[at : at + OUTPUT_WORDS])
            for kind, at in zip(self._kinds, range(0, len(outputs), OUTPUT_WORDS), strict=True)
        ]


def _array(kind: pa.DataType, rows: int, whole: pa.Buffer, output: Sequence[int]) -> pa.Array:
    _, form, are_lists, _, nulls, bitmap, data, strings, end, cells, list_bitmap, offsets = output
    buffers = [whole[bitmap:data] if nulls else None, whole.slice(data, strings - data)]
    if form >= loop.TEXT:
        buffers.append(whole.slice(strings, end - strings))
    if not are_lists:
        return pa.Array.from_buffers(kind, rows, buffers)
    elements = pa.Array.from_buffers(kind.value_type, cells, buffers)
    own = [whole[list_bitmap:offsets] if nulls else None, whole[offsets:bitmap]]
    return pa.Array.from_buffers(kind, rows, own, children=[elements])


def _supply(
    search: Search, odd: Sequence[tuple[int, int, int]], reader: Callable[[], ValueReader]
) -> None:
    """Gives the loop the JSON of rows that it can't fill in."""
    by_path: dict[int, list[int]] = {}
    for part, number, row in odd:
        text, position = _cut_out(search.parts[part], number, row), part << ROW_BITS | row
        if text is None:
            by_path.setdefault(number, []).append(position)
        else:
            search.held[_supplied_key(number, position)] = (text,)
    for number, listed in by_path.items():
        path, positions = name_of(number).removeprefix(JSON_MARK), np.array(listed)
        for _, rows, indexes in _by_part(search, positions, [0] * len(search.parts)):
            column = DocumentParts([path]).read(rows, reader())[path]
            texts = string_bytes(
                single_array(column.fill_null("") if column.null_count else column)
            )
            for position, text in zip(positions[indexes].tolist(), texts, strict=True):
                search.held[_supplied_key(number, position)] = (text,)


def _supplied_key(path: int, position: int) -> int:
    return key_of(-(path << 1), loop.SUPPLIED | position)


def _cut_out(part: Part, path: int, row: int) -> bytes | None:
    """The JSON at a path in a small document of the live tail, which has no templates."""
    if isinstance(part, Segment) or (document := part.document(row)) is None:
        return None
    if not (keys := _keys_of(path)):
        return document
    with suppress(UnsureError):
        return (object_text(document, keys) or b"") if len(document) <= _PARSED_BYTES_MAX else None
    return None


@lru_cache(1 << 10)
def _keys_of(number: int) -> Sequence[str]:
    path = name_of(number).removeprefix(JSON_MARK)
    return () if path == DOCUMENTS else split(path)


def _by_part(
    search: Search, positions: Positions, shards: Sequence[object]
) -> list[tuple[int, SegmentRows | SelectedRows, list[int]]]:
    """Groups rows for the general readers: those of a shard's segments, and those of each chunk.

    Each group has one of its parts, its rows, and their indexes among the ``positions``.
    """
    groups: dict[object, list[int]] = {}
    listed = positions.tolist()
    for index in sorted(range(len(listed)), key=listed.__getitem__):
        part = search.parts[place := listed[index] >> ROW_BITS]
        key = id(shards[place]) if isinstance(part, Segment) else part
        groups.setdefault(key, []).append(index)
    found: list[tuple[int, SegmentRows | SelectedRows, list[int]]] = []
    for indexes in groups.values():
        own, place = positions[indexes], listed[indexes[0]] >> ROW_BITS
        if isinstance(part := search.parts[place], Segment):
            found.append(
                (place, SegmentRows.among(cast("list[Segment]", search.parts), own), indexes)
            )
        else:
            found.append((place, SelectedRows(part, own & ROW_MASK), indexes))
    return found


def _read(
    columns: RowColumns, search: Search, streams: Sequence[Streams], reader: ValueReader
) -> pa.Table:
    groups = _by_part(search, search.positions(), streams)
    table = columns.table([Matched(rows, streams[place]) for place, rows, _ in groups], reader)
    order = [index for _, _, indexes in groups for index in indexes]
    return table if order == sorted(order) else table.take(pa.array(np.argsort(order)))
