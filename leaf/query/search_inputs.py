"""Describes segments, chunks of the live tail and their columns to the compiled search and fetch.

The loops (:mod:`leaf.compiled.value_source`) know a column or a path by a number, and ask for its
description in a part when they first need it.
"""

from array import array
from collections.abc import Sequence
from itertools import count
from typing import Final, NamedTuple, cast

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog.paths import split
from alder_common.arrays.buffers import numbers_of, single_array
from alder_common.compiled.interpreter import key_of
from leaf.compiled import fetch_source, index_source, page_source, value_source
from leaf.compiled.page_loops import integers
from leaf.compiled.value_source import COLUMN_WORDS, KEY_MAX, PART_HIDES, PART_WORDS
from leaf.format.document_templates import Slot, Style
from leaf.format.hashing import hash_values
from leaf.format.json_objects import object_template
from leaf.format.pages import PAGE_ROWS
from leaf.format.segment_meta import Index
from leaf.indexes.sorted_values import keys_of
from leaf.rows.pushed_rows import column_type
from leaf.rows.tombstones import Mask
from leaf.segment.dead_rows import bitmap_of
from leaf.segment.documents import DOCUMENTS
from leaf.segment.page_cache import PageCache
from leaf.segment.raw_blocks import FORMS, RawColumn
from leaf.segment.reader import Segment
from leaf.segment.segment_list import Segments
from leaf.segment.segment_rows import raw_columns
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.selection import SelectedRows
from leaf.snapshot.visibility import Visibility

Part = Segment | MemtableChunk
JSON_MARK: Final = "$"
SEARCHED_MARK: Final = "="
"""With these, a name stands for the JSON at a path, or for a column that an equality searches."""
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
    if isinstance(part, Segment):
        return key_of(-(name << 1), part.scope << 24 | -what)
    return key_of(-(name << 1 | 1), part.number << 24 | -what)


class Order(NamedTuple):
    """A stored column of numbers to sort by, with NULL last. ``is_only``: ties are in any order."""

    column: str
    descending: bool
    is_only: bool


class Parts(NamedTuple):
    """Some parts of a shard in the order of a search, and the facts about each for the loops."""

    parts: Sequence[Part]
    facts: bytes
    cache: PageCache | None


def segments_to_search(
    segments: Segments, wanted: Mask | Sequence[int], hiding: frozenset[int], order: Order | None
) -> Parts:
    """The ``wanted`` segments, those with the best bounds first. ``hiding`` ones hide rows."""
    key = order and order[:2]
    facts, places = segments.derived(("search", key), lambda: _segment_facts(segments, order))
    if hiding:
        facts = facts.copy()
        facts[[*hiding], PART_HIDES] = 1
    is_wanted = np.zeros(len(segments), np.bool_)
    is_wanted[wanted if len(wanted) else []] = True
    places = places[is_wanted[places]]
    cache = segments[0].blocks.cache if segments else None
    return Parts([*map(segments.__getitem__, places.tolist())], facts[places].tobytes(), cache)


def _segment_facts(
    segments: Segments, order: Order | None
) -> tuple[NDArray[np.int64], NDArray[np.intp]]:
    facts = np.zeros((len(segments), PART_WORDS), np.int64)
    facts[:, value_source.PART_NUMBER] = segments.scopes
    facts[:, value_source.PART_ROWS] = segments.rows
    bests = facts[:, value_source.PART_BEST]
    if order:
        bounds = segments.bounds(order.column)
        bests[:] = keys_of(pa.array(bounds.highs if order.descending else bounds.lows))
        bests ^= -order.descending
        bests[~bounds.known] = -KEY_MAX - 1
        bests[bounds.nulls == bounds.sizes] = KEY_MAX
    return facts, bests.argsort(kind="stable")


def parts_to_search(at: Visibility, wanted: Mask, order: Order | None) -> Parts:
    """The live tail of a shard, and its ``wanted`` segments."""
    key, (filled, _, tail, _) = (Parts, order and order[:2]), at.summary
    if wanted is filled and (known := at.derived.get(key)):
        return cast(Parts, known)
    segments, facts, cache = segments_to_search(at.segments, wanted, at.partly_visible, order)
    chunks = [one.part for one in tail if isinstance(one.part, MemtableChunk)]
    words = [
        word
        for chunk, one in zip(chunks, tail, strict=True)
        for word in (chunk.number, id(chunk.described), chunk.rows, not one.is_whole, -KEY_MAX - 1)
    ]
    # The newest rows often have the largest values, which let the search skip segments.
    if order and order.descending:
        made = Parts([*chunks, *segments], integers(words).tobytes() + facts, cache)
    else:
        made = Parts([*segments, *chunks], facts + integers(words).tobytes(), cache)
    if wanted is filled:
        at.derived[key] = made
    return made


def hidden_rows(visible: SelectedRows) -> tuple[int, bytes]:
    """The key and the serialized bitmap of the rows of a part that are not among these."""
    part = visible.part
    if visible.dead is not None:
        bitmap = visible.dead.bitmap
    else:
        bitmap = bitmap_of(visible.numbers()).flip(0, part.rows)
    number = part.scope << 1 if isinstance(part, Segment) else part.number << 1 | 1
    return key_of(-1, number), bitmap.serialize()


def describe_stored(column: RawColumn) -> bytes:
    """The description of a segment's column."""
    if not (column.facts and column.meta):
        return _ABSENT if column.facts else _UNREADABLE
    words, key = integers(column.facts), column.key
    has_zones = words[0] in (page_source.INTEGERS, page_source.FLOATS) and column.kind in FORMS
    low = (key + (1 << 63)) % (1 << 64) - (1 << 63)
    words.extend([key >> 64, low, PAGE_ROWS * has_zones, _INDEXES[column.index], column.hash_bits])
    return words.tobytes().ljust(8 * COLUMN_WORDS, b"\0")


def describe_in_memory(chunk: MemtableChunk, name: str) -> tuple[bytes, object]:
    """The description of a chunk's column, and the owner of the memory that it points to."""
    is_searched, name = name.startswith(SEARCHED_MARK), name.removeprefix(SEARCHED_MARK)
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


def describe_template(segment: Segment, path: str, code: int) -> bytes:
    """The description of the JSON at a path, for the rows of a segment with one template."""
    template = segment.template(code)
    if template and path != DOCUMENTS:
        template = object_template(template, (*split(path),))
    if template is None or not all(one.facts for one in raw_columns([segment], template.columns)):
        return _ODD_TEMPLATE
    words, text = [len(template.parts)], b""
    for piece in template.parts:
        if not isinstance(piece, Slot):
            start = 8 * (1 + fetch_source.PIECE_WORDS * len(template.parts)) + len(text)
            words += fetch_source.LITERAL, start, len(piece.encode())
            text += piece.encode()
        elif slot := _SLOTS.get((piece.style, piece.column.partition(":")[0])):
            words += slot[0], number_of(piece.column), slot[1]
        else:
            return _ODD_TEMPLATE
    return integers(words).tobytes() + text
