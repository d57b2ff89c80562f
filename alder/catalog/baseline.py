"""What remains in the catalog of a collection that was migrated from earlier rules.

Its rows are not decoded again, because their records may be gone. So they stay where they are, and
as they are. A rebuild replaces them, and removes both marks of this module.
"""

from dataclasses import dataclass
from enum import IntEnum

from alder.catalog.proto_fields import from_message, to_message
from alder.v1 import upgrade_pb2


class KeyForm(IntEnum):
    """How keys are written and hashed, which decides the shard of each stored row."""

    NORMAL = upgrade_pb2.KEY_FORM_NORMAL
    """Equal values have one text, and are hashed in a normal form."""
    TEXT = upgrade_pb2.KEY_FORM_TEXT
    """Equal values have one text. A key is hashed as that text, and a shard key as its JSON."""
    VERBATIM = upgrade_pb2.KEY_FORM_VERBATIM
    """A key is the text that its record has, and is hashed as in ``TEXT``."""


@dataclass(frozen=True, slots=True)
class Baseline:
    """Says that a collection has rows that the log would not give again; see upgrade.proto.

    Each replica stores the positions up to which that is so.
    """

    rules: int
    faults: tuple[str, ...] = ()
    unrecoverable: str = ""
    rebuild_id: int = 0

    @classmethod
    def from_proto(cls, message: upgrade_pb2.Baseline) -> "Baseline":
        """Converts a protobuf message to a baseline."""
        return from_message(cls, message, faults=tuple(message.faults))

    def to_proto(self) -> upgrade_pb2.Baseline:
        """The baseline as a protobuf message."""
        return to_message(upgrade_pb2.Baseline, self)
