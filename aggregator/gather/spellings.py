"""Remembers the spellings that leaves reported for the strings at each path of a collection."""

import itertools
from collections.abc import Iterable, Mapping, Set
from typing import Final

from aggregator.statement.assumptions import KnownSpellings
from alder_common.sql.inner_strings import merged_for
from alder_common.sql.spellings import NONE, Spellings

PATHS_MAX: Final = 4_096
"""If more paths of one collection would be remembered, the earlier ones are forgotten."""
_VERSIONS: Final = itertools.count(1)
"""Plans are cached by these, so the memory of a transaction must not repeat a shared one."""


class SpellingsMemory:
    """The spellings of all collections, by id. Use it on one event loop only.

    Spellings only grow, so that plans don't alternate between replicas that differ in them.
    """

    def __init__(self) -> None:
        self._known: dict[int, KnownSpellings] = {}
        self._widest: dict[int, dict[str, Spellings]] = {}

    def of(self, collection_id: int) -> KnownSpellings:
        """The spellings that plans may assume. The returned object never changes."""
        known = self._known.get(collection_id)
        if known is None:
            known = self._known[collection_id] = KnownSpellings(next(_VERSIONS), {})
        return known

    def learn(self, collection_id: int, reported: Mapping[str, Spellings]) -> KnownSpellings:
        """Adds what all shards reported. The result has at least the reported paths."""
        widest = self._widest.setdefault(collection_id, {})
        if len(widest.keys() | reported.keys()) > PATHS_MAX:
            widest.clear()
            self.expire([collection_id])
        found = {
            path: merged_for(path, widest.get(path, NONE), own) for path, own in reported.items()
        }
        widest.update(found)
        known = self.of(collection_id)
        grown = any(known.paths.get(path, own) != own for path, own in found.items())
        version = next(_VERSIONS) if grown else known.version
        known = self._known[collection_id] = KnownSpellings(version, {**known.paths, **found})
        return known

    def expire(self, collection_ids: Iterable[int]) -> None:
        """Makes the next plans fetch the spellings of these collections again."""
        for key in collection_ids:
            self._known.pop(key, None)

    def keep(self, collection_ids: Set[int]) -> None:
        """Drops the spellings of all collections except the given ones."""
        for entries in (self._known, self._widest):
            for key in entries.keys() - collection_ids:
                del entries[key]
