"""Strings that look like a number or a date, but can't be read as one, such as ``"1,200.50"``.

A word among numbers is skipped. Skipping one of these would make a result wrong, so the query
fails instead. That takes a test for each row. Leaves report which fields have such strings, so that
queries over all other fields need no test. They check that like spellings
(:mod:`alder_common.sql.spellings`), under keys that no path can have.
"""

import re
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from alder_common.sql import spellings, time_formats
from alder_common.sql.spellings import NONE, Spellings

UNREADABLE: Final = "unreadable"
"""Some string may look like a value of the type, but not parse as one."""
OTHER_FORM: Final = "other form"
"""Some string parses as a number, but the number is written differently, as for ``"042"``."""
FREE_TEXT: Final = "text"
"""Many different strings are no dates, so one that looks like a date is just another text."""
SAMPLE_ROWS: Final = 256
BYTES_MAX: Final = 64
"""No longer string looks like a number or a date."""

_CURRENCY: Final = "(?:[A-Z]{0,2}[$]|[€£¥₹₽₩₺₪])"
_UNIT: Final = f"(?:%|{_CURRENCY}|[kKMB]|[nuµm]?s|[kKMGT]i?B|[ \u00a0][A-Z]{{3}})"
_SEPARATOR: Final = "[.,'\u2019_ \u00a0\u202f]"
_DIGITS: Final = (
    f"(?:[0-9]{{1,3}}(?:{_SEPARATOR}[0-9]{{2,3}})+|[0-9]+)(?:[.,][0-9]*)?(?:[eE][-+]?[0-9]+)?"
)
_SIGN: Final = "[-+\u2212]?"
_FINITE: Final = (
    f" *[(]?{_SIGN}(?:{_CURRENCY}[ \u00a0]?|[A-Z]{{3}} )?{_SIGN}(?:{_DIGITS}|[.,][0-9]+)"
    f"(?:[ \u00a0]?{_UNIT})?[-)]? *"
)
NUMBER_LIKE: Final = f"{_FINITE}|-?Infinity"
"""Numbers with separators, a currency or a common unit. Plain numbers match too.

JSON has no infinity, so one that no column holds, as inside a list of objects, is this string.
"""
_MONTH: Final = "(?i:jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-zA-Z]*[.]?"
_DAY: Final = "[0-9]{1,2}(?:st|nd|rd|th|[.])?"
DATE_LIKE: Final = (
    " *(?:[A-Za-z]{3,9},? )?(?:[0-9]{4}[-/.][0-9]{1,2}[-/.][0-9]{1,2}"
    "|[0-9]{1,2}[-/.][0-9]{1,2}[-/.][0-9]{4}|[0-9]{1,2}/[0-9]{1,2}/[0-9]{2}"
    f"|{_DAY}[-/ ]{_MONTH}[-/, ]+[0-9]{{2,4}}|{_MONTH} +{_DAY},? [0-9]{{2,4}})"
    "(?:[-T ,:_]+(?:at )?[0-9]{1,2}(?:[:.]?[0-9]{1,2}){0,2}(?:[.,:][0-9]+)?"
    "(?: ?[A-Za-z/_]{1,30})?(?: ?[-+][0-9:]+)?(?: [A-Za-z]{1,5})?)? *"
)
"""Dates in any order, perhaps with a time of day and a zone. Most readable times match too."""
TIME_LIKE: Final = f"{DATE_LIKE}|[0-9]{{8,19}}(?:[.][0-9]+)?"
"""Also dates without separators, and counts of seconds or less since 1970."""

_NUMBERS: Final = "\\?n"
_TIMES: Final = "\\?t"
_ORDER: Final = "\\?o"
_WORDS_MAX: Final = 16
_PLAIN_NUMBER: Final = r"0|-?(?:[1-9][0-9]*|(?:0|[1-9][0-9]{0,6})[.][0-9]{0,3}[1-9])"
"""The text that DuckDB prints for the number. A few more do so, but this must never be too wide."""
_CERTAIN_TIME: Final = f"{time_formats.EXISTING_DATE}(?:[T ](?:[01][0-9]|2[0-3]).*)?"
_NUMBER_HINT: Final = "^[^a-z]*[0-9]|Infinity"
"""Occurs in every numeral and every match of NUMBER_LIKE."""
_TIME_HINT: Final = "(?:^| )[0-9]"
"""Occurs in every match of TIME_LIKE."""
_is_number_like: Final = re.compile(_FINITE).fullmatch
_is_date_like: Final = re.compile(DATE_LIKE).fullmatch


def numbers_key(path: str) -> str:
    """The key for the strings of a field that is read as numbers."""
    return _NUMBERS + path


def times_key(path: str) -> str:
    """The key for the strings of a field that is read as times."""
    return _TIMES + path


def order_key(path: str) -> str:
    """The key for the strings of a field that is sorted, about those that begin with a digit."""
    return _ORDER + path


def is_key(key: str) -> bool:
    """True for the keys of this module."""
    return key.startswith((_NUMBERS, _TIMES, _ORDER))


def split_key(key: str) -> tuple[str, str]:
    """Returns the key for the empty path, and the path."""
    return key[: len(_NUMBERS)], key[len(_NUMBERS) :]


def is_unreadable_number(text: str) -> bool:
    """True for a literal such as ``1,200``."""
    is_like = len(text) <= BYTES_MAX and _is_number_like(text)
    return bool(is_like) and not spellings.has_numbers(spellings.spellings_of_text(text))


def is_unreadable_date(text: str) -> bool:
    """True for a literal such as ``03/02/2026``."""
    is_like = len(text) <= BYTES_MAX and _is_date_like(text)
    return bool(is_like) and time_formats.key_of(text) is None


def find_flags(key: str, strings: pa.Array | pa.ChunkedArray) -> Spellings:
    """The flags of a stored column of strings under a key."""
    strings = strings.drop_null()
    if pa.types.is_dictionary(strings.type):
        strings = pc.unique(strings)
    strings = strings.cast(pa.string())
    if key.startswith(_ORDER):
        return _of_order(strings)
    is_numeric = key.startswith(_NUMBERS)
    strings = strings.filter(pc.less_equal(pc.binary_length(strings), BYTES_MAX))
    # Arrow compiles a pattern in every call, so the long ones cost milliseconds for each column.
    hint = _NUMBER_HINT if is_numeric else _TIME_HINT
    if not len(strings := strings.filter(pc.match_substring_regex(strings, hint))):
        return NONE
    return _of_numbers(strings) if is_numeric else _of_times(strings)


def _of_numbers(strings: pa.Array | pa.ChunkedArray) -> Spellings:
    others = strings.filter(pc.invert(_matches(strings, _PLAIN_NUMBER)))
    is_number = _matches(others, spellings.NUMERAL)
    flags = {OTHER_FORM} if pc.any(is_number).as_py() else set()
    # A long exponent may make a number infinite.
    is_suspect = pc.or_(pc.invert(is_number), _matches(others, ".*[eE][+]?[0-9]{3,} *"))
    if pc.any(_matches(others.filter(is_suspect), NUMBER_LIKE)).as_py():
        flags.add(UNREADABLE)
    return frozenset(flags)


def _of_times(strings: pa.Array | pa.ChunkedArray) -> Spellings:
    if not spellings.may_begin_with_digit(spellings.spellings_of(strings)):
        # The usual case, and much faster: all strings that begin with a digit are times.
        strings = strings.filter(pc.or_(pc.less(strings, "0"), pc.greater_equal(strings, ":")))
    suspects = strings.filter(_matches(strings, TIME_LIKE))
    # Other formats are flagged even if they are readable, because only a parser could tell.
    is_certain = _matches(pc.replace_substring(suspects, "/", "-"), _CERTAIN_TIME)
    is_readable = pc.and_(is_certain, _matches(suspects, time_formats.ANY_FORMAT))
    return NONE if pc.all(is_readable, min_count=0).as_py() else frozenset({UNREADABLE})


def _of_order(strings: pa.Array | pa.ChunkedArray) -> Spellings:
    sample = pc.unique(strings.slice(0, SAMPLE_ROWS))
    any_date = f"{DATE_LIKE}|{time_formats.ANY_FORMAT}"
    if len(sample) > _WORDS_MAX and _matches(sample, any_date).false_count > _WORDS_MAX:
        return frozenset({FREE_TEXT})
    strings = strings.filter(pc.and_(pc.greater_equal(strings, "0"), pc.less(strings, ":")))
    others = strings.filter(pc.invert(_matches(strings, time_formats.ANY_FORMAT)))
    return frozenset({UNREADABLE}) if pc.any(_matches(others, DATE_LIKE)).as_py() else NONE


def _matches(strings: pa.Array | pa.ChunkedArray, pattern: str) -> pa.Array | pa.ChunkedArray:
    if not len(strings):
        return pa.array([], pa.bool_())
    return pc.match_substring_regex(strings, f"^(?:{pattern})$")
