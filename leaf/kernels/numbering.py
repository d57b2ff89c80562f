"""The distinct values of a column, and for each row the number of its value among them.

Numbers begin with 1, and 0 stands for NULL, wherever they come from: stored codes, a dictionary
made by hashing, or integers so close together that their differences are the numbers.
"""

from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder_common.arrays.buffers import numbers_of, validity
from leaf.compiled import loops
from leaf.format.dictionary import encode
from leaf.format.pages import is_integral
from leaf.format.zonemap import zone_of
from leaf.kernels.grouping import Codes
from leaf.scan.unsupported import Unsupported

TERMS_FEW: Final = 1 << 14
"""A dictionary with up to this many values is cheap enough to sort, or to encode whole."""
_ORDERED_MIN: Final = 1 << 10


def numbered_values(column: pa.Array) -> tuple[pa.Array, Codes]:
    """The distinct values, and the number of each row's. Raises Unsupported for other types.

    A small dictionary is sorted, unless the column has so few rows that this does not pay.
    """
    kind = column.type
    if not (
        pa.types.is_string(kind)
        or pa.types.is_boolean(kind)
        or pa.types.is_signed_integer(kind)
        or pa.types.is_timestamp(kind)
        or pa.types.is_date32(kind)
    ):
        raise Unsupported
    many = len(column) >= _ORDERED_MIN
    if many and is_integral(kind) and (near := _numbers_near(column)) is not None:
        return near
    encoded = loops.dictionary_encode(column)
    if not many or len(encoded.dictionary) > TERMS_FEW:
        return encoded.dictionary, _from_one(encoded.indices)
    ordered = encode(encoded)
    return ordered.terms, _from_one(ordered.codes)


def _numbers_near(column: pa.Array) -> tuple[pa.Array, Codes] | None:
    """Numbers integers that lie close together, which need no hashing; None if they don't."""
    zone = zone_of(column)
    low, high = zone.low, zone.high
    if not isinstance(low, int) or not isinstance(high, int):
        return None
    if high - low >= max(TERMS_FEW, len(column)):
        return None
    size = high - low + 2
    kind = np.uint8 if size <= 1 << 8 else np.uint16 if size <= 1 << 16 else np.int32
    # The differences are right even if the numbers wrap around in the narrow type.
    places: Codes = numbers_of(column).astype(kind)
    places -= np.asarray(low).astype(kind)
    places += 1
    if column.null_count:
        places *= validity(column)
    used = np.zeros(size, dtype=bool)
    loops.mark(used, places)
    values = np.flatnonzero(used[1:]) + low
    terms = pa.array(values.astype(f"<i{column.type.byte_width}")).view(column.type)
    if len(terms) == size - 1:
        return terms, places
    used[0] = False
    return terms, loops.take(np.cumsum(used, dtype=kind), places)


def counts_of(codes: Codes) -> NDArray[np.intp]:
    """How many rows have each code."""
    return loops.count_by_group(codes, int(codes.max(initial=0)) + 1)


def used_terms(terms: pa.Array, numbers: NDArray[np.integer]) -> tuple[pa.Array, NDArray[np.int32]]:
    """Removes unused terms from a dictionary, and renumbers the codes, which start at 1."""
    used = np.zeros(len(terms) + 1, dtype=bool)
    used[numbers] = True
    used[0] = False
    places = np.cumsum(used, dtype=np.int32)
    places[0] = 0
    return terms.take(pa.array(np.flatnonzero(used) - 1)), places[numbers]


def _from_one(codes: pa.Array) -> NDArray[np.int32]:
    filled = codes.fill_null(-1) if codes.null_count else codes
    shifted: NDArray[np.int32] = np.asarray(filled).astype(np.int32) + np.int32(1)
    return shifted
