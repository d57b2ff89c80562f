"""A reference implementation of the type coercion rules of docs/query/values.md, value by value.

Values are as ``json.loads`` returns them. Numbers are exact, since Python compares an ``int`` with
a ``float`` by their true values. Timestamps from typed sources are naive ``datetime`` objects in
UTC. ``None`` is NULL, and also the result of a comparison with NULL.
"""

import json
import operator
import re
import statistics
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone
from decimal import Decimal
from typing import Final

Value = None | bool | int | float | str | datetime | list | dict
Number = int | float

_NUMBERS: Final = (int, float, Decimal)
_OTHERS: Final = {"boolean", "list", "object"}
OPERATORS: Final[dict[str, Callable[[object, object], bool]]] = {
    "=": operator.eq,
    "<>": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}
_NUMBER: Final = re.compile(r"\s*([+-]?)(?:(\d+)|(\d+\.\d*|\.\d+|\d+(?=[eE]))([eE][+-]?\d+)?)\s*\Z")
_TIME: Final = re.compile(
    r"(\d{4})-(\d\d?)-(\d\d?)"
    r"(?:[T ](\d\d)(?::(\d\d)(?::(\d\d)(?:[.,](\d+))?)?)?(?:(Z)|([+-])(\d\d)(?::?(\d\d))?)?)?\Z",
    re.ASCII,
)
LOOKALIKES: Final = frozenset({"12 ms"})
"""The strings of the generators that look like a number or a time, but can't be read as one."""


@dataclass(frozen=True)
class Quoted:
    """A quoted literal or string parameter. It takes the type of the value it is compared with."""

    text: str


def kind(value: Value) -> str:
    """The name of the value's type, as it was ingested."""
    if value is None:
        return "null"
    if isinstance(value, bool):
        return "boolean"
    names = {str: "text", datetime: "time", list: "list"} | dict.fromkeys(_NUMBERS, "number")
    return names.get(type(value), "object")


def kinds(values: Iterable[Value]) -> frozenset[str]:
    """The names of the types of a path's non-null values."""
    return frozenset(map(kind, values)) - {"null"}


MIXED: Final = frozenset({"boolean", "number", "text", "time", "list", "object"})
"""The types of a path that may hold anything, such as an element of a list."""


# Implicit type coercion


def as_number(value: Value, path: frozenset[str] = MIXED) -> Number | None:
    """Coerces to a number. A string must parse as a finite number."""
    match kind(value):
        case "number":
            return value
        case "boolean" if path == {"boolean"}:
            return int(value)
        case "text" if match := _NUMBER.match(value):
            # With a point or an exponent it is a double, as the same number without quotes.
            number = int(value) if match[2] else float(value)
            return number if abs(number) != float("inf") else None
    return None


def length(value: Value, path: frozenset[str]) -> int | None:
    """Counts a list's elements, or else characters. Beside lists, an object has no length."""
    if value is None or (kind(value) == "object" and "list" in path):
        return None
    return len(value if kind(value) == "list" else as_text(value))


def as_text(value: Value) -> str | None:
    """Coerces to a string."""
    match kind(value):
        case "null":
            return None
        case "text":
            return value
        case "number":
            return repr(value)
        case "time":
            return str(value)
        case _:
            return json.dumps(value, separators=(",", ":"), ensure_ascii=False)


def as_time(value: Value) -> datetime | None:
    """Coerces to a UTC timestamp. A string must be ISO 8601, and is UTC if it has no offset."""
    if kind(value) == "time":
        return value
    match = _TIME.match(value) if kind(value) == "text" else None
    if match is None:
        return None
    *parts, fraction, _, sign, hours, minutes = match.groups()
    offset = timedelta(hours=int(hours or 0), minutes=int(minutes or 0))
    try:
        zone = timezone(-offset if sign == "-" else offset)
        numbers = [int(part or 0) for part in parts]
        # Digits after microseconds are cut off, so that a later fraction is never an earlier time.
        local = datetime(*numbers, int((fraction or "")[:6].ljust(6, "0")), tzinfo=zone)
        return local.astimezone(UTC).replace(tzinfo=None)
    except ValueError, OverflowError:
        return None


# Comparisons


def _as_compared(value: Value) -> Number | None:
    """Beside a number, a boolean is 1 or 0."""
    return int(value) if isinstance(value, bool) else as_number(value)


def _as_boolean(value: Value) -> bool | None:
    spellings = {True: {"true", "t", "1", "y", "yes"}, False: {"false", "f", "0", "n", "no"}}
    text = (as_text(value) or "").lower()
    return next((truth for truth, own in spellings.items() if text in own), None)


def _same_kind(value: Value, literal: object) -> tuple[object, object]:
    """Coerces a value and a literal to the type in which they are compared."""
    if not isinstance(literal, Quoted):
        read = {int: _as_compared, float: _as_compared, datetime: as_time}[type(literal)]
        return read(value), literal
    if kind(value) == "number" and (number := as_number(literal.text)) is not None:
        return value, number
    if kind(value) == "boolean" and (truth := _as_boolean(literal.text)) is not None:
        return value, truth
    if (time := as_time(value)) is not None and (other := as_time(literal.text)) is not None:
        return time, other
    return as_text(value), literal.text


def _compared(sign: str, left: object, right: object) -> bool | None:
    return None if left is None or right is None else OPERATORS[sign](left, right)


def compare(sign: str, value: Value, literal: object) -> bool | None:
    """``value sign literal``; a literal is a number, a ``datetime``, :class:`Quoted` or None."""
    return None if literal is None else _compared(sign, *_same_kind(value, literal))


def compare_values(
    sign: str, left: Value, right: Value, left_path: frozenset[str], right_path: frozenset[str]
) -> bool | None:
    """Evaluates ``left sign right`` for values of two paths that hold the given types."""
    if {"time"} in (left_path, right_path):
        return _compared(sign, as_time(left), as_time(right))
    if "number" in (kind(left), kind(right)):
        return _compared(sign, _as_compared(left), _as_compared(right))
    if "boolean" in (kind(left), kind(right)):
        return _compared(sign, _as_boolean(left), _as_boolean(right))
    if sign not in {"=", "<>"}:
        truth = _compared(sign, as_number(left), as_number(right))
        # In lists, two strings that parse as numbers are numbers too.
        are_members = MIXED in (left_path, right_path) and {"text"} not in (left_path, right_path)
        if are_members and truth is not None:
            return truth
        if kind(left) in _OTHERS and kind(right) in _OTHERS:
            return _compared(sign, _tokens(left), _tokens(right))
    return _compared(sign, *(_text_key(_plain_text(one)) for one in (left, right)))


def _text_key(text: str | None) -> str | None:
    """What a string is ordered by: a time by its canonical form in UTC, any other by itself."""
    time = as_time(text)
    return text if time is None else f"{time:%Y-%m-%dT%H:%M:%S.%f}000Z"


def _tokens(value: Value) -> tuple:
    """The sort key of a boolean, list or object, and of what is inside them."""
    if isinstance(value, dict):
        return 6, tuple(_tokens(part) for entry in value.items() for part in entry)
    if isinstance(value, list):
        return 5, tuple(map(_tokens, value))
    return {"number": 1, "text": 2, "boolean": 3, "null": 7}[kind(value)], value


def _plain_text(value: Value) -> str | None:
    """Coerces to a string so that equal numbers match: a whole float is written as an integer."""
    if isinstance(value, Decimal):
        return format(value, "f").rstrip("0").rstrip(".") if value % 1 else str(int(value))
    whole = isinstance(value, float) and value.is_integer()
    return as_text(int(value) if whole else value)


def all_of(parts: Iterable[bool | None]) -> bool | None:
    """SQL's three-valued AND."""
    found = set(parts)
    return False if False in found else None if None in found else True


def any_of(parts: Iterable[bool | None]) -> bool | None:
    """SQL's three-valued OR."""
    found = set(parts)
    return True if True in found else None if None in found else False


def negated(truth: bool | None) -> bool | None:
    """SQL's three-valued NOT."""
    return None if truth is None else not truth


def like(value: Value, pattern: str) -> bool | None:
    """``value LIKE pattern``, without an escape."""
    text = as_text(value)
    parts = {"%": ".*", "_": "."}
    wanted = "".join(parts.get(sign, re.escape(sign)) for sign in pattern)
    return None if text is None else re.fullmatch(wanted, text, re.DOTALL) is not None


# Order, groups and aggregates


def order_key(value: Value, path: frozenset[str] = MIXED) -> tuple[int, object]:
    """The sort key of a value: numbers, then strings, then all others."""
    number = None if path == {"text"} else as_number(value, path)
    if number is not None:
        return 0, number
    if kind(value) in {"text", "time"}:
        return 1, _text_key(value) if kind(value) == "text" else value
    return (3, 0) if value is None else (2, _tokens(value))


def in_order(
    values: Sequence[Value], path: frozenset[str] = MIXED, descending: bool = False
) -> list[tuple[int, object]]:
    """The sort keys of the values, sorted.

    Descending order applies within each of the three groups: the largest number comes first,
    consistent with ``max``, and NULL stays last, as in DuckDB.
    """
    keys = [order_key(value, path) for value in values]
    places = sorted({place for place, _ in keys})
    return [
        (place, key)
        for place in places
        for key in sorted((key for at, key in keys if at == place), reverse=descending)
    ]


def group_key(value: Value) -> tuple[str, object]:
    """The GROUP BY key of a value: 12 and 12.0 are one group, but 12 and '12' are not."""
    found = kind(value)
    return found, as_text(value) if found in {"list", "object"} else value


def total(values: Iterable[Value], path: frozenset[str] = MIXED) -> Number | None:
    """SQL's ``sum``, which counts true as 1."""
    values = [int(one) if isinstance(one, bool) else one for one in values]
    numbers = [number for one in values if (number := as_number(one, path)) is not None]
    return sum(numbers) if numbers else None


def average(values: Sequence[Value], path: frozenset[str] = MIXED) -> float | None:
    """SQL's ``avg``."""
    numbers = [number for one in values if (number := as_number(one, path)) is not None]
    return sum(numbers) / len(numbers) if numbers else None


def average_time(values: Sequence[Value]) -> datetime | None:
    """SQL's ``avg`` of a path that has times and no numbers."""
    times = [time for one in values if (time := as_time(one)) is not None]
    if not times:
        return None
    total = sum((one - min(times) for one in times), timedelta())
    microseconds = total // timedelta.resolution
    return min(times) + timedelta(microseconds=(2 * microseconds + len(times)) // (2 * len(times)))


def median(values: Iterable[Value], path: frozenset[str] = MIXED) -> float | None:
    """SQL's ``median``; for an even count, the mean of the two middle values."""
    numbers = [number for one in values if (number := as_number(one, path)) is not None]
    return statistics.median(numbers) if numbers else None


def extreme(
    choose: Callable[..., object],
    values: Iterable[Value],
    path: frozenset[str] = MIXED,
) -> object:
    """SQL's ``min`` or ``max``: by number if there is any number, otherwise over the strings."""
    values = [value for value in values if value is not None]
    if not values:
        return None
    # In lists, strings are numbers also if all of them parse as numbers.
    numerals = [as_number(value) for value in values if kind(value) == "text"]
    by_number = "number" in kinds(values) or (path == MIXED and None not in numerals)
    pairs = [
        (
            order_key(
                one, MIXED if by_number else frozenset({"text"} if kind(one) == "text" else MIXED)
            ),
            one,
        )
        for one in values
    ]
    first = min(place for (place, _), _ in pairs)
    found = [(key, value) for (place, key), value in pairs if place == first]
    best = choose(key for key, _ in found)
    tied = [value for key, value in found if key == best]
    # A number wins over a string that equals it. Of two strings, the text decides.
    return choose([one for one in tied if kind(one) == "number"] or tied, key=str)


def distinct(values: Iterable[Value]) -> int:
    """``count(DISTINCT ...)``."""
    return len({group_key(value) for value in values if value is not None})
