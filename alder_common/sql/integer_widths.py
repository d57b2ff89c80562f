"""Whether a field has integers that a DOUBLE would round, such as 64-bit ids.

Leaves report and check this like spellings (:mod:`alder_common.sql.spellings`), under keys that no
path can have. Strings have a key of their own, because finding their integers reads the column.
"""

from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.field_types import column_name
from alder_common.sql.spellings import NONE, Spellings

WIDE_MIN: Final = 1 << 53
"""From this magnitude on, a DOUBLE stands for several integers."""
WIDE: Final[Spellings] = frozenset({"wide"})
LONG: Final[Spellings] = frozenset({"long"})
"""The field has numbers beyond every numeric type, which are stored as JSON."""

_NUMBERS: Final = "\\#"
_STRINGS: Final = "\\$"
_BITS: Final = "\\^"
_TAGS: Final = {
    _NUMBERS: ("int", "list<int>", "decimal(38,0)"),
    _STRINGS: ("string",),
    _BITS: ("int",),
}
_BITS_STEP: Final = 4
"""Each new flag makes plans obsolete, so growing integers must seldom get one."""
_WIDE_TEXT: Final = r"^\s*[+-]?0*(9\d{15}|[1-9]\d{16,})(\.0*)?\s*$"


def numbers_key(path: str) -> str:
    """The key for the numbers of a field, and for those in its lists of numbers."""
    return _NUMBERS + path


def strings_key(path: str) -> str:
    """The key for the strings of a field that parse as integers."""
    return _STRINGS + path


def bits_key(path: str) -> str:
    """The key for the size of a field's integers, which tells whether a product may be wide."""
    return _BITS + path


def is_bits_key(key: str) -> bool:
    """True for a result of :func:`bits_key`."""
    return key.startswith(_BITS)


def bit_flags(low: int | None, high: int | None) -> Spellings:
    """The flags under a :func:`bits_key` for integers between these bounds."""
    bits = max(-(low or 0), high or 0, 0).bit_length()
    return frozenset(f"over {count} bits" for count in range(0, bits, _BITS_STEP))


def bits_max(flags: Spellings) -> int:
    """The most bits that an integer with these :func:`bit_flags` has."""
    return len(flags) * _BITS_STEP


def is_key(key: str) -> bool:
    """True for the keys of this module."""
    return key.startswith(tuple(_TAGS))


def numbers_path(key: str) -> str:
    """The inverse of :func:`numbers_key`; "" for any other key."""
    return key.removeprefix(_NUMBERS) if key.startswith(_NUMBERS) else ""


def columns_of(key: str) -> list[str]:
    """The stored columns that a key is about, other than JSON."""
    return [column_name(tag, key[2:]) for tag in _TAGS[key[:2]]]


def has_width(tag: str) -> bool:
    """True for the types of the columns that some key is about."""
    return any(tag in tags for tags in _TAGS.values())


def of_bounds(low: int, high: int) -> Spellings:
    """The flags of integers between these bounds."""
    return WIDE if max(-low, high) >= WIDE_MIN else NONE


def of_values(values: pa.Array | pa.ChunkedArray) -> Spellings:
    """The flags of one of the stored columns of a key."""
    if pa.types.is_list(values.type):
        values = pc.list_flatten(values)
    if pa.types.is_integer(values.type) or pa.types.is_decimal(values.type):
        bounds = pc.min_max(values).as_py()
        return of_bounds(bounds["min"] or 0, bounds["max"] or 0)
    strings = values.cast(pa.string())
    candidates = strings.filter(pc.greater(pc.binary_length(strings), 15))
    return WIDE if pc.any(pc.match_substring_regex(candidates, _WIDE_TEXT)).as_py() else NONE
