"""Shrinks counts of values to those near the ranks of some quantiles, so that SQL sorts few rows.

The count of a dropped value is added to the next value that stays. So each group keeps its number
of values, and the value at each rank that a quantile can choose.
"""

from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from aggregator.reads.plan import ValueCounts
from alder.arrow_take import decode_dictionary
from alder_common.arrays.buffers import single_array

ROWS_MIN: Final = 512
"""DuckDB sorts fewer rows in less time."""
_NEAR: Final = np.arange(-2, 4)
"""The distances from ``floor(fraction * count)`` at which the ranks of a quantile can be."""
_CODES_MAX: Final = 1 << 62


def keep_near_quantiles(partials: pa.Table, count_column: str, wanted: ValueCounts) -> pa.Table:
    """Fewer partials with the same quantiles; all of them if Arrow can't compare as SQL does."""
    if any(pa.types.is_floating(partials[key].type) for key in wanted.keys):
        return partials  # Arrow tells 0.0 from -0.0.
    try:
        keys = [_encode(partials[key]) for key in wanted.keys]
        values = _encode(partials[wanted.value])
        # NaN sorts after all numbers, as in SQL, and NULL after that.
        ranks = np.argsort(np.asarray(pc.sort_indices(values.dictionary)))
    except pa.ArrowNotImplementedError:
        return partials
    groups, size = np.zeros(len(partials), np.int64), len(ranks)
    for key in keys:
        if (size := size * len(key.dictionary)) > _CODES_MAX:
            return partials
        groups = groups * len(key.dictionary) + np.asarray(key.indices)
    codes = np.asarray(values.indices)
    order = np.argsort(groups * len(ranks) + ranks[codes])
    has_value = np.asarray(values.dictionary.is_valid())[codes]
    running = np.cumsum((np.asarray(partials[count_column]) * has_value)[order])
    kept = _choose_rows(groups[order], running, wanted.fractions)
    counts = pa.array(np.diff(running[kept], prepend=0))
    position = partials.schema.get_field_index(count_column)
    return partials.take(order[kept]).set_column(position, count_column, counts)


def _encode(column: pa.ChunkedArray) -> pa.DictionaryArray:
    plain = single_array(column)
    plain = decode_dictionary(plain) if pa.types.is_dictionary(plain.type) else plain
    return plain.dictionary_encode(null_encoding="encode")


def _choose_rows(
    groups: NDArray[np.int64], running: NDArray[np.int64], fractions: tuple[float, ...]
) -> NDArray[np.intp]:
    """The positions of the sorted rows to keep. ``running`` is the running sum of their counts."""
    lasts = np.append(np.flatnonzero(groups[1:] != groups[:-1]), len(groups) - 1)
    totals = np.diff(running[lasts], prepend=0)
    is_kept = np.zeros(len(groups), np.bool_)
    is_kept[lasts[totals == 0]] = True  # A group without values is still a group.
    ends, totals = running[lasts[totals > 0]], totals[totals > 0]
    is_kept[np.searchsorted(running, ends)] = True
    for fraction in fractions:
        ranks = (totals * fraction).astype(np.int64)[:, None] + _NEAR
        ranks = np.clip(ranks, 1, totals[:, None]) + (ends - totals)[:, None]
        is_kept[np.searchsorted(running, ranks.ravel())] = True
    return np.flatnonzero(is_kept)
