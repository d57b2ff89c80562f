"""The log records of ERASE, and the sets of locations that they contain.

An erasure record is :data:`ERASURE` followed by a serialized ``RecordSet``. It goes to every shard,
which afterwards behaves as if the listed records had never been in their sources.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import reduce
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import xxhash
from google.protobuf.message import DecodeError
from numpy.typing import NDArray

from alder.catalog.model import LOG_SOURCE
from alder.catalog.positions import PartitionKey, PositionVector
from alder.common_errors import invalid
from alder.errors import AlderError
from alder.v1 import erasure_pb2

ERASURE: Final = b"\xffalder erasure 1\n"
ERASED: Final = b"\xffalder erased\n"
"""Replaces an erased record in the log, so that offsets and times stay the same."""
ERASURES_PARTITION: Final = LOG_SOURCE, 0
"""Has the record of every erasure, so that one offset tells which of them a replica has applied."""
RECORDS_MAX: Final = 1_000_000
Offsets = NDArray[np.int64]


@dataclass(frozen=True, slots=True, eq=False)
class RecordSet:
    """The locations of records: the ascending offsets of each partition that has any."""

    offsets: Mapping[PartitionKey, Offsets] = field(default_factory=dict)

    @classmethod
    def of(cls, parts: Iterable[tuple[PartitionKey, Offsets]]) -> RecordSet:
        """Collects offsets, which may be repeated and in any order."""
        found = defaultdict(list)
        for key, offsets in parts:
            if len(offsets):
                found[key].append(offsets)
        return cls({key: sorted_union(*found[key]) for key in sorted(found)})

    @classmethod
    def union(cls, sets: Iterable[RecordSet]) -> RecordSet:
        """The records that are in any of the sets."""
        return cls.of(part for one in sets for part in one.offsets.items())

    def __len__(self) -> int:
        return sum(map(len, self.offsets.values()))

    def __getitem__(self, key: PartitionKey) -> Offsets:
        return self.offsets.get(key, np.empty(0, np.int64))

    def __sub__(self, other: RecordSet) -> RecordSet:
        return self.of(
            (key, np.setdiff1d(own, other[key], assume_unique=True))
            for key, own in self.offsets.items()
        )

    def before(self, cut: PositionVector) -> RecordSet:
        """The records that a cut includes."""
        return self.of((key, own[own < cut[key]]) for key, own in self.offsets.items())

    def between(self, key: PartitionKey, begin: int, end: int) -> Offsets:
        """The offsets of a partition in ``[begin, end)``."""
        first, last = self[key].searchsorted([begin, end])
        return self[key][first:last]

    @property
    def of_log(self) -> dict[int, Offsets]:
        """The offsets in the collection's own log, by partition."""
        return {key[1]: own for key, own in self.offsets.items() if key[0] == LOG_SOURCE}

    @property
    def outside_log(self) -> RecordSet:
        """The records of files and topics."""
        return RecordSet({key: own for key, own in self.offsets.items() if key[0] != LOG_SOURCE})

    @classmethod
    def from_proto(cls, message: erasure_pb2.RecordSet) -> RecordSet:
        """Converts a protobuf message. Raises AlderError(INVALID_ARGUMENT)."""
        found = cls.of(
            ((one.source, one.partition), np.fromiter(one.steps, np.int64).cumsum())
            for one in message.partitions
        )
        if any(own[0] < 0 for own in found.offsets.values()):
            raise invalid("the offset of a record to erase is negative")
        return found

    def to_proto(self) -> erasure_pb2.RecordSet:
        """The set as a protobuf message."""
        message = erasure_pb2.RecordSet()
        for (source, partition), own in self.offsets.items():
            steps = np.diff(own, prepend=0).tolist()
            message.partitions.add(source=source, partition=partition, steps=steps)
        return message

    @classmethod
    def decode(cls, data: bytes) -> RecordSet:
        """Parses a serialized message."""
        return cls.from_proto(erasure_pb2.RecordSet.FromString(data))

    def encode(self) -> bytes:
        """The set as a serialized message."""
        return self.to_proto().SerializeToString()


def sorted_union(*arrays: Offsets) -> Offsets:
    """The distinct values, ascending. ``np.unique`` would take a second for a million of them."""
    values = np.sort(np.concatenate(arrays))
    distinct: Offsets = values[np.diff(values, prepend=values[:1] - 1) != 0]
    return distinct


def hash_keys(keys: Iterable[bytes]) -> Offsets:
    """Hashes the texts of keys."""
    return np.fromiter(map(xxhash.xxh3_64_intdigest, keys), np.uint64).view("<i8")


def text_matches(condition: erasure_pb2.TextCondition, values: pa.Array) -> NDArray[np.bool_]:
    """True for the values of records that meet the condition."""
    if condition.pattern:
        return np.asarray(pc.match_substring_regex(values, condition.pattern).fill_null(False))
    if condition.all_of:
        return reduce(np.logical_and, (text_matches(one, values) for one in condition.all_of))
    none = np.zeros(len(values), np.bool_)
    return reduce(np.logical_or, (text_matches(one, values) for one in condition.any_of), none)


def erased_by(value: bytes) -> RecordSet | None:
    """Parses the value of a log record; None unless it is a valid erasure record."""
    try:
        return RecordSet.decode(value[len(ERASURE) :]) if value.startswith(ERASURE) else None
    except DecodeError, AlderError:
        return None


def log_positions(ends: Sequence[int]) -> PositionVector:
    """Converts the ``log_ends`` of an erasure."""
    return PositionVector({(LOG_SOURCE, number): end for number, end in enumerate(ends) if end})
