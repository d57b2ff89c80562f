"""Estimates the sizes of a join's tables without reading their rows.

The rows that a collection stores are known from the cut. For a large table, leaves add what their
indexes and zone maps say.
"""

from collections.abc import Awaitable, Callable
from dataclasses import replace
from math import inf
from typing import Final

import pyarrow as pa

from aggregator.gather.answers import Gathered
from aggregator.planning.join_order import GUESSED_SHARE, Estimate
from aggregator.reads.plan import COUNT_COLUMN, Read
from alder_common.lru import LruCache
from alder_common.telemetry.metrics import Cache

_DECIDED: Final = "decided"
"""See Estimate in ``leaf.proto``."""
_JSON_TYPES: Final = frozenset({"JSON", "VARIANT"})
_JSON_ROW_COST: Final = 64
"""A scan puts each document together, and then parses it for an object."""
_CACHED_MAX: Final = 1024
_CACHED_BYTES_MAX: Final = 4096
_GROWTH_MAX: Final = 1 / 16
"""An estimate is used again until the collection's size has changed by this share."""


def guessed(read: Read, stored: int) -> Estimate:
    """The estimate for a table about which leaves were not asked."""
    join = read.join
    rows = stored * (GUESSED_SHARE if join.is_filtered else 1)
    groups_share = None
    if join.group_keys:
        groups_share = GUESSED_SHARE if join.kept_groups_sql else 1
    limit = inf if join.limit is None else join.limit
    return Estimate(stored, stored, rows, {}, limit, groups_share, row_cost(read))


def row_cost(read: Read) -> int:
    """What reading a row of a table costs, in rows of plain columns."""
    return _JSON_ROW_COST if any(kind in _JSON_TYPES for _, kind in read.columns) else 1


class Estimates:
    """Asks leaves for estimates, and caches them. Use from one event loop only."""

    def __init__(self) -> None:
        self._cached: LruCache[tuple[str, bytes], tuple[int, pa.Table]] = LruCache(
            _CACHED_MAX, Cache.ESTIMATES
        )

    async def of(
        self, read: Read, stored: int, call: Callable[[Read], Awaitable[Gathered]]
    ) -> Estimate:
        """The estimate for a table whose collection stores so many rows. Raises AlderError."""
        guess = guessed(read, stored)
        if read.count is None:
            return guess
        key = read.collection, read.count.SerializeToString(deterministic=True)
        found = self._cached.get(key)
        if found is None or abs(stored - found[0]) > stored * _GROWTH_MAX:
            asked = replace(read, fragment=read.count, search=None, distinct_column="")
            found = stored, (await call(asked)).rows
            if len(key[1]) <= _CACHED_BYTES_MAX:
                self._cached.put(key, found)
        by_leaf = found[1].to_pydict()
        scanned = sum(count or 0 for count in by_leaf[COUNT_COLUMN])
        rows = scanned if all(by_leaf.get(_DECIDED, ())) else scanned * GUESSED_SHARE
        distinct = {name: max(by_leaf.get(name, [0])) for name in read.count.estimate.columns}
        return replace(guess, scanned=scanned, rows=rows, distinct=distinct)
