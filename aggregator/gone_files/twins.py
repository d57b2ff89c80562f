"""Pairs the rows of gone files with equal rows of newer files. Does no I/O."""

import numpy as np
from numpy.typing import NDArray

Hashes = NDArray[np.uint64]


def find_twins(old: Hashes, new: Hashes) -> NDArray[np.int64]:
    """For each old row, the index of an equal new row that no other has; -1 if none is left.

    Equal rows are paired in order, so the same input always gives the same pairs.
    """
    old_order, new_order = np.argsort(old, kind="stable"), np.argsort(new, kind="stable")
    old, new = old[old_order], new[new_order]
    repeats = np.arange(len(old)) - old.searchsorted(old)
    slots = new.searchsorted(old) + repeats
    has_twin = slots < len(new)
    has_twin[has_twin] = new[slots[has_twin]] == old[has_twin]
    twins = np.full(len(old), -1)
    twins[old_order[has_twin]] = new_order[slots[has_twin]]
    return twins
