"""Position vectors: how far each partition of a collection's log has been read.

A vector has the next offset for each (source, partition), so it stands for all records before these
offsets. A missing partition counts as 0: the empty vector is the beginning of the log, and a vector
from before a partition was added can be compared with a newer one.

As text a vector is ``log/0:12, log/1:7``, and vectors of several collections are
``ev=log/0:12, log/1:7; users=log/0:3``.
"""

import re
from collections.abc import Container, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final

from alder.common_errors import invalid
from alder.v1 import common_pb2

PartitionKey = tuple[str, int]
FILES: Final = "file"
"""Only the names of sources of files begin with this, or with :data:`HISTORY`.

Rows carry their source's name, so a leaf needs no catalog to rank them below the log and topics.
"""
HISTORY: Final = "history"
"""Begins the name of a source with ``history=true``, whose rows rank below other files too."""
EVERY_COLLECTION: Final = ""
"""The placeholder for the collection name when positions are written without one."""
_POSITION: Final = re.compile(r"\s*(\w+)/(\d{1,9}):(\d{1,18})\s*")
_NAMED: Final = re.compile(r"\s*(\w+)\s*=(.*)", re.DOTALL)


@dataclass(frozen=True, slots=True)
class PositionVector:
    """An immutable map of (source, partition) to the next offset."""

    offsets: Mapping[PartitionKey, int] = field(default_factory=dict)

    @classmethod
    def from_proto(cls, message: common_pb2.PositionVector) -> "PositionVector":
        """Converts a protobuf message to a vector. If a partition repeats, its last entry wins."""
        return cls({(p.source, p.partition): p.next_offset for p in message.positions})

    def to_proto(self) -> common_pb2.PositionVector:
        """The vector as a message, sorted so that equal vectors have equal bytes."""
        message = common_pb2.PositionVector()
        for (source, partition), offset in sorted(self.offsets.items()):
            message.positions.add(source=source, partition=partition, next_offset=offset)
        return message

    @classmethod
    def from_text(cls, text: str) -> "PositionVector":
        """Parses positions such as ``log/0:12, log/1:7``.

        Raises AlderError(INVALID_ARGUMENT) if the text is malformed.
        """
        offsets: dict[PartitionKey, int] = {}
        for part in text.split(",") if text.strip() else []:
            found = _POSITION.fullmatch(part)
            if found is None or (found[1], int(found[2])) in offsets:
                raise invalid(
                    f"{part.strip()[:80]!r} is not a valid position; list each partition once, "
                    "as in 'log/0:12, log/1:7', which is how results print it"
                )
            offsets[found[1], int(found[2])] = int(found[3])
        return cls(offsets)

    def __str__(self) -> str:
        return ", ".join(
            f"{source}/{partition}:{offset}"
            for (source, partition), offset in sorted(self.offsets.items())
        )

    def __getitem__(self, key: PartitionKey) -> int:
        return self.offsets.get(key, 0)

    def __iter__(self) -> Iterator[PartitionKey]:
        return iter(self.offsets)

    def advanced(self, key: PartitionKey, next_offset: int) -> "PositionVector":
        """Returns a copy of the vector in which one partition has the given offset."""
        return PositionVector({**self.offsets, key: next_offset})

    def without(self, sources: Container[str]) -> "PositionVector":
        """Returns a copy of the vector without the partitions of these sources."""
        return PositionVector({key: self[key] for key in self if key[0] not in sources})

    def reaches(self, other: "PositionVector") -> bool:
        """True if this vector is at or beyond ``other`` in every partition."""
        wanted = other.offsets
        return self.offsets == wanted or all(self[key] >= one for key, one in wanted.items())

    def merged(self, other: "PositionVector") -> "PositionVector":
        """Merges two position vectors by taking the larger offset for each partition."""
        keys = {*self.offsets, *other.offsets}
        return PositionVector({key: max(self[key], other[key]) for key in keys})


def cut(vectors: Iterable[PositionVector]) -> PositionVector:
    """Computes the cut of the shards' positions: the smallest offset of each partition.

    Every shard has applied all records before the cut. A query reads all shards as of the cut, so
    that its result is consistent (invariant I4).
    """
    known = list(vectors)
    if len(known) == 1:
        return known[0]
    keys = {key for vector in known for key in vector}
    return PositionVector({key: min(vector[key] for vector in known) for key in keys})


def vectors_text(vectors: Mapping[str, PositionVector]) -> str:
    """Formats the positions of several collections, as in ``ev=log/0:12; users=log/0:3``.

    Positions under the key EVERY_COLLECTION are written without a collection name.
    """
    if EVERY_COLLECTION in vectors:
        return str(vectors[EVERY_COLLECTION])
    return "; ".join(f"{name}={vector}" for name, vector in sorted(vectors.items()))


def vectors_of_text(text: str) -> dict[str, PositionVector]:
    """Parses text such as ``ev=log/0:12; users=log/0:3`` to a position vector per collection.

    Positions without a collection name are returned under the key EVERY_COLLECTION. Raises
    AlderError(INVALID_ARGUMENT) if the text is malformed.
    """
    found: dict[str, PositionVector] = {}
    text = text.partition("#")[0]  # The rest of a subscription's position is not about the cut.
    for part in text.split(";"):
        named = _NAMED.fullmatch(part)
        name, rest = (named[1], named[2]) if named is not None else (EVERY_COLLECTION, part)
        if name in found or (name == EVERY_COLLECTION and ";" in text):
            raise invalid(
                f"{text[:80]!r} is not a valid list of positions; write each collection once, as "
                "in 'ev=log/0:12, log/1:7; users=log/0:3'"
            )
        found[name] = PositionVector.from_text(rest)
    return found
