"""Scrubbing: reads everything that a shard stores and reports each damaged block.

Queries verify only the blocks that they read. A scrub also finds damage in the other blocks, early
enough that the shard can still be rebuilt from another replica or from the log. For the
objects of segments in object storage, see :mod:`leaf.node.tier.checks`.
"""

from collections.abc import Callable, Iterator, Mapping
from itertools import chain, compress
from typing import Final

from alder.common_errors import corrupt
from alder.errors import AlderError, Reason
from alder_common.store.rocksdb import Store, prefix_end
from leaf.format import keyspace
from leaf.format.directory import Directory
from leaf.format.frame import FRAME_FORMAT, check_frame
from leaf.format.keyspace import Manifest, SegmentEntry
from leaf.format.meta_block import decode_meta
from leaf.format.segment_meta import (
    DIRECTORY_SUFFIX,
    META_SUFFIX,
    PAGE,
    TERMS,
    ZONES,
    ColumnMeta,
    Index,
    family_of,
    parts_of,
    suffix,
)
from leaf.indexes.registry import KINDS
from leaf.segment.blocks import SegmentBlocks, read_stored, stored_locations
from leaf.segment.page_cache import PageCache
from leaf.segment.tombstone_runs import StoredRun
from leaf.snapshot.memtable import TailBlock

FORMATS: Final = f"leaf {keyspace.LEAF_FORMAT.decode()}, frame {FRAME_FORMAT}"
"""The format versions of this release. Another leaf's scrub counts only if it used the same."""
_READ_BYTES: Final = 4 << 20
"""The approximate size of one batched read. Unlike a store scan, such a read releases the GIL."""


class Scrub:
    """One pass over the segments and keys of the shard ``name`` that checks them for damage.

    ``blocks`` and ``size_bytes`` count the data that has been read.
    """

    def __init__(
        self,
        store: Store,
        manifest: Manifest,
        name: str,
        check: Callable[[], None],
        held: object = None,
    ) -> None:
        """``check`` is called between blocks, and raises an exception to end the scrub.

        ``held`` references the manifest's segments and runs. Otherwise a merge could delete their
        blocks during the scrub, and the missing blocks would look like damage.
        """
        self._held = held
        self.blocks = 0
        self.size_bytes = 0
        self._store = store
        self._manifest = manifest
        self._name = name
        self._check = check

    def damages(self) -> Iterator[str]:
        """Reads all segments and keys, and yields a message for each damaged or missing block.

        Raises AlderError(UNSUPPORTED) for a block in an unknown format.
        """
        try:
            for _ in chain(*map(self._store.scan, (keyspace.KEYS, keyspace.LIVING))):
                self._check()
        except AlderError as error:
            yield f"the key map of shard {self._name}: {_corrupt(error)}"
        for entry in self._manifest.segments:
            yield from self._segment(entry)
        for number in self._manifest.runs:
            try:
                run = StoredRun(SegmentBlocks(self._store, self._name, number, PageCache(0)))
                for page in range(len(run.pages)):
                    self._check()
                    run.read(page)
            except AlderError as error:
                yield _corrupt(error)

    def damages_everywhere(self) -> Iterator[str]:
        """Like :meth:`damages`, but also checks the live tail, quarantine and metadata.

        :meth:`damages` skips the live tail, because its result decides whether a shard is wiped.
        Damage to the stored live tail is no reason for that, since an intact copy is in memory.
        """
        yield from self.damages()
        for family in (keyspace.META, keyspace.QUARANTINE):
            try:
                for _ in self._store.scan(family):
                    self._check()
            except AlderError as error:
                yield f"the {family} records of shard {self._name}: {_corrupt(error)}"
        first = keyspace.number_key(self._manifest.sealed_to_block)
        try:
            for key, value in self._store.scan(keyspace.TAIL, first):
                self._check()
                if damage := _tail_damage(value):
                    yield f"block {keyspace.number_of(key)} of shard {self._name}: {damage}"
        except AlderError as error:
            yield f"the live tail of shard {self._name}: {_corrupt(error)}"

    def _is_intact(self, entry: SegmentEntry, needed: set[bytes]) -> bool:
        """Quickly checks a segment by its block checksums and its total size.

        Unlike :meth:`_segment`, this does not find out which block is damaged or missing.
        """
        blocks = size_bytes = 0
        try:
            for value in chain(self._column_blocks(entry, needed), self._index_blocks(entry)):
                self._check()
                if value is None:
                    return False
                check_frame(value, "")
                blocks += 1
                size_bytes += len(value)
        except AlderError as error:
            if error.reason in (Reason.CORRUPT, Reason.UNSUPPORTED):
                return False
            raise
        if size_bytes != entry.size_bytes:
            return False
        self.blocks += blocks
        self.size_bytes += size_bytes
        return True

    def _column_blocks(self, entry: SegmentEntry, needed: set[bytes]) -> Iterator[bytes | None]:
        prefix = keyspace.number_key(entry.segment)
        keys = [prefix + block for block in sorted(needed) if family_of(block) == keyspace.COLUMNS]
        step = 1 + len(keys) * _READ_BYTES // max(entry.size_bytes, 1)
        for begin in range(0, len(keys), step):
            yield from self._store.get_many(keyspace.COLUMNS, keys[begin : begin + step])

    def _index_blocks(self, entry: SegmentEntry) -> Iterator[bytes]:
        """Yields a segment's index blocks.

        They are found by scanning the store, because a segment without a directory does not list
        all of them.
        """
        prefix = keyspace.number_key(entry.segment)
        for key, value in self._store.scan(keyspace.POSTINGS, prefix, prefix_end(prefix)):
            parts_of(key[len(prefix) :])  # Raises for a block kind from a newer release.
            yield value

    def _segment(self, entry: SegmentEntry) -> Iterator[str]:
        what = f"segment {entry.segment} of shard {self._name}"
        prefix = keyspace.number_key(entry.segment)
        try:
            meta = decode_meta(*self._required(prefix + META_SUFFIX, f"the metadata of {what}"))
            if stored_locations(self._store, [entry.segment]):
                self._check_resident(
                    SegmentBlocks(self._store, self._name, entry.segment, PageCache(0))
                )
                return
            if meta.is_legacy:
                needed = {META_SUFFIX, *_needed(meta.columns)}
            else:
                listed = self._required(prefix + DIRECTORY_SUFFIX, f"the directory of {what}")
                needed = {META_SUFFIX, DIRECTORY_SUFFIX, *Directory(*listed).keys()}
        except AlderError as error:
            yield _corrupt(error)
            return
        if self._is_intact(entry, needed):
            return
        named = _Names(meta.columns)
        found: set[bytes] = set()
        size_bytes, intact = 0, True
        for block, value in self._scanned(prefix):
            found.add(block)
            size_bytes += len(value)
            if damage := self._damage(value, f"{named.of(block)} in {what}"):
                intact = False
                yield damage
        # A store scan ends at the first unreadable block, so read the remaining ones individually.
        for block in sorted(needed - found):
            label = f"{named.of(block)} in {what}"
            try:
                single = self._store.get(family_of(block), prefix + block)
            except AlderError as error:
                intact = False
                yield f"{label} can't be read: {_corrupt(error)}"
                continue
            size_bytes += len(single or b"")
            if damage := self._damage(single, label):
                intact = False
                yield damage
        if intact and size_bytes != entry.size_bytes:
            # Without a directory, only the total size reveals that an optional block is lost.
            yield f"a block of {what} is missing"

    def _check_resident(self, blocks: SegmentBlocks) -> None:
        """Checks what RocksDB has of a segment in object storage. Raises AlderError(CORRUPT)."""
        layout = blocks.layout()
        blocks.notes()
        for data in read_stored(blocks, [*compress(layout.directory.keys(), layout.resident)]):
            if damage := self._damage(data, blocks.what("a block")):
                raise corrupt(damage)

    def _required(self, key: bytes, what: str) -> tuple[bytes, str]:
        if (data := self._store.get(keyspace.COLUMNS, key)) is None:
            raise corrupt(f"{what} is missing")
        return data, what

    def _scanned(self, prefix: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yields a segment's blocks.

        The scan of a column family ends at the first unreadable block.
        """
        for family in keyspace.SEGMENT_FAMILIES:
            try:
                for key, value in self._store.scan(family, prefix, prefix_end(prefix)):
                    yield key[len(prefix) :], value
            except AlderError as error:
                _corrupt(error)

    def _damage(self, value: bytes | None, label: str) -> str:
        if value is None:
            return f"{label} is missing"
        self._check()
        self.blocks += 1
        self.size_bytes += len(value)
        try:
            check_frame(value, label)
        except AlderError as error:
            return _corrupt(error)
        return ""


class _Names:
    """Describes the blocks of a segment for error messages."""

    def __init__(self, columns: Mapping[str, ColumnMeta]) -> None:
        self._columns = columns
        self._names = {meta.number: name for name, meta in columns.items()}

    def of(self, block: bytes) -> str:
        """Describes the block with this key suffix."""
        if block in (META_SUFFIX, DIRECTORY_SUFFIX):
            return "the metadata" if block == META_SUFFIX else "the directory"
        number, part, page = parts_of(block)
        name = self._names.get(number)
        if name is None:
            return "a block of an unknown column"
        if part == TERMS:
            return f"the dictionary of column {name!r}"
        if part == ZONES:
            return f"the zone map of column {name!r}"
        if part != PAGE:
            return f"a block of the index of column {name!r}"
        meta = self._columns[name]
        first = page * meta.page_rows
        last = first + meta.rows_of_page(page) - 1
        return f"page {page} of column {name!r} (rows {first} to {last})"


def _needed(columns: Mapping[str, ColumnMeta]) -> Iterator[bytes]:
    """The key suffixes of the blocks that the columns of a segment without a directory require."""
    for meta in columns.values():
        pages = filter(meta.is_stored, range(meta.pages))
        yield from (suffix(meta.number, PAGE, page) for page in pages)
        if meta.coded or meta.has(Index.TERMS):
            yield suffix(meta.number, TERMS)
        for index in meta.indexes:
            yield from KINDS[index.kind].needed(meta.number, index.details)


def _tail_damage(value: bytes) -> str:
    try:
        TailBlock.decode(value)
    except AlderError as error:
        return _corrupt(error)
    return ""


def _corrupt(error: AlderError) -> str:
    """Returns the message of a CORRUPT error, and raises any other error."""
    if error.reason is not Reason.CORRUPT:
        raise error
    return error.message
