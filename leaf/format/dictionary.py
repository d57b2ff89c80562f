"""Dictionary encoding: stores each distinct string of a column once, and a code for each row.

The dictionary is sorted, so codes have the same order as their strings. A column is
dictionary-encoded only if its strings repeat often enough for the encoding to save space.
"""

import struct
from dataclasses import dataclass
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.common_errors import corrupt
from leaf.format.frame import BASE_VERSION, framed, unframed
from leaf.format.pages import decode_values, encode_values

TERMS_MAX: Final = 1 << 18
REPEATS_MIN: Final = 1.5
"""Dictionary encoding saves space if each string occurs at least this often on average."""
SAMPLE_ROWS: Final = 4096
_KINDS: Final = {b"s": pa.string(), b"i": pa.int64()}


@dataclass(frozen=True, slots=True)
class Encoded:
    """A dictionary-encoded column.

    ``terms`` holds the distinct values in ascending order. ``codes`` holds an int32 index into
    ``terms`` for each row, or null for a null value.
    """

    terms: pa.Array
    codes: pa.Array


def encode(values: pa.Array) -> Encoded:
    """Dictionary-encodes a column. Strings are sorted by their bytes."""
    return _sorted(values.dictionary_encode())


def encode_if_it_pays(values: pa.Array, repeats_min: float = REPEATS_MIN) -> Encoded | None:
    """Dictionary-encodes a column; None if that would not save space."""
    encoded = values.dictionary_encode()
    if not pays(len(values) - values.null_count, len(encoded.dictionary), repeats_min):
        return None
    return _sorted(encoded)


def pays(values_count: int, terms_count: int, repeats_min: float = REPEATS_MIN) -> bool:
    """True if dictionary encoding would save space, given the total and distinct value counts."""
    return terms_count <= TERMS_MAX and values_count >= repeats_min * terms_count


def repeats_little(values: pa.Array) -> bool:
    """True if most values in a sample are distinct, which suggests that a dictionary won't help.

    The sample is the start of ``values``, which must have no nulls.
    """
    sample = values.slice(0, SAMPLE_ROWS)
    return bool(2 * pc.count_distinct(sample).as_py() > len(sample))


def encode_terms(terms: pa.Array, version: int = BASE_VERSION) -> bytes:
    """Serializes a dictionary of strings or int64 values as a block of this frame version."""
    tag = next(tag for tag, kind in _KINDS.items() if kind == terms.type)
    return framed(tag + encode_values(terms), version)


def decode_terms(data: bytes, what: str) -> pa.Array:
    """Decodes a stored dictionary block. Raises AlderError(CORRUPT) if the block is damaged."""
    payload = memoryview(unframed(data, what))
    try:
        return decode_values(payload[1:], _KINDS[bytes(payload[:1])], TERMS_MAX)
    except (LookupError, ValueError, struct.error, pa.ArrowException) as error:
        raise corrupt(f"{what} can't be decoded: {error}") from error


def _sorted(encoded: pa.DictionaryArray) -> Encoded:
    order = pc.array_sort_indices(encoded.dictionary)
    ranks = np.empty(len(order), dtype=np.int32)
    ranks[np.asarray(order)] = np.arange(len(order), dtype=np.int32)
    codes = pa.array(ranks).take(encoded.indices)
    return Encoded(encoded.dictionary.take(order), codes)
