"""Splits text into words for `match`, by SQL expressions that DuckDB evaluates.

Accents are removed and letters become lower case. Then white space, control characters, punctuation
and symbols separate words; letters and digits of every script belong to words. So `L'École` has the
words `l` and `ecole`. Filters, word counts and indexes all use these expressions, so they always
agree about the words of a text.

The separators are a list of character ranges: DuckDB compiles them in half a millisecond, but needs
ten milliseconds for the Unicode categories of letters and digits. Words are stored in indexes, so
a change of the rules needs a new ``VERSION``; a test checks every character.
"""

import re
from collections.abc import Sequence
from typing import Final

VERSION: Final = 1
"""The version of the rules for words, stored with every index of words."""
OPERATOR: Final = "match"
"""The name of the filter operator that tests whether a text contains any of several phrases."""

_RANGES: Final = (
    "00-2F 3A-40 5B-60 7B-A9 AB-B1 B4 B6-B8 BB BF D7 F7 2C2-2C5 2D2-2DF 2E5-2EB 2ED 2EF-2FF 375 37E"
    " 384-385 387 3F6 482 55A-55F 589-58F 5BE-5C6 5F3-61F 66A-66D 6D4 6DD-6DE 6E9 6FD-6FE 700-70F"
    " 964-965 970 E3F E4F E5A-E5B F01-F1F F34-F3D 104A-104F 10FB 1360-1368 17D4-17D6 17D8-17DB"
    " 1800-180E 2000-206F 207A-207E 208A-208E 20A0-20CF 2190-245F 2500-2775 2794-2BFF 2E00-2E7F"
    " 3000-3004 3008-3020 3030 303D-303F 309B-309C 30A0 30FB FD3E-FD4F FE10-FE6B FEFF-FF0F"
    " FF1A-FF20 FF3B-FF40 FF5B-FF65 FFE0-FFFD 1F000-1FAFF"
)
"""The separators: the characters of the Unicode 15 categories P, S, Z, Cc and Cf in the most common
scripts. Ranges also include unassigned characters and marks that lie between them."""
_SEPARATORS: Final = "".join(
    "-".join(rf"\x{{{code}}}" for code in one.split("-")) for one in _RANGES.split()
)
_BEGIN: Final = f"(^|[{_SEPARATORS}])"
_BETWEEN: Final = f"[{_SEPARATORS}]+"
_END: Final = f"([{_SEPARATORS}]|$)"
_PLAIN: Final = re.compile("[0-9a-z\x80-\U0010ffff]+")
_PREFIX: Final = "*"


def plain_sql(text: str) -> str:
    """SQL that removes accents from the SQL expression ``text`` and makes it lower case."""
    return f"lower(strip_accents({text}))"


def words_sql(text: str) -> str:
    """Builds the SQL that splits a text into a list of words, in their original order."""
    return f"regexp_extract_all({plain_sql(text)}, '[^{_SEPARATORS}]+')"


def holds_sql(text: str, words: Sequence[str], prefix: bool) -> str:
    """Builds an SQL condition that is true if ``text`` contains ``words`` as a consecutive phrase.

    With ``prefix``, the last word also matches any word that begins with it. The condition tests
    the cheap ``contains`` first, so that the slower regular expression runs on only a few strings.
    """
    plain = plain_sql(text)
    searches = [f"contains({plain}, '{word}')" for word in dict.fromkeys(words)]
    return " AND ".join([*searches, f"regexp_matches({plain}, '{pattern(words, prefix)}')"])


def pattern(words: Sequence[str], prefix: bool) -> str:
    """The regular expression for a phrase."""
    return f"{_BEGIN}{_BETWEEN.join(words)}{'' if prefix else _END}"


def of_pattern(text: str) -> tuple[tuple[str, ...], bool] | None:
    """The inverse of :func:`pattern`. Returns None for any other regular expression."""
    body = text.removeprefix(_BEGIN)
    words = tuple(body.removesuffix(_END).split(_BETWEEN))
    prefix = not body.endswith(_END)
    plain = all(_PLAIN.fullmatch(word) for word in words)
    return (words, prefix) if plain and pattern(words, prefix) == text else None


def written(words: Sequence[str], prefix: bool) -> str:
    """Serializes a phrase to one string, which :func:`of_written` parses."""
    return " ".join(words) + (_PREFIX if prefix else "")


def of_written(text: str) -> tuple[tuple[str, ...], bool]:
    """Parses a serialized search phrase. This is the inverse of :func:`written`."""
    return tuple(text.removesuffix(_PREFIX).split(" ")), text.endswith(_PREFIX)


def occurrences_sql(text: str, words: Sequence[str], prefix: bool) -> str:
    """Builds the SQL that counts the non-overlapping occurrences of a phrase in ``text``.

    The SQL puts a separate space character before and after each word. Two adjacent occurrences of
    the phrase then do not overlap in a space character, so both are counted.
    """
    padded = f"' ' || array_to_string({words_sql(text)}, '  ') || ' '"
    wanted = " " + "  ".join(words) + ("" if prefix else " ")
    return f"(len(string_split({padded}, '{wanted}')) - 1)"
