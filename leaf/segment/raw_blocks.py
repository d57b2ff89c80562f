"""Fetches blocks of many segments at once, decompressed but not decoded, for the compiled loops."""

from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import groupby
from operator import itemgetter
from typing import Final

import numpy as np
import pyarrow as pa

from alder_common.catalog.members import LIST, field_path
from leaf.compiled import page_source
from leaf.compiled.page_loops import integers
from leaf.compiled.page_source import BLOCK_BITS, NO_BLOCK, PAGE_BITS
from leaf.format.dictionary import TERMS_PER_PAGE
from leaf.format.frame import all_unframed
from leaf.format.pages import PAGE_ROWS
from leaf.format.segment_meta import (
    HASH_PAGE,
    PAGE,
    TEMPLATES,
    ZONES,
    ColumnMeta,
    Index,
    SegmentMeta,
    suffix,
)
from leaf.format.shredding import value_type
from leaf.format.skeletons import placeholder
from leaf.segment.blocks import SegmentBlocks, read_together
from leaf.segment.read_counts import load_blocks, may_evict, note_cached

FORMS: Final = {
    **dict.fromkeys([pa.int64(), pa.timestamp("us"), pa.date32()], page_source.INTEGERS),
    pa.float64(): page_source.FLOATS,
    pa.bool_(): page_source.BOOLEANS,
    pa.string(): page_source.STRINGS,
}
"""The types whose values the compiled loops can read, also as the elements of lists."""
ZONE_FIELDS: Final = 5
_COLUMN_BITS: Final = 32
_BLOCK_MASK: Final = (1 << BLOCK_BITS) - 1
_PAGE_MASK: Final = (1 << PAGE_BITS) - 1
_NO_PART: Final = NO_BLOCK >> PAGE_BITS
_FEW: Final = 64
_ENTRY_BYTES: Final = 300


class RawColumn:
    """What the compiled loops must know about a column of a segment, which may lack the column.

    ``facts`` is empty if they can't read it. ``index`` is the kind of its main index.
    """

    __slots__ = (
        *("blocks", "facts", "fillers", "hash_bits", "index", "key"),
        *("kind", "meta", "name", "starts", "what"),
    )

    def __init__(
        self, blocks: SegmentBlocks, name: str, meta: ColumnMeta | None, as_codes: bool
    ) -> None:
        """``as_codes``: a dictionary's codes are read, and not its strings. Raises CORRUPT."""
        self.blocks, self.name, self.meta = blocks, name, meta
        self.fillers: Sequence[str] = ()
        """For a column of skeletons, the member columns that have its values."""
        self.starts: Sequence[int] = ()
        """For a column of list lengths, the number of elements before each page."""
        number = blocks.scope << _COLUMN_BITS | (meta.number + 1 if meta else 0)
        # A dict finds an integer by its lowest bits, so these must differ between columns.
        self.key = number << BLOCK_BITS | hash((number,)) & _PAGE_MASK
        """XOR with the kind and the number of a block gives its cache key."""
        self.what = blocks.what(f"a block of column {name!r}")
        self.kind = pa.int64() if as_codes else value_type(name)
        self.index: Index | None = None
        self.hash_bits = 0
        self.facts = bytes(8 * page_source.FACTS) if meta is None else self._facts(meta)

    @classmethod
    def of(cls, blocks: SegmentBlocks, name: str, segment: SegmentMeta) -> RawColumn:
        """Opens a column together with its members. Templates are read as their codes."""
        meta, (tag, _, path) = segment.columns.get(name), name.partition(":")
        column = cls(blocks, name, meta, as_codes=name == TEMPLATES)
        if tag == "json":
            column.fillers = (*filter(placeholder, segment.member_columns(path)),)
        if meta and tag == LIST:
            column.starts = segment.lists[field_path(path)].starts[path]
            if column.starts and meta.page_rows != PAGE_ROWS:
                column.facts = b""
        return column

    def _facts(self, meta: ColumnMeta) -> bytes:
        kind = self.kind
        form = FORMS.get(kind.value_type if isinstance(kind, pa.ListType) else kind)
        if form is None or meta.zone_rows != PAGE_ROWS:
            return b""
        if meta.indexes and meta.indexes[0].kind in (Index.TERMS, Index.HASHES, Index.SORTED):
            self.index, self.hash_bits = (
                meta.indexes[0].kind,
                meta.indexes[0].details.get("bits", 0),
            )
        is_paged = meta.coded and self.blocks.dictionary(self.name, meta).pages
        form = page_source.CODES if meta.coded else form
        return integers(
            [form, meta.page_rows, meta.rows, bool(is_paged) * TERMS_PER_PAGE]
        ).tobytes()

    def zones(self, meta: ColumnMeta) -> bytes:
        """The zone map, as ZONE_FIELDS integers for each zone."""
        zones = self.blocks.zones(self.name, meta)
        bounds = [one.view(np.int64) for one in (zones.lows, zones.highs)]
        is_typed = (zones.lows.dtype.kind == "f") == self.name.startswith("float:")
        return np.stack([zones.sizes, zones.nulls, zones.known & is_typed, *bounds], 1).tobytes()


def fetch(columns: Sequence[RawColumn], addresses: Sequence[int]) -> list[bytes]:
    """The blocks at some addresses, which refer to ``columns``. Raises AlderError(CORRUPT).

    All columns must belong to one shard. The blocks that are not cached are read together.
    """
    if len(addresses) > _FEW and 2 * len(distinct := dict.fromkeys(addresses)) <= len(addresses):
        known = dict(zip(distinct, fetch(columns, list(distinct)), strict=True))
        return list(map(known.__getitem__, addresses))
    keys = [columns[one >> BLOCK_BITS].key ^ one & _BLOCK_MASK for one in addresses]
    blocks = columns[0].blocks
    found: list[bytes] = blocks.cache.get_all(keys)  # type: ignore[assignment]
    misses = found.count(None)  # type: ignore[arg-type]
    note_cached(blocks.scope, len(keys) - misses)
    if not misses:
        return found
    pairs = list(zip(keys, found, strict=True))
    loaded = load(columns, {key for key, one in pairs if one is None})
    return [loaded[key] if one is None else one for key, one in pairs]


def load(columns: Iterable[RawColumn], keys: Iterable[int]) -> dict[int, bytes]:
    """Reads and caches the blocks of some columns by their keys. Raises AlderError(CORRUPT)."""
    by_key = {one.key >> BLOCK_BITS: one for one in columns}
    return load_blocks(partial(_load, by_key), sorted(keys))


def _load(columns: dict[int, RawColumn], keys: Iterable[int]) -> dict[int, bytes]:
    loaded, unread = {}, []
    for key in keys:
        column, part = columns[key >> BLOCK_BITS], key >> PAGE_BITS & 15
        meta, page = column.meta, (key ^ column.key) & _PAGE_MASK
        if (
            meta is None
            or part == _NO_PART
            or (part == PAGE and meta.gaps and not meta.is_stored(page))
        ):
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
    for kind, own in groupby(loaded.items(), lambda one: one[0] >> PAGE_BITS):
        blocks = columns[kind >> BLOCK_BITS - PAGE_BITS].blocks
        entries = [(key, data, len(data) + _ENTRY_BYTES) for key, data in own]
        # A lookup reads a page of hashes in every segment, and few of them are needed again.
        is_needed = evicts and kind & 15 != HASH_PAGE
        if is_needed or sum(map(itemgetter(2), entries)) <= blocks.free_cache_bytes:
            blocks.cache.put_all(entries, blocks)
    return loaded


def _payloads(blocks: Sequence[tuple[RawColumn, bytes]]) -> Iterator[bytes]:
    """Decompresses a column's blocks together, because each call hands over the GIL."""
    for column, same in groupby(blocks, itemgetter(0)):
        yield from map(bytes, all_unframed([data for _, data in same], column.what))
