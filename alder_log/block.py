"""Blocks: the format in which the log stores records.

A block holds consecutive records of one partition. Its key is (topic id, partition, first offset),
so a partition is one ascending range of keys. Its value is a header, followed by the records as one
compressed Arrow IPC stream. With Arrow, blocks are concatenated, sliced and read without a Python
loop over records.

The stream has the schema ``alder.conversion.log_records.SCHEMA``. If a record declares value types
that JSON can't express, the stream also has the column ``TYPES``.

A block gets the lowest format version that can hold it: 2 without ``TYPES``, 3 with it, and 4 if it
has records of commits. Then the times of these commits come before the stream. They stay with the
records in Kafka and in object storage, so a search by time never has to divide a commit.

The checksum covers key, header and records, so a block that is damaged or stored under the wrong
key is never served.
"""

import struct
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import starmap
from typing import Final, NamedTuple

import pyarrow as pa
from zlib_ng.zlib_ng import crc32

from alder.conversion import arrow_ipc
from alder.errors import AlderError, Reason

_PARTITION: Final = struct.Struct(">16sI")
_KEY: Final = struct.Struct(">16sIQ")
_HEADER: Final = struct.Struct("<BIq")
_CHECKSUM: Final = struct.Struct("<I")
_COMMITS: Final = struct.Struct("<?I")
"""Whether the records have types, and the number of commits."""
_COMMIT_TIMES: Final = struct.Struct("<qq")
LOG_FORMAT: Final = 4
"""The format version of header and records.

The checksum has the same position in all versions, so a block of an unknown version can be
distinguished from a damaged one.
"""
_WITHOUT_TYPES: Final = 2
_WITH_TYPES: Final = 3
COMPRESSION: Final = "lz4"
"""The codec with which the log compresses blocks before it passes them to RocksDB.

RocksDB's own compression is not used, because RocksDB would decompress blocks while it holds
Python's global interpreter lock. Compressing first also halves the size of the write-ahead log.
"""
_HEADER_END: Final = _HEADER.size + _CHECKSUM.size


@dataclass(frozen=True, slots=True)
class Block:
    """The consecutive records ``[first_offset, end_offset)`` of a partition, stored as one unit.

    The timestamp of each record is 1 µs after that of the previous record. ``has_types`` is True if
    ``payload`` has the optional column for value types that JSON can't express.
    """

    first_offset: int
    records: int
    first_timestamp_us: int
    payload: bytes | memoryview
    has_types: bool = False
    commits: tuple[tuple[int, int], ...] = ()
    """For each commit of several records: its first timestamp in any topic, and its last plus 1."""

    @property
    def end_offset(self) -> int:
        """Offset after the last record."""
        return self.first_offset + self.records

    @property
    def end_timestamp_us(self) -> int:
        """The timestamp of the last record plus 1 µs."""
        return self.first_timestamp_us + self.records


class FoundTime(NamedTuple):
    """Where a time is in a partition. ``before`` is the last block with a record up to the time."""

    offset: int
    """That of the first later record."""
    before: Block | None = None


def whole_time(found: Iterable[FoundTime], moment_us: int) -> int:
    """The time itself, or the time just before the commit that it would divide."""
    commits = (times for _, block in found if block for times in block.commits)
    divided = (first - 1 for first, end in commits if first <= moment_us < end - 1)
    return next(divided, moment_us)


def partition_prefix(topic_id: bytes, partition: int) -> bytes:
    """The prefix of all keys of a partition; ``topic_id`` has 16 bytes."""
    return _PARTITION.pack(topic_id, partition)


def block_key(topic_id: bytes, partition: int, first_offset: int) -> bytes:
    """Builds the key under which a block is stored: topic id, partition and first offset."""
    return _KEY.pack(topic_id, partition, first_offset)


def payload_of(records: pa.Table) -> bytes:
    """Serializes the records of a block, and nothing else.

    Arrow would pad a slice with up to 63 bytes of the values after it, where ERASE can't find them.
    """
    columns = [
        pa.chunked_array(map(_without_rest, one.chunks), one.type) for one in records.columns
    ]
    return arrow_ipc.to_bytes(pa.Table.from_arrays(columns, schema=records.schema), COMPRESSION)


def _without_rest(values: pa.Array) -> pa.Array:
    if values.type != pa.binary() or not len(values):
        return values
    valid, offsets, data = values.buffers()
    (end,) = struct.unpack_from("=i", offsets, 4 * (values.offset + len(values)))
    if data is None or data.size == end:
        return values
    return pa.Array.from_buffers(
        values.type, len(values), [valid, offsets, data[:end]], offset=values.offset
    )


def encode(key: bytes, block: Block) -> bytes:
    """Encodes a block as the value to store under ``key``."""
    version, commits = _WITH_TYPES if block.has_types else _WITHOUT_TYPES, b""
    if block.commits:
        version, commits = LOG_FORMAT, _COMMITS.pack(block.has_types, len(block.commits))
        commits += b"".join(starmap(_COMMIT_TIMES.pack, block.commits))
    header = _HEADER.pack(version, block.records, block.first_timestamp_us)
    checksum = _CHECKSUM.pack(_checksum(key, header + commits, block.payload))
    return b"".join((header, checksum, commits, block.payload))


def decode(topic: str, key: bytes, value: bytes) -> Block:
    """Decodes and verifies the block that is stored under ``key``.

    Raises AlderError: CORRUPT for a damaged block, UNSUPPORTED for an unknown format version. The
    error message includes the topic, the partition and the offset.
    """
    _, partition, first_offset = _KEY.unpack(key)
    if len(value) < _HEADER_END:
        raise corrupt(topic, partition, first_offset, "its header is cut off")
    header, payload = value[: _HEADER.size], memoryview(value)[_HEADER_END:]
    (checksum,) = _CHECKSUM.unpack_from(value, _HEADER.size)
    if checksum != _checksum(key, header, payload):
        raise corrupt(topic, partition, first_offset, "its checksum does not match")
    version, records, first_timestamp_us = _HEADER.unpack(header)
    if version not in (_WITHOUT_TYPES, _WITH_TYPES, LOG_FORMAT):
        raise AlderError(
            Reason.UNSUPPORTED,
            f"the block of topic {topic}, partition {partition} at offset {first_offset} is "
            f"stored in format {version}, but this version reads formats up to {LOG_FORMAT}; run "
            "the version that wrote it",
            **_place(topic, partition, first_offset),
        )
    if version != LOG_FORMAT:
        return Block(first_offset, records, first_timestamp_us, payload, version == _WITH_TYPES)
    has_types, count = _COMMITS.unpack_from(payload)
    end = _COMMITS.size + count * _COMMIT_TIMES.size
    commits = tuple(_COMMIT_TIMES.iter_unpack(payload[_COMMITS.size : end]))
    return Block(first_offset, records, first_timestamp_us, payload[end:], has_types, commits)


def header_of(value: bytes) -> tuple[int, int]:
    """The number of records and the first timestamp of a block that is known to be intact."""
    _, records, first_timestamp_us = _HEADER.unpack_from(value)
    return records, first_timestamp_us


def corrupt(topic: str, partition: int, offset: int, why: str) -> AlderError:
    """Builds the CORRUPT error for a damaged or missing block at this offset."""
    return AlderError(
        Reason.CORRUPT,
        f"the block of topic {topic}, partition {partition} at offset {offset} is damaged: {why}",
        **_place(topic, partition, offset),
    )


def _place(topic: str, partition: int, offset: int) -> dict[str, str]:
    return {"topic": topic, "partition": str(partition), "offset": str(offset)}


def _checksum(key: bytes, header: bytes, payload: bytes | memoryview) -> int:
    return crc32(payload, crc32(header, crc32(key)))
