"""The counters and gauges that tiers keep, declared once. Histograms are in `latency.py`.

A `Shared` metric is counted as things happen, like the histograms. Any other costs nothing until
Prometheus asks. Label values are from fixed lists or from the catalog, so their number is bounded.
"""

from collections.abc import Iterable
from itertools import product
from typing import Final, NamedTuple

from alder.errors import Reason
from alder.runtime.latency import LATENCIES, PROCESSES_MAX, shared_cells

DECLARED: Final[list["Metric"]] = []


class Sample(NamedTuple):
    """The present value of one series."""

    metric: "Metric"
    labels: tuple[str, ...]
    value: float


class Metric:
    """A counter if its name ends in ``_total``, else a gauge."""

    def __init__(self, name: str, meaning: str, *labels: str) -> None:
        self.name = name
        self.meaning = meaning
        self.labels = labels
        self.is_counter = name.endswith("_total")
        DECLARED.append(self)

    def of(self, value: float, *labels: str) -> Sample:
        """A sample; those with equal labels are added up."""
        return Sample(self, labels, value)


class Shared(Metric):
    """Has a cell for each series and each process of the server."""

    def __init__(self, name: str, meaning: str, labels: dict[str, Iterable[str]]) -> None:
        super().__init__(name, meaning, *labels)
        series = product(*labels.values())
        self._firsts = {values: number * PROCESSES_MAX for number, values in enumerate(series)}
        self._cells = shared_cells(len(self._firsts) * PROCESSES_MAX)

    def add(self, amount: float, *labels: str) -> None:
        """Adds to the part of this process."""
        self._cells[self._firsts[labels] + LATENCIES.process] += amount

    def set(self, value: float, *labels: str) -> None:
        """Sets the part of this process."""
        self._cells[self._firsts[labels] + LATENCIES.process] = value

    def totals(self) -> list[Sample]:
        """Of all processes, with the zeros: Prometheus sees no rise in a series' first sample."""
        return [
            self.of(sum(self._cells[first : first + PROCESSES_MAX]), *labels)
            for labels, first in self._firsts.items()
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
ACTIVE_QUERIES: Final = Shared("alder_active_queries", "Statements that wait, run or send.", {})
SLOW_QUERIES: Final = Shared("alder_slow_queries_total", "Entries of the slow-query log.", {})
PARTIAL_ANSWERS: Final = Shared("alder_partial_answers_total", "Answers that lack shards.", {})
HEDGES: Final = Shared("alder_hedged_requests_total", "Late calls also sent to other replicas.", {})
HEDGES_WON: Final = Shared("alder_hedges_won_total", "Those that these answered first.", {})
AUTH_REFUSALS: Final = Shared(
    "alder_auth_refusals_total",
    "Logins and calls that were refused.",
    {"reason": (Reason.UNAUTHENTICATED, Reason.FORBIDDEN)},
)

APPENDED_RECORDS: Final = Shared("alder_appended_records_total", "Records written to the log.", {})
APPENDED_BYTES: Final = Shared("alder_appended_bytes_total", "Their size, not compressed.", {})
APPEND_ERRORS: Final = Shared(
    "alder_append_errors_total", "Appends that the log refused or failed.", {"reason": Reason}
)
LOG_WRITABLE: Final = Metric("alder_log_writable", "0 while appends are refused.", "collection")
LOG_RECORDS: Final = Metric("alder_log_records", "Records that the log keeps.", "collection")
LOG_BYTES: Final = Metric("alder_log_disk_bytes", "Files of the embedded log.")

ROWS: Final = Metric("alder_leaf_rows", "Stored rows, dead ones too.", "collection")
SEGMENTS: Final = Metric("alder_leaf_segments", "Sealed segments.", "collection")
TAIL_BYTES: Final = Metric("alder_leaf_tail_bytes", "Rows that are not sealed.", "collection")
STORED_BYTES: Final = Metric("alder_leaf_disk_bytes", "Files of replicas.", "collection")
QUARANTINED: Final = Metric("alder_leaf_quarantined_records", "In quarantine.", "collection")

_CACHES: Final[dict[str, Iterable[str]]] = {
    "cache": ("pages", "codes", "dictionaries", "partials", "stored partials")
}
CACHE_BYTES: Final = Shared("alder_cache_bytes", "What a cache holds.", _CACHES)
CACHE_LIMIT: Final = Shared("alder_cache_limit_bytes", "What it may hold.", _CACHES)
CACHE_HITS: Final = Shared("alder_cache_hits_total", "Entries that were found.", _CACHES)
CACHE_MISSES: Final = Shared("alder_cache_misses_total", "Entries that were not.", _CACHES)
CACHE_EVICTIONS: Final = Shared("alder_cache_evictions_total", "Entries that made room.", _CACHES)

REVISION: Final = Metric("alder_catalog_revision", "Grows with each change of the catalog.")
SHARDS: Final = Metric("alder_catalog_shards", "Shards of a collection.", "collection")
JOBS: Final = Metric("alder_catalog_jobs", "Jobs that the catalog lists.", "state")
NODE_LIVE: Final = Metric("alder_node_live", "1 while a node's lease holds.", "node_id", "role")
PROBLEM: Final = Metric("alder_problem", "1 for what is wrong.", "collection", "part", "state")

BUILD: Final = Metric("alder_build_info", "Always 1.", "node_id", "version")
DISK_FREE: Final = Metric("alder_disk_free_bytes", "Room on a disk with data.", "path")
DISK_SIZE: Final = Metric("alder_disk_size_bytes", "Its used and free room.", "path")
MEMORY_LIMIT: Final = Metric("alder_memory_limit_bytes", "Memory of the machine or container.")
MEMORY_AVAILABLE: Final = Metric("alder_memory_available_bytes", "What is left of it.")
PROCESS_MEMORY: Final = Metric("alder_process_memory_bytes", "Resident memory.", "process")
PROCESS_CPU: Final = Metric("alder_process_cpu_seconds_total", "User and system time.", "process")
OPEN_FILES: Final = Metric("alder_process_open_files", "Open files and sockets.", "process")
OPEN_FILES_LIMIT: Final = Metric("alder_open_files_limit", "How many a process may have.")
CERTIFICATE_EXPIRY: Final = Metric(
    "alder_certificate_expiry_timestamp_seconds", "When a file of TLS stops being valid.", "path"
)
