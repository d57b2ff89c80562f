"""An in-memory cache of the partials computed from sealed segments, for queries that repeat.

A segment never changes, so a fragment always gives the same partial for the same rows. An entry
names everything that it depends on: the fragment (its SQL, input columns and conditions), the
opened segment, and the visible rows. So entries never need to be invalidated. They are replaced,
removed with their segment or their time window, or evicted as the least recently used.
"""

import copy
import hashlib
from collections.abc import Hashable
from typing import Final

from pyroaring import FrozenBitMap

from alder.v1 import leaf_pb2
from alder_common.lru import LruCache
from alder_common.sql import alternatives
from alder_common.telemetry.metrics import Cache
from leaf.segment.dead_rows import NO_ROWS, DeadRows, bitmap_of, united
from leaf.segment.page_cache import ENTRY_BYTES, PageCache
from leaf.segment.reader import Segment
from leaf.snapshot.selection import SelectedRows

_DIGEST_BYTES: Final = 16
_REFUSED_MAX: Final = 512
_SMALL_ROWS: Final = 64
_GROUPS_MAX: Final = 1 << 16


class PartialCache(PageCache):
    """A thread-safe LRU cache of partials, with a size limit in bytes.

    If a fragment produces a partial that is not much smaller than its input, the cache stops
    accepting partials of that fragment.
    """

    def __init__(self, bytes_max: int) -> None:
        super().__init__(bytes_max, Cache.PARTIALS)
        self._refused: LruCache[Hashable, bool] = LruCache(_REFUSED_MAX)

    def put(
        self,
        key: Hashable,
        value: object,
        size: int = 1,
        *,
        replace: bool = True,
        owner: object = None,
    ) -> None:
        """Stores a value whose data takes ``size`` bytes."""
        super().put(key, value, size + ENTRY_BYTES, replace=replace, owner=owner)

    def is_refused(self, name: Hashable) -> bool:
        """True if this fragment's partials were found to be too large to be worth caching."""
        return self._refused.get(name) is not None

    def accepts(self, name: Hashable, groups: int, rows: int) -> bool:
        """False, also for later partials of the fragment, if there are too many groups."""
        if groups > max(_SMALL_ROWS, min(rows // 2, _GROUPS_MAX)):
            self._refused.put(name, True)
            return False
        return True


def fingerprint(fragment: leaf_pb2.Fragment, keyed: bool) -> bytes:
    """A hash that identifies what a fragment computes over a shard's rows.

    Assumed spellings are left out. They don't change the result, and a query over an accelerated
    view may assume more of them than the view does. So are the conditions that only repeat the SQL,
    hints, and the terms of conditions on words, because partials on disk may be from a release that
    did not list them.
    """
    hints = [at for at, term in enumerate(fragment.terms) if term.is_hint]
    described = hints or fragment.conditions or fragment.conditions_complete or _with_new(fragment)
    if (
        described
        or fragment.HasField("usual")
        or any(binding.HasField("spellings") for binding in fragment.columns)
    ):
        fragment = copy.deepcopy(fragment)
        fragment.ClearField("usual")
        fragment.ClearField("conditions")
        fragment.ClearField("conditions_complete")
        for at in reversed(hints):
            del fragment.terms[at]
            fragment.terms_exact = False
        for condition in _with_new(fragment):
            condition.ClearField("terms")
        for binding in fragment.columns:
            binding.ClearField("spellings")
    data = fragment.SerializeToString(deterministic=True)
    return hashlib.blake2b(data + bytes([keyed]), digest_size=_DIGEST_BYTES).digest()


def _with_new(fragment: leaf_pb2.Fragment) -> list[leaf_pb2.RowCondition]:
    """The conditions of an aggregation whose terms an earlier release did not list."""
    aggregation = fragment.aggregation
    every = [*aggregation.conditions, *(one.filter for one in aggregation.aggregates)]
    listed = ((one, one.terms[0]) for one in every if one.terms)
    return [one for one, term in listed if term.is_hint or term.operator == alternatives.ANY]


def hidden_rows(selected: SelectedRows) -> FrozenBitMap:
    """The rows of a segment that are not selected."""
    if selected.dead is not None:
        return selected.dead.bitmap
    if selected.rows is None:
        return NO_ROWS
    return united([bitmap_of(selected.rows).flip(0, selected.part.rows)])


def rows_key(segment: Segment, selected: SelectedRows) -> tuple[int, bytes]:
    """A cache key that identifies an opened segment and the selected rows in it."""
    if selected.is_whole:
        return segment.scope, b""
    return segment.scope, (selected.dead or DeadRows(hidden_rows(selected))).digest
