"""Moves a segment of a shard to object storage.

The segment is replaced like the input of a merge: by one with a new number, which has the same rows
and keeps only a few blocks in RocksDB (:mod:`leaf.format.segment_object`). So running queries and
query processes read on from the old blocks, and a crash at any point leaves one of the two.
"""

import hashlib
from collections.abc import Callable, Hashable, Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from typing import IO, Final

import numpy as np

from alder.common_errors import corrupt
from alder_common.store.rocksdb import prefix_end
from leaf.format import keyspace
from leaf.format.directory import Directory, encode_directory, entry_of
from leaf.format.frame import check_frame
from leaf.format.keyspace import SegmentEntry
from leaf.format.segment_meta import (
    DIRECTORY_SUFFIX,
    LOCATION_SUFFIX,
    META_SUFFIX,
    NOTES_SUFFIX,
    Block,
    family_of,
)
from leaf.format.segment_object import (
    Layout,
    Location,
    choose_resident,
    encode_location,
    encode_notes,
    footer,
)
from leaf.segment.blocks import read_stored
from leaf.segment.page_cache import PageCache
from leaf.segment.reader import Segment
from leaf.segment.segment_list import Segments
from leaf.shard.compaction import Compaction
from leaf.shard.offload_choice import LocalSegment
from leaf.shard.state import ReplicaState
from leaf.snapshot.partial_store import PartialStore
from leaf.snapshot.spellings import StoredSpellings

_CACHE_BYTES: Final = 32 << 20
_READ_BYTES: Final = 4 << 20
Upload = Callable[[Location, Layout], AbstractContextManager[object]]
"""Stores the written file as an object, and keeps that pinned during a ``with`` block."""


@dataclass(eq=False, repr=False)
class Offloading:
    """Moves the segments of one shard, one at a time. Calls block."""

    replica: ReplicaState
    compaction: Compaction
    partials: PartialStore
    arriving: tuple[int, ...] = ()
    """The new number of the segment that was last moved."""

    @property
    def local_bytes(self) -> int:
        """About the size of the segments that are on the disk."""
        every = sum(one.size_bytes for one in self.replica.manifest.segments)
        return max(0, every - self.replica.view.segments.remote_bytes)

    def candidates(self, shard: Hashable) -> list[LocalSegment]:
        """The segments on the disk that no merge reads. ``shard`` is the caller's name for it."""
        with self.replica.lock:
            dead = self.replica.view.tombstones.archive.dead
            idle = list(self.compaction.idle_segments())
        return [
            LocalSegment(shard, entry, one.newest, len(dead.get(one.number, ())) == one.rows)
            for one, entry in idle
            if not one.blocks.location
        ]

    def offload(self, number: int, file: IO[bytes], upload: Upload) -> bool:
        """Writes a segment's object to an empty file, has it uploaded, and replaces the segment.

        Returns False if the segment is gone or is being merged. Raises AlderError (CORRUPT if the
        segment is damaged) and OSError, and then leaves the shard unchanged.
        """
        files = self.replica.segments
        with self.compaction.reserved(number) as found:
            if found is None:
                return False
            segment, entry = found
            blocks, location, layout = self._write_object(segment, entry, file)
            with upload(location, layout):
                self.arriving = (new := files.new_number(),)
                try:
                    files.write(new, blocks)
                    self.partials.copy(number, new)
                    moved = files.open(new)
                except BaseException:
                    files.discard(new)
                    raise
                return self._publish(segment, moved)

    def _write_object(
        self, segment: Segment, entry: SegmentEntry, file: IO[bytes]
    ) -> tuple[list[Block], Location, Layout]:
        """Returns the blocks that stay in RocksDB, and the object's location and layout."""
        meta, _ = segment.blocks.head()
        listed = self._directory_of(segment, entry.size_bytes - len(meta))
        directory = Directory(listed, segment.blocks.what("the directory"))
        resident = choose_resident(directory, segment.stored_meta.columns["_birth"].number)
        checksum, kept = hashlib.sha256(), []
        for places, keys, blocks in _batches(segment, directory):
            checksum.update(data := b"".join(blocks))
            file.write(data)
            for at in np.flatnonzero(resident[places]).tolist():
                kept.append(Block(family_of(keys[at]), keys[at], blocks[at]))
        checksum.update(end := footer(listed, meta))
        file.write(end)
        location = Location(checksum.hexdigest(), file.tell())
        located = encode_location(location, resident)
        # A copy, so that what is read here does not displace the pages of queries.
        notes = StoredSpellings().notes_of(segment.reopened(PageCache(_CACHE_BYTES)))
        closing = {
            NOTES_SUFFIX: encode_notes(notes),
            LOCATION_SUFFIX: located,
            DIRECTORY_SUFFIX: listed,
            META_SUFFIX: meta,
        }
        kept += [Block(keyspace.COLUMNS, key, data) for key, data in closing.items()]
        return kept, location, Layout(location.name, directory, resident)

    def _directory_of(self, segment: Segment, size_bytes: int) -> bytes:
        """A segment of a release up to 0.2 has none, and only its size shows that it is whole."""
        if not segment.blocks.is_legacy:
            return segment.blocks.block(keyspace.COLUMNS, DIRECTORY_SUFFIX)
        prefix, entries = keyspace.number_key(segment.number), {}
        for family in keyspace.SEGMENT_FAMILIES:
            for key, data in self.replica.store.scan(family, prefix, prefix_end(prefix)):
                if (suffix := key.removeprefix(prefix)) != META_SUFFIX:
                    entries[suffix], size_bytes = entry_of(data), size_bytes - len(data)
        if size_bytes:
            raise corrupt(f"{segment.blocks.what('a block')} is missing")
        return encode_directory(entries)

    def _publish(self, old: Segment, new: Segment) -> bool:
        replica = self.replica
        with self.compaction.archiving, replica.lock:
            view, manifest = replica.view, replica.manifest
            if old not in view.segments:  # Its rows have expired meanwhile.
                return False
            entries = tuple(
                replace(one, segment=new.number) if one.segment == old.number else one
                for one in manifest.segments
            )
            number_next = max(manifest.segment_next, new.number + 1)
            segments = Segments(
                (new if one is old else one for one in view.segments), view.segments
            )
            tombstones = view.tombstones
            if (dead := tombstones.archive.dead.get(old.number)) is not None:
                tombstones = tombstones.with_dead({old.number: None, new.number: dead})
            replica.publish(
                replica.store.batch(),
                replace(manifest, segment_next=number_next, segments=entries),
                replace(view, segments=segments, tombstones=tombstones),
            )
        return True


def _batches(
    segment: Segment, directory: Directory
) -> Iterator[tuple[slice, list[bytes], list[bytes]]]:
    """Yields the places, keys and bytes of all blocks, after checking them."""
    every, what = directory.keys(), segment.blocks.what("a block")
    batch_of = directory.sizes.cumsum() // _READ_BYTES
    ends = [*(np.flatnonzero(np.diff(batch_of)) + 1).tolist(), len(every)]
    for places in map(slice, [0, *ends], ends, strict=False):
        keys = every[places]
        blocks = read_stored(segment.blocks, keys)
        if not directory.lists(keys, blocks):
            raise corrupt(f"{what} is not the one that the directory lists")
        for data in blocks:
            check_frame(data, what)
        yield places, keys, blocks
