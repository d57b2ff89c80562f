"""What the catalog knows about views whose totals outlive their rows.

Such a view has a collection of its own, in which each document is a partial group. Its result is
the merge of those groups and of the rows that are not in them yet
(:mod:`alder_common.records.folds`).
"""

from dataclasses import dataclass, field
from typing import Final

from alder.catalog.positions import PositionVector
from alder.catalog.proto_fields import from_message, to_message
from alder.v1 import catalog_pb2

TOTALS_SUFFIX: Final = "_totals"
"""Follows the name of a view in that of its collection."""
TIME_FIELD: Final = "last_event_time"
"""The newest event time of the rows in a partial group, by which the group expires."""


@dataclass(frozen=True, slots=True)
class Totals:
    """Where a view keeps its groups.

    ``source`` is the collection that it reads, and ``collection`` that of the groups, whose
    retention is the view's. The view's version ``version`` decides what a group has.
    """

    source: str
    collection: str
    version: int

    @classmethod
    def from_proto(cls, message: catalog_pb2.Totals) -> "Totals":
        """Converts a protobuf message."""
        return from_message(cls, message)

    def to_proto(self) -> catalog_pb2.Totals:
        """The totals as a protobuf message."""
        return to_message(catalog_pb2.Totals, self)


@dataclass(frozen=True, slots=True)
class KeptRows:
    """Says that the rows of a collection stay until they are folded into totals.

    That holds since the time ``since_us``, when its cut was ``at``. The rows that had expired by
    then are not counted: those in that cut with an event time before ``oldest_us``.
    """

    since_us: int
    at: PositionVector = field(hash=False)
    oldest_us: int

    @classmethod
    def from_proto(cls, message: catalog_pb2.KeptRows) -> "KeptRows":
        """Converts a protobuf message."""
        return from_message(cls, message, at=PositionVector.from_proto(message.at))

    def to_proto(self) -> catalog_pb2.KeptRows:
        """The value as a protobuf message."""
        return to_message(catalog_pb2.KeptRows, self, at=self.at.to_proto())
