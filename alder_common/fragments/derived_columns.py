"""Derived columns: one value for each row, which a leaf computes from all fields below some paths.

They keep the size of a plan, and the work of a leaf, independent of the number of fields. A
fragment binds a derived column by a path that describes it, without types.
"""

from dataclasses import dataclass
from enum import StrEnum
from functools import cached_property, lru_cache
from typing import Final
from urllib.parse import unquote

import orjson

from alder.catalog.field_types import arrow_type, column_name
from alder.catalog.paths import ORIGIN_FIELD, RECORD_FIELDS
from alder.common_errors import invalid
from alder_common.catalog import members
from alder_common.sql import text_search

EVERY_FIELD: Final = ""
"""The root that stands for all fields of the documents, except for their origin."""
_PREFIX: Final = "\\derived "
_ESCAPES: Final = {ord("%"): "%25", ord("\\"): "%5C"}
"""A path must have no backslash of its own, which could make it look like that of a member."""
_UNSEARCHED: Final = tuple(f"{name}." for name in (*RECORD_FIELDS, ORIGIN_FIELD))


class Derivation(StrEnum):
    """What a derived column says about the values at and below its roots."""

    WORDS = text_search.OPERATOR
    """True if a string has the phrase ``argument``, also in a list or in JSON; otherwise null."""
    VALUES = "values"
    """A list of the values of the type ``argument``, and of the elements of such lists."""
    PRESENT = "present"
    """True if the document has a value other than null at the only root; otherwise null."""
    OBJECTS = "objects"
    """The JSON at the only root where it is an object that has no column of its own; else null."""


@dataclass(frozen=True)
class DerivedColumn:
    """The description of a derived column."""

    kind: Derivation
    roots: tuple[str, ...]
    argument: str = ""

    @cached_property
    def path(self) -> str:
        """The path by which a fragment binds the column."""
        text = orjson.dumps([self.kind, self.argument, self.roots]).decode()
        return _PREFIX + text.translate(_ESCAPES)

    @property
    def tag(self) -> str:
        """The type of the column."""
        if self.kind is Derivation.OBJECTS:
            return "json"
        return f"list<{self.argument}>" if self.kind is Derivation.VALUES else "bool"

    @property
    def name(self) -> str:
        """The name under which a leaf reads the column."""
        return column_name(self.tag, self.path)

    def covers(self, path: str) -> bool:
        """True if the values at a path count for the column."""
        if EVERY_FIELD in self._roots:
            return not f"{path}.".startswith(_UNSEARCHED)
        return path in self._roots or path.startswith(self._prefixes)

    def __str__(self) -> str:
        roots = ", ".join(root or "*" for root in self.roots[:3]) + ", …" * (len(self.roots) > 3)
        if self.kind is Derivation.WORDS:
            return f"match({roots}; {self.argument})"
        return f"{self.argument} {self.kind}({roots})".lstrip()

    @cached_property
    def _roots(self) -> frozenset[str]:
        return frozenset(self.roots)

    @cached_property
    def _prefixes(self) -> tuple[str, ...]:
        return tuple(f"{root}." for root in self.roots)


def derived_column(path: str) -> DerivedColumn | None:
    """The column that a path describes; None for that of a field. Raises INVALID_ARGUMENT."""
    return _parsed(path) if path.startswith(_PREFIX) else None


def shown_path(path: str) -> str:
    """The path of a field, a member or a derived column, as users see it."""
    return str(derived_column(path) or members.shown(path))


@lru_cache(64)
def _parsed(path: str) -> DerivedColumn:
    try:
        kind, argument, roots = orjson.loads(unquote(path.removeprefix(_PREFIX)))
        found = DerivedColumn(Derivation(kind), tuple(map(str, roots)), str(argument))
        arrow_type(found.tag)
    except (ValueError, TypeError) as error:
        raise invalid(f"the fragment has a malformed derived column ({error})") from error
    return found
