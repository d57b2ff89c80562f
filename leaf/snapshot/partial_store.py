"""Stores the partials of accelerated views on disk, next to their segments.

To accelerate a view, the leaf stores the view's query fragments. It also stores the partial of each
fragment for each segment. A partial can always be recomputed, so it is written after its segment is
committed, and losing it costs only time.

Each partial is stored with a digest of its segment's metadata and of the set of visible rows. A
query uses the partial only if it computes the same digest. The digest differs if the query reads an
earlier cut, if rows were deleted since, or if the segment's number was reused after a crash. So an
outdated partial is ignored and never causes a wrong result.

All of this is in one column family, under three key prefixes: ``f`` for the fragments, ``i`` for
the digest and size of each partial, and ``p`` for the partial itself, as an Arrow IPC stream.
"""

import hashlib
import struct
import threading
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Final

import pyarrow as pa
from google.protobuf.message import DecodeError

from alder.common_errors import corrupt
from alder.contract.arrow_ipc import from_bytes, to_bytes
from alder.runtime.store.rocksdb import Batch, Store, prefix_end
from alder.v1 import leaf_pb2
from leaf.format import keyspace
from leaf.segment.reader import Segment
from leaf.snapshot.partial_cache import fingerprint, rows_key
from leaf.snapshot.selection import SelectedRows

_FRAGMENT: Final = b"f"
_INDEX: Final = b"i"
_PARTIAL: Final = b"p"
_NAME_BYTES: Final = 16
_SIZE: Final = struct.Struct(">Q")


@dataclass(frozen=True, slots=True)
class _Entry:
    """Describes a stored partial: a digest of the rows that it covers, and its size on disk."""

    digest: bytes
    size_bytes: int


class PartialStore:
    """Stores the fragments of accelerated views, and their partials, for one shard.

    Thread-safe; calls may block on I/O.
    """

    def __init__(self, store: Store, keyed: bool) -> None:
        """Loads the stored fragments. Raises AlderError(CORRUPT) if they can't be read."""
        self._store = store
        self._keyed = keyed
        self._lock = threading.Lock()
        self.version = 0
        """Incremented when partials change in the files that query processes read."""
        self._cold: set[bytes] = set()
        self.kept = {key[1:]: _decoded(value) for key, value in self._scan(_FRAGMENT)}
        """The stored fragments, by fingerprint."""
        self._entries = {
            (key[1 : 1 + _NAME_BYTES], keyspace.number_of(key[1 + _NAME_BYTES :])): _Entry(
                value[: -_SIZE.size], _SIZE.unpack(value[-_SIZE.size :])[0]
            )
            for key, value in self._scan(_INDEX)
        }

    @property
    def size_bytes(self) -> int:
        """The total size of the shard's stored partials on disk, in bytes."""
        with self._lock:
            return sum(entry.size_bytes for entry in self._entries.values())

    def keep(self, view: str, kept: Iterable[leaf_pb2.KeptFragment]) -> None:
        """Stores the given fragments for an accelerated view, and removes its other fragments.

        Raises AlderError(UNAVAILABLE) if the store can't be written.
        """
        wanted = {fingerprint(one.fragment, self._keyed): one for one in kept}
        with self._lock:
            batch = self._store.batch()
            for name, one in wanted.items():
                batch.put(keyspace.PARTIALS, _FRAGMENT + name, one.SerializeToString())
            self._store.write(batch)
            self.kept = {**self.kept, **wanted}
        self.forget(lambda name, one: one.view == view and name not in wanted)

    def forget(self, which: Callable[[bytes, leaf_pb2.KeptFragment], bool]) -> None:
        """Removes the fragments that match a predicate, together with their partials.

        Raises AlderError(UNAVAILABLE) if the store can't be written.
        """
        with self._lock:
            gone = [name for name, one in self.kept.items() if which(name, one)]
            if not gone:
                return
            batch = self._store.batch()
            for name in gone:
                batch.delete(keyspace.PARTIALS, _FRAGMENT + name)
                for kind in (_INDEX, _PARTIAL):
                    end = prefix_end(kind + name)
                    if end is not None:
                        batch.delete_range(keyspace.PARTIALS, kind + name, end)
            self._write_to_files(batch)
            self.kept = {name: one for name, one in self.kept.items() if name not in gone}
            self._entries = {
                key: entry for key, entry in self._entries.items() if key[0] not in gone
            }

    def forget_segments(self, numbers: Iterable[int]) -> None:
        """Removes the partials of all segments except the given ones. Raises UNAVAILABLE."""
        left = set(numbers)
        with self._lock:
            gone = [key for key in self._entries if key[1] not in left]
            batch = self._store.batch()
            for name, number in gone:
                for kind in (_INDEX, _PARTIAL):
                    batch.delete(keyspace.PARTIALS, _key(kind, name, number))
            if gone:
                self._store.write(batch)
                for key in gone:
                    del self._entries[key]

    def has(self, name: bytes, selected: SelectedRows) -> bool:
        """True if the given fragment has a stored partial that covers exactly the selected rows."""
        segment = selected.part
        if not isinstance(segment, Segment) or name not in self.kept:
            return False
        entry = self._entries.get((name, segment.number))
        return entry is not None and entry.digest == _digest(segment, selected)

    def table(self, name: bytes, selected: SelectedRows) -> pa.Table | None:
        """Reads the given fragment's stored partial that covers exactly the selected rows.

        Returns None if no such partial is stored. Raises AlderError(CORRUPT).
        """
        segment = selected.part
        if not isinstance(segment, Segment) or not self.has(name, selected):
            return None
        data = self._store.get(keyspace.PARTIALS, _key(_PARTIAL, name, segment.number))
        return None if data is None else from_bytes(data)

    def put(self, name: bytes, selected: SelectedRows, table: pa.Table, room_bytes: int) -> bool:
        """Stores the partial that the given fragment computed from the selected rows of a segment.

        Returns False, and stores nothing, if the partial needs more than ``room_bytes`` of
        additional space or if the fragment has been removed. Raises AlderError(UNAVAILABLE) if the
        store can't be written.
        """
        segment = selected.part
        if not isinstance(segment, Segment):
            raise ValueError("only partials of sealed segments are stored")
        data = to_bytes(table, "zstd")
        digest = _digest(segment, selected)
        key = name, segment.number
        with self._lock:
            known = self._entries.get(key)
            if name not in self.kept:
                return False
            if len(data) > room_bytes + (0 if known is None else known.size_bytes):
                return False
            batch = self._store.batch()
            batch.put(keyspace.PARTIALS, _key(_PARTIAL, *key), data)
            batch.put(keyspace.PARTIALS, _key(_INDEX, *key), digest + _SIZE.pack(len(data)))
            self._write_to_files(batch)
            self._entries[key] = _Entry(digest, len(data))
        return True

    def note_cold_read(self, name: bytes) -> None:
        """Marks a fragment as cold, which means that a query read its partials from disk."""
        with self._lock:
            self._cold.add(name)

    def take_cold(self) -> list[leaf_pb2.KeptFragment]:
        """Returns the fragments whose partials were read from disk since the previous call."""
        with self._lock:
            names, self._cold = self._cold, set()
            return [self.kept[name] for name in names if name in self.kept]

    def progress(self, view: str, segments: Iterable[Segment]) -> tuple[int, int]:
        """Returns how many partials of a view are stored, and how many the view needs in total.

        The view needs one partial for each pair of a fragment and a segment in ``segments``.
        """
        names = [name for name, one in self.kept.items() if one.view == view]
        pairs = [(name, segment.number) for name in names for segment in segments]
        return sum(pair in self._entries for pair in pairs), len(pairs)

    def _write_to_files(self, batch: Batch) -> None:
        self._store.write(batch)
        self._store.flush(keyspace.PARTIALS)
        self.version += 1

    def _scan(self, kind: bytes) -> Iterator[tuple[bytes, bytes]]:
        return self._store.scan(keyspace.PARTIALS, kind, prefix_end(kind))


def _decoded(data: bytes) -> leaf_pb2.KeptFragment:
    try:
        return leaf_pb2.KeptFragment.FromString(data)
    except DecodeError as error:
        raise corrupt(f"a stored fragment of an accelerated view can't be read: {error}") from error


def _key(kind: bytes, name: bytes, number: int) -> bytes:
    return kind + name + keyspace.number_key(number)


def _digest(segment: Segment, selected: SelectedRows) -> bytes:
    """Hashes a segment's metadata and its selected rows, to identify the input of a partial."""
    described = struct.pack(">qqq", segment.rows, segment.time_low_us, segment.time_high_us)
    alive = rows_key(segment, selected)[1]
    data = described + segment.last_row_ids.astype(">i8").tobytes() + b"\0" + alive
    return hashlib.blake2b(data, digest_size=_NAME_BYTES).digest()
