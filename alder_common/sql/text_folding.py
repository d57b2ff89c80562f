"""Folds characters for text search, so that case, accents and compatibility forms are ignored.

Folding replaces each character of an NFC string on its own: by one character (`É` by `e`), by
several (`ß` by `ss`), or by nothing (a combining accent). The table comes from Unicode's case
folding and decompositions. Both are stable for assigned characters, and ``_FOLDED`` leaves out
those assigned after Unicode 14, so every version of Python builds the same table.
"""

import unicodedata
from collections.abc import Iterator, Mapping
from functools import cache
from typing import Final

ACCENTS: Final = (
    "AD 300-36F 483-489 591-5BD 5BF-5C7 610-61A 640 64B-65F 670 6D6-6ED 730-74A 1AB0-1AFF"
    " 1DC0-1DFF 200D 20D0-20FF FE00-FE0F FE20-FE2F E0100-E01EF"
)
"""The characters that are ignored: accents, the optional vowels of Hebrew, Arabic and Syriac, the
soft hyphen, the joiner and variation selectors. Marks of other scripts are letters, and stay."""
_FOLDED: Final = (
    "41-5A AA B2-B3 B5 B9-BA C0-2B8 370-373 376 386 388-481 48A-556 587 622-626 6C0 6C2 6D3"
    " 10A0-10CD 13F8-13FD 1C80-1C88 1C90-1CBF 1E00-1FFC 2070-2079 207F-2089 2C00-2CF2"
    " 304C-3094 309E 30AC-30FA 30FE A640-A69B A722-A7CA A7D0 A7D6-A7D9 A7F5 AB70-ABBF FB00-FB17"
    " FB50-FBB1 FBFC-FBFF FE80-FEFC FF10-FF19 FF21-FF3A FF41-FF5A FF66-FF9F 10400-10427"
    " 104B0-104D3 10570-10595 10C80-10CB2 118A0-118BF 16E40-16E5F 1E900-1E921"
)
"""The ranges whose letters and digits are folded."""
COMPOSED: Final = (
    "00-2FF 388-482 48A-58F 5D0-5EA 621-64A 1E00-1EFF 2002-20BF 2190-2328 2500-27FF 3000-3029"
    " 3040-3098 309B-30FF 3400-9FFF AC00-D7A3 FF00-FFFD 1F000-1FAFF"
)
"""Common characters that normalization never changes, so that any string of them is in NFC."""
_SPELLINGS: Final = "æae ðd øo þth đd ħh \u0131i łl œoe ŧt ƀb ƶz ǥg ȼc ɇe ɉj ɍr ɏy ɨi ʉu ᵽp ⱥa ⱦt"
"""Letters with strokes and ligatures that Unicode does not decompose, each with its spelling."""
_SHORT_I: Final = "й"
"""A letter of its own in Unicode's collation, although it decomposes."""


def code_ranges(ranges: str) -> Iterator[range]:
    """The code points of hexadecimal ranges such as ``41-5A AA``."""
    for one in ranges.split():
        first, _, last = one.partition("-")
        yield range(int(first, 16), int(last or first, 16) + 1)


def characters(ranges: str) -> Iterator[str]:
    """The characters of hexadecimal ranges."""
    return (chr(code) for codes in code_ranges(ranges) for code in codes)


def folded(text: str) -> str:
    """Folds a string that is in NFC."""
    return text.translate(_table())


@cache
def variants() -> Mapping[str, str]:
    """Maps each result of folding to the characters that are replaced by it."""
    found: dict[str, str] = {}
    for code, result in _table().items():
        if result and unicodedata.is_normalized("NFC", chr(code)):
            found[result] = found.get(result, "") + chr(code)
    return found


@cache
def _table() -> Mapping[int, str]:
    table = dict.fromkeys(map(ord, characters(ACCENTS)), "")
    simplified = table | {ord(one[0]): one[1:] for one in _SPELLINGS.split()}
    for character in filter(str.isalnum, characters(_FOLDED)):
        decomposed = unicodedata.normalize("NFKD", character).translate(simplified)
        result = decomposed.casefold().translate(simplified).replace("·", "")
        table[ord(character)] = _SHORT_I if character.lower() == _SHORT_I else result
    return {code: result for code, result in table.items() if result != chr(code)}
