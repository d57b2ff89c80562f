"""The catalog's entry for one ERASE: a job while it runs, and then a receipt."""

from dataclasses import dataclass, field

from alder.catalog.positions import PositionVector
from alder.catalog.proto_fields import from_message, to_message
from alder.v1 import erasure_pb2


@dataclass(frozen=True, slots=True)
class Erasure:
    """An erasure, without any erased value. ``erasure.proto`` describes the fields."""

    number: int
    user: str
    started_us: int
    count: int
    records: bytes = field(repr=False)
    finished_us: int = 0
    log_ends: tuple[int, ...] = ()
    waits_for: str = ""
    remaining: tuple[str, ...] = ()
    key_hashes: bytes = field(default=b"", repr=False)
    document_hashes: bytes = field(default=b"", repr=False)
    searched: PositionVector = field(default_factory=PositionVector, hash=False)
    snapshots: tuple[str, ...] = ()

    @classmethod
    def from_proto(cls, message: erasure_pb2.Erasure) -> "Erasure":
        """Converts a protobuf message to an erasure."""
        return from_message(
            cls,
            message,
            log_ends=tuple(message.log_ends),
            remaining=tuple(message.remaining),
            snapshots=tuple(message.snapshots),
            searched=PositionVector.from_proto(message.searched),
        )

    def to_proto(self) -> erasure_pb2.Erasure:
        """The erasure as a protobuf message."""
        searched = self.searched.to_proto() if self.document_hashes else None
        return to_message(erasure_pb2.Erasure, self, searched=searched)
