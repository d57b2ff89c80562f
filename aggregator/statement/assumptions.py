"""What a plan assumes about the spellings of stored strings, and about the structure of lists."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from alder_common.catalog import members
from alder_common.sql.inner_strings import is_about_values, structure_key
from alder_common.sql.spellings import ANY, NONE, Spellings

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

    ``known`` omits the collections about whose strings a plan may assume nothing. ``consulted``:
    the paths whose flags in a structure the plan depends on. ``needs_missing``: some missing
    spellings could not be guessed.

    ``resolved``: the member paths that the statement reads by another spelling, and after a ``*``
    those that it expands. A view stores these, and they are ``published`` when it is read.
    ``unread``: the paths whose strings the plan skips because of their spellings.

    ``sorted_numbers``: see :class:`aggregator.execution.model.Run`. If it is None, the plan can't
    be repeated, and so assumes that all fields have numbers among their sorted rows.
    """

    known: Mapping[str, KnownSpellings] = field(default_factory=dict)
    used: dict[StringPath, Spellings] = field(default_factory=dict)
    missing: set[StringPath] = field(default_factory=set)
    needs_missing: bool = False
    consulted: set[StringPath] = field(default_factory=set)
    resolved: dict[str, None] = field(default_factory=dict)
    published: set[str] = field(default_factory=set)
    sorted_numbers: frozenset[str] | None = None
    unread: set[StringPath] = field(default_factory=set)

    def spellings(self, collection: str, path: str) -> Spellings:
        """The spellings that the plan may assume for the strings at a path.

        Most strings are neither times nor numbers, so that is the guess for missing spellings.
        """
        return self._look_up(collection, path, may_guess=True)

    def _look_up(self, collection: str, path: str, may_guess: bool = False) -> Spellings:
        if collection not in self.known:
            return ANY
        found = self.known[collection].paths.get(path)
        if found is None:
            self.missing.add((collection, path))
            if not may_guess:
                self.needs_missing = True
                return ANY
            found = NONE
        self.used[collection, path] = found
        return found

    def structure(self, collection: str, path: str) -> members.Structure | None:
        """The structure of the field that a path lies in; None if it is not known."""
        found = self._look_up(collection, structure_key(members.field_path(path)))
        if found >= ANY:
            return None
        self.consulted.add((collection, path))
        return found

    def widths(self, collection: str, key: str) -> Spellings | None:
        """The flags under a key about integers, a declared type or a path; None if unknown."""
        found = self._look_up(collection, key)
        return None if found >= ANY else found

    def about_members(self, collection: str) -> dict[str, frozenset[str]]:
        """What leaves must check about a collection's integers and the members of its lists."""
        used = {key: flags for (one, key), flags in self.used.items() if one == collection}
        found = {
            key: flags
            for key, flags in used.items()
            if members.is_member(key) or is_about_values(key) or (collection, key) in self.unread
        }
        for one, path in self.consulted:
            if one == collection:
                structure = used[structure_key(members.field_path(path))]
                found[structure_key(path)] = members.narrowed(structure, path)
        return found
