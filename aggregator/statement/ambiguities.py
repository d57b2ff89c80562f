"""Collects the names of a statement whose meaning depends on which fields documents happen to have.

A collection has no fixed columns, so a view must say what it means. Otherwise it could show one
tenant the rows of another. :mod:`aggregator.binding.ambiguous_names` finds such names.
"""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from enum import Enum, auto
from typing import Final

from alder.errors import AlderError, Reason


class Ambiguity(Enum):
    """The ways in which a name can be ambiguous."""

    OUTER = auto()
    """A subquery takes it from an outer table, because its own collection has no such field."""
    CONTESTED = auto()
    """A subquery takes it for a future field of its collection, and an outer table has it too."""
    ALIAS = auto()
    """It means an alias, beside a collection whose first rows may have such a field."""
    SHADOWED = auto()
    """It begins with the name of an outer table, but means an object in a subquery's collection."""
    RESPELLED = auto()
    """It names a declared column, which the documents have only in another letter case."""


_IN_SUBQUERIES: Final = frozenset({Ambiguity.OUTER, Ambiguity.CONTESTED})
"""The kinds that no view may have. A strict definition may have none at all."""


def find_refused(
    found: Iterable[tuple[Ambiguity, str]], is_view: bool, depends_on_reader: bool, is_bound: bool
) -> str:
    """The advice for the first name that a definition must not have; "" if there is none.

    A definition that depends on its reader chooses a tenant's rows, so its rules are stricter.
    """
    for kind, advice in found:
        if depends_on_reader and not is_bound:
            return advice
        if kind in _IN_SUBQUERIES and (is_view or depends_on_reader):
            return advice
    return ""


def ambiguous_definition(advice: str) -> AlderError:
    """The error for the reader of a stored view or saved query that has an ambiguous name."""
    return AlderError(
        Reason.UNKNOWN_COLUMN,
        f"a view or saved query is ambiguous (`alder status` names it): {advice}, and publish it "
        "again with CREATE OR REPLACE",
    )


class Ambiguities:
    """``found`` has advice for each kind, about the statement's own text but not its views."""

    def __init__(self) -> None:
        self.found: dict[Ambiguity, str] = {}
        self.outer: list[str] = []
        """The advice for each name that means a column of an outer query, perhaps by mistake."""
        self._is_strict: bool | None = None

    @contextmanager
    def in_definition(self, is_strict: bool) -> Iterator[None]:
        """While the query of a view or saved query is bound; see ``Version.strict``."""
        before, self._is_strict = self._is_strict, is_strict
        try:
            yield
        finally:
            self._is_strict = before

    def add(self, kind: Ambiguity, advice: str) -> None:
        """Records a name. Raises AlderError(UNKNOWN_COLUMN) where it must not be ambiguous."""
        if self._is_strict is None:
            self.found.setdefault(kind, advice)
            self.outer += [advice] * (kind is Ambiguity.OUTER)
        elif self._is_strict or kind in _IN_SUBQUERIES:
            raise ambiguous_definition(advice)
