"""Holds the log messages of a transaction until it commits: a few in memory, the rest on disk."""

import secrets
import threading
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import groupby
from pathlib import Path
from tempfile import SpooledTemporaryFile
from typing import Final, NamedTuple

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog.model import Collection
from alder.common_errors import over_limit, unavailable
from alder.conversion import arrow_ipc, log_records
from alder.conversion.documents import MESSAGE_RECORDS_MAX
from alder.v1.log_pb2 import AppendRequest

IN_MEMORY_BYTES: Final = 1 << 20
MESSAGES_MAX: Final = 1_000_000
"""Each takes about 300 bytes of memory."""
_JOINED_BYTES_MAX: Final = 1 << 20
_PLAIN_DOCUMENTS_MAX: Final = 200
"""More are sent as Arrow, because several steps of the log look at each plain document."""


class _Entry(NamedTuple):
    """Where a message is in the file, and which of its collection's records it has."""

    begin: int
    size_bytes: int
    first_record: int
    records: int
    partition: int
    is_plain: bool
    """It has no conditions, so it may be joined with its neighbours."""
    is_guarded: bool
    """It has conditions on keys or rows."""


class _File:
    """A temporary file that has no name, so that a crash leaves nothing behind. Thread-safe."""

    def __init__(self, directory: Path | None) -> None:
        self.size_bytes = 0
        folder = None if directory is None else str(directory)
        self._file = SpooledTemporaryFile(IN_MEMORY_BYTES, dir=folder)  # noqa: SIM115
        self._lock = threading.Lock()

    def write(self, begin: int, data: bytes) -> None:
        with self._lock:
            self._file.seek(begin)
            self._file.write(data)
            self._file.flush()

    def read(self, entry: _Entry) -> AppendRequest:
        with self._lock:
            self._file.seek(entry.begin)
            data = self._file.read(entry.size_bytes)
        return AppendRequest.FromString(data)

    def close(self) -> None:
        with self._lock:
            self._file.close()


@dataclass(eq=False, repr=False)
class StagedCollection:
    """The messages for one collection. Implements ``own_changes.StagedRecords``."""

    collection: Collection
    _file: _File
    _entries: list[_Entry] = field(default_factory=list)
    versions: list[str] = field(default_factory=list)
    """A random token for each message that has records."""
    size_bytes: int = 0

    @property
    def records(self) -> int:
        """The number of records so far."""
        return self._entries[-1].first_record + self._entries[-1].records if self._entries else 0

    @property
    def has_inserts(self) -> bool:
        """True if some records come without conditions on the rows that they replace."""
        return any(entry.records and not entry.is_guarded for entry in self._entries)

    def messages(self) -> Iterator[AppendRequest]:
        """Yields the messages in order, with small ones joined. It blocks."""
        for (is_plain, _), entries in groupby(self._entries[:], _kind_of):
            for group in _small_groups(entries, _JOINED_BYTES_MAX if is_plain else 0):
                yield _joined([self._file.read(entry) for entry in group])

    def batches(self, first: int = 0) -> Iterator[bytes]:
        """Yields the records of each message that has any, from one of them on. It blocks."""
        for entry in [entry for entry in self._entries if entry.records][first:]:
            yield log_records.as_arrow(self._file.read(entry)).records

    def partitions_of(self, indexes: NDArray[np.int64]) -> NDArray[np.int64]:
        """The partition to which each of these records will go; -1 if the log chooses it."""
        firsts = np.array([entry.first_record for entry in self._entries])
        partitions = np.array([entry.partition for entry in self._entries])
        found: NDArray[np.int64] = partitions[firsts.searchsorted(indexes, "right") - 1]
        return found

    def add(self, entry: _Entry) -> None:
        """Notes a message that is in the file."""
        self._entries.append(entry)
        self.size_bytes += entry.size_bytes
        if entry.records:
            self.versions.append(secrets.token_hex(8))

    def cut_off(self, size_bytes: int) -> None:
        """Forgets the messages that begin at or after a place in the file."""
        kept = bisect_right(self._entries, size_bytes - 1, key=lambda entry: entry.begin)
        while len(self._entries) > kept:
            entry = self._entries.pop()
            self.size_bytes -= entry.size_bytes
            if entry.records:
                self.versions.pop()


class Staging:
    """The messages for all collections. Call one method at a time."""

    def __init__(self, directory: Path | None, size_bytes_max: int) -> None:
        self.by_id: dict[int, StagedCollection] = {}
        """The collections that have messages."""
        self._directory = directory
        self._size_bytes_max = size_bytes_max
        self._file: _File | None = None
        self._messages = 0

    @property
    def size_bytes(self) -> int:
        """The size of all messages so far, which :meth:`cut_off` can return to."""
        return self._file.size_bytes if self._file else 0

    def reserve(
        self, collection: Collection, message: AppendRequest, records: int
    ) -> tuple[int, bytes]:
        """Adds a message, which :meth:`write` must then store. Raises AlderError(LIMIT)."""
        data = message.SerializeToString()
        if self.size_bytes + len(data) > self._size_bytes_max or self._messages == MESSAGES_MAX:
            raise over_limit(
                f"a transaction may write at most {self._size_bytes_max >> 20:,} MiB, in at most "
                f"{MESSAGES_MAX:,} statements; commit the rows in several parts"
            )
        file = self._file = self._file or _File(self._directory)
        key = collection.collection_id
        staged = self.by_id.get(key) or self.by_id.setdefault(
            key, StagedCollection(collection, file)
        )
        begin, is_plain = file.size_bytes, not message.commit.HasField("read_to")
        place = begin, len(data), staged.records, records, message.partition
        staged.add(_Entry(*place, is_plain, bool(message.commit.keys or message.commit.rows)))
        file.size_bytes += len(data)
        self._messages += 1
        return begin, data

    def write(self, begin: int, data: bytes) -> None:
        """Stores a reserved message. It blocks. Raises AlderError(UNAVAILABLE)."""
        assert self._file is not None
        try:
            self._file.write(begin, data)
        except OSError as error:
            raise unavailable(
                f"the transaction's rows can't be held on the aggregator's disk: {error.strerror}"
            ) from error

    def cut_off(self, size_bytes: int) -> None:
        """Forgets the messages that were added since the file had this size.

        Their space is not used again, because a cancelled write may still be running on a thread.
        """
        for key, staged in list(self.by_id.items()):
            staged.cut_off(size_bytes)
            if not staged.size_bytes:
                del self.by_id[key]

    def close(self) -> None:
        """Forgets all messages, and frees their space."""
        self.by_id = {}
        if self._file is not None:
            self._file.close()
            self._file = None


def _kind_of(entry: _Entry) -> tuple[bool, int]:
    return entry.is_plain, entry.partition


def _small_groups(entries: Iterable[_Entry], size_bytes_max: int) -> Iterator[list[_Entry]]:
    group: list[_Entry] = []
    size_bytes = records = 0
    for entry in entries:
        size_bytes, records = size_bytes + entry.size_bytes, records + entry.records
        if group and (size_bytes > size_bytes_max or records > MESSAGE_RECORDS_MAX):
            yield group
            group, size_bytes, records = [], entry.size_bytes, entry.records
        group.append(entry)
    yield group


def _joined(messages: list[AppendRequest]) -> AppendRequest:
    """One message in place of many, because the log's cost is mostly for each message."""
    first, *others = messages
    if not others:
        return first
    joined = AppendRequest(partition=first.partition)
    for message in messages:
        joined.commit.MergeFrom(message.commit)
    if any(message.records for message in messages):
        tables = [arrow_ipc.from_bytes(log_records.as_arrow(one).records) for one in messages]
        table = pa.concat_tables(tables, promote_options="default").combine_chunks()
        joined.records = arrow_ipc.to_bytes(table)
    else:
        documents = [document for message in messages for document in message.documents[:]]
        if len(documents) > _PLAIN_DOCUMENTS_MAX:
            joined.records = log_records.encode(documents)
        else:
            joined.documents.extend(documents)
    return joined
