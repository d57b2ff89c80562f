"""A quick test for words in strings that have no text index."""

from collections.abc import Sequence
from functools import reduce
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.sql import text_search
from leaf.indexes.base import Scalar

_LOWER_CASE: Final = 0x20
"""Setting this bit makes an ASCII letter lower case, and does not change a digit."""
_COMPARED_BYTES: Final = 4


def may_hold(texts: pa.Array, values: Sequence[Scalar], is_json: bool = False) -> NDArray[np.int64]:
    """The ascending positions of the strings that may contain a phrase of a `match` term."""
    phrases = [text_search.of_written(str(one)) for one in values]
    pattern = "|".join(
        text_search.json_filter(words) if is_json else text_search.string_filter(words, prefix)
        for words, prefix in phrases
    )
    longest = [max(words, key=len).encode() for words, _ in phrases]
    found = _with_bytes(texts, [*longest, b"\\u"] if is_json else longest)
    matches = pc.match_substring_regex(texts.take(found), pattern).fill_null(False)
    return found[np.asarray(matches, np.bool_)]


def _with_bytes(texts: pa.Array, words: Sequence[bytes]) -> NDArray[np.int64]:
    """At least the strings that are not ASCII, or contain a word in any case.

    Comparing the bytes of all strings at once is many times faster than a regular expression.
    """
    _, offsets_data, data = texts.buffers()
    if not (len(texts) and data):
        return np.empty(0, dtype=np.int64)
    offsets = np.frombuffer(offsets_data, np.int32, len(texts) + 1, 4 * texts.offset)
    lower = np.frombuffer(data, np.uint8)[offsets[0] : offsets[-1]] | _LOWER_CASE
    hits = lower > 0x7F
    for word in (one[-_COMPARED_BYTES:] for one in words):
        size = max(len(lower) - len(word) + 1, 0)
        equal = (lower[at : at + size] == byte | _LOWER_CASE for at, byte in enumerate(word))
        hits[:size] |= reduce(np.logical_and, equal)
    if np.count_nonzero(hits) > len(texts):
        return np.arange(len(texts))
    return np.unique(offsets.searchsorted(np.flatnonzero(hits) + offsets[0], "right") - 1)
