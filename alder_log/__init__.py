"""The log: a partitioned, append-only store of records, on RocksDB or in Kafka (``kafka/``).

Records are on disk before they are acknowledged. They are never rewritten, and their checksums are
verified before they are served.
"""

from alder_log.service import EmbeddedLog
from alder_log.settings import LogSettings

__all__ = ["EmbeddedLog", "LogSettings"]
