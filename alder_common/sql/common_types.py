"""Which of a field's stored types are common, and which layouts among the times in its strings.

A row with any other is an *odd row*. Leaves report and check this like spellings
(:mod:`alder_common.sql.spellings`), under keys that no path can have. The flags are the common
types or layouts. They decide only what a query costs.
"""

from collections.abc import Mapping
from typing import Final

from alder_common.sql.spellings import Spellings

OBJECT: Final = "object"
"""The flag for objects, whose members have their own columns."""
NO_LAYOUT: Final = "text"
SHARE: Final = 256
"""A type or layout is common in a shard that has it in at least 1/N of the field's values."""
VALUES_MIN: Final = 1024
"""Fewer values are never common, since flags stay and a shard's first rows may be untypical."""
_TYPES: Final = "\\&t"
_LAYOUTS: Final = "\\&l"


def types_key(path: str) -> str:
    """The key for the common types of a field."""
    return _TYPES + path


def layouts_key(path: str) -> str:
    """The key for the common layouts of a field's strings."""
    return _LAYOUTS + path


def is_key(key: str) -> bool:
    """True for the keys of this module."""
    return key.startswith((_TYPES, _LAYOUTS))


def path_of(key: str) -> str:
    """The field that a key is about."""
    return key[len(_TYPES) :]


def find_flags(counts: Mapping[str, int]) -> Spellings:
    """The flags of a shard that has so many values of each type or layout."""
    least = max(VALUES_MIN, sum(counts.values()) / SHARE)
    return frozenset(flag for flag, count in counts.items() if count >= least)
