"""The types that all operators share: tools and result.

All operators give the same kind of result, so one can replace another, and tests compare them.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final

import pyarrow as pa

from alder.catalog.positions import PositionVector
from alder.v1 import leaf_pb2
from alder_common.engine.row_streams import RowStream, bounded_table
from alder_common.engine.spill_files import collect
from alder_common.fragments.fragment_answer import FixedRows
from leaf.engine.duckdb_pool import Cancellation, Engine
from leaf.kernels.aggregation import OmittedGroups, SealedGroups
from leaf.kernels.runner import Kernels
from leaf.query.prepared import PreparedFragments
from leaf.scan.threads import ScanThreads
from leaf.segment.page_cache import PageCache
from leaf.snapshot.partial_cache import PartialCache
from leaf.snapshot.view import ShardView

_RESULT_MEMORY_BYTES: Final = 32 << 20
"""A larger result goes to a file, because many results may be waiting to be sent."""


@dataclass(frozen=True, slots=True)
class FragmentTools:
    """The DuckDB pool, threads, caches and limits that all fragments of a leaf share.

    ``scan_bytes_max`` bounds the result of one fragment in memory, and ``result_bytes_max`` on
    disk; 0 allows no file. ``input_bytes_max`` bounds the tables that may come with a fragment.
    ``rollups`` caches how fragments are rewritten to read rollups.
    """

    engine: Engine
    kernels: Kernels
    partials: PartialCache
    scan_bytes_max: int
    input_bytes_max: int = 32 << 20
    threads: ScanThreads = field(default_factory=lambda: ScanThreads(2))
    prepared: PreparedFragments = field(default_factory=PreparedFragments)
    rollups: PageCache = field(default_factory=lambda: PageCache(16 << 20))
    result_bytes_max: int = 0

    def collect(self, schema: pa.Schema, batches: Iterable[pa.RecordBatch]) -> pa.Table:
        """Makes a table of a fragment's result. Raises AlderError(LIMIT) if it is too large."""
        if not (self.result_bytes_max and self.engine.directory):
            return bounded_table(schema, batches, self.scan_bytes_max)
        memory_bytes = min(self.scan_bytes_max, _RESULT_MEMORY_BYTES)
        return collect(schema, batches, memory_bytes, self.result_bytes_max, self.engine.directory)

    def limited_to(self, memory_bytes: int) -> FragmentTools:
        """The tools for a fragment under a memory quota; 0 is no quota.

        The kernels keep their own limits, because they fill caches that all users share. A quota
        also limits the result, which therefore never goes to disk.
        """
        if not memory_bytes:
            return self
        engine = self.engine.limited_to(memory_bytes)
        scan_bytes_max = min(self.scan_bytes_max, memory_bytes)
        return replace(self, engine=engine, scan_bytes_max=scan_bytes_max, result_bytes_max=0)

    def close(self) -> None:
        """Ends the threads and closes the DuckDB connections. No fragment may be running."""
        self.threads.close()
        self.engine.close()


@dataclass(slots=True)
class FragmentResult:
    """A fragment's result, with each shard's statistics and a bound for omitted groups.

    ``sealed_groups``: which rows are groups of sealed segments, if the caller asked for them
    separately. ``joined`` is how the shards of joined rows were read.

    If the rows are handed over, ``projection`` makes the columns of the fragment of them, and
    ``fixed`` names those that never change, so that the caller can keep them. They may come as a
    ``stream`` instead of the table; ``final_scans`` then gives the statistics after it was read.
    ``build`` fills the kernels' caches for the next such fragment; it should run in the background.
    ``stepped`` is the result of its local step, if that has
    run; ``table`` then has only the rows that the step has not read. If there is an ``owner``,
    nobody will ask for the same result once that is gone. ``lookup`` has made the result, and can
    do so for other values (:mod:`leaf.query.lookup`). If that ``is_large``, the operators should
    run the fragment when it is repeated.
    """

    table: pa.Table
    scans: tuple[leaf_pb2.ShardScan, ...] = ()
    omitted: OmittedGroups | None = None
    projection: str = ""
    joined: tuple[leaf_pb2.ShardScan, ...] = ()
    sealed_groups: SealedGroups | None = None
    fixed: tuple[FixedRows, ...] = ()
    stream: RowStream | None = None
    build: Callable[[Cancellation], None] | None = None
    final_scans: Callable[[], tuple[leaf_pb2.ShardScan, ...]] | None = None
    stepped: pa.Table | None = None
    owner: object = None
    lookup: Any = None
    is_large: bool = False


@dataclass(frozen=True, slots=True)
class JoinedCollection:
    """Rows of another collection, which a fragment reads as one more table."""

    message: leaf_pb2.JoinedRows
    views: Mapping[int, ShardView]
    cut: PositionVector | None
    keyed: bool
