"""A least-recently-used cache, bounded by the number of entries or by their size in bytes."""

import threading
import weakref
from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterable, Mapping
from dataclasses import dataclass

from alder_common.telemetry.latency import LATENCIES
from alder_common.telemetry.metrics import CACHE_EVICTIONS, CACHE_HITS, CACHE_MISSES, Cache


@dataclass(frozen=True, slots=True)
class CacheUsage:
    """The current size of a cache, its limit, and its counters since it was created."""

    size_bytes: int
    size_bytes_max: int
    hits: int = 0
    misses: int = 0
    evictions: int = 0


class LruCache[K: Hashable, V]:
    """A thread-safe map that evicts the least recently used entries to stay within ``size_max``.

    An entry has size 1 by default, so ``size_max`` limits the number of entries. To limit memory,
    pass each entry's size in bytes. An entry that alone exceeds the limit is not stored.

    An entry can have an *owner*, without which nobody can ask for it again. Once the owner has been
    garbage-collected, the next :meth:`put` or :meth:`usage` removes the entry.

    With a ``name``, the cache adds its hits, misses and evictions to the metrics.
    """

    def __init__(self, size_max: int, name: Cache | None = None) -> None:
        self._name = name
        self._series = None if name is None else CACHE_HITS.firsts[name,]
        """Lookups are too frequent for a call of ``Shared.add``, so they write to its cells."""
        self.size_max = size_max
        self.size = self._hits = self._misses = self._evictions = 0
        self._lock = threading.Lock()
        self._entries: OrderedDict[K, tuple[V, int, int | None, int]] = OrderedDict()
        """The value, the size, the ``id()`` of the owner, and the epoch of the last use."""
        self._epoch = 0
        """A subclass may advance it, to find the entries that have not been used for long."""
        self._owned: dict[int, set[K]] = {}
        self._dead_owners: list[int] = []

    def __contains__(self, key: K) -> bool:
        """True if the key is in the cache. This does not count as a use."""
        return key in self._entries

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, key: K) -> V | None:
        """The cached value, which becomes the most recently used one; None on a miss."""
        with self._lock:
            entry = self._entries.get(key)
            if entry is None:
                self._misses += 1
                if self._series is not None:
                    CACHE_MISSES.cells[self._series + LATENCIES.process] += 1
                return None
            self._hits += 1
            if self._series is not None:
                CACHE_HITS.cells[self._series + LATENCIES.process] += 1
            self._entries.move_to_end(key)
            if entry[3] != self._epoch:
                self._renew(key)
            return entry[0]

    def get_all(self, keys: Iterable[K]) -> list[V | None]:
        """Like :meth:`get` for each key, but takes the lock only once."""
        entries, misses = self._entries, 0
        found: list[V | None] = []
        with self._lock:
            for key in keys:
                if (entry := entries.get(key)) is None:
                    misses += 1
                    found.append(None)
                else:
                    entries.move_to_end(key)
                    if entry[3] != self._epoch:
                        self._renew(key)
                    found.append(entry[0])
            self._misses += misses
            self._hits += (hits := len(found) - misses)
            if self._series is not None:
                CACHE_MISSES.cells[self._series + LATENCIES.process] += misses
                CACHE_HITS.cells[self._series + LATENCIES.process] += hits
        return found

    @property
    def entries(self) -> Mapping[K, tuple[V, int, int | None, int]]:
        """For compiled loops, which keep the interpreter's lock and don't reorder the entries."""
        return self._entries

    def count_hits(self, hits: int) -> None:
        """Counts the values that were found in :attr:`entries`."""
        self._hits += hits
        if self._series is not None:
            CACHE_HITS.cells[self._series + LATENCIES.process] += hits

    def peek(self, key: K) -> V | None:
        """The cached value or None, without changing the eviction order or the counters."""
        entry = self._entries.get(key)
        return None if entry is None else entry[0]

    def items(self) -> list[tuple[K, V]]:
        """All keys and values, least recently used first."""
        with self._lock:
            return [(key, value) for key, (value, *_) in self._entries.items()]

    def put(
        self, key: K, value: V, size: int = 1, *, replace: bool = True, owner: object = None
    ) -> None:
        """Stores a value. With ``replace=False``, an existing value for the key is kept instead."""
        with self._lock:
            # This comes first, because the new owner may have the id() of a dead one.
            self._remove_orphans()
            if (entry := self._entries.get(key)) is not None:
                if not replace and entry[0] is not value:
                    return
                self._remove(key)
            if size <= self.size_max:
                number = None if owner is None else self._own(owner, key)
                self._entries[key] = value, size, number, self._epoch
                self.size += size
                self._evict(size)

    def put_all(self, entries: Iterable[tuple[K, V, int]], owner: object) -> None:
        """Stores values with their sizes, unless their keys exist. Takes the lock only once."""
        with self._lock:
            self._remove_orphans()
            size_before = self.size
            for key, value, size in entries:
                if key not in self._entries and size <= self.size_max:
                    self._entries[key] = value, size, self._own(owner, key), self._epoch
                    self.size += size
            self._evict(self.size - size_before)

    def remove(self, key: K) -> None:
        """Removes an entry if it exists. This does not count as an eviction."""
        with self._lock:
            if key in self._entries:
                self._remove(key)

    def resize(self, size_of: Callable[[V], int]) -> None:
        """Recomputes the size of every value, and evicts entries until the cache fits its limit.

        Use it for values that grow after they were stored.
        """
        with self._lock:
            for key, (value, _, owner, epoch) in list(self._entries.items()):
                self._entries[key] = value, size_of(value), owner, epoch
            self.size = sum(entry[1] for entry in self._entries.values())
            self._evict(0)

    def clear(self) -> None:
        """Removes all entries."""
        with self._lock:
            self._entries.clear()
            for keys in self._owned.values():
                keys.clear()
            self.size = 0

    def usage(self) -> CacheUsage:
        """The size, the limit and the counters, for metrics and status output."""
        with self._lock:
            self._remove_orphans()
            return CacheUsage(self.size, self.size_max, self._hits, self._misses, self._evictions)

    def _own(self, owner: object, key: K) -> int:
        number = id(owner)
        if number not in self._owned:
            self._owned[number] = set()
            # A finalizer may run in a thread that holds the lock, so it only leaves a note.
            weakref.finalize(owner, self._dead_owners.append, number).atexit = False
        self._owned[number].add(key)
        return number

    def _remove_orphans(self) -> None:
        while self._dead_owners:
            for key in self._owned.pop(self._dead_owners.pop()):
                self.size -= self._entries.pop(key)[1]

    def _remove(self, key: K) -> None:
        _, size, owner, _ = self._entries.pop(key)
        self.size -= size
        if owner is not None:
            self._owned[owner].remove(key)

    def _renew(self, key: K) -> None:
        self._entries[key] = *self._entries[key][:3], self._epoch
        self._entries.move_to_end(key)

    def _least_used(self) -> K:
        return next(iter(self._entries))

    def _evict(self, added: int) -> None:
        """Runs after entries of the size ``added`` were stored."""
        while self.size > self.size_max:
            self._remove(self._least_used())
            self._evictions += 1
            if self._name:
                CACHE_EVICTIONS.add(1, self._name)
