"""The cache of decoded segment blocks.

A cache key identifies the opened segment, the column and the page. Blocks never change, so entries
never need to be invalidated. They are removed with their segment, after a merge for example.
"""

import itertools
import time
from collections.abc import Callable, Hashable
from typing import Final, cast

import numpy as np

from alder_common.lru import LruCache
from alder_common.telemetry.metrics import Cache
from leaf.compiled.value_source import KEY_MAX, READ_FLAGS_COUNT

ENTRY_BYTES: Final = 2048
"""About what the key and the Python objects of an entry take. Its data is often smaller."""
WAS_READ: Final = np.zeros(READ_FLAGS_COUNT, np.uint8)
"""The compiled loops set a flag for each entry that they read. Some keys share a flag."""
_PAGE_BYTES: Final = 16 << 10
_EPOCH_S: Final = 60
_UNUSED_EPOCHS_MAX: Final = 3


class PageCache(LruCache[Hashable, object]):
    """An LRU cache of decoded blocks, with a size limit in bytes.

    Callers must always use a given key for values of the same type.
    """

    def __init__(self, bytes_max: int, name: Cache | None = None) -> None:
        super().__init__(bytes_max, name)
        self._scopes = itertools.count()
        self._missed: set[int] = set()

    def was_missed(self, key: int) -> bool:
        """Notes a miss of a page. True if it is among the recent misses, as many as would fit."""
        if key in self._missed:
            return True
        if len(self._missed) * _PAGE_BYTES > self.size_max:
            self._missed.clear()
        self._missed.add(key)
        return False

    def scope(self) -> int:
        """A new number that is unique within this cache, for use as a key prefix."""
        return next(self._scopes)

    def get_or_load[T](
        self, key: Hashable, load: Callable[[], T], size: Callable[[T], int], owner: object = None
    ) -> T:
        """Returns the block cached under ``key``; on a miss, caches the result of ``load``."""
        found = self.get(key)
        if found is not None:
            return cast(T, found)
        block = load()
        self.put(key, block, size(block), replace=False, owner=owner)
        return block

    def _least_used(self) -> Hashable:
        while self._spares(key := super()._least_used()):
            pass
        return key

    def _spares(self, key: Hashable) -> bool:
        """Gives an entry a second chance if a compiled loop has read it since the last one."""
        if type(key) is not int:
            return False
        flag = ((key ^ key >> 64) & KEY_MAX) % READ_FLAGS_COUNT
        if was_read := bool(WAS_READ[flag]):
            WAS_READ[flag] = 0
            self._renew(key)
        return was_read


class WorkingSetCache(PageCache):
    """A page cache that grows only while all of its entries are in use.

    New entries replace those that were not used for some minutes, also below the limit. Otherwise a
    stream would fill any limit with the pages of rows that were once the newest. Minutes in which
    nothing is stored don't count, so a quiet server stays warm.
    """

    def __init__(
        self, bytes_max: int, name: Cache, clock: Callable[[], float] = time.monotonic
    ) -> None:
        super().__init__(bytes_max, name)
        self._clock, self._epoch_end_s = clock, 0.0

    def peek(self, key: Hashable) -> object | None:
        """Like :meth:`get`, but it is not counted, and takes the lock only once in an epoch."""
        if (entry := self._entries.get(key)) is None:
            return None
        if entry[3] != self._epoch:
            with self._lock:
                if key in self._entries:
                    self._renew(key)
        return entry[0]

    def _evict(self, added: int) -> None:
        size_before, kept_epoch = self.size - added, self._epoch - _UNUSED_EPOCHS_MAX
        while self.size > size_before:
            key = next(iter(self._entries))
            if self._entries[key][3] >= kept_epoch:
                break
            if not self._spares(key):
                self._remove(key)
        super()._evict(added)
        if (now_s := self._clock()) >= self._epoch_end_s:
            self._epoch, self._epoch_end_s = self._epoch + 1, now_s + _EPOCH_S
