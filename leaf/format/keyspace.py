"""The layout of a shard's RocksDB store: column families, keys, and the small metadata values.

Numbers in keys are big-endian, so that RocksDB sorts them numerically. Metadata that must always
agree with the rows is written in the same batch as the rows, so that a crash can't separate the
two.
"""

import struct
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Final, cast

import numpy as np
import orjson
from pyroaring import FrozenBitMap

from alder.catalog.model import RULES_NEWEST
from alder.catalog.positions import PositionVector
from alder.common_errors import corrupt
from alder.v1 import common_pb2
from alder_common.store.options import FamilyOptions
from leaf.format.frame import framed_plain, unframed
from leaf.rows.clock_marks import ClockMark
from leaf.rows.retention import StepStart
from leaf.rows.tombstones import TombstoneBlock
from leaf.rows.truncations import Truncation

META: Final = "meta"
TAIL: Final = "tail"
COLUMNS: Final = "columns"
POSTINGS: Final = "postings"
KEYS: Final = "keys"
LIVING: Final = "living"
PARTIALS: Final = "partials"
QUARANTINE: Final = "quarantine"

# Small table files keep old segments out of the files that query processes link for new ones.
_OF_SEGMENTS: Final = FamilyOptions(
    blobs=True, compressed=False, blobs_rewritten=False, table_bytes=4 << 20
)
FAMILIES: Final[Mapping[str, FamilyOptions]] = {
    META: FamilyOptions(write_buffer_bytes=4 << 20),
    TAIL: FamilyOptions(blobs=True, compressed=False, blobs_rewritten=False),
    COLUMNS: _OF_SEGMENTS,
    POSTINGS: _OF_SEGMENTS,
    KEYS: FamilyOptions(filtered=True),
    LIVING: FamilyOptions(filtered=True),
    PARTIALS: FamilyOptions(write_buffer_bytes=4 << 20),
    QUARANTINE: FamilyOptions(blobs=True, write_buffer_bytes=4 << 20),
}

SEGMENT_FAMILIES: Final = (COLUMNS, POSTINGS)
"""The column families with the blocks of segments; keys begin with the segment's number."""

LEAF_FORMAT: Final = b"7"
LEAF_FORMATS_READ: Final = (b"5", b"6", LEAF_FORMAT)
"""6 added archived tombstones and objects. 7 added the next two keys, clock marks and folds."""
RULES_KEY: Final = b"rules"
"""The key of the version of the rules that the replica has been migrated to."""
BASELINE_KEY: Final = b"baseline"
"""The key of a ``ReplicaBaseline``, in a replica with rows that earlier rules have decoded."""
FORMAT_KEY: Final = b"format"
COUNTERS_KEY: Final = b"counters"
SCHEMA_KEY: Final = b"schema"
MANIFEST_KEY: Final = b"manifest"
ERASURES_KEY: Final = b"erasures"
PINS_KEY: Final = b"pins"
REBUILD_KEY: Final = b"rebuild"
"""The key of the positions that a replica had before it was wiped for a rebuild.

The key is removed once the replica has reached these positions again.
"""
GENERATION_KEY: Final = b"generation"
"""The key of the leaf generation (its start counter) in which the replica was last opened."""
REFILL_KEY: Final = b"refill"
"""The key of the positions from which a replica that lost rows reads its sources again.

The key is kept until it is known how far the replica had read before the loss.
"""
STREAM_PREFIX: Final = b"stream:"
TOMBSTONE_PREFIX: Final = b"tomb:"
DEAD_PREFIX: Final = b"dead:"
"""For each segment, the bitmap of the rows that archived tombstones delete."""
DELETION_PREFIX: Final = b"deletion:"
"""Deletion records whose rows the shard has not reached yet, as they are in the log."""
CLOCK_PREFIX: Final = b"clock:"
"""The clock records of the history (:mod:`leaf.rows.clock_marks`)."""
FOLD_PREFIX: Final = b"fold:"
"""The fold records of the history, as they are in the log."""
SETTLED_PREFIX: Final = b"settled:"
"""The key prefix of quarantined records that a user has dropped or redriven.

The value is DROPPED or REDRIVEN.
"""
DROPPED: Final = b"dropped"
REDRIVEN: Final = b"redriven"

_U32: Final = struct.Struct(">I")
_U64: Final = struct.Struct(">Q")
_COUNTERS: Final = struct.Struct(">QQQQ16sQ")
_MARK: Final = struct.Struct(">qq")
_QUARANTINED: Final = struct.Struct(">QI")
_CODE_SHIFT: Final = 56
"""A quarantined record's code is stored in the top byte of its size."""


@dataclass(frozen=True, slots=True)
class StreamRecord:
    """A shard's stored progress in one source partition.

    The code calls a source partition a stream, and numbers it by its index in the shard's list of
    partitions.

    - ``log_time_us``: the highest log time of the partition's rows, in microseconds since 1970 UTC.
    - ``step_starts``: the first row of each interval of log time. Retention needs these rows (see
      :mod:`leaf.rows.retention`). Read them with :meth:`steps`.
    - ``counts_steps``: they are from leaf format 6 or lower, which stored a time as a number of
      intervals, under the name ``marks``.
    - ``leader_epoch``: Kafka's leader epoch of the last record before ``next_offset``, or -1 if it
      is unknown.
    - ``truncations``: the truncate events so far.
    """

    source: str
    partition: int
    identity: str
    next_offset: int = 0
    log_time_us: int = -(1 << 63)
    step_starts: tuple[StepStart, ...] = ()
    leader_epoch: int = -1
    truncations: tuple[Truncation, ...] = ()
    counts_steps: bool = False

    def steps(self, first_step_us: int) -> tuple[StepStart, ...]:
        """``step_starts`` in microseconds, given the interval of the collection's first history."""
        if not self.counts_steps:
            return self.step_starts
        return tuple(StepStart(one.place, one.time_us * first_step_us) for one in self.step_starts)

    def with_steps(self, starts: tuple[StepStart, ...]) -> StreamRecord:
        """The record with other ``step_starts``, which are in microseconds."""
        return replace(self, step_starts=starts, counts_steps=False)


@dataclass(frozen=True, slots=True)
class Counters:
    """The counters of a shard, which are updated with every push of rows.

    ``block_next`` is the sequence number for the next stored block of the live tail. ``rows_late``
    counts the rows that were already older than the retention period when they arrived.
    """

    block_next: int = 0
    rows_born: int = 0
    quarantined: int = 0
    tombstone_next: int = 0
    digest: int = 0
    rows_late: int = 0


@dataclass(frozen=True, slots=True)
class SegmentEntry:
    """An entry in a shard's list of segments: the segment's number, row count and size."""

    segment: int
    rows: int
    size_bytes: int


@dataclass(frozen=True, slots=True)
class Manifest:
    """The list of a shard's segments.

    ``sealed_to_block`` is the number of the first live tail block whose rows are not in a segment
    yet. ``tombstone_from`` is the number of the first block of tombstones that still exists.
    ``runs`` are the runs of archived tombstones, and ``dead_rows`` is the total of their bitmaps.
    """

    sealed_to_block: int = 0
    segment_next: int = 0
    segments: tuple[SegmentEntry, ...] = field(default=())
    tombstone_from: int = 0
    runs: tuple[int, ...] = ()
    dead_rows: int = 0

    @property
    def numbers(self) -> set[int]:
        """The numbers of the segments and runs."""
        return {*self.runs, *(entry.segment for entry in self.segments)}


def number_key(number: int) -> bytes:
    """Encodes a number as a store key: the key of a live tail block, or a segment's key prefix."""
    return _U64.pack(number)


def number_of(key: bytes) -> int:
    """Decodes the 64-bit number at the beginning of a store key."""
    number: int = _U64.unpack_from(key)[0]
    return number


def stream_key(stream: int) -> bytes:
    """The store key under which a shard keeps its progress in one source partition."""
    return STREAM_PREFIX + _U32.pack(stream)


def deletion_key(partition: int, offset: int) -> bytes:
    """The key of a pending deletion, from the location of its record in the log."""
    return DELETION_PREFIX + _U64.pack(partition) + _U64.pack(offset)


def deletion_location(key: bytes) -> tuple[int, int]:
    """The inverse of :func:`deletion_key`."""
    (partition,), (offset,) = _U64.iter_unpack(key.removeprefix(DELETION_PREFIX))
    return partition, offset


def clock_key(offset: int) -> bytes:
    """The key of a clock mark."""
    return CLOCK_PREFIX + _U64.pack(offset)


def fold_key(offset: int) -> bytes:
    """The key of a fold record."""
    return FOLD_PREFIX + _U64.pack(offset)


def tombstone_key(number: int) -> bytes:
    """The key of a block of tombstones."""
    return TOMBSTONE_PREFIX + _U64.pack(number)


def dead_key(segment: int) -> bytes:
    """The key of a segment's bitmap of dead rows."""
    return DEAD_PREFIX + _U64.pack(segment)


def quarantine_prefix(stream: int) -> bytes:
    """The store key prefix of the quarantined records of one source partition."""
    return _U32.pack(stream)


def quarantine_key(stream: int, offset: int) -> bytes:
    """The key of a quarantined record."""
    return quarantine_prefix(stream) + _U64.pack(offset)


def settled_key(stream: int, place: int) -> bytes:
    """The store key that marks a quarantined record or document as dropped or redriven."""
    return SETTLED_PREFIX + quarantine_key(stream, place)


def settled_place(key: bytes) -> tuple[int, int]:
    """Decodes a key from :func:`settled_key` into its partition index and record position."""
    return _U32.unpack_from(key, len(SETTLED_PREFIX))[0], number_of(key[-_U64.size :])


def encode_stream(record: StreamRecord) -> bytes:
    """Serializes a shard's progress in one source partition."""
    steps: dict[str, object] = {"steps": [(one.place, one.time_us) for one in record.step_starts]}
    if record.counts_steps:
        steps = {"marks": [{"place": one.place, "step": one.time_us} for one in record.step_starts]}
    return orjson.dumps(
        {
            "source": record.source,
            "partition": record.partition,
            "identity": record.identity,
            "next_offset": record.next_offset,
            "log_time_us": record.log_time_us,
            **steps,
            "leader_epoch": record.leader_epoch,
            **({"truncations": record.truncations} if record.truncations else {}),
        }
    )


def decode_stream(data: bytes) -> StreamRecord:
    """Decodes a shard's stored progress in one source partition. Raises AlderError(CORRUPT)."""
    with _reading("the stored position of a partition"):
        stored = orjson.loads(data)
        counted = [StepStart(one["place"], one["step"]) for one in stored.pop("marks", ())]
        step_starts = (*counted, *(StepStart(*one) for one in stored.pop("steps", ())))
        truncations = tuple(Truncation(**one) for one in stored.pop("truncations", ()))
        return StreamRecord(
            **stored, step_starts=step_starts, truncations=truncations, counts_steps=bool(counted)
        )


def encode_mark(mark: ClockMark) -> bytes:
    """Serializes a clock mark. Its offset is in its key."""
    return _MARK.pack(mark.time_us, mark.oldest_us)


def decode_mark(key: bytes, data: bytes) -> ClockMark:
    """Decodes a stored clock mark. Raises AlderError(CORRUPT)."""
    with _reading("a stored clock record"):
        return ClockMark(number_of(key.removeprefix(CLOCK_PREFIX)), *_MARK.unpack(data))


def encode_counters(counters: Counters) -> bytes:
    """Serializes a shard's counters."""
    return _COUNTERS.pack(
        counters.block_next,
        counters.rows_born,
        counters.quarantined,
        counters.tombstone_next,
        counters.digest.to_bytes(16, "big"),
        counters.rows_late,
    )


def decode_counters(data: bytes) -> Counters:
    """Decodes a shard's stored counters. Raises AlderError(CORRUPT)."""
    if len(data) != _COUNTERS.size:
        raise corrupt("the shard's stored counters are corrupt: the value has the wrong length")
    block_next, rows_born, quarantined, tombstone_next, digest, late = _COUNTERS.unpack(data)
    return Counters(
        block_next, rows_born, quarantined, tombstone_next, int.from_bytes(digest, "big"), late
    )


def encode_versions() -> dict[bytes, bytes]:
    """The metadata entries that mark a replica as one of today's format and rules."""
    return {FORMAT_KEY: LEAF_FORMAT, RULES_KEY: b"%d" % RULES_NEWEST}


def encode_manifest(manifest: Manifest) -> bytes:
    """Serializes a shard's segment manifest."""
    return orjson.dumps(manifest)


def decode_manifest(data: bytes) -> Manifest:
    """Decodes a shard's stored list of segments. Raises AlderError(CORRUPT)."""
    with _reading("the shard's segment manifest"):
        stored = orjson.loads(data)
        stored["segments"] = tuple(SegmentEntry(**entry) for entry in stored["segments"])
        return Manifest(**{**stored, "runs": tuple(stored.get("runs", ()))})


def encode_positions(positions: PositionVector) -> bytes:
    """Serializes the position of each source partition as JSON."""
    return orjson.dumps(
        [[source, partition, at] for (source, partition), at in positions.offsets.items()]
    )


def decode_positions(data: bytes) -> PositionVector:
    """Decodes the stored position of each source partition; empty data means no positions.

    Raises AlderError(CORRUPT).
    """
    with _reading("stored positions"):
        entries = orjson.loads(data) if data else []
        return PositionVector({(source, partition): at for source, partition, at in entries})


def encode_tombstones(block: TombstoneBlock) -> bytes:
    """Serializes a block of tombstones, column by column."""
    return np.stack(block.columns).astype(">i8").tobytes()


def decode_tombstones(data: bytes) -> TombstoneBlock:
    """Decodes a stored block of tombstones. Raises AlderError(CORRUPT)."""
    if len(data) % 32:
        raise corrupt("a stored block of tombstones is corrupt: it is truncated")
    return TombstoneBlock(*np.frombuffer(data, dtype=">i8").astype(np.int64).reshape(4, -1))


def encode_dead(rows: FrozenBitMap) -> bytes:
    """Serializes a segment's bitmap of dead rows."""
    return framed_plain(rows.serialize())


def decode_dead(data: bytes) -> FrozenBitMap:
    """The inverse of :func:`encode_dead`. Raises AlderError(CORRUPT)."""
    with _reading(what := "a bitmap of deleted rows"):
        return FrozenBitMap.deserialize(unframed(data, what))


def encode_quarantined(reason: str, value: bytes, size_bytes: int, code: int) -> bytes:
    """Serializes a quarantined record together with its size and the reason for the quarantine."""
    text = reason.encode()
    return _QUARANTINED.pack(code << _CODE_SHIFT | size_bytes, len(text)) + text + value


def decode_quarantined(
    record: StreamRecord, key: bytes, data: bytes
) -> common_pb2.QuarantinedRecord:
    """Decodes a stored quarantined record into a protobuf message. Raises AlderError(CORRUPT)."""
    with _reading("a quarantined record"):
        code_and_size, length = _QUARANTINED.unpack_from(data)
        code, size_bytes = divmod(code_and_size, 1 << _CODE_SHIFT)
        value_begin = _QUARANTINED.size + length
        reason = data[_QUARANTINED.size : value_begin].decode()

    return common_pb2.QuarantinedRecord(
        source=record.source,
        partition=record.partition,
        offset=_U64.unpack_from(key, _U32.size)[0],
        reason=reason,
        value=data[value_begin:],
        size_bytes=size_bytes,
        code=cast(common_pb2.QuarantineCode, code),
    )


@contextmanager
def _reading(what: str) -> Iterator[None]:
    """Converts errors from decoding a stored value to AlderError(CORRUPT)."""
    try:
        yield
    except (ValueError, TypeError, KeyError, AttributeError, struct.error) as error:
        raise corrupt(f"{what} can't be read: {error}") from error
