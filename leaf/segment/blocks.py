"""Reads the stored blocks of one segment on demand and caches them in decoded form.

Columns, documents and indexes all read through this module, so that every read is counted and every
error names the segment and the shard. Nothing above it knows whether a block comes from RocksDB or
from object storage.
"""

import struct
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import chain, groupby
from typing import Final, cast

import pyarrow as pa
import xxhash

from alder.common_errors import corrupt, unavailable
from alder.errors import AlderError
from alder_common.store.rocksdb import Store
from leaf.format import keyspace
from leaf.format.dictionary import StoredDictionary
from leaf.format.directory import Directory
from leaf.format.meta_block import legacy_zones
from leaf.format.segment_meta import (
    COLUMN_PARTS,
    DIRECTORY_SUFFIX,
    LOCATION_SUFFIX,
    META_SUFFIX,
    NOTES_SUFFIX,
    TERMS,
    ZONES,
    ColumnMeta,
    family_of,
    suffix,
)
from leaf.format.segment_object import Layout, Location, Notes, decode_location, decode_notes
from leaf.format.zonemap import Zones, decode_zones
from leaf.indexes import registry
from leaf.indexes.base import ColumnIndex
from leaf.indexes.zones import ZoneMap
from leaf.remote.reading import ObjectStorage, Wanted, read_blocks, request_blocks
from leaf.segment.page_cache import ENTRY_BYTES, PageCache
from leaf.segment.read_counts import may_evict, note_cached, note_read

_SCOPE: Final = struct.Struct(">Q")
_NOTE_BYTES: Final = 400
_LISTED_BLOCKS_MIN: Final = 8
"""So many blocks are checked against the directory, in place of RocksDB's slow checksums."""
_LISTED_CACHE_BYTES_MIN: Final = 16 << 20
"""A smaller cache would not keep the directory from one read to the next."""


class SegmentBlocks:
    """Reads and caches the stored blocks of one segment. Thread-safe; calls may block on I/O."""

    def __init__(
        self,
        store: Store,
        name: str,
        number: int,
        cache: PageCache,
        storage: ObjectStorage | None = None,
    ) -> None:
        """Prepares to read one segment. ``name`` is the shard's name, for error messages."""
        self.number: Final = number
        self.scope: Final = cache.scope()
        """A number that is unique to this opened segment, used as the prefix of its cache keys."""
        self.is_legacy = False
        """As in the segment's metadata. Whoever reads that sets it."""
        self.location: Location | None = None
        """The segment's object, if it is in object storage. :meth:`locate` sets it."""
        self.storage: Final = storage
        self._store = store
        self._name = name
        self.cache: Final = cache
        # Cache keys are bytes, not tuples, which the garbage collector would have to traverse.
        self._names = _SCOPE.pack(self.scope)

    @property
    def cache_bytes(self) -> int:
        """The size limit of the cache."""
        return self.cache.size_max

    @property
    def free_cache_bytes(self) -> int:
        """How much the cache can take without evicting anything."""
        return self.cache.size_max - self.cache.size

    def reopened(self, cache: PageCache) -> SegmentBlocks:
        """Creates a second reader of this segment's blocks, which uses the given cache."""
        return SegmentBlocks(self._store, self._name, self.number, cache, self.storage)

    def move_to(self, store: Store) -> None:
        """Switches to another store that has the same segment, so the old store can be closed."""
        self._store = store

    def locate(self) -> None:
        """Finds out whether the segment is in object storage. Raises AlderError(CORRUPT)."""
        if (data := self.stored(keyspace.COLUMNS, LOCATION_SUFFIX)) is not None:
            self.location = decode_location(data, self.what("the location"))[0]

    def layout(self) -> Layout:
        """Where the blocks are in the segment's object. Raises AlderError(CORRUPT)."""
        found = cast("Layout | None", self.peek_cached(LOCATION_SUFFIX))
        if found is None:
            data = self.block(keyspace.COLUMNS, LOCATION_SUFFIX)
            location, resident = decode_location(data, self.what("the location"))
            found = Layout(location.name, self._directory(), resident)
            self.replace_cached(LOCATION_SUFFIX, found, found.size_bytes)
        return found

    def notes(self) -> Notes:
        """The notes of a segment in object storage. Raises AlderError(CORRUPT)."""
        found = cast("Notes | None", self.peek_cached(NOTES_SUFFIX))
        if found is None:
            found = decode_notes(self.block(keyspace.COLUMNS, NOTES_SUFFIX), self.what("the notes"))
            self.keep(NOTES_SUFFIX, found, ENTRY_BYTES + _NOTE_BYTES * len(found))
        return found

    def wanted(self, layout: Layout, places: Sequence[int]) -> Wanted:
        """Names blocks in the segment's object. Raises AlderError(UNAVAILABLE) without a store."""
        if self.storage is None:
            raise unavailable(
                f"{self.what('a block')} is in object storage, and the leaf has none; start it "
                "with the `storage` that it had"
            )
        return Wanted(self.storage, layout, self.scope, places)

    def request(self, keys: Sequence[bytes]) -> None:
        """Requests blocks of a segment in object storage together, which are read one by one."""
        layout = self.layout()
        places = {*layout.directory.places(keys)} - {-1}
        if far := sorted(one for one in places if not layout.resident.item(one)):
            request_blocks(self.wanted(layout, far))

    def stored(self, family: str, key: bytes) -> bytes | None:
        """Reads a block of this segment; None if the store does not have it. Raises CORRUPT."""
        if self.location and len(key) > len(META_SUFFIX):
            return _read_remote({self: [key]})[0][0]
        note_read(self.scope)
        try:
            return self._store.get(family, keyspace.number_key(self.number) + key)
        except AlderError as error:
            raise self._unread(error) from error

    def block(self, family: str, key: bytes) -> bytes:
        """Reads a block that must exist. Raises AlderError(CORRUPT)."""
        data = self.stored(family, key)
        if data is None:
            raise corrupt(f"{self.what('a block')} is missing")
        return data

    def head(self) -> tuple[bytes, int]:
        """The block of metadata, and a checksum that tells it from that of any other segment."""
        data = self.block(keyspace.COLUMNS, META_SUFFIX)
        return data, xxhash.xxh3_64_intdigest(data)

    def optional(self, family: str, key: bytes) -> bytes | None:
        """Reads a block; None only if the segment never had it. Raises AlderError(CORRUPT)."""
        data = self.stored(family, key)
        if data is None:
            self.check_absent(key, is_optional=True)
        return data

    def check_absent(self, key: bytes, is_optional: bool) -> None:
        """Raises AlderError(CORRUPT) unless the segment never had a block that the store lacks."""
        if not is_optional or (not self.is_legacy and self._directory().has(key)):
            raise corrupt(f"{self.what('a block')} is missing")

    def _directory(self) -> Directory:
        found = cast("Directory | None", self.peek_cached(DIRECTORY_SUFFIX))
        if found is None:
            data = self.block(keyspace.COLUMNS, DIRECTORY_SUFFIX)
            found = Directory(data, self.what("the directory"))
            self.replace_cached(DIRECTORY_SUFFIX, found, found.size_bytes)
        return found

    def columns(self, keys: Sequence[bytes]) -> list[bytes]:
        """Reads several column blocks in one store call. Raises CORRUPT if any block is missing."""
        if self.location:
            found: list[bytes | None] | None = _read_remote({self: keys})[0]
        else:
            found = self._listed(keyspace.COLUMNS, keys)
        if found is None:
            prefix = keyspace.number_key(self.number)
            note_read(self.scope, len(keys))
            try:
                found = self._store.get_many(keyspace.COLUMNS, [prefix + key for key in keys])
            except AlderError as error:
                raise self._unread(error) from error
        if None in found:
            raise corrupt(f"{self.what('a block')} is missing")
        return cast("list[bytes]", found)

    def _listed(self, family: str, keys: Sequence[bytes]) -> list[bytes | None] | None:
        """Reads many blocks and checks them against the directory, which is faster than RocksDB.

        Returns None for few blocks, and if anything is wrong. A usual read then finds out what.
        """
        if len(keys) < _LISTED_BLOCKS_MIN or self.is_legacy:
            return None
        if self.cache_bytes >= _LISTED_CACHE_BYTES_MIN:
            prefix = keyspace.number_key(self.number)
            with suppress(AlderError):
                found = self._store.get_many(family, [prefix + key for key in keys], verify=False)
                if None not in found and self._directory().lists(keys, cast("list[bytes]", found)):
                    note_read(self.scope, len(keys))
                    return found
        return None

    def get_cached(self, key: bytes) -> object | None:
        """The value cached for this segment under ``key``; None on a miss."""
        found = self.cache.get(self._names + key)
        if found is not None:
            note_cached(self.scope)
        return found

    def peek_cached(self, key: bytes) -> object | None:
        """Like :meth:`get_cached`, for a value that stands for no block and is not counted."""
        return self.cache.peek(self._names + key)

    def is_cached(self, key: bytes) -> bool:
        """True if a value is cached under ``key``. This does not count as a use."""
        return self._names + key in self.cache

    def pop_cached(self, key: bytes) -> object | None:
        """Removes the value under ``key`` from the cache and returns it; None on a miss."""
        found = self.get_cached(key)
        self.cache.remove(self._names + key)
        return found

    def get_all_cached(self, keys: Sequence[bytes]) -> list[object | None]:
        """The values cached for this segment under each key, with None for each miss."""
        names = self._names
        found = self.cache.get_all([names + key for key in keys])
        note_cached(self.scope, len(found) - found.count(None))
        return found

    def keep(self, key: bytes, value: object, size_bytes: int) -> None:
        """Caches a value for this segment under ``key``."""
        cache = self.cache
        if may_evict() or cache.size + size_bytes <= cache.size_max:
            cache.put(self._names + key, value, size_bytes, replace=False, owner=self)

    def replace_cached(self, key: bytes, value: object, size_bytes: int) -> None:
        """Caches a value in place of any other under ``key``, even during a large scan."""
        self.cache.put(self._names + key, value, size_bytes, owner=self)

    def cached[T](self, key: bytes, load: Callable[[], T], size_bytes: Callable[[T], int]) -> T:
        """The value cached under ``key``; on a miss, calls ``load`` and caches its result."""
        found = self.get_cached(key)
        if found is not None:
            return cast(T, found)
        made = load()
        self.keep(key, made, size_bytes(made))
        return made

    def dictionary(self, name: str, meta: ColumnMeta) -> StoredDictionary:
        """Opens a column's sorted dictionary, which must exist. Raises AlderError(CORRUPT)."""
        return StoredDictionary(_DictionaryBlocks(self, name, meta.number))

    def terms(self, name: str, meta: ColumnMeta) -> pa.Array:
        """Reads all terms of a column's dictionary. Raises AlderError(CORRUPT)."""
        return self.dictionary(name, meta).whole()

    def zones(self, name: str, meta: ColumnMeta) -> Zones:
        """Reads a column's zone map. Raises AlderError(CORRUPT)."""
        key = suffix(meta.number, ZONES)

        def load() -> Zones:
            if meta.rows <= meta.zone_rows:
                return Zones.of([meta.bounds])
            what = self.what(f"the zone map of column {name!r}")
            if not self.is_legacy:
                data = self.block(keyspace.COLUMNS, key)
                return decode_zones(data, meta.rows, meta.zone_rows, what)
            return self.cached(
                META_SUFFIX,
                lambda: legacy_zones(self.block(keyspace.COLUMNS, META_SUFFIX), what),
                lambda found: sum(one.size_bytes for one in found.values()),
            )[meta.number]

        return self.cached(key, load, lambda zones: ENTRY_BYTES + zones.size_bytes)

    def indexes(self, name: str, meta: ColumnMeta) -> Sequence[ColumnIndex]:
        """Opens a column's indexes. The best index for equality comes first, the zone map last."""
        blocks = IndexBlocks(self, name, meta, meta.rows)
        zone_map = ZoneMap(meta, partial(self.zones, name, meta))
        return (*(registry.opened(one, blocks) for one in meta.indexes), zone_map)

    def what(self, part: str) -> str:
        """Appends the segment's number and the shard's name to ``part``, for error messages."""
        return f"{part} in segment {self.number} of shard {self._name}"

    def _unread(self, error: AlderError) -> AlderError:
        """Rewrites an error from the store so that its message names the segment and the shard.

        The error keeps its reason code, because a failed read does not always mean damaged data.
        """
        return AlderError(error.reason, f"{self.what('a block')} can't be read: {error.message}")


def read_together(wanted: Sequence[tuple[SegmentBlocks, int, bytes]]) -> list[bytes | None]:
    """Reads blocks of a shard's segments by kind and key, in few calls to the store."""
    by_segment: dict[tuple[SegmentBlocks, str], list[int]] = {}
    remote: dict[SegmentBlocks, list[int]] = {}
    for at, (blocks, part, _) in enumerate(wanted):
        if blocks.location:
            remote.setdefault(blocks, []).append(at)
        else:
            family = keyspace.COLUMNS if part in COLUMN_PARTS else keyspace.POSTINGS
            by_segment.setdefault((blocks, family), []).append(at)
    found: list[bytes | None] = [None] * len(wanted)
    if remote:
        fetched = _read_remote({one: [wanted[at][2] for at in own] for one, own in remote.items()})
        for at, data in zip(chain(*remote.values()), chain(*fetched), strict=True):
            found[at] = data
    groups: dict[tuple[Store, str], list[int]] = {}
    for (blocks, family), places in by_segment.items():
        is_many = len(places) >= _LISTED_BLOCKS_MIN
        if is_many and (listed := blocks._listed(family, [wanted[at][2] for at in places])):
            for at, data in zip(places, listed, strict=True):
                found[at] = data
        else:
            groups.setdefault((blocks._store, family), []).extend(places)
    for (store, family), places in groups.items():
        first = wanted[places[0]][0]
        keys = [keyspace.number_key(wanted[at][0].number) + wanted[at][2] for at in places]
        note_read(first.scope, len(keys))
        try:
            stored = store.get_many(family, keys)
        except AlderError as error:
            raise first._unread(error) from error
        for at, data in zip(places, stored, strict=True):
            found[at] = data
    return found


def _read_remote(wanted: Mapping[SegmentBlocks, Sequence[bytes]]) -> list[list[bytes | None]]:
    """Reads blocks of segments in object storage. Only the directory says that one is absent."""
    requested, places, resident = [], [], []
    for blocks, keys in wanted.items():
        layout = blocks.layout()
        places.append(layout.directory.places(keys))
        listed = {place: key for place, key in zip(places[-1], keys, strict=True) if place >= 0}
        near = {place: key for place, key in listed.items() if layout.resident.item(place)}
        resident.append(dict(zip(near, read_stored(blocks, [*near.values()]), strict=True)))
        far = sorted(listed.keys() - near.keys())
        requested.append(blocks.wanted(layout, far) if far else None)
        note_read(blocks.scope, len(keys))
    fetched = iter(read_blocks(needed) if (needed := [*filter(None, requested)]) else ())
    return [
        [*map((near | next(fetched) if one else near).get, own)]
        for own, near, one in zip(places, resident, requested, strict=True)
    ]


def read_stored(blocks: SegmentBlocks, keys: Sequence[bytes]) -> list[bytes]:
    """Reads blocks of any kind that RocksDB must have. Raises AlderError(CORRUPT)."""
    prefix, found = keyspace.number_key(blocks.number), []
    try:
        for family, same in groupby(keys, family_of):
            found += blocks._store.get_many(family, [prefix + key for key in same])
    except AlderError as error:
        raise blocks._unread(error) from error
    if None in found:
        raise corrupt(f"{blocks.what('a block')} is missing")
    return cast("list[bytes]", found)


def stored_locations(store: Store, numbers: Sequence[int]) -> dict[int, Location]:
    """The objects of those of the segments that are in object storage. Raises CORRUPT."""
    keys = [keyspace.number_key(number) + LOCATION_SUFFIX for number in numbers]
    return {
        number: decode_location(data, f"the location of segment {number}")[0]
        for number, data in zip(numbers, store.get_many(keyspace.COLUMNS, keys), strict=True)
        if data is not None
    }


@dataclass(slots=True)
class _DictionaryBlocks:
    """Implements DictionaryBlocks for the column ``name``, which has the number ``column``."""

    blocks: SegmentBlocks
    name: str
    column: int

    def read(self, numbers: Sequence[int]) -> list[bytes]:
        return self.blocks.columns([suffix(self.column, TERMS, number) for number in numbers])

    def cached[T](self, number: int, load: Callable[[], T], size_bytes: Callable[[T], int]) -> T:
        return self.blocks.cached(b"terms %d %d" % (self.column, number), load, size_bytes)

    def is_cached(self, number: int) -> bool:
        return self.blocks.is_cached(b"terms %d %d" % (self.column, number))

    def has_room(self, size_bytes: int) -> bool:
        return size_bytes + self.blocks.cache_bytes // 4 <= self.blocks.free_cache_bytes

    def what(self) -> str:
        return self.blocks.what(f"the dictionary of column {self.name!r}")


class IndexBlocks:
    """Reads the stored blocks for the indexes of one column. Implements ColumnBlocks."""

    def __init__(self, blocks: SegmentBlocks, name: str, meta: ColumnMeta, rows: int) -> None:
        self.name: Final = name
        self.meta: Final = meta
        self.rows: Final = rows
        self._blocks = blocks

    def dictionary(self) -> StoredDictionary:
        """The column's distinct values, ascending."""
        return self._blocks.dictionary(self.name, self.meta)

    def stored(self, part: int, page: int = 0) -> bytes | None:
        """Reads a block of the index; None if it does not exist."""
        return self._blocks.optional(keyspace.POSTINGS, suffix(self.meta.number, part, page))

    def decoded[T](
        self, part: int, page: int, load: Callable[[bytes, str], T], size_bytes: Callable[[T], int]
    ) -> T:
        """Returns a decoded index block; on a cache miss, reads it and decodes it with ``load``."""
        key = suffix(self.meta.number, part, page)
        return self._blocks.cached(
            key, lambda: load(self._blocks.block(keyspace.POSTINGS, key), self.what()), size_bytes
        )

    def what(self) -> str:
        """The name of the index in error messages."""
        return self._blocks.what(f"the index of column {self.name!r}")
