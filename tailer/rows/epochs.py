"""Converts numeric Unix timestamps to times. The magnitude of a number determines its unit."""

from collections.abc import Sequence
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

Times = tuple[NDArray[np.int64], NDArray[np.bool_]]
"""Microseconds since 1970 UTC, and a mask of the entries that are valid times."""
_INT64_BELOW: Final = 9.2e18
_FINER: Final = ((1e14, 1_000, 1), (1e17, 1, 1), (_INT64_BELOW, 1, 1_000))
"""The unit of an epoch number by its size: ms below 10^14, µs below 10^17, and otherwise ns."""
_PLAIN: Final = ((1e11, 1_000_000, 1), *_FINER)
_OF_DATABASE: Final = ((1e6, 86_400_000_000, 1), *_FINER)


def epoch_times(column: pa.Array) -> Times:
    """Converts Unix timestamps (integers or floats) to times. Numbers below 10^11 are seconds."""
    return _scaled(column, _PLAIN)


def database_times(column: pa.Array) -> Times:
    """Parses Debezium's numeric Unix timestamps as times.

    Unlike :func:`epoch_times`, this function never assumes that the unit is seconds, because
    Debezium does not use that unit. Numbers below one million are days, which is how Debezium
    writes dates.
    """
    return _scaled(column, _OF_DATABASE)


def _scaled(column: pa.Array, scales: Sequence[tuple[float, int, int]]) -> Times:
    is_value = column.is_valid().to_numpy(zero_copy_only=False)
    values = pc.fill_null(column, 0).to_numpy(zero_copy_only=False)
    size = np.abs(values.astype(np.float64))
    times = np.zeros(len(values), np.int64)
    from_size = 0.0
    for below, factor, divisor in scales:
        chosen = is_value & (size >= from_size) & (size < below)
        scaled = values[chosen] * factor
        if scaled.dtype.kind == "f":
            times[chosen] = np.rint(scaled / divisor).astype(np.int64)
        else:
            times[chosen] = scaled // divisor
        from_size = below
    return times, is_value & (size < _INT64_BELOW)
