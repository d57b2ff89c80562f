"""The words of text search, and the SQL that finds and counts them.

White space, control characters, punctuation, symbols and a terminal's colour codes separate words.
In scripts written without spaces, each character with its marks counts as a word, and a search
looks for adjacent characters. Words are compared after folding
(:mod:`alder_common.sql.text_folding`). So `L'École` has the words `l` and `ecole`.

DuckDB has no function that folds in this way. So indexes fold the distinct words that DuckDB has
split off, and a condition is a regular expression that accepts every variant of each letter. Both
come from the same table, so they agree. The SQL needs nothing but DuckDB, so leaves of every
release evaluate it alike.

The classes of characters are lists of ranges: DuckDB compiles them in half a millisecond, but needs
ten milliseconds for the Unicode categories of letters and digits. Words are stored in indexes, so
a change of the rules needs a new ``VERSION``; a test checks every character.
"""

import re
import unicodedata
from collections.abc import Sequence
from functools import cache
from itertools import count, pairwise
from typing import Final

from alder_common.sql.text_folding import ACCENTS, COMPOSED, folded, variants

VERSION: Final = 3
"""The version of the rules for words, stored with every index of words."""
OPERATOR: Final = "match v2"
"""The name of the filter operator that tests whether a text contains any of several phrases.

A leaf ignores operators that it does not know, so it never looks up words of other rules. The name
changes only if the words of a query do, which they last did in version 2.
"""
COLOUR_CODE: Final = r"\x1b(?:\[[0-?]*[@-~]|\(B)"
"""A terminal's control sequence. It ends in a letter, which is no part of the next word."""


def _ranges(text: str) -> str:
    """Turns hexadecimal ranges into the inside of a character class, for DuckDB and for Python."""

    def character(code: int) -> str:
        return rf"\x{code:02x}" if code < 0x100 else chr(code)

    return "".join(
        "-".join(character(int(code, 16)) for code in one.split("-")) for one in text.split()
    )


SEPARATORS: Final = _ranges(
    "00-2F 3A-40 5B-60 7B-A9 AB-AC AE-B1 B4 B6-B8 BB BF D7 F7 2C2-2C5 2D2-2DF 2E5-2EB 2ED 2EF-2FF"
    " 375 37E 384-385 387 3F6 482 55A-55F 589-58F 5BE 5F3-60F 61B-61F 66A-66D 6D4 6FD-6FE 700-70F"
    " 964-965 970 E3F E4F E5A-E5B F01-F1F F34-F3D 104A-104F 10FB 1360-1368 17D4-17D6 17D8-17DB"
    " 1800-180E 2000-200C 200E-206F 207A-207E 208A-208E 20A0-20CF 2190-245F 2500-2775 2794-2BFF"
    " 2E00-2E7F 3000-3004 3008-3020 3030 303D-303F 309B-309C 30A0 30FB FD3E-FD4F FE10-FE1F"
    " FE30-FE6B FEFF-FF0F FF1A-FF20 FF3B-FF40 FF5B-FF65 FFE0-FFFD 1F000-1FAFF"
)
"""The characters of the Unicode 15 categories P, S, Z, Cc and Cf in the most common scripts. Ranges
also include unassigned characters and marks that lie between them."""
_UNSPACED: Final = _ranges(
    "E01-E3A E40-E4E E81-ECE EDC-EDF 1000-103F 1780-17D3 17D7 17DC-17DD 3005-3007 3041-309A"
    " 309D-309F 30A1-30FA 30FC-30FF 3105-312F 31F0-31FF 3400-4DBF 4E00-9FFF F900-FAFF FF66-FF9F"
    " 20000-3FFFF"
)
"""The letters and marks of scripts without spaces: Thai, Lao, Burmese, Khmer, Japanese, Chinese."""
_MARKS: Final = _ranges(
    "E31 E34-E3A E47-E4E EB1 EB4-EBC EC8-ECE 102B-103E 17B4-17D3 17DD 3099-309A FF9E-FF9F"
)
"""The characters of these scripts that belong to the letter before them."""
_ACCENTS: Final = _ranges(ACCENTS)
BREAKS: Final = SEPARATORS + _UNSPACED
_WORD: Final = f"[^{BREAKS}{_ACCENTS}][^{BREAKS}]*|[{_UNSPACED}][{_MARKS}{_ACCENTS}]*"
_IGNORED: Final = f"[{_ACCENTS}]*"
_BETWEEN_JSON_STRINGS: Final = r'(?:^|")(?:[^"]*"[^"]*"\s*:)*[^"]*(?:"|$)'
_PADDING: Final = "  "
_PREFIX: Final = "*"
_EXPANSION_MAX: Final = 3
"""The most characters that one character is folded to."""


def query_words(text: str) -> list[str]:
    """The folded words of a search term. Adjacent characters of unspaced scripts stay together."""
    plain = folded(unicodedata.normalize("NFC", re.sub(COLOUR_CODE, " ", text)))
    if plain.isascii():
        return re.findall("[0-9a-z]+", plain)
    return re.findall(f"[^{BREAKS}]+|(?![{_MARKS}])[{_UNSPACED}]+", plain)


def indexed_words(word: str) -> list[str]:
    """Splits one of :func:`query_words` into the words that an index has for it."""
    return re.findall(f".[{_MARKS}]*", word) if is_unspaced(word) else [word]


def spaced_words(pieces: Sequence[str]) -> list[str]:
    """Replaces each text without line breaks by its folded words, with spaces between them.

    The characters of scripts without spaces are left out.
    """
    breaks = BREAKS.replace(r"\x00-\x2f", r"\x00-\x09\x0b-\x2f")
    text = unicodedata.normalize("NFC", "\n".join(pieces))
    return folded(re.sub(f"[{breaks}]+", " ", text)).split("\n")


def json_strings_sql(json: str, between: str, accepted: str) -> str:
    """Builds the SQL that joins the strings in JSON, if it passes the filter ``accepted``.

    It cuts out what lies between the strings, and decodes the rest as one string. Extracting each
    value would copy every level of nesting, and need ten times the memory.
    """
    unquoted = rf"""replace(replace({json}::VARCHAR, '\\', '\u005c'), '\"', '\u0022')"""
    joined = f"regexp_replace({unquoted}, '{_BETWEEN_JSON_STRINGS}', {between}, 'g')"
    decoded = f"""json_extract_string('"' || {joined} || '"', '$')"""
    return f"CASE WHEN regexp_matches({json}, {accepted}) THEN {decoded} END"


def words_sql(text: str) -> str:
    """Builds the SQL that splits a text into a list of words, which are not folded yet."""
    return f"regexp_extract_all({_composed_sql(text)}, '{_WORD}')"


def holds_sql(text: str, words: Sequence[str], prefix: bool) -> str:
    """Builds an SQL condition that is true if ``text`` contains ``words`` as a consecutive phrase.

    With ``prefix``, the last word also matches any word that begins with it. A cheap test rules out
    most ASCII strings, so that the slower regular expression runs on only a few.
    """
    lacks = f"strlen({text}) = length({text}) AND {text} NOT ILIKE '%{max(words, key=len)}%'"
    return _search_sql(lacks, text, words, prefix)


def value_holds_sql(value: str, words: Sequence[str], prefix: bool) -> str:
    """Like :func:`holds_sql`, for the keys and values in JSON or in a value of any other type.

    To decode all escapes at once, the value's JSON text is read as one string. For this, its
    quotation marks become slashes, which separate words too, and are valid after a backslash.
    """
    text = f"CAST({value} AS VARCHAR)"
    lacks = f"NOT regexp_matches({text}, '{json_filter(words)}')"
    inside = f"""replace(json_array({value}) ->> '$', '"', '/')"""
    string = f"""json_extract_string('"' || {inside} || '"', '$')"""
    decoded = rf"CASE WHEN contains({text}, '\') THEN {string} ELSE {text} END"
    return _search_sql(lacks, decoded, words, prefix)


def joined_holds_sql(text: str, words: Sequence[str], prefix: bool) -> str:
    """Like :func:`holds_sql`, for a text that is costly to compute: most rows compute it once."""
    lacks = f"NOT regexp_matches({text}, '{string_filter(words, prefix)}')"
    return _search_sql(lacks, text, words, prefix)


def separator(words: Sequence[str]) -> str:
    """A string by which texts can be joined, so that the phrase matches only within one of them."""
    if len(words) == 1:
        return " "
    fillers = (("y" if words[-1][0] == "x" else "x") + str(number) for number in count())
    return f" {next(one for one in fillers if one not in words)} "


def string_filter(words: Sequence[str], prefix: bool) -> str:
    """A short regular expression that finds a phrase in plain ASCII, and accepts all others."""
    phrase = "[^0-9a-z]+".join(map(re.escape, words)) + ("" if prefix else "(?:[^0-9a-z]|$)")
    return rf"(?i:(?:^|[^0-9a-z]){phrase})|[^\x00-\x1a\x1c-\x7f]"


def json_filter(words: Sequence[str]) -> str:
    """A short regular expression that accepts at least the JSON texts that contain a phrase."""
    return rf"(?i){re.escape(max(words, key=len))}|\\u|[^\x00-\x7f]"


def _search_sql(lacks: str, text: str, words: Sequence[str], prefix: bool) -> str:
    # CASE fixes the order of the tests. DuckDB compiles the pattern of a full match less often.
    search = f"regexp_full_match({expanded_sql(text, words, prefix)}, '{pattern(words, prefix)}')"
    return f"CASE WHEN {lacks} THEN false ELSE {search} END"


def occurrences_sql(text: str, words: Sequence[str], prefix: bool) -> str:
    """Builds the SQL that counts the non-overlapping occurrences of a phrase in ``text``.

    A match includes the characters before and after the phrase. The SQL puts two spaces after each
    word, so that adjacent occurrences don't compete for one character.
    """
    expanded = expanded_sql(text, words, prefix)
    padded = rf"regexp_replace({expanded}, '{_WORD}', '\0{_PADDING}', 'g')"
    return f"len(regexp_extract_all({padded}, '{_phrase(words, prefix, _PADDING)}'))"


def expansions(words: Sequence[str], prefix: bool) -> list[tuple[str, str]]:
    """The characters that fold to several letters of a phrase, such as `ß`, with these letters.

    They are replaced in the text before the pattern is applied. As alternatives in the pattern they
    could overlap (`sss`), and its size would no longer be linear.
    """
    phrase = " ".join(words)
    ends = tuple(phrase[-size:] for size in range(1, _EXPANSION_MAX)) if prefix else ()
    return [
        (character, letters)
        for letters in _expanded()
        if letters in phrase or letters.startswith(ends)
        for character in variants()[letters]
    ]


@cache
def _expanded() -> list[str]:
    return [letters for letters in variants() if len(letters) > 1]


def _composed_sql(text: str) -> str:
    # DuckDB's normalization would drop everything after a NUL character.
    return rf"nfc_normalize(regexp_replace({text}, '\x00|{COLOUR_CODE}', ' ', 'g'))"


def expanded_sql(text: str, words: Sequence[str], prefix: bool) -> str:
    """Builds the SQL that normalizes a text and applies the :func:`expansions` of a phrase."""
    sql = _composed_sql(text)
    for character, letters in expansions(words, prefix):
        sql = f"replace({sql}, '{character}', '{letters}')"
    return sql


def expansion_filter(words: Sequence[str], prefix: bool) -> str:
    """A regular expression that accepts at least the texts that need :func:`expanded_sql`."""
    expanded = (one for one, _ in expansions(words, prefix))
    return "|".join([f"[^{_ranges(COMPOSED)}]", r"\x1b", *expanded])


def phrase_pattern(words: Sequence[str], prefix: bool) -> str:
    """The regular expression that finds a phrase in a result of :func:`expanded_sql`."""
    return _phrase(words, prefix, "")


def pattern(words: Sequence[str], prefix: bool) -> str:
    """The regular expression for a whole text that contains a phrase.

    Its start matches nothing. It shows the phrase to readers, and the keys of stored partials
    depend on it.
    """
    return rf"(?:\Q{written(words, prefix)}\E){{0}}(?s).*{phrase_pattern(words, prefix)}.*"


def _phrase(words: Sequence[str], prefix: bool, padding: str) -> str:
    """The regular expression for a phrase, in a text that has ``padding`` after each word."""

    def spelled(word: str) -> str:
        return padding.join("".join(map(_letter, one)) for one in indexed_words(word))

    parts = [] if is_unspaced(words[0]) else [f"(?:^|[{BREAKS}]){_IGNORED}"]
    for word, following in pairwise(words):
        times = "*" if is_unspaced(word) or is_unspaced(following) else "+"
        parts.append(f"{spelled(word)}(?:[{SEPARATORS}]{_IGNORED}){times}")
    parts.append(spelled(words[-1]))
    if not prefix:
        after = f"^{_MARKS}{_ACCENTS}" if is_unspaced(words[-1]) else BREAKS
        parts.append(f"(?:[{after}]|$)")
    return "".join(parts)


def _letter(letter: str) -> str:
    return f"[{letter}{variants().get(letter, '')}]{_IGNORED}"


def is_unspaced(word: str) -> bool:
    """True for one of :func:`query_words` in a script that is written without spaces."""
    return not word.isascii() and re.match(f"[{_UNSPACED}]", word) is not None


def written(words: Sequence[str], prefix: bool) -> str:
    """Serializes a phrase to one string, which :func:`of_written` parses."""
    return " ".join(words) + (_PREFIX if prefix else "")


def of_written(text: str) -> tuple[tuple[str, ...], bool]:
    """Parses a serialized search phrase. This is the inverse of :func:`written`."""
    return tuple(text.removesuffix(_PREFIX).split(" ")), text.endswith(_PREFIX)
