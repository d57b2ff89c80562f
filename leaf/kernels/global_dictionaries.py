"""Dictionaries that all segments and live tails of a leaf share, so that their codes compare.

A dictionary only grows, so a code never changes its meaning. If one is dropped because memory is
short, its successor has another scope, and codes of the old one are never taken for its own. Code 0
is NULL.
"""

import itertools
import threading
from collections.abc import Callable, Hashable
from dataclasses import replace
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.arrow_take import take_rows
from alder_common.lru import CacheUsage, LruCache
from alder_common.telemetry.metrics import Cache
from leaf.format.growing_array import GrowingArray
from leaf.format.hashing import hash_strings_wide
from leaf.format.pages import integers_of, is_integral
from leaf.scan.unsupported import Unsupported

Codes = NDArray[np.int32]
VALUES_MAX: Final = 1 << 22
_LOOKUP_BYTES: Final = 12
_SMALL_MAX: Final = 256
"""For up to this many values, Arrow builds a hash table faster than the levels are searched."""
_LEVEL_MIN: Final = 1 << 11
"""Fewer hashes are merged with new ones in less time than one more level takes to search."""


class GlobalDictionary:
    """The distinct values of one kind seen so far, and their codes from 1 on. Thread-safe."""

    def __init__(self, scope: int, kind: pa.DataType, bytes_max: int) -> None:
        """``scope`` is a number that no other dictionary has.

        Raises Unsupported for a type whose equality is not that of its bytes.
        """
        if not has_codes(kind):
            raise Unsupported
        self.scope: Final = scope
        self.kind: Final = kind
        self._bytes_max = bytes_max
        self._lock = threading.Lock()
        self._values = GrowingArray(kind)
        self._levels: list[tuple[NDArray[np.uint64], Codes]] = []
        self.size = 1
        """Number of codes, that of NULL included."""
        self._value_bytes = 0

    @property
    def size_bytes(self) -> int:
        """Bytes in memory."""
        return self._value_bytes + self.size * _LOOKUP_BYTES

    @property
    def may_block(self) -> bool:
        """True if a lookup may have to wait for another one, or hash many values first."""
        return self._lock.locked() or (self.size > _LEVEL_MIN and not self._levels)

    def codes_of(self, values: pa.Array) -> Codes:
        """The codes of distinct values without nulls; unknown values get new codes.

        Raises Unsupported where there are too many values, or where two have the same hash.
        """
        with self._lock:
            if self.size == 1:
                return self._append(values)  # They are hashed only if a second lookup comes.
            hashes = _hashes_of(values)
            codes = self._known(values, hashes)
            unknown = np.flatnonzero(codes == 0)
            if len(unknown):
                codes[unknown] = self._add(values.take(pa.array(unknown)), hashes[unknown])
        return codes

    def codes_of_rows(self, column: pa.Array) -> Codes:
        """Like :meth:`codes_of`, for values that may repeat or be NULL."""
        if column.type != self.kind:
            raise Unsupported
        known = self._codes_if_small(column)
        return _by_distinct(column, self.codes_of) if known is None else known

    def found_codes(self, values: pa.Array) -> Codes:
        """The codes of any values: 0 for NULL, -1 for a value that the dictionary does not have.

        Raises Unsupported where two values have the same hash.
        """
        known = self._codes_if_small(values)
        return _by_distinct(values, self._codes_here) if known is None else known

    def _codes_if_small(self, column: pa.Array) -> Codes | None:
        """The code of each row, if this is a small dictionary that has all their values."""
        if self.size > _SMALL_MAX:
            return None
        known = pc.index_in(column, pa.concat_arrays([pa.nulls(1, self.kind), self.values()]))
        return None if known.null_count else np.asarray(known)

    def _codes_here(self, values: pa.Array) -> Codes:
        """The codes of distinct values without nulls, -1 for unknown ones."""
        with self._lock:
            if not len(values) or self.size == 1:
                return np.full(len(values), -1, dtype=np.int32)
            codes = self._known(values, _hashes_of(values))
        codes[codes == 0] = -1
        return codes

    def taken(self, codes: NDArray[np.integer]) -> pa.Array:
        """The values of codes."""
        missing = codes == 0
        places = pa.array(codes.astype(np.int64) - 1, mask=missing if missing.any() else None)
        return take_rows(self.values(), places)

    def values(self) -> pa.Array:
        """The value of code ``n`` at ``n - 1``."""
        with self._lock:
            return self._values.array

    def _known(self, values: pa.Array, hashes: NDArray[np.uint64]) -> Codes:
        """The code of each value, or 0. Raises Unsupported for a hash collision."""
        if not self._levels:
            self._levels = [_sorted_level(_hashes_of(self._values.array), 1)]
        codes = np.zeros(len(hashes), dtype=np.int32)
        # Searches in order find the memory of the last one in the processor's cache.
        order = hashes.argsort()
        hashes = hashes[order]
        for level, level_codes in self._levels:
            places = level.searchsorted(hashes)
            found = level.take(places, mode="clip") == hashes
            codes[order[found]] = level_codes[places[found]]
        if pa.types.is_string(self.kind) and len(known := np.flatnonzero(codes)):
            stored = self._values.array.take(pa.array(codes[known] - 1))
            if not stored.equals(values.take(pa.array(known))):
                raise Unsupported("two keys have the same hash")
        return codes

    def _append(self, values: pa.Array) -> Codes:
        added_bytes = values.nbytes + len(values) * _LOOKUP_BYTES
        if self.size + len(values) > VALUES_MAX or self.size_bytes + added_bytes > self._bytes_max:
            raise Unsupported("a key has too many distinct values")
        self._values.extend(values)
        self._value_bytes += values.nbytes
        self.size += len(values)
        return np.arange(self.size - len(values), self.size, dtype=np.int32)

    def _add(self, values: pa.Array, hashes: NDArray[np.uint64]) -> Codes:
        levels = [*self._levels, _sorted_level(hashes, self.size)]
        while len(levels) > 1 and len(levels[-2][0]) <= max(_LEVEL_MIN, 2 * len(levels[-1][0])):
            later, earlier = levels.pop(), levels.pop()
            together = np.concatenate([earlier[0], later[0]])
            together_codes = np.concatenate([earlier[1], later[1]])
            order = np.argsort(together, kind="stable")
            levels.append((together[order], together_codes[order]))
        codes, self._levels = self._append(values), levels
        return codes


class Dictionaries:
    """A leaf's dictionaries by column or expression, within a memory limit. Thread-safe.

    The least recently used ones are dropped first. A running query keeps the ones that it uses.
    """

    def __init__(self, bytes_max: int) -> None:
        self._lock = threading.Lock()
        self._scopes = itertools.count()
        self._cache: LruCache[Hashable, GlobalDictionary] = LruCache(bytes_max, Cache.DICTIONARIES)

    def usage(self) -> CacheUsage:
        """The cache's counters, with the current size of the dictionaries."""
        size_bytes = sum(dictionary.size_bytes for _, dictionary in self._cache.items())
        return replace(self._cache.usage(), size_bytes=size_bytes)

    def get(self, key: Hashable, kind: pa.DataType) -> GlobalDictionary:
        """The dictionary of this name and type. Raises Unsupported where there can't be one."""
        with self._lock:
            found = self._cache.get((key, kind))
            if found is None:
                found = GlobalDictionary(next(self._scopes), kind, self._cache.size_max)
                self._cache.put((key, kind), found, 0)
        return found

    def private(self, kind: pa.DataType) -> GlobalDictionary:
        """A new dictionary for one query."""
        return GlobalDictionary(next(self._scopes), kind, self._cache.size_max)

    def trim(self) -> None:
        """Evicts dictionaries until the rest fit. Call it after a dictionary has grown."""
        self._cache.resize(lambda dictionary: dictionary.size_bytes)


def _by_distinct(column: pa.Array, codes_of: Callable[[pa.Array], Codes]) -> Codes:
    """The code of each row, 0 for NULL; ``codes_of`` gives those of distinct values."""
    distinct = column.dictionary_encode()
    own, places = codes_of(distinct.dictionary), distinct.indices
    if places.null_count:
        own, places = np.append(own, np.int32(0)), places.fill_null(len(own))
    codes: Codes = own[places.to_numpy()]
    return codes


def _sorted_level(hashes: NDArray[np.uint64], first: int) -> tuple[NDArray[np.uint64], Codes]:
    """Hashes in order with their codes, which count up from ``first``.

    Raises Unsupported where two are equal.
    """
    order = np.argsort(hashes)
    ordered = hashes[order]
    if (ordered[1:] == ordered[:-1]).any():
        raise Unsupported
    return ordered, (order + first).astype(np.int32)


def has_codes(kind: pa.DataType) -> bool:
    """True for types whose values are equal where their bytes are."""
    return bool(pa.types.is_string(kind) or pa.types.is_boolean(kind) or is_integral(kind))


def _hashes_of(values: pa.Array) -> NDArray[np.uint64]:
    """64 bits per value: the hash of a string, and any other value itself."""
    if pa.types.is_string(values.type):
        return hash_strings_wide(values)
    if pa.types.is_boolean(values.type):
        return np.asarray(values.cast(pa.int8())).astype(np.uint64)
    return integers_of(values).view(np.uint64)
