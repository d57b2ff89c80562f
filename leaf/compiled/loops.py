"""Operations on arrays that use a compiled loop if it is loaded, and numpy otherwise.

A compiled loop runs without the interpreter's lock, and reads narrow integers without first
converting them. All functions raise IndexError for an index that is too large.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from leaf.compiled import source
from leaf.compiled.library import LIBRARY

Array = NDArray[Any]
ROWS_MIN: Final = 1 << 12
"""For fewer rows, numpy is done before a compiled loop has started."""
_LOADING_ROWS_MIN: Final = 1 << 17
"""The loops are loaded when an operation first has this many rows."""


def count_by_group(groups: Array, size: int) -> NDArray[np.int64]:
    """The number of rows in each of ``size`` groups."""
    totals = np.zeros(size, np.int64)
    if not _run(source.count, [totals, groups], len(groups), size):
        np.add.at(totals, groups, 1)
    return totals


def reduce_by_group(operation: np.ufunc, totals: Array, groups: Array, values: Array) -> None:
    """Folds values into the totals of their groups, with ``add``, ``minimum`` or ``maximum``."""
    if len(values) != len(groups):
        raise AssertionError("each value must have a group")
    loop = getattr(source, operation.__name__)
    if not _run(loop, [totals, groups, values], len(groups), len(totals)):
        operation.at(totals, groups, values.astype(totals.dtype, copy=False))


def mark(flags: NDArray[np.bool_], groups: Array) -> None:
    """Sets the flags of some groups. Several threads may mark the same flags."""
    if not _run(source.mark, [flags.view(np.uint8), groups], len(groups), len(flags)):
        flags[groups.astype(np.intp, copy=False)] = True


def count_in_rows(flags: NDArray[np.bool_]) -> NDArray[np.int64]:
    """The number of true values in each row of a matrix."""
    totals = np.zeros(len(flags), np.int64)
    if not _run(source.count_in_rows, [totals, flags.view(np.uint8)], *flags.shape):
        flags.sum(axis=1, out=totals)
    return totals


def take(values: Array, indexes: Array) -> Array:
    """Like ``values.take(indexes)``, for indexes that are not negative."""
    taken = np.empty(len(indexes), values.dtype)
    is_done = _run(source.take, [taken, values, indexes], len(indexes), len(values))
    return taken if is_done else values.take(indexes)


def _run(loop: Callable[..., int], arrays: Sequence[Array], *integers: int) -> bool:
    """Runs a compiled loop over its last array. Returns False if numpy has to do the work."""
    if arrays[-1].size < ROWS_MIN:
        return False
    function = LIBRARY.functions.get((loop, *[array.dtype for array in arrays]))
    if function is None and arrays[-1].size >= _LOADING_ROWS_MIN:
        LIBRARY.load_in_background()
    if function is None or not all(one.flags.c_contiguous and one.flags.aligned for one in arrays):
        return False
    if function(*[array.ctypes.data for array in arrays], *integers) < 0:
        raise IndexError(f"an index is out of range in the loop {loop.__name__}")
    return True
