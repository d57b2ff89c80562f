"""Named snapshots, which keep one cut of some collections and the versions of their views.

The catalog has no entry for a snapshot as a whole. Each of its collections has a :class:`Pin`, and
each of its views a version number, so these travel with them into backups and to the leaves.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final

from alder.catalog.positions import PositionVector
from alder.catalog.proto_fields import from_message, to_message
from alder.v1 import catalog_pb2

PINS_MAX: Final = 256
"""The most snapshots of one collection."""


@dataclass(frozen=True, slots=True)
class Pin:
    """The cut ``at`` of a collection in a snapshot. Times are in microseconds since 1970.

    Leaves forget the clock records of old cuts, so it has what they said there: ``oldest_us`` is
    the oldest event time that had not expired, and ``clock_us`` the collection's clock. With
    ``columns``, later fields and types don't change a result.
    """

    snapshot: str
    created_us: int
    at: PositionVector = field(default_factory=PositionVector, hash=False)
    oldest_us: int = 0
    clock_us: int = 0
    retain_us: int = 0
    columns: bytes = field(default=b"", repr=False)

    @classmethod
    def from_proto(cls, message: catalog_pb2.Pin) -> "Pin":
        """Converts a protobuf message."""
        return from_message(cls, message, at=PositionVector.from_proto(message.at))

    def to_proto(self) -> catalog_pb2.Pin:
        """The pin as a protobuf message."""
        return to_message(catalog_pb2.Pin, self, at=self.at.to_proto())


def pin_named(pins: Iterable[Pin], snapshot: str) -> Pin | None:
    """The pin of the snapshot with this name, if there is one."""
    return next((pin for pin in pins if pin.snapshot == snapshot), None)
