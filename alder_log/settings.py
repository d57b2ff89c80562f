"""The limits of the embedded log. They bound memory use and the size of gRPC messages."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class LogSettings:
    """The log's settings. A record's size is its value plus key; a message's, its Arrow stream."""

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
    """The log rejects appends while its disk has less free space than this."""
    retry_s: float = 1.0
    """The interval between checks of free disk space, and between reopens after a failed write."""
