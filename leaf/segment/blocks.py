"""The stored blocks of one segment: read when they are needed, kept decoded in the leaf's cache.

Everything above (columns, documents, indexes) reads through here, so that each read is counted, and
each error names the segment and the shard.
"""

import struct
from collections.abc import Callable, Sequence
from typing import Final, TypeVar, cast

import pyarrow as pa

from alder.errors import AlderError, Reason
from alder.runtime.store.rocksdb import Store
from leaf.format import dictionary, keyspace
from leaf.format.segment_meta import TERMS, ColumnMeta, suffix
from leaf.segment.page_cache import PageCache
from leaf.segment.read_counts import note_cached, note_read

T = TypeVar("T")
_SCOPE: Final = struct.Struct(">Q")


class SegmentBlocks:
    """The blocks of a segment. Thread-safe; calls may block on the store."""

    def __init__(self, store: Store, name: str, number: int, cache: PageCache) -> None:
        """``name`` is that of the shard, for errors."""
        self.number: Final = number
        self.scope: Final = cache.scope()
        """A number that no other opened segment has, to begin names in the cache with."""
        self._store = store
        self._name = name
        self._cache = cache
        # Names are bytes, not tuples, which the collector of garbage would have to look through.
        self._names = _SCOPE.pack(self.scope)

    def reopened(self, cache: PageCache) -> "SegmentBlocks":
        """The same blocks with another cache."""
        return SegmentBlocks(self._store, self._name, self.number, cache)

    def move_to(self, store: Store) -> None:
        """Reads from another store that has the same segment, so that the old one can go."""
        self._store = store

    def stored(self, family: str, key: bytes) -> bytes | None:
        """A block under the segment's number; None where there is none. Raises CORRUPT."""
        note_read(self.scope)
        try:
            return self._store.get(family, keyspace.number_key(self.number) + key)
        except AlderError as error:
            raise self._unread(error) from error

    def block(self, family: str, key: bytes) -> bytes:
        """A block that must be there. Raises AlderError(CORRUPT)."""
        data = self.stored(family, key)
        if data is None:
            raise AlderError(Reason.CORRUPT, f"{self.what('a block')} is missing")
        return data

    def columns(self, keys: Sequence[bytes]) -> list[bytes]:
        """Blocks of columns that must be there, all in one read. Raises AlderError(CORRUPT)."""
        prefix = keyspace.number_key(self.number)
        note_read(self.scope, len(keys))
        try:
            found = self._store.get_many(keyspace.COLUMNS, [prefix + key for key in keys])
        except AlderError as error:
            raise self._unread(error) from error
        blocks = [data for data in found if data is not None]
        if len(blocks) != len(keys):
            raise AlderError(Reason.CORRUPT, f"{self.what('a block')} is missing")
        return blocks

    def at_hand(self, key: bytes) -> object | None:
        """What was kept under this name, if it is still there."""
        found = self._cache.get(self._names + key)
        if found is not None:
            note_cached(self.scope)
        return found

    def all_at_hand(self, keys: Sequence[bytes]) -> list[object | None]:
        """What was kept under each of these names, None for what is not there any more."""
        names = self._names
        found = self._cache.get_all([names + key for key in keys])
        note_cached(self.scope, len(found) - found.count(None))
        return found

    def keep(self, key: bytes, value: object, size_bytes: int) -> None:
        """Keeps a value in the cache under this name, as long as there is room."""
        self._cache.put(self._names + key, value, size_bytes, replace=False)

    def cached(self, key: bytes, load: Callable[[], T], size_bytes: Callable[[T], int]) -> T:
        """What ``load`` makes of the block ``key``, which need not be a stored one."""
        found = self.at_hand(key)
        if found is not None:
            return cast(T, found)
        made = load()
        self.keep(key, made, size_bytes(made))
        return made

    def terms(self, name: str, meta: ColumnMeta) -> pa.Array:
        """The terms of a column that has some, ascending. Raises AlderError(CORRUPT)."""
        key = suffix(meta.number, TERMS)
        what = self.what(f"the terms of column {name!r}")
        return self.cached(
            key,
            lambda: dictionary.decode_terms(self.block(keyspace.COLUMNS, key), what),
            lambda array: int(array.nbytes),
        )

    def what(self, part: str) -> str:
        """A part of the segment as errors name it."""
        return f"{part} in segment {self.number} of shard {self._name}"

    def _unread(self, error: AlderError) -> AlderError:
        """What the store says, with the segment named. Only some of it is damage."""
        return AlderError(error.reason, f"{self.what('a block')} can't be read: {error.message}")


class IndexBlocks:
    """The stored blocks of one column's indexes, as :mod:`leaf.indexes` reads them."""

    def __init__(self, blocks: SegmentBlocks, name: str, meta: ColumnMeta, rows: int) -> None:
        self.name: Final = name
        self.meta: Final = meta
        self.rows: Final = rows
        self._blocks = blocks

    def terms(self) -> pa.Array:
        """The terms of the column's dictionary, ascending."""
        return self._blocks.terms(self.name, self.meta)

    def stored(self, part: int, page: int = 0) -> bytes | None:
        """A block of the index; None where there is none."""
        return self._blocks.stored(keyspace.POSTINGS, suffix(self.meta.number, part, page))

    def decoded(
        self, part: int, page: int, load: Callable[[bytes, str], T], size_bytes: Callable[[T], int]
    ) -> T:
        """A block that must be there, from the cache or by ``load``."""
        key = suffix(self.meta.number, part, page)
        return self._blocks.cached(
            key, lambda: load(self._blocks.block(keyspace.POSTINGS, key), self.what()), size_bytes
        )

    def what(self) -> str:
        """The index's name in errors."""
        return self._blocks.what(f"the postings of column {self.name!r}")
