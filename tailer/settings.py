"""Limits and delays of a tailer."""

from dataclasses import dataclass, field
from typing import Final

from alder.common_errors import invalid
from tailer.decode import DecodeLimits

RANGES_MAX: Final = 2
"""How many batches a partition reader holds at once: one being pushed, and one read ahead."""
LOG_READ_BYTES_MIN: Final = 64 << 10
"""The minimum read size. Below it, the fixed cost of decoding outweighs the memory saved."""
LOST_RECORDS: Final = ("stop", "quarantine")


@dataclass(frozen=True, slots=True)
class KafkaSettings:
    """How Kafka topics are read."""

    config_file: str | None = None
    """TOML file with the TLS and SASL properties of brokers and schema registries."""
    lost_records: str = "stop"
    """The action when retention removed unread records: ``stop`` or ``quarantine``.

    It applies to Kafka sources and to the log.
    """
    timeout_s: float = 10.0
    """The timeout for metadata requests to the brokers."""

    def __post_init__(self) -> None:
        if self.lost_records not in LOST_RECORDS:
            raise invalid(
                f"kafka.lost_records must be stop or quarantine, not {self.lost_records!r}"
            )


@dataclass(frozen=True, slots=True)
class TailerSettings:
    """Tailer settings. The defaults suit events of a few hundred bytes and a local network."""

    decode: DecodeLimits = field(default_factory=DecodeLimits)
    """Limits of a document and of a collection's fields."""
    batch_size_bytes_max: int = 8 << 20
    """The maximum size of the raw records in one read. A larger record is read alone."""
    read_ahead_bytes_max: int = 64 << 20
    """The maximum size of buffered raw records, shared equally by all busy log partitions."""
    batch_rows_max: int = 50_000
    """The most records in one push."""
    push_size_bytes_max: int = 32 << 20
    """A push whose Arrow data exceeds this size is split. One message may be twice this size."""
    quarantine_prefix_bytes_max: int = 64 << 10
    """How much of an oversized record is kept in quarantine."""
    read_wait_ms: int = 1_000
    """How long one read waits for a record to come."""
    push_timeout_s: float = 30.0
    """How long a push may take before it counts as failed."""
    slow_leaf_s: float = 5.0
    """How long a leaf may be unresponsive before the other leaves continue without it.

    The slow leaf then gets a separate reader, which decodes every record a second time. So this
    value should be longer than the time that a push may wait while the leaf seals a segment.
    """
    advance_interval_s: float = 0.02
    """The shortest interval between two messages that advance a leaf's shards without new rows."""
    ask_timeout_s: float = 5.0
    """The timeout for requesting positions from a leaf."""
    retry_delay_s: float = 0.02
    """The delay after the first failure. It doubles with each consecutive failure."""
    retry_delay_s_max: float = 1.0
    """The longest delay between two retries."""
    audit_interval_s: float = 1.0
    """How often the leaves' positions in idle partitions are polled, to detect lost rows."""
    look_interval_s: float = 1.0
    """How often the end offsets of partitions are polled, to compute the lag."""
    discovery_interval_s: float = 2.0
    """How often a glob is listed for new files."""
    discovery_settle_s: float = 0.2
    """How long a new file's size and modification time must stay the same before it is read."""
    discovery_interval_s_max: float = 60.0
    """The longest delay after failed listings. The delay doubles with each failure."""
    files_listed_max: int = 1_000_000
    """The most names that one listing examines, whether they match the glob or not."""
    files_per_source_max: int = 250_000
    """The most files per source. Further files are not read, and an error is reported."""
    kafka: KafkaSettings = field(default_factory=KafkaSettings)
    """How Kafka topics are read."""
    worker_threads: int = 2
    """The number of threads that decode records and read files, and of processes that transform."""
    transform_replay_factor: int = 4
    """Multiplies a transformation's limits on time and memory for a record that passed before."""

    def __post_init__(self) -> None:
        if self.transform_replay_factor < 1:
            raise invalid(
                f"transform_replay_factor must be at least 1, not {self.transform_replay_factor}"
            )

    def log_read_bytes(self, partitions: int) -> int:
        """Returns the size in bytes of one read from the log.

        ``partitions`` is the number of busy partitions, which share the read-ahead memory.
        """
        share = self.read_ahead_bytes_max // (RANGES_MAX * max(1, partitions))
        # Each batch is copied several times on its way, and full ones would be no faster.
        most = self.batch_size_bytes_max if partitions <= 1 else -(-self.batch_size_bytes_max // 2)
        return min(most, max(share, LOG_READ_BYTES_MIN))

    def listing_delay_s(self, failures: int) -> float:
        """The delay after ``failures`` (at least 1) consecutive failed listings."""
        delay_s = self.discovery_interval_s * 2.0 ** min(failures - 1, 30)
        return min(delay_s, self.discovery_interval_s_max)

    def delay_s(self, failures: int) -> float:
        """The retry delay after ``failures`` (at least 1) consecutive failures."""
        return min(self.retry_delay_s * 2.0 ** min(failures - 1, 30), self.retry_delay_s_max)
