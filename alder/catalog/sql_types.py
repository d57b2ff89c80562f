"""SQL types as structured values. This is the only module that takes the name of a type apart."""

import re
from functools import lru_cache
from typing import Final

DIGITS_MAX: Final = 38
"""The highest precision of a decimal."""
DOUBLE_DIGITS: Final = 15
"""A DOUBLE tells apart all decimals with this many digits."""
_DIGITS: Final = re.compile(r"\((\d+), ?(\d+)\)")
_SIGNED_BITS: Final = {"TINYINT": 8, "SMALLINT": 16, "INTEGER": 32, "BIGINT": 64, "HUGEINT": 128}
_BITS: Final = _SIGNED_BITS | {f"U{name}": bits for name, bits in _SIGNED_BITS.items()}
_ZONED: Final = frozenset({"TIMESTAMP WITH TIME ZONE", "TIMESTAMPTZ_NS", "TIME WITH TIME ZONE"})


class SqlType(str):
    """One of DuckDB's types. As a string it is the type's name, so it can be written into SQL.

    ``base`` is the name without parameters, and ``LIST`` for a list, whose elements have the type
    ``element``. Only decimals have a ``precision`` and a ``scale``, and only integers have
    ``bits``. The empty name stands for a type that is not known.
    """

    base: str
    element: "SqlType | None"
    precision: int
    scale: int
    bits: int

    def __new__(cls, name: str = "") -> "SqlType":
        return name if isinstance(name, SqlType) else _parse(name)

    @property
    def innermost(self) -> "SqlType":
        """The type inside all levels of lists."""
        return self if self.element is None else self.element.innermost

    @property
    def is_list(self) -> bool:
        """True for lists, and for arrays of a fixed size."""
        return self.element is not None

    @property
    def is_integer(self) -> bool:
        """True for integers of a fixed width."""
        return self.bits > 0

    @property
    def is_float(self) -> bool:
        """True for DOUBLE and FLOAT."""
        return self.base in {"DOUBLE", "FLOAT"}

    @property
    def is_decimal(self) -> bool:
        """True for decimals, also if their digits are not known."""
        return self.base == "DECIMAL"

    @property
    def is_exact(self) -> bool:
        """True for numbers that arithmetic does not round: integers and decimals."""
        return self.is_integer or self.is_decimal

    @property
    def whole_digits(self) -> int:
        """The number of a decimal's digits before the point."""
        return self.precision - self.scale

    @property
    def is_long_fraction(self) -> bool:
        """True for a decimal that has a fraction, and more digits than a DOUBLE."""
        return self.precision > DOUBLE_DIGITS and self.scale > 0

    @property
    def is_timestamp(self) -> bool:
        """True for timestamps of any resolution, with or without a zone."""
        return self.base.startswith("TIMESTAMP")

    @property
    def has_zone(self) -> bool:
        """True for timestamps and times of day with a time zone."""
        return self.base in _ZONED

    @property
    def has_nanoseconds(self) -> bool:
        """True for timestamps and times of day with nanoseconds."""
        return self.base.endswith("_NS")

    def with_innermost(self, inner: str) -> "SqlType":
        """The same levels of lists around another type."""
        return SqlType(inner + self[len(self.innermost) :])


@lru_cache(4096)
def _parse(name: str) -> SqlType:
    parsed = str.__new__(SqlType, name)
    is_list = name.endswith("]")
    parsed.element = SqlType(name[: name.rindex("[")]) if is_list else None
    parsed.base = "LIST" if is_list else name.partition("(")[0]
    digits = _DIGITS.fullmatch(name, len(parsed.base)) if parsed.is_decimal else None
    parsed.precision, parsed.scale = map(int, digits.groups()) if digits else (0, 0)
    parsed.bits = _BITS.get(name, 0)
    return parsed


def decimal(precision: int, scale: int) -> SqlType:
    """The decimal type with these digits."""
    return SqlType(f"DECIMAL({precision},{scale})")


UNKNOWN: Final = SqlType()
NULL: Final = SqlType('"NULL"')
BOOLEAN: Final = SqlType("BOOLEAN")
SMALLINT: Final = SqlType("SMALLINT")
INTEGER: Final = SqlType("INTEGER")
BIGINT: Final = SqlType("BIGINT")
HUGEINT: Final = SqlType("HUGEINT")
DOUBLE: Final = SqlType("DOUBLE")
DECIMAL: Final = SqlType("DECIMAL")
"""Any decimal, as in the signature of a function."""
LONG_INTEGER: Final = decimal(DIGITS_MAX, 0)
"""The type in which integers beyond 64 bits are stored."""
VARCHAR: Final = SqlType("VARCHAR")
UUID: Final = SqlType("UUID")
BLOB: Final = SqlType("BLOB")
DATE: Final = SqlType("DATE")
TIME: Final = SqlType("TIME")
TIMESTAMP: Final = SqlType("TIMESTAMP")
TIMESTAMP_NS: Final = SqlType("TIMESTAMP_NS")
TIMESTAMPTZ: Final = SqlType("TIMESTAMP WITH TIME ZONE")
TIMESTAMPTZ_NS: Final = SqlType("TIMESTAMPTZ_NS")
TIMETZ: Final = SqlType("TIME WITH TIME ZONE")
INTERVAL: Final = SqlType("INTERVAL")
JSON: Final = SqlType("JSON")
VARIANT: Final = SqlType("VARIANT")
