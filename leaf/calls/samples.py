"""Metric samples for a leaf's replicas and caches, computed without reading any store."""

from collections.abc import Iterable, Iterator, Mapping

from alder.catalog.model import Snapshot
from alder.v1 import leaf_pb2
from alder_common.telemetry import metrics
from leaf.node.open_shards import ShardKey
from leaf.shard.shard import Shard


def shard_samples(shards: Mapping[ShardKey, Shard], catalog: Snapshot) -> list[metrics.Sample]:
    """The metric samples of shards. Call it on a worker thread, because it lists directories."""
    names = {one.collection_id: one.name for one in catalog.collections.values()}
    return [
        metric.of(value, names[owner])
        for (owner, _), shard in shards.items()
        if owner in names
        for metric, value in (
            (metrics.ROWS, shard.view.rows_stored),
            (metrics.SEGMENTS, len(shard.view.segments)),
            (metrics.TAIL_BYTES, shard.view.tail_bytes),
            (metrics.STORED_BYTES, shard.size_bytes()),
            (metrics.QUARANTINED, shard.view.counters.quarantined),
        )
    ]


def cache_samples(caches: Iterable[leaf_pb2.CacheDescription]) -> Iterator[metrics.Sample]:
    """The sizes of caches, as metric samples. The caches count their lookups themselves."""
    for cache in caches:
        yield metrics.CACHE_BYTES.of(cache.size_bytes, cache.name)
        yield metrics.CACHE_LIMIT.of(cache.size_bytes_max, cache.name)


def storage_samples(storage: leaf_pb2.StorageDescription) -> Iterator[metrics.Sample]:
    """The metric samples of a leaf's use of object storage."""
    yield metrics.STORAGE_BYTES.of(storage.stored_bytes)
    yield metrics.STORAGE_DISK_BYTES.of(storage.disk_bytes)
    yield metrics.STORAGE_DISK_LIMIT.of(storage.disk_bytes_max)
    yield metrics.STORAGE_REQUESTS.of(storage.requests)
    yield metrics.STORAGE_FETCHED.of(storage.fetched_bytes)
    yield metrics.STORAGE_FAILURES.of(storage.failures)
    yield metrics.STORAGE_HITS.of(storage.hits)
    yield metrics.STORAGE_MISSES.of(storage.misses)
