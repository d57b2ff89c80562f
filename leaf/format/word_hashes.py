"""Hashes the words of strings, for the word filter. The hashes are part of the stored format.

Bytes are split at ASCII separators alone, which is fast. The few pieces with other characters are
then split and folded by the exact rules, once for each distinct piece. A word's hash depends on its
length and on its first and last eight bytes, without the bit that tells ASCII cases apart.
"""

from collections.abc import Iterator
from itertools import pairwise
from typing import Final, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder_common.arrays.buffers import numbers_of
from alder_common.arrays.json_tokens import Numbers, padded, ranges, slices
from alder_common.sql import text_search
from leaf.compiled import loops

RUN_BYTES: Final = 1 << 20
"""Strings are hashed in runs of about this size, whose arrays stay in the processor's cache."""
_ESCAPE: Final = 0x1B
Hashes = NDArray[np.uint64]


class WordHashes(NamedTuple):
    """The hashes of at least the words of some strings.

    Those of string ``i`` are ``hashes[firsts[i]:firsts[i + 1]]``, and those of ``folded`` whose
    entry in ``folded_rows`` is ``i``.
    """

    hashes: Hashes
    firsts: Numbers
    folded: Hashes
    folded_rows: Numbers


def runs_of(strings: pa.Array) -> Iterator[tuple[int, pa.Array]]:
    """Divides strings into runs. Yields each with its first row."""
    offsets = np.frombuffer(strings.buffers()[1], np.int32, len(strings) + 1, 4 * strings.offset)
    marks = np.arange(offsets[0], offsets[-1], RUN_BYTES)[1:].astype(np.int32)
    for begin, end in pairwise(np.unique([0, *offsets.searchsorted(marks), len(strings)]).tolist()):
        yield begin, strings[begin:end]


def word_hashes(strings: pa.Array) -> WordHashes:
    """Hashes the words of at least one string."""
    offsets, data = padded(strings)
    if _ESCAPE in data:
        offsets, data = padded(pc.replace_substring_regex(strings, text_search.COLOUR_CODE, " "))
    edges, firsts, hashes, is_foreign = loops.hash_words(offsets, data)
    if not len(pieces := np.flatnonzero(is_foreign)):
        return WordHashes(hashes, firsts, hashes[:0], firsts[:0])
    texts = slices(data, edges[2 * pieces], edges[2 * pieces + 1]).dictionary_encode()
    own_firsts, own = _of_lines(text_search.spaced_words(texts.dictionary.to_pylist()))
    codes = numbers_of(texts.indices)
    counts = np.diff(own_firsts)[codes]
    rows = firsts.searchsorted(pieces, "right") - 1
    return WordHashes(hashes, firsts, own[ranges(own_firsts[codes], counts)], rows.repeat(counts))


def hashes_of(words: list[str]) -> Hashes:
    """The hashes of folded words."""
    return _of_lines(words)[1]


def _of_lines(lines: list[str]) -> tuple[Numbers, Hashes]:
    _, firsts, hashes, _ = loops.hash_words(*padded(pa.array(lines, pa.string())))
    return firsts, hashes
