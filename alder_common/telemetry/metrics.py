"""Declares all counters and gauges of the tiers. Histograms are in `latency.py`.

A `Shared` metric is updated as events happen, like the histograms. All other metrics are computed
only when Prometheus scrapes. Label values come from fixed lists or from the catalog, so their
number is bounded.
"""

from collections.abc import Iterable
from enum import StrEnum
from itertools import product
from typing import Final, NamedTuple

from alder.errors import Reason
from alder_common.telemetry.latency import LATENCIES, PROCESSES_MAX, shared_cells

DECLARED: Final[list[Metric]] = []


class Sample(NamedTuple):
    """The present value of one series."""

    metric: Metric
    labels: tuple[str, ...]
    value: float


class Metric:
    """A Prometheus metric: a counter if its name ends in ``_total``, otherwise a gauge."""

    def __init__(self, name: str, meaning: str, *labels: str) -> None:
        self.name = name
        self.meaning = meaning
        self.labels = labels
        self.is_counter = name.endswith("_total")
        DECLARED.append(self)

    def of(self, value: float, *labels: str) -> Sample:
        """Creates a sample of this metric. Samples with equal labels are summed."""
        return Sample(self, labels, value)


class Shared(Metric):
    """A metric in shared memory. Each server process has its own value for each series."""

    def __init__(self, name: str, meaning: str, labels: dict[str, Iterable[str]]) -> None:
        super().__init__(name, meaning, *labels)
        series = product(*labels.values())
        self.firsts = {values: number * PROCESSES_MAX for number, values in enumerate(series)}
        self.cells = shared_cells(len(self.firsts) * PROCESSES_MAX)
        """Each series has a cell for each process, from its position in ``firsts``."""

    def add(self, amount: float, *labels: str) -> None:
        """Increases the value of a series for this process.

        Prometheus gets the sum over all processes.
        """
        self.cells[self.firsts[labels] + LATENCIES.process] += amount

    def set(self, value: float, *labels: str) -> None:
        """Sets the value of a series for this process.

        Prometheus gets the sum over all processes.
        """
        self.cells[self.firsts[labels] + LATENCIES.process] = value

    def totals(self) -> list[Sample]:
        """The value of each series, summed over all processes.

        Series that are still zero are included. Prometheus does not count the first sample of a
        series as an increase, so it would otherwise miss the first events.
        """
        return [
            self.of(sum(self.cells[first : first + PROCESSES_MAX]), *labels)
            for labels, first in self.firsts.items()
        ]


QUERIES: Final = Shared(
    "alder_queries_total",
    "Statements that have ended.",
    {
        "outcome": ("answered", "invalid", "cancelled", "refused", "timeout", "failed"),
        "class": ("partials", "rows", "gather", "none"),
    },
)
QUERY_ERRORS: Final = Shared(
    "alder_query_errors_total", "Statements that ended with an error.", {"reason": Reason}
)
ACTIVE_QUERIES: Final = Shared(
    "alder_active_queries", "Statements that are queued, running or sending results.", {}
)
SLOW_QUERIES: Final = Shared("alder_slow_queries_total", "Entries of the slow-query log.", {})
PARTIAL_ANSWERS: Final = Shared(
    "alder_partial_answers_total", "Query results with missing shards.", {}
)
HEDGES: Final = Shared(
    "alder_hedged_requests_total", "Slow calls that were also sent to another replica.", {}
)
HEDGES_WON: Final = Shared(
    "alder_hedges_won_total", "Hedged calls that the other replica answered first.", {}
)
AUTH_REFUSALS: Final = Shared(
    "alder_auth_refusals_total",
    "Logins and calls that were refused.",
    {"reason": (Reason.UNAUTHENTICATED, Reason.FORBIDDEN)},
)

APPENDED_RECORDS: Final = Shared("alder_appended_records_total", "Records written to the log.", {})
APPENDED_BYTES: Final = Shared(
    "alder_appended_bytes_total", "Uncompressed size of the records written to the log.", {}
)
APPEND_ERRORS: Final = Shared(
    "alder_append_errors_total", "Appends that the log refused or failed.", {"reason": Reason}
)
LOG_WRITABLE: Final = Metric("alder_log_writable", "0 while appends are refused.", "collection")
LOG_RECORDS: Final = Metric("alder_log_records", "Records that the log keeps.", "collection")
LOG_BYTES: Final = Metric("alder_log_disk_bytes", "Size of the embedded log's files.")

ROWS: Final = Metric(
    "alder_leaf_rows", "Stored rows, including deleted and replaced ones.", "collection"
)
SEGMENTS: Final = Metric("alder_leaf_segments", "Sealed segments.", "collection")
TAIL_BYTES: Final = Metric(
    "alder_leaf_tail_bytes", "Size of the rows that are not sealed yet.", "collection"
)
STORED_BYTES: Final = Metric("alder_leaf_disk_bytes", "Size of the replicas' files.", "collection")
STORAGE_BYTES: Final = Metric("alder_storage_bytes", "Size of the segments in object storage.")
STORAGE_UNSAVED: Final = Metric(
    "alder_storage_unsaved_seconds", "Object storage has everything that is older than this."
)
STORAGE_DISK_BYTES: Final = Metric(
    "alder_storage_disk_bytes", "Size of the replicas and the disk cache."
)
STORAGE_DISK_LIMIT: Final = Metric("alder_storage_disk_limit_bytes", "The limit for that size.")
STORAGE_REQUESTS: Final = Metric("alder_storage_requests_total", "Requests for byte ranges.")
STORAGE_FETCHED: Final = Metric("alder_storage_fetched_bytes_total", "Bytes that they returned.")
STORAGE_FAILURES: Final = Metric("alder_storage_failures_total", "Such requests that failed.")
STORAGE_HITS: Final = Metric("alder_storage_hits_total", "Blocks found in the disk cache.")
STORAGE_MISSES: Final = Metric("alder_storage_misses_total", "Blocks not found there.")
QUARANTINED: Final = Metric(
    "alder_leaf_quarantined_records", "Records in quarantine.", "collection"
)


class Cache(StrEnum):
    """The values of the label ``cache``. docs/internals/caches.md describes each cache."""

    STATEMENTS = "statements"
    EXPANDED_STATEMENTS = "expanded statements"
    SIMILAR_STATEMENTS = "similar statements"
    PLANS = "plans"
    COLUMN_NAMES = "column names"
    CUTS = "cuts"
    INSERTS = "inserts"
    TAILER_LIMITS = "tailer limits"
    INSERT_SCHEMAS = "insert schemas"
    LEAF_SCHEMAS = "leaf schemas"
    KNOWN_SPELLINGS = "known spellings"
    ESTIMATES = "estimates"
    DISTINCT_VALUES = "distinct values"
    TABLE_COPIES = "table copies"
    CONSTANT_RESULTS = "constant results"
    PAGES = "pages"
    DEAD_ROWS = "dead rows"
    JOINED_TABLES = "joined tables"
    VISIBLE_ROWS = "visible rows"
    SUMMARIES = "summaries"
    FRAGMENTS = "fragments"
    LOOKUPS = "lookups"
    KERNEL_PLANS = "kernel plans"
    CODES = "codes"
    DICTIONARIES = "dictionaries"
    PARTIALS = "partials"
    STORED_PARTIALS = "stored partials"
    RESULTS = "results"
    SMALL_TABLES = "small tables"
    SPELLINGS = "spellings"
    TAIL_LISTS = "tail lists"
    RELATIONS = "relations"
    PREPARED_STATEMENTS = "prepared statements"
    COMPILED_SELECTS = "compiled selects"
    LOG_BLOCKS = "log blocks"
    LOG_OBJECTS = "log objects"
    BATCHES = "batches"
    CATALOG_QUERIES = "catalog queries"
    JWTS = "jwts"


_CACHES: Final[dict[str, Iterable[str]]] = {"cache": Cache}
_SIZED_CACHES: Final[dict[str, Iterable[str]]] = {
    "cache": (Cache.PAGES, Cache.CODES, Cache.DICTIONARIES, Cache.PARTIALS, Cache.STORED_PARTIALS)
}
CACHE_BYTES: Final = Shared("alder_cache_bytes", "Size of a cache.", _SIZED_CACHES)
CACHE_LIMIT: Final = Shared("alder_cache_limit_bytes", "Size limit of a cache.", _SIZED_CACHES)
CACHE_HITS: Final = Shared("alder_cache_hits_total", "Cache lookups that found an entry.", _CACHES)
CACHE_MISSES: Final = Shared(
    "alder_cache_misses_total", "Cache lookups that found no entry.", _CACHES
)
CACHE_EVICTIONS: Final = Shared(
    "alder_cache_evictions_total", "Cache entries evicted to free space.", _CACHES
)


def count_lookup(cache: Cache, is_hit: bool) -> None:
    """Counts a lookup in a cache whose entries must be checked before they are used."""
    (CACHE_HITS if is_hit else CACHE_MISSES).add(1, cache)


REVISION: Final = Metric("alder_catalog_revision", "Grows with each change of the catalog.")
SHARDS: Final = Metric("alder_catalog_shards", "Shards of a collection.", "collection")
JOBS: Final = Metric("alder_catalog_jobs", "Jobs that the catalog lists.", "state")
ALERTS: Final = Metric("alder_alerts", "Alerts, by their state in SHOW ALERTS.", "state")
SINKS: Final = Metric("alder_sinks", "Sinks, by their state in SHOW SINKS.", "state")
NOTIFICATIONS: Final = Metric(
    "alder_alert_pending_notifications", "Notifications that have not been delivered."
)
ERASURES: Final = Metric("alder_erasures_running", "Erasures that have not finished.", "collection")
BACKUP_TIME: Final = Metric(
    "alder_backup_timestamp_seconds", "When the last backup was complete, or 0.", "collection"
)
NODE_LIVE: Final = Metric("alder_node_live", "1 while a node's lease is valid.", "node_id", "role")
PROBLEM: Final = Metric(
    "alder_problem", "1 for each current problem.", "collection", "part", "state"
)
LOOP_FAILURES: Final = Shared(
    "alder_loop_failures_total", "Unexpected errors of background loops.", {}
)

BUILD: Final = Metric("alder_build_info", "Always 1.", "node_id", "version")
DISK_FREE: Final = Metric("alder_disk_free_bytes", "Free space on a data disk.", "path")
DISK_SIZE: Final = Metric("alder_disk_size_bytes", "Used plus free space of a data disk.", "path")
MEMORY_LIMIT: Final = Metric("alder_memory_limit_bytes", "Memory of the machine or container.")
MEMORY_AVAILABLE: Final = Metric(
    "alder_memory_available_bytes", "Available memory of the machine or container."
)
PROCESS_MEMORY: Final = Metric("alder_process_memory_bytes", "Resident memory.", "process")
PROCESS_CPU: Final = Metric("alder_process_cpu_seconds_total", "User and system time.", "process")
OPEN_FILES: Final = Metric("alder_process_open_files", "Open files and sockets.", "process")
OPEN_FILES_LIMIT: Final = Metric(
    "alder_open_files_limit", "Maximum number of open files per process."
)
CERTIFICATE_EXPIRY: Final = Metric(
    "alder_certificate_expiry_timestamp_seconds", "When a TLS certificate file expires.", "path"
)
