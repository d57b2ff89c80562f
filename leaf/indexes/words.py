"""Finds phrases in strings that have no text index.

Each step is slower than the one before, and sees fewer strings: a search in the bytes of all
strings, normalization where it may change something, and the regular expression of the SQL.
"""

from collections.abc import Sequence
from functools import cache, lru_cache
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder_common.arrays.buffers import string_parts, true_mask
from alder_common.sql import text_folding, text_search
from leaf.compiled import loops
from leaf.indexes.text import evaluated

Mask = NDArray[np.bool_]
_WORDS_CACHED: Final = 64
_ESCAPE: Final = 0x1B


def holds(values: pa.Array, phrase: str) -> Mask:
    """True for exactly the strings, or lists of strings, that contain a serialized phrase."""
    found = np.zeros(len(values), np.bool_)
    if pa.types.is_list(values.type):
        lengths = np.asarray(pc.list_value_length(values).fill_null(0))
        found[np.arange(len(values)).repeat(lengths)[holds(values.flatten(), phrase)]] = True
        return found
    words, prefix = text_search.of_written(phrase)
    if len(rows := _with_word(values, max(words, key=len))):
        found[rows] = _with_phrase(values.take(rows), words, prefix)
    return found


def json_may_hold(texts: pa.Array, phrase: str) -> Mask:
    """True for at least the JSON texts whose strings contain a serialized phrase."""
    words, _ = text_search.of_written(phrase)
    found = np.zeros(len(texts), np.bool_)
    found[_with_word(texts, max(words, key=len))] = True
    found[loops.strings_with(texts, b"\\u", _uncommon_pairs())] = True
    found[found] = _matches(texts.filter(found), text_search.json_filter(words))
    return found


def json_holds(texts: pa.Array, phrase: str) -> Mask:
    """True for exactly the JSON texts with a string that contains a serialized phrase."""
    found = json_may_hold(texts, phrase)
    if found.any():
        between = text_search.separator(text_search.of_written(phrase)[0])
        sql = text_search.json_strings_sql("t::JSON", f"'{between}'", "''")
        found[found] = holds(evaluated(sql, texts.filter(found)).cast(pa.string()), phrase)
    return found


def _with_word(texts: pa.Array, word: str) -> NDArray[np.int64]:
    return loops.strings_with(texts, word.encode(), _pairs_for(word))


def _with_phrase(texts: pa.Array, words: Sequence[str], prefix: bool) -> Mask:
    data = string_parts(texts)[1]
    has_codes = _ESCAPE in data
    if data.max(initial=0) < 0x80 and not has_codes:
        return _matches(texts, text_search.string_filter(words, prefix))
    changes = ~true_mask(pc.string_is_ascii(texts).fill_null(True))
    changes |= has_codes
    changes[changes] = _matches(texts.filter(changes), text_search.expansion_filter(words, prefix))
    if changes.any():
        expanded = evaluated(text_search.expanded_sql("t", words, prefix), texts.filter(changes))
        texts = pc.replace_with_mask(texts, changes, expanded.cast(texts.type))
    return _matches(texts, text_search.phrase_pattern(words, prefix))


def _matches(texts: pa.Array, pattern: str) -> Mask:
    return true_mask(pc.match_substring_regex(texts, pattern))


@lru_cache(_WORDS_CACHED)
def _pairs_for(word: str) -> Mask:
    """Marks the characters other than ASCII that can be a part of a match of the word."""
    pairs, letters = _uncommon_pairs().copy(), set(word)
    variants = (own for folded, own in text_folding.variants().items() if letters & {*folded})
    for character in word + "".join(variants):
        if not character.isascii():
            pairs[tuple(character.encode()[:2])] = True
    return pairs


@cache
def _uncommon_pairs() -> Mask:
    """Marks accents, and the characters that normalization may change."""
    is_common = np.zeros(0x110000, np.bool_)
    for ranges, value in (text_folding.COMPOSED, True), (text_folding.ACCENTS, False):
        for codes in text_folding.code_ranges(ranges):
            is_common[codes.start : codes.stop] = value
    pairs = np.zeros((256, 256), np.bool_)
    # For each length in UTF-8: its code points, the first byte's prefix, and how many code points
    # share their first two bytes.
    lengths = (0x80, 0x800, 0xC0, 1), (0x800, 0x10000, 0xE0, 64), (0x10000, 0x110000, 0xF0, 4096)
    for begin, end, prefix, shared in lengths:
        first, second = np.divmod(np.arange(begin, end, shared) // shared, 64)
        pairs[prefix + first, 0x80 + second] = ~is_common[begin:end].reshape(-1, shared).all(axis=1)
    return pairs
