"""The cache of decoded blocks.

Blocks are immutable, and a key identifies the opened segment, the column and the page. So entries
are never invalidated: the blocks of a removed shard are no longer used and are evicted over time.
"""

import itertools
from collections.abc import Callable, Hashable
from typing import TypeVar, cast

from alder.runtime.lru import LruCache

T = TypeVar("T")


class PageCache(LruCache[Hashable, object]):
    """An LRU cache with a limit in bytes. All values stored under one key have the same type."""

    def __init__(self, bytes_max: int) -> None:
        super().__init__(bytes_max)
        self._scopes = itertools.count()

    def scope(self) -> int:
        """A new number that is unique within this cache, for use as a key prefix."""
        return next(self._scopes)

    def get_or_load(self, key: Hashable, load: Callable[[], T], size: Callable[[T], int]) -> T:
        """The cached block; on a miss, calls ``load`` and caches its result."""
        found = self.get(key)
        if found is not None:
            return cast(T, found)
        block = load()
        self.put(key, block, size(block), replace=False)
        return block
