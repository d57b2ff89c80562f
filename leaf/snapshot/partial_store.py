"""Stores the partials of accelerated views on disk, next to their segments.

To accelerate a view, the leaf stores the view's query fragments. It also stores the partial of each
fragment for each segment. A partial can always be recomputed, so it is written after its segment is
committed, and losing it costs only time.

Each partial is stored with the set of rows that it leaves out, so that a query can tell how its own
rows differ. It also has a digest of its segment's metadata and of the format. A partial with
another digest is ignored and rebuilt: it is from another release, or its segment's number was
reused after a crash.

All of this is in one column family, under three key prefixes: ``f`` for the fragments, ``i`` for
the description of each partial, and ``p`` for the partial itself.
"""

import hashlib
import struct
import threading
import zlib
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

import duckdb
import numpy as np
import pyarrow as pa
from google.protobuf.message import DecodeError
from numpy.typing import NDArray

from alder.common_errors import corrupt
from alder.v1 import leaf_pb2
from alder_common.store.rocksdb import Batch, Store, prefix_end
from leaf.format import keyspace
from leaf.segment.reader import Segment
from leaf.snapshot import partial_format
from leaf.snapshot.partial_cache import fingerprint
from leaf.snapshot.selection import Rows, SelectedRows

_FRAGMENT: Final = b"f"
_INDEX: Final = b"i"
_PARTIAL: Final = b"p"
_NAME_BYTES: Final = 16
_SIZE: Final = struct.Struct(">Q")
_HEADER: Final = struct.Struct(f">{_NAME_BYTES}sQ")
_FORMAT: Final = f"4 {duckdb.__version__}".encode()
"""Aggregate states and the hashes in sketches may change with DuckDB's version."""
_NO_ROWS: Final[Rows] = np.empty(0, np.int64)


@dataclass(frozen=True, slots=True)
class StoredPartial:
    """Identifies a stored partial.

    The ``description`` has the digest, the number of groups and, unless the partial covers all rows
    of its segment, a compressed bitmap of those that it covers.
    """

    name: bytes
    segment: int
    description: bytes
    size_bytes: int

    @property
    def groups(self) -> int:
        """The number of rows in the partial."""
        return int(_HEADER.unpack_from(self.description)[1])

    def changes(self, selected: SelectedRows) -> tuple[Rows, Rows]:
        """The rows that are covered but not selected, and those selected but not covered."""
        bitmap = self.description[_HEADER.size :]
        if not bitmap and selected.rows is None:
            return _NO_ROWS, _NO_ROWS
        wanted = _mask(selected)
        if not bitmap:
            return np.flatnonzero(~wanted), _NO_ROWS
        bits = np.frombuffer(zlib.decompress(bitmap), np.uint8)
        covered = np.unpackbits(bits, count=len(wanted)).view(np.bool_)
        return np.flatnonzero(covered > wanted), np.flatnonzero(wanted > covered)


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
        self.kept = {key[1:]: _decoded(value) for key, value in self._scan(_FRAGMENT)}
        """The stored fragments, by fingerprint."""
        self._entries: dict[tuple[bytes, int], StoredPartial] = {}
        for key, value in self._scan(_INDEX):
            at = key[1 : 1 + _NAME_BYTES], keyspace.number_of(key[1 + _NAME_BYTES :])
            [size_bytes] = _SIZE.unpack(value[-_SIZE.size :])
            self._entries[at] = StoredPartial(*at, value[: -_SIZE.size], size_bytes)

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
            # Aggregators resend their fragments, which must not keep an idle shard's disk busy.
            if any(self.kept.get(name) != one for name, one in wanted.items()):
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

    def copy(self, segment: int, to: int) -> None:
        """Copies a segment's partials to another number for the same rows. Raises AlderError."""
        with self._lock:
            batch, copies = self._store.batch(), {}
            for name in [name for name, number in self._entries if number == segment]:
                for kind in (_INDEX, _PARTIAL):
                    data = self._store.get(keyspace.PARTIALS, _key(kind, name, segment))
                    if data is not None:
                        batch.put(keyspace.PARTIALS, _key(kind, name, to), data)
                copies[name, to] = replace(self._entries[name, segment], segment=to)
            if copies:
                self._write_to_files(batch)
                self._entries |= copies

    def find(self, name: bytes, segment: Segment) -> StoredPartial | None:
        """The given fragment's stored partial for a segment, if it has a valid one."""
        entry = self._entries.get((name, segment.number))
        return entry if entry and entry.description.startswith(_digest(segment)) else None

    def read(
        self, stored: StoredPartial, columns: Collection[str], is_coarse: bool
    ) -> pa.RecordBatch | None:
        """Reads at least these columns of a partial; see :mod:`leaf.snapshot.partial_format`.

        Returns None if it has been removed or replaced. Raises AlderError(CORRUPT).
        """
        data = self._store.get(keyspace.PARTIALS, _key(_PARTIAL, stored.name, stored.segment))
        label = _hash(stored.description)
        return None if data is None else partial_format.decoded(data, label, columns, is_coarse)

    def put(
        self, name: bytes, selected: SelectedRows, levels: Sequence[pa.Table], room_bytes: int
    ) -> bool:
        """Stores the partial that the given fragment computed from the selected rows of a segment.

        Returns False, and stores nothing, if the partial needs more than ``room_bytes`` of
        additional space or if the fragment has been removed. Raises AlderError(UNAVAILABLE) if the
        store can't be written.
        """
        segment = selected.part
        if not isinstance(segment, Segment):
            raise ValueError("only partials of sealed segments are stored")
        description = _HEADER.pack(_digest(segment), len(levels[0]))
        if selected.rows is not None:
            description += zlib.compress(np.packbits(_mask(selected)).tobytes())
        data = partial_format.encoded(levels, _hash(description))
        key = name, segment.number
        with self._lock:
            known = self._entries.get(key)
            if name not in self.kept:
                return False
            if len(data) > room_bytes + (0 if known is None else known.size_bytes):
                return False
            batch = self._store.batch()
            batch.put(keyspace.PARTIALS, _key(_PARTIAL, *key), data)
            batch.put(keyspace.PARTIALS, _key(_INDEX, *key), description + _SIZE.pack(len(data)))
            self._write_to_files(batch)
            self._entries[key] = StoredPartial(*key, description, len(data))
        return True

    def progress(self, view: str, segments: Iterable[Segment]) -> tuple[int, int]:
        """Returns how many partials of a view are stored, and how many the view needs in total.

        The view needs one partial for each pair of a fragment and a segment in ``segments``.
        """
        names = [name for name, one in self.kept.items() if one.view == view]
        found = [self.find(name, segment) for segment in segments for name in names]
        return len(found) - found.count(None), len(found)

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


def _mask(selected: SelectedRows) -> NDArray[np.bool_]:
    mask = np.full(selected.part.rows, selected.rows is None)
    if selected.rows is not None:
        mask[selected.rows] = True
    return mask


def _digest(segment: Segment) -> bytes:
    described = struct.pack(">qqq", segment.rows, segment.time_low_us, segment.time_high_us)
    return _hash(_FORMAT + described + segment.last_row_ids.astype(">i8").tobytes())


def _hash(data: bytes) -> bytes:
    return hashlib.blake2b(data, digest_size=_NAME_BYTES).digest()
