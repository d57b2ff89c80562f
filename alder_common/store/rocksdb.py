"""Access to RocksDB that avoids the pitfalls of its Python binding, rocksdict.

No other folder imports rocksdict. These rules avoid the pitfalls:

- Keys and values are always bytes (raw mode).
- Column families are fixed when a store is opened, and their handles never leave the store.
- Scans compare each key with the end of the range themselves. rocksdict's own iterator bounds stop
  working once Python has freed the bytes of the bounds.
- A read of several keys ignores the options of the call, and uses those of the family's object.
- Writes are synced by a separate ``flush_wal``. A write with ``sync`` would hold the GIL during the
  fsync.
"""

import threading
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

from rocksdict import (
    AccessType,
    BottommostLevelCompaction,
    Checkpoint,
    ColumnFamily,
    CompactOptions,
    DBRecoveryMode,
    Rdict,
    RdictIter,
    WriteBatch,
)

from alder.common_errors import unavailable
from alder.errors import AlderError
from alder_common.store import summary
from alder_common.store.failures import store_failure
from alder_common.store.mark import StoreMark
from alder_common.store.opening import LOCK_FILE, unchanged_on_failure
from alder_common.store.options import (
    FamilyOptions,
    StoreMemory,
    options_of,
    read_options,
    unlogged_options,
)
from alder_common.store.sizes import directory_bytes
from alder_common.store.suspension import Suspension

_DEFAULT: Final = "default"
_BLOB_GC: Final = "enable_blob_garbage_collection"


class Batch:
    """A group of changes that are committed atomically. A batch can be written only once."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.raw = WriteBatch(raw_mode=True)

    def put(self, family: str, key: bytes, value: bytes) -> None:
        """Sets a key."""
        self._store.with_handle(family, self.raw.put, key, value)

    def put_all(self, family: str, values: Mapping[bytes, bytes]) -> None:
        """Sets the values of many keys. This is faster than one :meth:`put` per key."""
        if values:
            self._store.with_handle(family, self._put_all, values)

    def _put_all(self, values: Mapping[bytes, bytes], handle: ColumnFamily) -> None:
        put = self.raw.put
        for key, value in values.items():
            put(key, value, handle)

    def delete(self, family: str, key: bytes) -> None:
        """Removes a key, if it is there."""
        self._store.with_handle(family, self.raw.delete, key)

    def delete_range(self, family: str, begin: bytes, end: bytes) -> None:
        """Removes the keys in ``[begin, end)``."""
        self._store.with_handle(family, self.raw.delete_range, begin, end)

    @property
    def size_bytes(self) -> int:
        """Size of the batch so far."""
        return self.raw.size_in_bytes()


class Store:
    """An open RocksDB database. Calls block, so don't make them on the event loop."""

    def __init__(
        self,
        path: Path,
        families: Mapping[str, FamilyOptions],
        strict_wal: bool = False,
        memory: StoreMemory | None = None,
        read_only: bool = False,
    ) -> None:
        """Opens or creates the store.

        Without ``memory``, the store gets its own caches and buffers.

        If a write that was synced is missing, the store counts as damaged (see
        :mod:`alder_common.store.mark`). Unsynced writes are recovered up to the first damaged
        write. With ``strict_wal``, only the very last write may be incomplete; use this option for
        data that exists nowhere else.

        ``read_only`` is for files that no process changes (:mod:`alder_common.store.links`). A
        read-only store may have more column families than the caller specifies. Such a store closes
        when the last reference to it is dropped.

        Raises AlderError: CORRUPT if the store is damaged; UNAVAILABLE if it can't be opened now,
        for example because another process uses it or the disk is full.
        """
        self.path: Final = path
        self._committing = threading.RLock()
        self.has_failed = False
        """True once a write has failed. RocksDB may then reject all writes until it is reopened."""
        options = {name: options_of(family, memory) for name, family in families.items()}
        database = options_of(FamilyOptions(), memory)
        if strict_wal:
            database.set_wal_recovery_mode(DBRecoveryMode.tolerate_corrupted_tail_records())
        default = options_of(FamilyOptions(), memory)
        access = AccessType.read_only() if read_only else AccessType.read_write()
        # By default sixteen threads are started for each family, which takes longer than they save.
        database.set_max_file_opening_threads(1)
        self._open_database = partial(
            Rdict, str(path), database, {**options, _DEFAULT: default}, access
        )
        self._names = tuple(families)
        self._suspension = Suspension(path / LOCK_FILE)
        self._is_closed = False
        self._unlogged = unlogged_options()
        self._logged = 0
        """A lower bound for the sequence number of the last write to the write-ahead log."""
        with self._failing("opened"):
            path.mkdir(parents=True, exist_ok=True)
            self._mark = StoreMark(path, kept_open=strict_wal)
        self._start(read_only)

    def _start(self, read_only: bool) -> None:
        with self._failing("opened"):
            self._open()
        if not read_only:
            self._check_whole()

    def _open(self) -> None:
        with unchanged_on_failure(self.path):
            self._db = self._open_database()
        self._families = {name: self._db.get_column_family(name) for name in self._names}
        self._unverified = {name: self._db.get_column_family(name) for name in self._names}
        for family in self._unverified.values():
            family.set_read_options(read_options(verify=False))
        self._handles = {name: self._db.get_column_family_handle(name) for name in self._names}

    def _reopen(self) -> None:
        with self._failing("opened"):
            self._mark.check_in_place()
            self._mark.check_manifest()
            self._open()
        self._check_whole()

    @property
    def is_suspended(self) -> bool:
        """True from :meth:`suspend` until the next use."""
        return self._suspension.is_suspended

    def is_idle(self, idle_s: float) -> bool:
        """True if :meth:`suspend` would close the store's files. Never blocks."""
        return not self.has_failed and self._suspension.is_idle(idle_s)

    def suspend(self, idle_s: float) -> bool:
        """Closes the files of a store that was not used for ``idle_s``, until its next use.

        Returns False if the store is in use. Raises the errors of :meth:`write`.
        """
        return self._suspension.suspend(idle_s, self._make_durable, self._release)

    def with_handle(self, family: str, call: Callable[..., None], *arguments: object) -> None:
        """Calls a function with rocksdict's handle for a column family as the last argument.

        The function must not keep the handle, which would keep a suspended store's files open.
        """
        self._check_open()
        self._suspension.begin_use(self._reopen)
        try:
            call(*arguments, self._handles[family])
        finally:
            self._suspension.end_use()

    def batch(self) -> Batch:
        """A new batch."""
        return Batch(self)

    def write(self, batch: Batch, sync: bool = False) -> None:
        """Commits a batch atomically. With ``sync``, the batch is on disk when the call returns.

        If the write fails, the batch may or may not be on disk. All methods that write raise
        AlderError: UNAVAILABLE if the disk refuses the write; CORRUPT if RocksDB has found damage,
        after which RocksDB accepts no more writes.
        """
        with self._writing(), self._committing:
            # Read the sequence number first: later it may include another thread's unlogged write.
            number = 0 if batch.raw.is_empty() else self._db.latest_sequence_number() + 1
            self._db.write(batch.raw)
            self._logged = max(self._logged, number)
        if sync:
            self.sync()

    def write_unlogged(self, batch: Batch) -> None:
        """Writes a batch without the write-ahead log, so it is durable only after :meth:`flush`."""
        with self._writing(), self._committing:
            self._db.write(batch.raw, self._unlogged)

    def write_again(self, family: str, key: bytes, value: bytes) -> None:
        """Copies a value to a new file, unless its key has been changed or deleted."""
        with self._reading(), self._committing:
            if self.get(family, key) == value:
                batch = self.batch()
                batch.put(family, key, value)
                self.write(batch)

    def flush(self, family: str) -> None:
        """Flushes a column family's write buffers to data files. Releases the GIL."""
        with self._writing():
            self._families[family].flush()
            self._mark.note(0)

    def compact(
        self, family: str, begin: bytes | None, end: bytes | None, *, rewrite: bool = False
    ) -> None:
        """Frees the disk space of the deleted keys from ``begin`` to ``end``. Releases the GIL.

        With ``rewrite``, it also rewrites the files that RocksDB would keep or only move.
        """
        options = CompactOptions()
        if rewrite:
            options.set_bottommost_level_compaction(BottommostLevelCompaction.force_optimized())
        with self._writing():
            self._families[family].compact_range(begin, end, options)

    def files(self, family: str) -> str:
        """RocksDB's description of a family's table and blob files, one on each line."""
        with self._reading():
            return self._families[family].property_value("rocksdb.sstables") or ""

    def blob_bytes(self, family: str) -> tuple[int, int]:
        """The size of a family's blob files, and how much of that belongs to deleted values."""
        with self._reading():
            value = self._families[family].property_int_value
            total = value("rocksdb.live-blob-file-size")
            return total or 0, value("rocksdb.live-blob-file-garbage-size") or 0

    def rewrite_blobs(self, family: str, share: float) -> None:
        """Copies the live values of the oldest ``share`` of blob files, and removes these files.

        It is meant for a family without ``blobs_rewritten``. Releases the GIL.
        """
        with self._writing():
            opened = self._families[family]
            opened.set_options({_BLOB_GC: "true", "blob_garbage_collection_age_cutoff": str(share)})
            try:
                self.compact(family, None, None, rewrite=True)
            finally:
                opened.set_options({_BLOB_GC: "false"})

    def sync(self) -> None:
        """Makes every earlier write durable. Releases the GIL."""
        with self._writing():
            logged = self._logged
            self._db.flush_wal(sync=True)
            self._mark.note(logged)

    def flush_all(self) -> None:
        """Flushes all write buffers to data files. Releases the GIL."""
        for family in self._names:
            self.flush(family)

    def checkpoint(self, target: Path) -> None:
        """Copies the store, with all writes so far, to a new directory.

        Data files are hard links.
        """
        # RocksDB would flush by itself, but while holding the GIL.
        self.flush_all()
        with self._using("copied"):
            target.parent.mkdir(parents=True, exist_ok=True)
            Checkpoint(self._db).create_checkpoint(str(target))

    def fingerprint(self) -> bytes:
        """An identifier that survives reopening the store, but differs for a copy of its files."""
        # The lock file is never written, and no program can copy a file's ctime.
        with self._failing("read"):
            return b"%d" % (self.path / LOCK_FILE).stat().st_ctime_ns

    def check_in_place(self) -> None:
        """Raises AlderError(UNAVAILABLE) if the store's directory is gone or was replaced."""
        self._check_open()
        with self._failing("read"):
            self._mark.check_in_place()

    def get(self, family: str, key: bytes) -> bytes | None:
        """The value of a key.

        None if there is no such key. All methods that read raise AlderError: CORRUPT for damaged
        data, UNAVAILABLE if the disk can't be read now.
        """
        with self._reading():
            value: bytes | None = self._families[family].get(key)
        return value

    def get_many(
        self, family: str, keys: Sequence[bytes], verify: bool = True
    ) -> list[bytes | None]:
        """Returns the values of several keys, in the order of the given keys.

        Without ``verify``, a value may be damaged, or belong to another key.
        """
        if not keys:
            return []
        # This is `_reading`, written out, because its context managers cost as much as the read.
        self._check_open()
        self._suspension.begin_use(self._reopen)
        try:
            found = (self._families if verify else self._unverified)[family].get(list(keys))
        except Exception as error:
            raise store_failure(self.path, "read", error) from error
        finally:
            self._suspension.end_use()
        return list(found) if found is not None else []

    def scan(
        self, family: str, begin: bytes = b"", end: bytes | None = None
    ) -> Generator[tuple[bytes, bytes]]:
        """Keys and values in ``[begin, end)``, ascending.

        Close this generator, or read it to its end, before you close the store.
        """
        with self._reading():
            iterator = self._families[family].iter(read_options())
            try:
                iterator.seek(begin)
                while iterator.valid():
                    key = iterator.key()
                    if end is not None and key >= end:
                        return
                    yield key, iterator.value()
                    iterator.next()
                iterator.status()
            finally:
                # A stored exception would keep the iterator alive, and the iterator would keep the
                # store open after close().
                del iterator

    def last(self, family: str, prefix: bytes) -> tuple[bytes, bytes] | None:
        """The entry with the largest key that begins with ``prefix``."""
        return self.floor(family, prefix + b"\xff" * 16, prefix)

    def floor(self, family: str, key: bytes, prefix: bytes) -> tuple[bytes, bytes] | None:
        """The entry with the largest key that is at most ``key`` and begins with ``prefix``."""
        with self._reading():
            iterator: RdictIter = self._families[family].iter(read_options())
            try:
                iterator.seek_for_prev(key)
                if not iterator.valid():
                    iterator.status()
                    return None
                found: bytes = iterator.key()
                return (found, iterator.value()) if found.startswith(prefix) else None
            finally:
                del iterator

    def size_bytes(self) -> int:
        """The total size of the store's files on disk; 0 if the files can't be listed."""
        return directory_bytes(self.path)

    def close(self) -> None:
        """Makes all writes durable and closes the store. No other call may be running.

        If the last writes can't reach the disk, this method raises the errors of :meth:`write`, but
        still closes the store.
        """
        try:
            if not self.is_suspended:
                self._make_durable()
        finally:
            self._is_closed = True
            self._suspension.unlock()
            if not self.is_suspended:
                self._release()

    def _make_durable(self) -> None:
        self.sync()
        self.flush_all()

    def _check_whole(self) -> None:
        try:
            with self._failing("opened"):
                self._mark.check(self._db.latest_sequence_number())
                self._end_summary()
        except AlderError:
            with suppress(AlderError):
                self._release()
            raise

    def _end_summary(self) -> None:
        """Applies the writes that the store's summary has taken, and removes the summary."""
        found = summary.load(self.path)
        if found and found.writes and found.sequence == self._db.latest_sequence_number():
            batch = WriteBatch(raw_mode=True)
            for (family, key), value in found.writes.items():
                batch.put(key, value, self._handles[family])
            self._db.write(batch)
            self._db.flush_wal(sync=True)
        summary.remove(self.path)

    def _release(self) -> None:
        self._handles.clear()
        families = [*self._families.values(), *self._unverified.values()]
        self._families, self._unverified = {}, {}
        # Close all families even if one can't write its last rows. Otherwise the store would stay
        # locked.
        with self._failing("written"), ExitStack() as closing:
            closing.callback(self._mark.close)
            for opened in (self._db, *families):
                closing.callback(opened.close)

    def _check_open(self) -> None:
        if self._is_closed:
            raise unavailable(f"the store {self.path.name} is closed")

    def _reading(self) -> AbstractContextManager[None]:
        return self._using("read")

    def _writing(self) -> AbstractContextManager[None]:
        return self._using("written")

    @contextmanager
    def _using(self, done: str) -> Iterator[None]:
        self._check_open()
        self._suspension.begin_use(self._reopen)
        try:
            with self._failing(done):
                yield
        finally:
            self._suspension.end_use()

    @contextmanager
    def _failing(self, done: str) -> Iterator[None]:
        try:
            yield
        except AlderError:
            raise
        except Exception as error:
            self.has_failed |= done == "written"
            raise store_failure(self.path, done, error) from error


def prefix_end(prefix: bytes) -> bytes | None:
    """The smallest key after all keys that begin with ``prefix``; None if there is none."""
    stripped = prefix.rstrip(b"\xff")
    return stripped[:-1] + bytes([stripped[-1] + 1]) if stripped else None
