"""Checks the conditions of a commit on one topic against the records that its writer has not read.

Each message has its own ``read_to``. The log is read once, from the earliest of them, and a record
counts for the keys and rows of the messages that have not read it. Keys are hashed only if there is
such a record, or if they would take much memory.
"""

import asyncio
from collections import defaultdict
from collections.abc import Hashable
from typing import Final, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.catalog.model import LOG_SOURCE
from alder.common_errors import conflict, invalid
from alder.conversion import arrow_ipc, log_records
from alder.errors import AlderError, Reason
from alder.v1 import log_pb2
from alder_common.records.clock_records import CLOCK
from alder_common.records.erasures import ERASED, ERASURE
from alder_common.records.folds import FOLD
from alder_common.records.row_deletions import MARKER, RowDeletion, decode_truncation
from alder_log import key_hashes
from alder_log.reading import Reads
from alder_log.topics import Partition, Topic

VALUES_MAX: Final = 10_000_000
"""A commit with more keys and rows conflicts with every later record, so that it keeps none."""
_UNSORTED_BYTES_MAX: Final = 4 << 20
_BRIEF_BYTES: Final = 32 << 10
"""So many bytes of records and keys are compared on the event loop, if the keys are plain."""
_READ_BYTES: Final = 4 << 20
Int64s = NDArray[np.int64]


class _KeyRule(NamedTuple):
    """How the key of a record is found and compared."""

    path: str
    type: str


class _SortedValues(NamedTuple):
    """Hashes of keys, or offsets of rows, each with the number of its ``read_to``."""

    values: Int64s
    reads: NDArray[np.int32]

    @classmethod
    def sort(cls, values: Int64s, reads: NDArray[np.int32]) -> _SortedValues:
        order = np.argsort(values, kind="stable")
        return cls(values[order], reads[order])

    def overlap(self, values: Int64s, offsets: Int64s, read_ends: Int64s) -> bool:
        """True if one of ``values`` is here, with an offset that its message has not read."""
        begins = self.values.searchsorted(values)
        counts = self.values.searchsorted(values, side="right") - begins
        matches = np.arange(counts.sum()) + np.repeat(begins - counts.cumsum() + counts, counts)
        return bool((read_ends[self.reads[matches]] <= np.repeat(offsets, counts)).any())


class Conditions:
    """The conditions of one commit on one topic. Only one method may run at a time."""

    def __init__(self, topic: Topic, reads: Reads) -> None:
        self.unchanged_since_us = 0
        self._topic = topic
        self._log = reads
        self._read_numbers: dict[tuple[tuple[int, int], ...], int] = {}
        """Numbers the different ``read_to`` of the messages with keys or rows."""
        self._key_reads: dict[_KeyRule, set[int]] = defaultdict(set)
        self._unsorted_keys: dict[_KeyRule, list[tuple[bytes, int]]] = defaultdict(list)
        self._unsorted_rows: dict[Hashable, list[tuple[Int64s, int]]] = defaultdict(list)
        self._unsorted_bytes = 0
        self._sorted: dict[Hashable, list[_SortedValues]] = defaultdict(list)
        """By key rule, or by the source and partition of the rows."""
        self._sorted_count = 0
        self._final_ends: dict[int, int] | None = None
        """If set, no partition may have grown beyond these offsets."""
        self._checked: dict[int, int] = {}

    async def add(self, part: log_pb2.CommitPart) -> None:
        """Adds the conditions of a message. Raises AlderError(INVALID_ARGUMENT)."""
        if since_us := part.unchanged_since_us:
            self.unchanged_since_us = min(self.unchanged_since_us or since_us, since_us)
        if part.has_no_later_records:
            self._forbid_records_after(log_ends(part))
        if not (part.keys or part.rows):
            return
        read_to = tuple(sorted(log_ends(part).items()))
        read = self._read_numbers.setdefault(read_to, len(self._read_numbers))
        if keys := part.keys:
            rule = _KeyRule(part.key_path, part.key_type)
            self._key_reads[rule].add(read)
            self._unsorted_keys[rule].append((keys, read))
            self._unsorted_bytes += len(keys)
        for rows in part.rows:
            if len(offsets := rows.offsets) % 8:
                raise invalid("the offsets of a commit's rows must have 8 bytes each")
            unsorted = self._unsorted_rows[rows.source, rows.partition]
            unsorted.append((np.frombuffer(offsets, "<i8"), read))
            self._unsorted_bytes += len(offsets)
        if self._unsorted_bytes > _UNSORTED_BYTES_MAX:
            await asyncio.to_thread(self._sort)

    def count_unchecked(self) -> int:
        """How many records :meth:`check` would have to read."""
        partitions = self._topic.partitions if self._read_numbers else ()
        return sum(
            max(0, partition.bounds.end - self._first_unchecked(partition))
            for partition in partitions
        )

    async def check(self) -> None:
        """Raises AlderError(CONFLICT) unless the conditions hold for the records up to now."""
        topic, name = self._topic, self._topic.spec.name
        if 0 < self.unchanged_since_us < topic.changed_us:
            raise conflict(f"another commit has changed {name} since it was read")
        for partition in topic.partitions if self._read_numbers else ():
            await self._check_records(partition)
        if (ends := self._final_ends) is not None:
            for partition in topic.partitions:
                if not await self._has_only_clock_records(partition, ends.get(partition.number, 0)):
                    raise conflict(f"another write has changed {name} since it was read")

    async def _has_only_clock_records(self, partition: Partition, offset: int) -> bool:
        """Clock records arrive all the time, so a long statement could never commit otherwise."""
        end = partition.bounds.end
        while partition.bounds.begin <= offset < end:
            values = arrow_ipc.from_bytes(await self._read(partition, offset))[log_records.VALUE]
            if not pc.all(pc.starts_with(values, CLOCK)).as_py():
                return False
            offset += len(values)
        return end <= offset <= partition.bounds.end

    async def _read(self, partition: Partition, offset: int) -> bytes | memoryview:
        name = self._topic.spec.name
        request = log_pb2.ReadRequest(
            topic=name, partition=partition.number, offset=offset, size_bytes_max=_READ_BYTES
        )
        try:
            return (await self._log.read(request)).records
        except AlderError as error:
            if error.reason is not Reason.OUT_OF_RANGE:
                raise
            raise conflict(
                f"the log of {name} no longer has the records that came after it was read"
            ) from error

    def _forbid_records_after(self, ends: dict[int, int]) -> None:
        earlier = ends if self._final_ends is None else self._final_ends
        self._final_ends = {key: min(end, earlier.get(key, 0)) for key, end in ends.items()}

    def _read_ends(self, partition: Partition) -> Int64s:
        """How far each ``read_to`` has read a partition."""
        ends = [dict(read_to).get(partition.number, 0) for read_to in self._read_numbers]
        return np.array(ends, np.int64)

    def _first_unchecked(self, partition: Partition) -> int:
        if partition.number not in self._checked:
            self._checked[partition.number] = int(self._read_ends(partition).min())
        return self._checked[partition.number]

    async def _check_records(self, partition: Partition) -> None:
        number, end, spec = partition.number, partition.bounds.end, self._topic.spec
        if self._first_unchecked(partition) == end:
            return
        read_ends = self._read_ends(partition)
        if read_ends.max() > end:
            raise conflict(f"the log of {spec.name} lacks records that were read")
        if read_ends.min() < self._topic.truncated_until.get(number, 0):
            raise conflict(f"{spec.name} was truncated since it was read")
        while (offset := self._checked[number]) < end:
            data = await self._read(partition, offset)
            is_brief = len(data) <= _BRIEF_BYTES and self._unsorted_bytes <= _BRIEF_BYTES
            records = arrow_ipc.from_bytes(data)
            if not (is_brief and self._check_plain_keys(records, offset, read_ends)):
                await asyncio.to_thread(self._check_batch, records, offset, read_ends)
            self._checked[number] = offset + records.num_rows

    def _check_plain_keys(self, records: pa.Table, first_offset: int, read_ends: Int64s) -> bool:
        """Checks a few documents and deletions by key. False if that needs :meth:`_check_batch`."""
        if self._sorted_count:
            return False
        for rule, messages in self._unsorted_keys.items():
            # The other kinds of records are not JSON, and so have no plain key.
            written = key_hashes.plain_keys_of_records(records, rule.path, rule.type)
            if written is None:
                return False
            last_offsets = {key: offset for offset, key in enumerate(written, first_offset)}
            for encoded, read in messages:
                values = log_records.decode(encoded)[log_records.VALUE].to_pylist()
                if (keys := key_hashes.plain_keys(values, rule.type)) is None:
                    return False
                if any(last_offsets.get(key, -1) >= read_ends[read] for key in keys):
                    raise self._key_conflict()
        return bool(self._unsorted_keys)

    def _key_conflict(self) -> AlderError:
        name = self._topic.spec.name
        return conflict(f"another write has changed a key of {name} since it was read")

    def _check_batch(self, records: pa.Table, first_offset: int, read_ends: Int64s) -> None:
        self._sort()
        name, values = self._topic.spec.name, records[log_records.VALUE]
        offsets = np.arange(first_offset, first_offset + records.num_rows)
        is_special = np.zeros(len(values), np.bool_)
        for marker in (MARKER, ERASURE, ERASED, CLOCK, FOLD):
            is_special |= pc.starts_with(values, marker).to_numpy()
        specials = values.filter(is_special).to_pylist()
        for value, offset in zip(specials, offsets[is_special], strict=True):
            if value.startswith(ERASURE) or decode_truncation(value):
                raise conflict(f"{name} was truncated, or rows were erased, since it was read")
            deletion = RowDeletion.decode(value) if value.startswith(MARKER) else None
            if deletion and self._overlap(
                deletion.key, deletion.offsets, np.full(len(deletion.offsets), offset), read_ends
            ):
                raise conflict(f"another commit has changed a row of {name} since it was read")
        keyed, offsets = records.filter(~is_special), offsets[~is_special]
        for rule, reads in self._key_reads.items() if len(offsets) else ():
            if offsets[-1] < read_ends[list(reads)].min():
                continue
            hashed = key_hashes.of_records(keyed, rule.path, rule.type)
            if hashed is None or self._overlap(
                rule, hashed.hashes, offsets[hashed.indexes], read_ends
            ):
                raise self._key_conflict()

    def _overlap(self, kind: Hashable, values: Int64s, offsets: Int64s, read_ends: Int64s) -> bool:
        return any(part.overlap(values, offsets, read_ends) for part in self._sorted.get(kind, ()))

    def _sort(self) -> None:
        for rule, messages in self._unsorted_keys.items():
            columns = [log_records.decode(keys)[log_records.VALUE] for keys, _ in messages]
            reads = np.repeat([read for _, read in messages], list(map(len, columns)))
            keys = pa.chunked_array([chunk for column in columns for chunk in column.chunks])
            if len(reads):
                hashed = key_hashes.of_keys(keys.combine_chunks(), rule.path, rule.type)
                self._keep(rule, hashed.hashes, reads[hashed.indexes])
        for location, parts in self._unsorted_rows.items():
            reads = np.repeat([read for _, read in parts], [len(offsets) for offsets, _ in parts])
            self._keep(location, np.concatenate([offsets for offsets, _ in parts]), reads)
        self._unsorted_keys.clear()
        self._unsorted_rows.clear()
        self._unsorted_bytes = 0
        if self._sorted_count > VALUES_MAX:
            self._sorted.clear()
            for read_to in self._read_numbers:
                self._forbid_records_after(dict(read_to))

    def _keep(self, kind: Hashable, values: Int64s, reads: Int64s) -> None:
        self._sorted[kind].append(_SortedValues.sort(values, reads.astype(np.int32)))
        self._sorted_count += len(values)


def has_conditions(part: log_pb2.CommitPart) -> bool:
    """True if the log has to check something for this message."""
    return bool(part.keys or part.rows or part.unchanged_since_us or part.has_no_later_records)


def log_ends(part: log_pb2.CommitPart) -> dict[int, int]:
    """A message's ``read_to``, by partition."""
    return {
        position.partition: position.next_offset
        for position in part.read_to.positions
        if position.source in ("", LOG_SOURCE)
    }
