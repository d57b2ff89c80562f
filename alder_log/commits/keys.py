"""The keys of the entries that commits have in the log's store, beside their blocks."""

from typing import Final

PREFIX: Final = b"commit/"
ALL: Final = PREFIX + b"all/"
"""Followed by a topic id and a commit's end time. The value is a ``LogCommit``."""
SHARED: Final = PREFIX + b"shared/"
"""Repeats the entries of the commits that have records in several topics."""
UNFINISHED: Final = PREFIX + b"unfinished/"
"""Followed by a commit's first time. The value is an ``UnfinishedCommit``."""
ABORTED: Final = PREFIX + b"aborted/"
"""Keeps such an entry once its blocks are deleted, because a repair may find them in old files."""
INTENT: Final = PREFIX + b"intent"
"""The changes of the catalog that are decided, but may not be applied yet."""
IN_KAFKA_MAX: Final = 10_000
"""A log in Kafka keeps its entries in memory, and so only those of each topic's newest commits."""
NEVER_US: Final = (1 << 63) - 1


def timed_key(prefix: bytes, time_us: int) -> bytes:
    """A key that sorts by its time among those with the same prefix."""
    return prefix + max(time_us, 0).to_bytes(8)
