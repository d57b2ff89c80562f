"""Numbers for strings that begin like ISO times, so that a range of such strings can be a window.

A larger string never has a smaller number, whatever it contains. Strings of the same second have
the same number, so the numbers alone don't decide a comparison with a bound of that second.
"""

import re
from functools import lru_cache
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder_common.arrays.buffers import validity

_DIGITS: Final = b"0123456789"
_CHARACTERS: Final = (
    *[_DIGITS] * 4, b"-", b"01", _DIGITS, b"-", b"0123", _DIGITS, b" T",
    b"012", _DIGITS, b":", b"012345", _DIGITS, b":", b"012345", _DIGITS,
)  # fmt: skip
"""For each place of a time, the bytes that it may have, ascending."""
_DATE: Final = re.compile(r"\d{4}-\d\d-\d\d", re.ASCII)


def is_like_time(text: str) -> bool:
    """True if a string begins with a date."""
    return bool(_DATE.match(text))


@lru_cache(256)
def number_of(text: str) -> int:
    """The number of one string."""
    return int(numbers_of_texts(pa.array([text]))[0].as_py())


def numbers_of_texts(texts: pa.Array) -> pa.Array:
    """The number of each string: its places are the digits of a mixed radix.

    After a byte that a time can't have, all digits are the lowest or the highest.
    """
    heads = _heads(texts)
    numbers, is_time = np.zeros(len(texts), np.int64), np.ones(len(texts), np.bool_)
    is_above = np.zeros(len(texts), np.bool_)
    for allowed, found in zip(_CHARACTERS, heads.T, strict=True):
        known = np.frombuffer(allowed, np.uint8)
        digits = (known.searchsorted(np.arange(256), "right") - 1).astype(np.int8).take(found)
        numbers *= len(allowed)
        numbers += np.where(is_time, np.maximum(digits, 0), is_above * np.int8(len(allowed) - 1))
        ends = is_time & (known.take(digits, mode="clip") != found)
        is_above |= ends & (digits >= 0)
        is_time &= ~ends
    return pa.array(numbers, mask=~validity(texts) if texts.null_count else None)


def _heads(texts: pa.Array) -> NDArray[np.uint8]:
    """The first bytes of each string, padded with zeros."""
    width = len(_CHARACTERS)
    heads = pc.binary_slice(texts.cast(pa.binary()).fill_null(b""), 0, width)
    padded = pc.binary_slice(pc.binary_join_element_wise(heads, bytes(width), b""), 0, width)
    data = padded.buffers()[2] or b""
    return np.frombuffer(data, np.uint8, len(texts) * width).reshape(-1, width)
