"""Describes segments, chunks of the live tail and their columns to the compiled search and fetch.

The loops (:mod:`leaf.compiled.value_source`) know a column or a path by a number, and ask for its
description in a part when they first need it.
"""

from array import array
from collections.abc import Sequence
from itertools import count
from typing import Final, NamedTuple, Protocol

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog.paths import split
from alder_common.arrays.buffers import numbers_of, single_array
from alder_common.compiled.interpreter import key_of
from leaf.compiled import fetch_source, index_source, page_source, value_source
from leaf.compiled.page_loops import integers
from leaf.compiled.value_source import COLUMN_WORDS
from leaf.format.document_templates import Slot, Style, Template
from leaf.format.hashing import hash_values
from leaf.format.json_objects import object_template
from leaf.format.pages import PAGE_ROWS
from leaf.format.segment_meta import Index
from leaf.format.typed_documents import TypedTemplate
from leaf.rows.pushed_rows import column_type
from leaf.segment.blocks import SegmentBlocks
from leaf.segment.page_cache import PageCache
from leaf.segment.raw_blocks import FORMS, RawColumn

DOCUMENTS: Final = "_doc"
JSON_MARK: Final = "$"
SEARCHED_MARK: Final = "="
"""With these, a name stands for the JSON at a path, or for a column that an equality searches."""
SLOT_MARK: Final = "%"
OBJECT_SLOT_MARK: Final = "&"
"""With a style and a column, these stand for a value's text in a document, or in an object."""
_NUMBERS: Final[dict[str, int]] = {}
_NAMES: Final[dict[int, str]] = {}
_NEXT_NUMBER: Final = count(1)
_INDEXES: Final = {
    None: index_source.NO_INDEX,
    Index.TERMS: index_source.TERMS,
    Index.HASHES: index_source.HASHES,
    Index.SORTED: index_source.SORTED,
}
_ABSENT: Final = bytes(8 * COLUMN_WORDS)
_UNREADABLE: Final = integers([value_source.UNREADABLE]).tobytes().ljust(8 * COLUMN_WORDS, b"\0")
_ODD_TEMPLATE: Final = integers([fetch_source.ODD]).tobytes()
_FINGERPRINTED_ROWS_MIN: Final = 1 << 9
"""Fewer values are compared in less time than it takes to hash them."""
_SLOTS: Final = {
    (Style.PLAIN, "string"): (fetch_source.PLAIN, 0),
    (Style.ESCAPED, "string"): (fetch_source.ESCAPED, 0),
    (Style.FLOAT, "float"): (fetch_source.FLOAT, 0),
    (Style.STRINGS, "list<string>"): (fetch_source.PLAIN, 1),
    (Style.SPACED_STRINGS, "list<string>"): (fetch_source.PLAIN, 2),
    **{(Style.NUMBER, tag): (fetch_source.INTEGER, 0) for tag in ("int", "bool")},
    **{
        (style, f"list<{tag}>"): (fetch_source.INTEGER, gap)
        for style, gap in ((Style.NUMBERS, 1), (Style.SPACED_NUMBERS, 2))
        for tag in ("int", "bool")
    },
}
"""For a slot's style and type, how the loop writes its values, and the size of a separator."""


class StoredPart:
    """A segment, or the reader of its columns, which has no documents."""

    blocks: SegmentBlocks

    def raw_column(self, name: str) -> RawColumn:
        """Opens any column for the compiled loops. Raises AlderError(CORRUPT)."""
        raise NotImplementedError

    def template(self, number: int) -> Template | TypedTemplate:
        """The template with this code in the column TEMPLATES. Raises AlderError(CORRUPT)."""
        raise NotImplementedError

    def unpicked(self, name: str, rows: NDArray[np.int64]) -> pa.ChunkedArray:
        """Reads what the compiled fetch can't: any column, or the documents."""
        raise NotImplementedError


class Chunk(Protocol):
    """A chunk of the live tail (:class:`leaf.snapshot.memtable.MemtableChunk`)."""

    @property
    def number(self) -> int: ...
    @property
    def rows(self) -> int: ...
    @property
    def described(self) -> dict[int, tuple[bytes, object]]: ...
    def has(self, column: str) -> bool: ...
    def column(self, name: str, rows: NDArray[np.int64] | None) -> pa.ChunkedArray: ...
    def document(self, row: int) -> bytes | None: ...


Part = StoredPart | Chunk


class Parts(NamedTuple):
    """Some parts, the facts about each for the loops, and the cache of those that are stored."""

    parts: Sequence[Part]
    facts: bytes
    cache: PageCache | None

    @classmethod
    def of(cls, part: Part) -> Parts:
        """One part, with the facts that a fetch needs."""
        if isinstance(part, StoredPart):
            return cls(
                [part], integers([part.blocks.scope, 0, 0, 0, 0]).tobytes(), part.blocks.cache
            )
        return cls([part], integers([part.number, id(part.described), 0, 0, 0]).tobytes(), None)


def number_of(name: str) -> int:
    """The number of a column's name, or of a path of JSON, in this process."""
    if (known := _NUMBERS.get(name)) is None:
        _NAMES[number := next(_NEXT_NUMBER)] = name
        known = _NUMBERS.setdefault(name, number)
    return known


def name_of(number: int) -> str:
    """The reverse of :func:`number_of`."""
    return _NAMES[number]


def description_key(part: Part, name: int, what: int) -> int:
    """The key under which the loops look for a column, or for a template of a path."""
    if isinstance(part, StoredPart):
        return key_of(-(name << 1), part.blocks.scope << 24 | -what)
    return key_of(-(name << 1 | 1), part.number << 24 | -what)


def describe_stored(column: RawColumn) -> bytes:
    """The description of a segment's column."""
    if not (column.facts and column.meta):
        return _ABSENT if column.facts else _UNREADABLE
    words, key = integers(column.facts), column.key
    has_zones = words[0] in (page_source.INTEGERS, page_source.FLOATS) and column.kind in FORMS
    low = (key + (1 << 63)) % (1 << 64) - (1 << 63)
    words.extend(
        [0, key >> 64, low, PAGE_ROWS * has_zones, _INDEXES[column.index], column.hash_bits]
    )
    return words.tobytes().ljust(8 * COLUMN_WORDS, b"\0")


def describe_in_memory(chunk: Chunk, name: str) -> tuple[bytes, object]:
    """The description of a chunk's column, and the owner of the memory that it points to."""
    is_searched, name = name.startswith(SEARCHED_MARK), name.removeprefix(SEARCHED_MARK)
    if name.startswith(JSON_MARK):
        return _ODD_TEMPLATE, None
    if not chunk.has(name):
        return _ABSENT, None
    values = whole = single_array(chunk.column(name, None))
    words = array("q", _ABSENT)
    if whole.type != column_type(name):
        return _UNREADABLE, None
    if pa.types.is_list(whole.type):
        valid, offsets = _addresses(whole)[:2]
        words[value_source.LISTS_VALID :] = integers([valid, whole.offset, offsets])
        values = whole.values
    valid, data, *text = _addresses(values)
    words[value_source.FORM], words[value_source.ROWS] = FORMS[values.type], chunk.rows
    words[value_source.VALID : value_source.LISTS_VALID] = integers(
        [valid, values.offset, data, sum(text), 4 if values.type == pa.date32() else 8]
    )
    prints = None
    if (
        is_searched
        and chunk.rows >= _FINGERPRINTED_ROWS_MIN
        and not pa.types.is_boolean(whole.type)
    ):
        hashed = whole if text else pa.array(numbers_of(whole))
        prints = hash_values(hashed).astype(np.uint8)
        words[value_source.INDEX] = index_source.FINGERPRINTS
        words[value_source.INDEX_DETAIL] = prints.ctypes.data
    return words.tobytes(), (whole, prints)


def _addresses(values: pa.Array) -> list[int]:
    return [0 if one is None else one.address for one in values.buffers()]


def describe_template(segment: StoredPart, path: str, code: int) -> bytes:
    """The description of the JSON at a path, for the rows with one template; -1 is for none."""
    if code < 0:
        kept = integers([1, fetch_source.PLAIN, number_of(DOCUMENTS), 0, 0])
        return kept.tobytes() if path == DOCUMENTS else _ODD_TEMPLATE
    whole, mark = segment.template(code), SLOT_MARK
    template = whole if isinstance(whole, Template) else None
    if template and path != DOCUMENTS:
        template, mark = object_template(template, (*split(path),)), OBJECT_SLOT_MARK
    if template is None:
        return _ODD_TEMPLATE
    words, text = [len(template.parts)], b""
    for piece in template.parts:
        if isinstance(piece, Slot):
            slot = _SLOTS.get((piece.style, piece.column.partition(":")[0]))
            is_read = slot and segment.raw_column(piece.column).facts
            style, gap = slot if slot and is_read else (fetch_source.OTHER, 0)
            supplied = number_of(f"{mark}{piece.style}:{piece.column}")
            words += style, number_of(piece.column), gap, supplied
        else:
            start = 8 * (1 + fetch_source.PIECE_WORDS * len(template.parts)) + len(text)
            words += fetch_source.LITERAL, start, len(piece.encode()), 0
            text += piece.encode()
    return integers(words).tobytes() + text
