"""Caches the small results of aggregates for as long as their shards don't change.

Many viewers of a dashboard send the same fragments. Even if all partials are cached, it takes
longer to hand such a fragment to a thread and merge them than to do the rest of the query.

A result is kept only if it was made of cached partials alone. So it is as deterministic as they
are, and its scan statistics also hold for a repetition.
"""

from collections.abc import Iterable
from dataclasses import dataclass, replace

from alder.contract.arrow_ipc import SMALL_BYTES
from alder.v1 import leaf_pb2
from leaf.query.model import FragmentResult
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
        self._key = _key(request)
        # A cut is not enough: a redrive adds rows at positions that the shard has already passed.
        self._rows_read = (request.at.SerializeToString(), *(view.number for view in views))

    def get(self) -> FragmentResult | None:
        """The result of the same request over the same snapshots, if it is cached."""
        entry = self._cache.peek(self._key)
        if not isinstance(entry, _Entry) or entry.rows_read != self._rows_read:
            return None
        self._cache.get(self._key)  # Counts the hit, and postpones the eviction.
        return entry.result

    def offer(self, result: FragmentResult) -> None:
        """Caches the request's result if it qualifies."""
        if not self._key or not all(map(_is_from_partials, result.scans)):
            return
        size_bytes = result.table.get_total_buffer_size()
        if size_bytes <= SMALL_BYTES:
            # The callback would keep the snapshots, and so their files, alive.
            entry = _Entry(self._rows_read, replace(result, final_scans=None))
            self._cache.put(self._key, entry, size_bytes + len(self._key))


def _key(request: leaf_pb2.FragmentRequest) -> bytes:
    """Identifies a request, apart from its cut and its sender. Empty if it is never cached."""
    fragment = request.fragment
    has_tables = fragment.inputs or fragment.key_filters or request.groups.keys
    if request.no_memoised_partials or has_tables or not fragment.HasField("aggregation"):
        return b""
    shared = leaf_pb2.FragmentRequest()
    shared.CopyFrom(request)
    shared.ClearField("at")
    shared.query_id = shared.traceparent = shared.user = ""
    return shared.SerializeToString()


def _is_from_partials(scan: leaf_pb2.ShardScan) -> bool:
    has_read = scan.rows_scanned or scan.pages_read or scan.partials_misses
    return scan.engine == leaf_pb2.FRAGMENT_ENGINE_KERNELS and not has_read
