"""What a plan assumes about the spellings of stored strings (:mod:`alder.sql.spellings`)."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from alder.sql.spellings import ANY, Spellings

StringPath = tuple[str, str]
"""A collection, by its table name in the statement, and a path in it."""


@dataclass(frozen=True, slots=True)
class KnownSpellings:
    """The spellings that an aggregator remembers for a collection, by path.

    Within one ``version`` paths are only added, so a cached plan stays valid.
    """

    version: int
    paths: Mapping[str, Spellings]


@dataclass(slots=True)
class Assumptions:
    """Gives spellings to the planner, and records which it used and which were missing.

    ``known`` omits the collections whose leaves can't report or check spellings.
    """

    known: Mapping[str, KnownSpellings] = field(default_factory=dict)
    used: dict[StringPath, Spellings] = field(default_factory=dict)
    missing: set[StringPath] = field(default_factory=set)

    def spellings(self, collection: str, path: str) -> Spellings:
        """The spellings that the plan may assume for the strings at a path."""
        if collection not in self.known:
            return ANY
        found = self.known[collection].paths.get(path)
        if found is None:
            self.missing.add((collection, path))
            return ANY
        self.used[collection, path] = found
        return found
