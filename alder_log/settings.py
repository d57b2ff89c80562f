"""The limits of the embedded log. Each bounds memory, or keeps a message within what gRPC takes."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class LogSettings:
    """Sizes are in bytes: of a record, its value and key; of a message, its Arrow stream."""

    record_bytes_max: int = 16 << 20
    message_bytes_max: int = 40 << 20
    block_bytes_max: int = 4 << 20
    """A longer message is stored as several blocks, so that a read decodes few unneeded records."""
    group_bytes_max: int = 8 << 20
    """How much one fsync may cover. This limits how long later records wait for it."""
    call_bytes_max: int = 8 << 20
    """How much of one append call may wait for the disk before its next message is read."""
    pending_bytes_max: int = 64 << 20
    """How much of all append calls together may wait for the disk."""
    partitions_max: int = 1024
    disk_free_bytes_min: int = 64 << 20
    """With less room on its disk the log takes no records."""
    retry_s: float = 1.0
    """Time between two looks at the disk's room, and two tries to go on after a failed write."""
