"""Serves repeated fragments on the event loop, for as long as their shards don't change.

Many viewers of a dashboard send the same fragments. Even if all partials are cached, it takes
longer to hand such a fragment to a thread and merge them than to do the rest of the query.

A result is kept only if it was made of cached partials alone. So it is as deterministic as they
are, and its scan statistics also hold for a repetition.

The same goes for a small table that is handed over whole, such as a dimension of a join. That is
the fragment's input, so it is cached with partials off too.
"""

from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass, replace
from operator import attrgetter
from typing import Any

import pyarrow as pa

from alder.conversion.arrow_ipc import SMALL_BYTES
from alder.v1 import leaf_pb2
from alder_common.lru import LruCache
from alder_common.telemetry.metrics import Cache, count_lookup
from leaf.query.model import FragmentResult
from leaf.segment.page_cache import ENTRY_BYTES
from leaf.snapshot.partial_cache import PartialCache
from leaf.snapshot.view import ShardView


@dataclass(frozen=True, slots=True)
class _Entry:
    rows_read: tuple[object, ...]
    result: FragmentResult


class CachedResult:
    """The cache entry of one request. The result for newer rows replaces that for older ones."""

    def __init__(
        self, cache: PartialCache, request: leaf_pb2.FragmentRequest, views: Iterable[ShardView]
    ) -> None:
        self._cache = cache
        is_cached = request.fragment.HasField("aggregation") and not request.no_memoised_partials
        self._key = _key(request) if is_cached else b""
        self._rows_read = _rows_read(request, views) if self._key else ()

    def get(self) -> FragmentResult | None:
        """The result of the same request over the same snapshots, if it is cached."""
        if not self._key:
            return None
        entry = self._cache.peek(self._key)
        if not isinstance(entry, _Entry) or entry.rows_read != self._rows_read:
            count_lookup(Cache.RESULTS, False)
            return None
        count_lookup(Cache.RESULTS, True)
        self._cache.get(self._key)  # Counts the hit, and postpones the eviction.
        return entry.result

    def offer(self, result: FragmentResult) -> None:
        """Caches the request's result if it qualifies."""
        if not self._key or not all(map(_is_from_partials, result.scans)):
            return
        size_bytes = result.table.get_total_buffer_size()
        if result.stepped is not None:
            size_bytes += result.stepped.get_total_buffer_size()
        if size_bytes <= SMALL_BYTES:
            # The callback would keep the snapshots, and so their files, alive.
            entry = _Entry(self._rows_read, replace(result, final_scans=None, owner=None))
            self._cache.put(self._key, entry, size_bytes + len(self._key), owner=result.owner)


class CachedTables:
    """The tables that were handed over whole. All requests for a column share one entry for it."""

    def __init__(self, bytes_max: int) -> None:
        self._cache: LruCache[Hashable, Any] = LruCache(bytes_max, Cache.SMALL_TABLES)

    def get(
        self, request: leaf_pb2.FragmentRequest, views: Iterable[ShardView]
    ) -> FragmentResult | None:
        """The table for the same request over the same snapshots, if it is cached."""
        if not self._cache.size:
            return None
        entry: _Entry | None = self._cache.get(_key(request))
        if entry is None or entry.rows_read != _rows_read(request, views):
            return None
        columns = self._cache.get_all(_column_keys(entry.result))
        if any(column is None for column in columns):
            return None
        table = pa.Table.from_arrays(columns, schema=entry.result.table.schema)
        return replace(entry.result, table=table)

    def offer(
        self, request: leaf_pb2.FragmentRequest, views: Sequence[ShardView], result: FragmentResult
    ) -> None:
        """Caches a result if it consists of whole segments and chunks of live tails."""
        table = result.table
        if not result.fixed or sum(one.rows for one in result.fixed) < len(table):
            return
        # With pages read, the scan statistics would not hold for a repetition.
        if not any(scan.pages_read for scan in result.scans) and (key := _key(request)):
            for name, column in zip(_column_keys(result), table.columns, strict=True):
                size_bytes = ENTRY_BYTES + column.get_total_buffer_size()
                self._cache.put(name, column, size_bytes, owner=views[0])
            empty = pa.Table.from_batches([], table.schema)
            entry = _Entry(
                _rows_read(request, views), replace(result, table=empty, final_scans=None)
            )
            self._cache.put(key, entry, ENTRY_BYTES + 2 * len(key), owner=views[0])


def _column_keys(result: FragmentResult) -> list[Hashable]:
    rows = tuple(one.name for one in result.fixed)
    return [(rows, column) for column in result.fixed[0].columns]


def _rows_read(request: leaf_pb2.FragmentRequest, views: Iterable[ShardView]) -> tuple[object, ...]:
    # A cut is not enough: a redrive adds rows at positions that the shard has already passed.
    return request.at.SerializeToString(), *map(attrgetter("number"), views)


def _key(request: leaf_pb2.FragmentRequest) -> bytes:
    """Identifies a request, apart from its cut and its sender. Empty if it is never cached."""
    fragment = request.fragment
    if fragment.inputs or fragment.key_filters or request.groups.keys:
        return b""
    shared = leaf_pb2.FragmentRequest()
    shared.CopyFrom(request)
    shared.ClearField("at")
    shared.ClearField("shape_id")
    shared.query_id = shared.traceparent = shared.user = ""
    return shared.SerializeToString()


def _is_from_partials(scan: leaf_pb2.ShardScan) -> bool:
    has_read = scan.rows_scanned or scan.pages_read or scan.partials_misses
    engines = leaf_pb2.FRAGMENT_ENGINE_KERNELS, leaf_pb2.FRAGMENT_ENGINE_STORED
    return scan.engine in engines and not (has_read or scan.partials_stored)
