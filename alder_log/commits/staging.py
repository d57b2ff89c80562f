"""Keeps the records of a commit until it is decided: in memory, or else in a temporary file.

The file has no name, so the system removes it when it is closed or the process ends.
"""

import struct
import tempfile
from array import array
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Final, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.model import LOG_SOURCE
from alder.common_errors import invalid, unavailable
from alder.conversion import arrow_ipc
from alder.conversion.log_records import SCHEMA, VALUE
from alder.v1 import log_pb2
from alder_common.records.row_deletions import MARKER, UNCOMMITTED, RowDeletion
from alder_log.appending import Payload, table_of
from alder_log.block import payload_of
from alder_log.place import EncodedRecords
from alder_log.topics import Partition, Topic

_HEADER: Final = struct.Struct("<IIIq??")
_JOINED_BYTES_MAX: Final = 1 << 20
_PAYLOAD_BYTES: Final = 2 << 10
"""The estimated memory of a payload, in addition to its records."""
_UNCOMMITTED_WORD: Final = UNCOMMITTED[0].encode()


def may_delete_own_rows(request: log_pb2.AppendRequest) -> bool:
    """False if a message certainly has no deletion of rows that its own commit writes."""
    contents = (request.records, *request.documents)
    return any(MARKER in content and _UNCOMMITTED_WORD in content for content in contents)


@dataclass(slots=True)
class StagedBlock:
    """Consecutive records of one partition, as ``payloads`` or else ``encoded``."""

    partition: Partition
    records: int = 0
    size_bytes: int = 0
    deletes_own_rows: bool = False
    payloads: list[Payload] = field(default_factory=list)
    encoded: EncodedRecords | None = None


class _Runs(NamedTuple):
    """Where a commit's records in one partition are among all its records for the topic."""

    topic_indexes: array[int]
    """The first record of each run, counted in the topic."""
    partition_indexes: array[int]
    """The same record, counted in the partition."""


class StagedRecords:
    """The records of one commit, in their order. Only one method may run at a time."""

    def __init__(self, directory: Path | None) -> None:
        self.counts: dict[Partition, int] = {}
        """The number of records for each partition."""
        self.topic_counts: dict[Topic, int] = {}
        self.size_bytes = 0
        self.memory_bytes = 0
        self._directory = directory
        self._blocks: list[StagedBlock] = []
        self._runs: dict[Partition, _Runs] = {}
        self._last: dict[Topic, Partition] = {}
        self._file: IO[bytes] | None = None

    @property
    def is_spilled(self) -> bool:
        """True if some records are in the file."""
        return self._file is not None

    def add(self, partition: Partition, payload: Payload, deletes_own_rows: bool) -> None:
        """Adds records. Raises AlderError(INVALID_ARGUMENT) for a deletion of unknown rows."""
        topic = partition.topic
        in_topic, in_partition = self.topic_counts.get(topic, 0), self.counts.get(partition, 0)
        if self._last.get(topic) is not partition:
            self._last[topic] = partition
            runs = self._runs.setdefault(partition, _Runs(array("q"), array("q")))
            runs.topic_indexes.append(in_topic)
            runs.partition_indexes.append(in_partition)
        self.topic_counts[topic] = in_topic + payload.records
        self.counts[partition] = in_partition + payload.records
        if deletes_own_rows:
            self._locate_own_rows(partition, payload.table, 0)
        block = self._blocks[-1] if self._blocks else None
        if (
            block is None
            or block.partition is not partition
            or block.size_bytes + payload.size_bytes > _JOINED_BYTES_MAX
        ):
            self._blocks.append(block := StagedBlock(partition))
        block.payloads.append(payload)
        block.records += payload.records
        block.size_bytes += payload.size_bytes
        block.deletes_own_rows |= deletes_own_rows
        self.size_bytes += payload.size_bytes
        self.memory_bytes += payload.size_bytes + _PAYLOAD_BYTES

    def spill(self) -> None:
        """Moves the records in memory to the file. Blocks. Raises AlderError(UNAVAILABLE)."""
        numbers = {partition: number for number, partition in enumerate(self.counts)}
        try:
            self._file = self._file or tempfile.TemporaryFile(dir=self._directory)  # noqa: SIM115
            for block in self._blocks:
                data = payload_of(table_of(block.payloads))
                has_types = any(payload.has_types for payload in block.payloads)
                sizes = block.records, len(data), block.size_bytes
                flags = has_types, block.deletes_own_rows
                self._file.write(_HEADER.pack(numbers[block.partition], *sizes, *flags))
                self._file.write(data)
            self._file.flush()
        except OSError as error:
            raise unavailable(f"the log can't stage the records of a commit: {error}") from error
        self._blocks, self.memory_bytes = [], 0

    def blocks(self, first_offsets: Mapping[Partition, int]) -> Iterator[StagedBlock]:
        """Yields the blocks as they are stored if the partitions end at these offsets.

        Blocks if the records are spilled. Raises AlderError(UNAVAILABLE).
        """
        for part in (self._read_file(), self._blocks):
            for block in part:
                if block.deletes_own_rows:
                    encoded, partition = block.encoded, block.partition
                    table = (
                        arrow_ipc.from_bytes(encoded.data) if encoded else table_of(block.payloads)
                    )
                    table = self._locate_own_rows(partition, table, first_offsets[partition])
                    block.payloads, block.encoded = [Payload(table, block.size_bytes)], None
                yield block

    def close(self) -> None:
        """Removes the file."""
        if self._file:
            self._file.raw.close()  # type: ignore[attr-defined]  # A flush could fail again.

    def _read_file(self) -> Iterator[StagedBlock]:
        if self._file is None:
            return
        partitions = list(self.counts)
        try:
            self._file.seek(0)
            while header := self._file.read(_HEADER.size):
                number, records, length, size_bytes, has_types, deletes = _HEADER.unpack(header)
                encoded = EncodedRecords(self._file.read(length), has_types, size_bytes)
                yield StagedBlock(partitions[number], records, size_bytes, deletes, [], encoded)
        except OSError as error:
            raise unavailable(f"the staged records of a commit can't be read: {error}") from error

    def _locate_own_rows(
        self, partition: Partition, table: pa.Table, first_offset: int
    ) -> pa.Table:
        """Gives the deletions of the commit's own rows the locations that these rows get."""
        values = table[VALUE].combine_chunks()
        is_deletion = pc.starts_with(values, MARKER)
        deletions = values.filter(is_deletion).to_pylist()
        for index, value in enumerate(deletions):
            deletion = RowDeletion.decode(value) if _UNCOMMITTED_WORD in value else None
            if deletion and deletion.key == UNCOMMITTED:
                offsets = first_offset + self._in_partition(partition, deletion.offsets)
                deletions[index] = RowDeletion((LOG_SOURCE, partition.number), offsets).encode()
        values = pc.replace_with_mask(values, is_deletion, pa.array(deletions, pa.binary()))
        return table.set_column(0, SCHEMA.field(VALUE), values)

    def _in_partition(self, partition: Partition, indexes: np.ndarray) -> np.ndarray:
        runs = self._runs[partition]
        in_topic = np.array(runs.topic_indexes)
        in_partition = np.array([*runs.partition_indexes, self.counts[partition]])
        run = in_topic.searchsorted(indexes, side="right") - 1
        located: np.ndarray = in_partition[run] + indexes - in_topic[run]
        if run[0] < 0 or (located >= in_partition[run + 1]).any():
            raise invalid(
                f"a commit deletes uncommitted rows of {partition.topic.spec.name} that it has not "
                "sent to the partition of the deletion"
            )
        return located
