"""Measures a leaf's directory, and gives the disk cache what the limit leaves."""

import os
import shutil
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

from leaf.remote.range_cache import CACHE, Counter, RangeCache
from leaf.settings import LeafSettings
from leaf.shard.offload_choice import segments_share
from leaf.shard.shard import Shard

MEASURE_S: Final = 10.0
"""A replica that has not changed is measured again after this time."""
SETTLE_S: Final = 30.0
"""Files that come and go, such as the WAL, count with their peak of so many seconds."""
_GROWTH_SHARE: Final = 6
"""1/N of the limit is kept free for sudden growth, as by the links of a checkpoint."""
_TAIL_SHARE: Final = 12
"""Live tails may have 1/N of the limit. A row can be in the WAL, a data file and a mapped file."""
_TAIL_BYTES_MIN: Final = 16 << 20


def within_limit(settings: LeafSettings) -> LeafSettings:
    """The settings with live tails that fit into the disk limit."""
    if not settings.disk_bytes:
        return settings
    tail_bytes = max(settings.disk_bytes // _TAIL_SHARE, _TAIL_BYTES_MIN)
    return replace(settings, tail_bytes_max=min(settings.tail_bytes_max, tail_bytes))


class _Size(NamedTuple):
    size_bytes: int
    measured_s: float
    version: object
    segments_bytes: int
    merging_bytes: int


class _Sample(NamedTuple):
    at_s: float
    other_bytes: int
    merging_bytes: int


class DiskLimit:
    """``used_bytes`` is the last measured size of all files other than the cache.

    ``other_bytes`` is the recent peak of those that are neither segments nor the output of a merge,
    plus a reserve.
    """

    def __init__(self, directory: Path, cache: RangeCache, settings: LeafSettings) -> None:
        self.limit_bytes = settings.disk_bytes
        self.used_bytes = self.other_bytes = 0
        self._directory, self._cache, self._settings = directory, cache, settings
        self._replicas: dict[Shard, _Size] = {}
        self._temporary_bytes = 0
        self._recent: list[_Sample] = []

    def measure(self, shards: Sequence[Shard]) -> None:
        """Measures what may have changed, and sets the cache's limit. Blocks; raises OSError."""
        now_s, replicas = time.monotonic(), {}
        for shard in shards:
            version = shard.files_version, shard.view.number, shard.compaction.is_merging
            known = self._replicas.get(shard)
            if not known or known.version != version or now_s - known.measured_s >= MEASURE_S:
                parts = shard.offloading.local_bytes, shard.compaction.merging_bytes
                known = _Size(shard.size_bytes(), now_s, version, *parts)
            replicas[shard] = known
        if replicas != self._replicas:
            self._replicas, self._temporary_bytes = replicas, _temporary_bytes(self._directory)
        self.used_bytes = self._temporary_bytes + sum(one.size_bytes for one in replicas.values())
        if not self._settings.disk_bytes:
            free_bytes = shutil.disk_usage(self._directory).free
            self.limit_bytes = (self.used_bytes + self._cache[Counter.SIZE_BYTES] + free_bytes) // 2
        segments_bytes = sum(one.segments_bytes for one in replicas.values())
        merging_bytes = sum(one.merging_bytes for one in replicas.values())
        self._recent = [one for one in self._recent if one.at_s > now_s - SETTLE_S]
        # One merge may exceed the limit, or each merge would empty the cache.
        merged_bytes = max([merging_bytes, *(one.merging_bytes for one in self._recent)])
        other_bytes = max(0, self.used_bytes - segments_bytes - merged_bytes)
        self._recent.append(_Sample(now_s, other_bytes, merging_bytes))
        peak_bytes = max(one.other_bytes for one in self._recent)
        self.other_bytes = peak_bytes + self.limit_bytes // _GROWTH_SHARE
        share_bytes = segments_share(self.other_bytes, self.limit_bytes)
        kept_bytes = self.other_bytes + max(
            min(segments_bytes, share_bytes), segments_bytes - merged_bytes
        )
        # Only what queries have read is worth exceeding the limit during a merge.
        self._cache.limit_to(max(0, self.limit_bytes - kept_bytes), merged_bytes)


def _temporary_bytes(leaf: Path) -> int:
    """The size of the files outside replicas and the cache, such as the last links to old files."""
    size_bytes = 0
    for root, folders, names in os.walk(leaf):
        if root == str(leaf):
            folders[:] = [one for one in folders if one != CACHE and not one[0].isdecimal()]
        for name in names:
            with suppress(FileNotFoundError):
                status = Path(root, name).stat()
                size_bytes += status.st_size if status.st_nlink == 1 else 0
    return size_bytes
