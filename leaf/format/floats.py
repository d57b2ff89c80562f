"""Compact encoding of float arrays.

Floats are stored as eight byte planes. Prices and measurements with a few decimal places compress
poorly that way, so they can be scaled instead: one byte has the number of places, and the digits
follow as integers (a simple form of ALP: Afroozeh, Kuffo and Boncz, 2023). The scaled form is used
only if it restores every bit and is shorter, so the length tells the two forms apart.
"""

from typing import Final

import numpy as np
from numpy.typing import NDArray

from leaf.format.integers import encode_integers

FLOAT_BYTES: Final = 8
_SCALES: Final = tuple(float(10**places) for places in range(10))
_DIGITS_MAX: Final = 1 << 53
Floats = NDArray[np.float64]


def encode_floats(values: Floats, may_scale: bool) -> bytes:
    """Serializes a non-empty array. Only a segment with frame version 6 may have scaled floats."""
    if may_scale and (body := _scaled(values)) and len(body) < values.nbytes:
        return body
    return values.astype("<f8").view(np.uint8).reshape(len(values), FLOAT_BYTES).T.tobytes()


def _scaled(values: Floats) -> bytes | None:
    largest = float(np.abs(values).max())
    for places, scale in enumerate(_SCALES):
        if not largest * scale < _DIGITS_MAX:  # Also for NaN.
            break
        digits = np.rint(values * scale).astype(np.int64)
        # Bytes are compared because -0.0 equals 0.0.
        if (digits / scale).tobytes() == values.tobytes():
            return bytes([places]) + encode_integers(digits)
    return None
