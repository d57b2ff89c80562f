"""Keeps the lookups of aggregators' plans, and runs them for new values."""

from collections.abc import Hashable, Mapping
from operator import attrgetter, is_
from typing import Final, NamedTuple

from alder.errors import AlderError
from alder_common.fragments.lookup_call import LookupCall
from alder_common.lru import LruCache
from alder_common.telemetry.metrics import Cache
from leaf.engine.duckdb_pool import Cancellation
from leaf.query.lookup import Lookup
from leaf.query.model import FragmentResult, FragmentTools
from leaf.query.search import TooMany
from leaf.scan.unsupported import Unsupported
from leaf.snapshot.spellings import StoredSpellings
from leaf.snapshot.view import ShardView

_LOOKUPS_MAX: Final = 1 << 10
_SCHEMA: Final = attrgetter("schema")
_SEGMENTS: Final = attrgetter("segments.identity")


class _Kept(NamedTuple):
    """``segments`` is set if the plan assumes spellings, which these segments are known to have."""

    lookup: Lookup
    segments: Hashable


class Lookups:
    """Thread-safe."""

    def __init__(self, tools: FragmentTools, spellings: StoredSpellings) -> None:
        self._tools, self._spellings = tools, spellings
        self._kept: LruCache[Hashable, _Kept] = LruCache(_LOOKUPS_MAX, Cache.LOOKUPS)
        self._left: LruCache[Hashable, None] = LruCache(_LOOKUPS_MAX)
        """The plans and values that are left to the operators, if a dashboard repeats them."""

    def keep(
        self, call: LookupCall, views: Mapping[int, ShardView], result: FragmentResult
    ) -> None:
        """Remembers the lookup that has just run a plan's fragment over these snapshots."""
        lookup: Lookup = result.lookup
        assumes = any(one.HasField("spellings") for one in lookup.columns.bindings)
        segments = (*map(_SEGMENTS, views.values()),) if assumes else None
        self._kept.put((call.plan_id, *views), _Kept(lookup, segments))
        if lookup.is_for_new_values or result.is_large:
            self._left.put(_key_of(call), None)

    def run(
        self, call: LookupCall, views: Mapping[int, ShardView], cancellation: Cancellation
    ) -> FragmentResult | None:
        """The result; None if the whole fragment must run, which also reports any error.

        Raises NeedsThread.
        """
        if (kept := self._kept.get((call.plan_id, *views))) is None:
            return None
        (lookup, segments), key = kept, _key_of(call)
        if key in self._left or (lookup.hands_over and not call.may_hand_over):
            return None
        if not all(map(is_, map(_SCHEMA, views.values()), lookup.columns.schemas, strict=True)):
            return None
        if lookup.is_for_new_values:
            self._left.put(key, None)
        try:
            if segments:
                if segments != (*map(_SEGMENTS, views.values()),):
                    return None
                self._spellings.check(views.values(), lookup.columns.bindings)
            result = lookup.run(
                views, call.cut, call.values, call.limit, self._tools, cancellation, True
            )
        except (Unsupported, AlderError, MemoryError) as refusal:
            if isinstance(refusal, TooMany):
                self._left.put(key, None)
            return None
        if result.is_large:
            self._left.put(key, None)
        return result


def _key_of(call: LookupCall) -> Hashable:
    return call.plan_id, *call.shards, call.limit, *call.values
