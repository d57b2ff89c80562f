"""Stores the partials of accelerated views on disk, next to their segments.

To accelerate a view, the leaf stores some query fragments and, for each fragment and segment, the
resulting partial. Partials can always be recomputed, so they are written after their segment is
published, and losing some costs only time.

A partial is stored with a digest of its segment's metadata and of the set of live rows, and is used
only if both are unchanged. So an earlier cut, a later deletion, or a segment number that was reused
after a crash can make a partial useless, but never wrong.

One column family has three kinds of key: the stored fragments (``f``), the digest and size of each
partial (``i``), and the partial itself (``p``), an Arrow IPC stream.
"""

import hashlib
import struct
import threading
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Final

import pyarrow as pa
from google.protobuf.message import DecodeError

from alder.contract.arrow_ipc import from_bytes, to_bytes
from alder.errors import AlderError, Reason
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
    """Digest of the rows that a stored partial covers, and its size on disk."""

    digest: bytes
    size_bytes: int


class PartialStore:
    """The stored fragments of one shard and their partials. Thread-safe; calls may block."""

    def __init__(self, store: Store, keyed: bool) -> None:
        """Raises AlderError(CORRUPT) if the stored fragments can't be read."""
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
        """Bytes of all partials on disk."""
        with self._lock:
            return sum(entry.size_bytes for entry in self._entries.values())

    def keep(self, view: str, kept: Iterable[leaf_pb2.KeptFragment]) -> None:
        """Replaces the stored fragments of a view with the given ones.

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
        """Removes the fragments that ``which`` selects, and their partials. Raises UNAVAILABLE."""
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
        """True if the partial of a fragment over exactly these rows of a segment is stored."""
        segment = selected.part
        if not isinstance(segment, Segment) or name not in self.kept:
            return False
        entry = self._entries.get((name, segment.number))
        return entry is not None and entry.digest == _digest(segment, selected)

    def table(self, name: bytes, selected: SelectedRows) -> pa.Table | None:
        """The partial of a fragment over exactly these rows of a segment; None if there is none.

        Raises AlderError(CORRUPT).
        """
        segment = selected.part
        if not isinstance(segment, Segment) or not self.has(name, selected):
            return None
        data = self._store.get(keyspace.PARTIALS, _key(_PARTIAL, name, segment.number))
        return None if data is None else from_bytes(data)

    def put(self, name: bytes, selected: SelectedRows, table: pa.Table, room_bytes: int) -> bool:
        """Stores a partial; False if it exceeds ``room_bytes`` or its fragment was removed.

        Raises AlderError(UNAVAILABLE).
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
        """Records that a query read this fragment's partials from disk, not from memory."""
        with self._lock:
            self._cold.add(name)

    def take_cold(self) -> list[leaf_pb2.KeptFragment]:
        """Returns and resets the fragments that :meth:`note_cold_read` has recorded."""
        with self._lock:
            names, self._cold = self._cold, set()
            return [self.kept[name] for name in names if name in self.kept]

    def progress(self, view: str, segments: Iterable[Segment]) -> tuple[int, int]:
        """How many (fragment, segment) partials of a view are stored, and how many are needed."""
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
        raise AlderError(
            Reason.CORRUPT, f"a stored fragment of an accelerated view can't be read: {error}"
        ) from error


def _key(kind: bytes, name: bytes, number: int) -> bytes:
    return kind + name + keyspace.number_key(number)


def _digest(segment: Segment, selected: SelectedRows) -> bytes:
    """A hash of the rows that a partial covers: the segment's metadata and its live rows."""
    described = struct.pack(">qqq", segment.rows, segment.time_low_us, segment.time_high_us)
    alive = rows_key(segment, selected)[1]
    data = described + segment.last_row_ids.astype(">i8").tobytes() + b"\0" + alive
    return hashlib.blake2b(data, digest_size=_NAME_BYTES).digest()
