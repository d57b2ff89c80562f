"""Parses the JSON of a request without rounding its numbers, which may become parameters."""

import json
from decimal import Decimal
from typing import Any, Final

_DIGITS_MAX: Final = 38
"""Those of a DECIMAL. A longer number is a DOUBLE, as it is in SQL text."""
_SHORT_CHARACTERS: Final = 16
"""A float holds every number of up to 15 digits."""


def parse(text: str) -> Any:
    """A fraction is a float, or a Decimal if a float would change its digits.

    Raises ValueError or RecursionError.
    """
    # orjson would round integers beyond 64 bits.
    value = _DECODER.decode(text)
    if "\\u" in text or not text.isascii():
        json.dumps(value, ensure_ascii=False, default=str).encode()  # fails for a lone surrogate
    return value


def with_exact_lists(parameter: Any) -> Any:
    """Makes the floats beside a Decimal in a list Decimals too. One DOUBLE would round them all."""
    if not isinstance(parameter, list) or Decimal not in map(type, parameter):
        return parameter
    return [
        exact if type(one) is float and _fits(exact := Decimal(repr(one))) else one
        for one in parameter
    ]


def _fraction(digits: str) -> float | Decimal:
    rounded = float(digits)
    if len(digits) <= _SHORT_CHARACTERS or not 0 < abs(rounded) < 1e38:
        return rounded
    exact = Decimal(digits)
    return exact if exact != Decimal(repr(rounded)) and _fits(exact) else rounded


def _fits(number: Decimal) -> bool:
    return number.is_finite() and sum(map(str.isdigit, f"{number:f}")) <= _DIGITS_MAX


_DECODER: Final = json.JSONDecoder(parse_float=_fraction)
