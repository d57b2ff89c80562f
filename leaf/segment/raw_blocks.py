"""Fetches blocks of many segments at once, decompressed but not decoded, for the compiled loops."""

from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import groupby
from operator import itemgetter
from typing import Final

import numpy as np
import pyarrow as pa

from alder.errors import AlderError
from leaf.compiled import page_source
from leaf.compiled.page_source import BLOCK_BITS, PAGE_BITS
from leaf.format.frame import all_unframed, unframed
from leaf.format.pages import PAGE_ROWS
from leaf.format.segment_meta import (
    HASH_PAGE,
    PAGE,
    TEMPLATES,
    ZONES,
    ColumnMeta,
    Index,
    suffix,
)
from leaf.format.shredding import value_type
from leaf.segment.blocks import SegmentBlocks, read_together
from leaf.segment.page_cache import PageCache
from leaf.segment.read_counts import load_blocks, may_evict

FORMS: Final = {
    **dict.fromkeys([pa.int64(), pa.timestamp("us"), pa.date32()], page_source.INTEGERS),
    pa.float64(): page_source.FLOATS,
    pa.bool_(): page_source.BOOLEANS,
    pa.string(): page_source.STRINGS,
}
"""The types whose values the compiled loops can read, also as the elements of lists."""
_COLUMN_BITS: Final = 32
_PAGE_MASK: Final = (1 << PAGE_BITS) - 1
_ENTRY_BYTES: Final = 300


class RawColumn:
    """What the compiled loops must know about a column of a segment, which may lack the column.

    ``facts`` has its form, and the rows of a page and of the segment. It is empty if they can't
    read the column. ``index`` is the kind of its main index.
    """

    __slots__ = (
        *("blocks", "facts", "fillers", "hash_bits", "index", "key"),
        *("kind", "meta", "name", "starts", "what"),
    )

    def __init__(self, blocks: SegmentBlocks, name: str, meta: ColumnMeta | None) -> None:
        self.blocks, self.name, self.meta = blocks, name, meta
        self.fillers: Sequence[str] | None = None
        """For a column of skeletons, the member columns that have its values."""
        self.starts: Sequence[int] = ()
        """For a column of list lengths, the number of elements before each page."""
        number = blocks.scope << _COLUMN_BITS | (meta.number + 1 if meta else 0)
        # A dict finds an integer by its lowest bits, so these must differ between columns.
        self.key = number << BLOCK_BITS | hash((number,)) & _PAGE_MASK
        """XOR with the kind and the number of a block gives its cache key."""
        self.what = blocks.what(f"a block of column {name!r}")
        self.kind = pa.int64() if name == TEMPLATES else value_type(name)
        self.index: Index | None = None
        self.hash_bits = 0
        self.facts: Sequence[int] = (
            (page_source.ABSENT, 0, 0) if meta is None else self._facts(meta)
        )

    def _facts(self, meta: ColumnMeta) -> Sequence[int]:
        kind = self.kind
        form = FORMS.get(kind.value_type if isinstance(kind, pa.ListType) else kind)
        if form is None or meta.zone_rows != PAGE_ROWS:
            return ()
        if meta.indexes and meta.indexes[0].kind in (Index.TERMS, Index.HASHES, Index.SORTED):
            self.index, self.hash_bits = (
                meta.indexes[0].kind,
                meta.indexes[0].details.get("bits", 0),
            )
        form = page_source.CODES if meta.coded else form
        return form, meta.page_rows, meta.rows

    def zones(self, meta: ColumnMeta) -> bytes:
        """The zone map, as five integers for each zone."""
        zones = self.blocks.zones(self.name, meta)
        bounds = [one.view(np.int64) for one in (zones.lows, zones.highs)]
        is_typed = (zones.lows.dtype.kind == "f") == self.name.startswith("float:")
        return np.stack([zones.sizes, zones.nulls, zones.known & is_typed, *bounds], 1).tobytes()


def load(columns: Iterable[RawColumn], keys: Iterable[int]) -> dict[int, bytes]:
    """Reads and caches the blocks of some columns by their keys. Raises AlderError(CORRUPT)."""
    by_key = {one.key >> BLOCK_BITS: one for one in columns}
    return load_blocks(partial(_load, by_key), sorted(keys))


def _load(columns: dict[int, RawColumn], keys: Iterable[int]) -> dict[int, bytes]:
    loaded, unread = {}, []
    for key in keys:
        column, part = columns[key >> BLOCK_BITS], key >> PAGE_BITS & 15
        meta, page = column.meta, (key ^ column.key) & _PAGE_MASK
        if meta is None or (part == PAGE and meta.gaps and not meta.is_stored(page)):
            loaded[key] = b""
        elif part == ZONES:
            loaded[key] = column.zones(meta)
        else:
            unread.append((key, column, part, suffix(meta.number, part, page)))
    stored = read_together([(column.blocks, part, end) for _, column, part, end in unread])
    payloads = _payloads(
        [(one[1], data) for one, data in zip(unread, stored, strict=True) if data is not None]
    )
    for (key, column, part, end), data in zip(unread, stored, strict=True):
        if data is None:
            column.blocks.check_absent(end, part == HASH_PAGE)
        loaded[key] = b"" if data is None else next(payloads)
    evicts = may_evict()
    for number, own in groupby(loaded, lambda key: key >> BLOCK_BITS):
        blocks = columns[number].blocks
        entries = [(key, loaded[key], len(loaded[key]) + _ENTRY_BYTES) for key in own]
        if sum(map(itemgetter(2), entries)) > blocks.free_cache_bytes:
            entries = [one for one in entries if evicts and _may_displace(one[0], blocks.cache)]
        if entries:
            blocks.cache.put_all(entries, blocks)
    return loaded


def _may_displace(key: int, cache: PageCache) -> bool:
    """Pages must be needed twice, or those of scattered rows would evict what all lookups need."""
    return key >> PAGE_BITS & 15 not in (PAGE, HASH_PAGE) or cache.was_missed(key)


def _payloads(blocks: Sequence[tuple[RawColumn, bytes]]) -> Iterator[bytes]:
    """Decompresses all blocks together, because each call hands over the GIL."""
    try:
        return map(bytes, all_unframed([data for _, data in blocks], "a block"))
    except AlderError:
        return (unframed(data, column.what) for column, data in blocks)  # It names the column.
