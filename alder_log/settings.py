"""The limits of the embedded log. They bound memory use and the size of gRPC messages."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class LogSettings:
    """The log's settings.

    The size of a record is the size of its key plus its value. The size of an append message is the
    size of its Arrow stream.
    """

    record_bytes_max: int = 16 << 20
    message_bytes_max: int = 40 << 20
    block_bytes_max: int = 4 << 20
    """The target size of a block.

    A larger append message is split into several blocks, so that a read decodes few records that it
    does not need.
    """
    group_bytes_max: int = 8 << 20
    """The maximum size of one group commit. It bounds how long later appends wait for an fsync."""
    call_bytes_max: int = 8 << 20
    """The maximum number of unwritten bytes of one append call.

    At the limit, the log pauses reading that call's messages.
    """
    pending_bytes_max: int = 64 << 20
    """The maximum number of unwritten bytes of all append calls together."""
    commit_bytes_max: int = 16 << 30
    """The maximum size of one commit. Its records wait in a temporary file beside the log."""
    kafka_commit_bytes_max: int = 256 << 20
    """The same for a log in Kafka, where a commit is one transaction that is sent from memory."""
    commit_silence_s: float = 60.0
    """How long a commit's call may be without a message before its records are discarded."""
    partitions_max: int = 1024
    disk_free_bytes_min: int = 64 << 20
    """The log rejects appends while its disk has less free space than this."""
    retry_s: float = 1.0
    """The interval between checks of free disk space, and between tries to reopen the store."""
    trim_interval_s: float = 10.0
    """The shortest interval between two rounds of trimming a topic.

    A topic with a long retention is trimmed less often: 64 times per period, or every 5 minutes.
    """
