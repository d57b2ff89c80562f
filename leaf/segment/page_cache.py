"""The cache of decoded segment blocks.

A cache key identifies the opened segment, the column and the page. Blocks never change, so entries
never need to be invalidated. They are removed with their segment, after a merge for example.
"""

import itertools
from collections.abc import Callable, Hashable
from typing import Final, cast

from alder_common.lru import LruCache
from alder_common.telemetry.metrics import Cache

ENTRY_BYTES: Final = 2048
"""About what the key and the Python objects of an entry take. Its data is often smaller."""
_PAGE_BYTES: Final = 16 << 10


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
