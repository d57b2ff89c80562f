"""What has happened to the files of a source after they were registered.

Files are read in place, and the content of an offset never changes. A source follows its files in
three steps:

1. A tailer registers new files and new versions at new offsets, and marks the offsets of the files
   that they may replace as *gone* (:mod:`tailer.sources.files.differences`). Without a key, queries
   are *held* before the new offsets, because they would count the same rows twice.
2. Once the new files are indexed, an aggregator compares their rows with those of the gone files
   (:mod:`aggregator.gone_files`). If rows have vanished, and the user has not chosen what that
   means, it stores a refusal. Otherwise it stores a *settlement*, and queries wait.
3. It appends deletions for the old rows, and the controller closes the ranges
   (:mod:`controller.collections.gone_files`). Queries then read the new offsets.

Step 3 depends only on the stored settlement, so it can be repeated after a crash.

A file may return, and a job may delete its input before it writes its output. So a range whose rows
still matter is *reopened* by new files that may replace it, and is then compared again.
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from itertools import pairwise
from posixpath import dirname
from typing import Final, NamedTuple

from alder.catalog.positions import PositionVector
from alder.catalog.proto_fields import from_message, to_message
from alder.v1 import catalog_pb2

KEEP, DELETE = CHOICES = "keep", "delete"
NO_END: Final = 1 << 40
"""The end of the range of a file that was not counted."""
COMPACTION_US: Final = 86_400_000_000
"""Only files that were found this recently are compared, or each removal would read all rows."""
_REWRITE_US: Final = 3_600_000_000
"""For so long, a new file in the folder of a gone one may be its rewritten form."""


class Gone(IntEnum):
    """The state of a range of gone files. The first three are *open*: they await a settlement."""

    MISSING = 1
    """The files were removed or replaced."""
    OUTGROWN = 2
    """The files have only grown, but must be read again. So none of their rows has vanished."""
    REOPENED = 3
    """It was settled before, but a new file or choice may change that."""
    KEPT = 4
    """Some of their rows stay, although no file has them."""
    DELETED = 5
    """None of their rows is left."""
    WITHDRAWN = 6
    """The same, but they affect new files: their keys have versions, or a user has deleted rows."""


class GoneRange(NamedTuple):
    """Offsets ``[begin, end)``; see ``GoneRange`` in ``catalog.proto``."""

    partition: int
    begin: int
    end: int
    state: Gone
    since_us: int = 0
    settled_us: int = 0

    @property
    def is_open(self) -> bool:
        """True if it awaits a settlement."""
        return self.state < Gone.KEPT


Ranges = tuple[GoneRange, ...]


class NewFiles:
    """The names of some files that have just been found."""

    def __init__(self, names: Iterable[str], now_us: int) -> None:
        self._names = set(names)
        self._folders = set(map(dirname, self._names))
        self._now_us = now_us

    def reopens(self, gone: GoneRange, name: str) -> bool:
        """True if they may replace the settled file ``name``, and must be compared with it."""
        if gone.state not in (Gone.KEPT, Gone.WITHDRAWN):
            return False
        is_recent = self._now_us - gone.settled_us < _REWRITE_US
        return name in self._names or (is_recent and dirname(name) in self._folders)


def ranges_from_proto(messages: Iterable[catalog_pb2.GoneRange]) -> Ranges:
    """Converts protobuf messages to ranges."""
    return tuple(
        GoneRange(one.partition, one.begin, one.end, Gone(one.state), one.since_us, one.settled_us)
        for one in messages
    )


def ranges_to_proto(ranges: Iterable[GoneRange]) -> list[catalog_pb2.GoneRange]:
    """Converts ranges to protobuf messages."""
    return [catalog_pb2.GoneRange(**one._asdict()) for one in ranges]


def range_at(ranges: Sequence[GoneRange], partition: int, offset: int) -> GoneRange | None:
    """The one of some sorted ranges that has an offset."""
    count = bisect_right(ranges, (partition, offset), key=lambda one: one[:2])
    found = ranges[count - 1] if count else None
    return found if found and found.partition == partition and offset < found.end else None


def overlay(ranges: Sequence[GoneRange], newer: Iterable[GoneRange]) -> Ranges:
    """Replaces the parts of sorted ranges that ``newer`` covers, and joins equal neighbours."""
    layers = sorted(newer), ranges
    bounds = sorted({(one.partition, at) for layer in layers for one in layer for at in one[1:3]})
    result: list[GoneRange] = []
    for (partition, begin), (_, end) in pairwise(bounds):
        covering = (range_at(layer, partition, begin) for layer in layers)
        if (top := next(filter(None, covering), None)) is None:
            continue
        last = result[-1] if result else None
        if last and (last.partition, last.end, *last[3:]) == (partition, begin, *top[3:]):
            result[-1] = last._replace(end=end)
        else:
            result.append(top._replace(begin=begin, end=end))
    return tuple(result)


@dataclass(frozen=True, slots=True)
class Settlement:
    """A decision to delete rows; see ``FileSettlement`` in ``catalog.proto``."""

    at: PositionVector
    ranges: Ranges
    found_us: int

    @classmethod
    def from_proto(cls, message: catalog_pb2.FileSettlement) -> "Settlement":
        """Converts a protobuf message to a settlement."""
        at = PositionVector.from_proto(message.at)
        return cls(at, ranges_from_proto(message.ranges), message.found_us)

    def to_proto(self) -> catalog_pb2.FileSettlement:
        """The settlement as a protobuf message."""
        return catalog_pb2.FileSettlement(
            at=self.at.to_proto(), ranges=ranges_to_proto(self.ranges), found_us=self.found_us
        )


@dataclass(frozen=True, slots=True)
class FileChanges:
    """The state of one source. ``catalog.proto`` describes the fields."""

    removed: str = ""
    gone: Ranges = ()
    unread: Ranges = ()
    found_us: int = 0
    is_partial: bool = False
    round: int = 0
    held: PositionVector = field(default_factory=PositionVector, hash=False)
    refusal: str = ""
    is_awaited: bool = False
    settlement: Settlement | None = field(default=None, hash=False)
    opened_us: int = 0
    spans_us: tuple[int, ...] = ()
    ambiguity: str = ""
    unread_us: int = 0
    unmatched: bytes = field(default=b"", repr=False)

    @property
    def open_ranges(self) -> Ranges:
        """The ranges that await a settlement."""
        return tuple(one for one in self.gone if one.is_open)

    def last_settled_us(self, time_us: int) -> int:
        """The last time up to ``time_us`` at which no change was under way."""
        edges_us = (*self.spans_us, self.opened_us) if self.opened_us else self.spans_us
        count = bisect_right(edges_us, time_us)
        return edges_us[count - 1] - 1 if count % 2 else time_us

    @classmethod
    def from_proto(cls, message: catalog_pb2.FileChanges) -> "FileChanges":
        """Converts a protobuf message."""
        is_settling = message.HasField("settlement")
        return from_message(
            cls,
            message,
            gone=ranges_from_proto(message.gone),
            unread=ranges_from_proto(message.unread),
            held=PositionVector.from_proto(message.held),
            settlement=Settlement.from_proto(message.settlement) if is_settling else None,
            spans_us=tuple(message.spans_us),
        )

    def to_proto(self) -> catalog_pb2.FileChanges:
        """The state as a protobuf message."""
        return to_message(
            catalog_pb2.FileChanges,
            self,
            gone=ranges_to_proto(self.gone),
            unread=ranges_to_proto(self.unread),
            held=self.held.to_proto(),
            settlement=self.settlement and self.settlement.to_proto(),
        )


UNCHANGED: Final = FileChanges()
