"""Pairs the rows of gone files with equal rows of newer files. Does no I/O."""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

Hashes = NDArray[np.uint64]
Mask = NDArray[np.bool_]


class Pairing(NamedTuple):
    """``has_twin`` is a mask of the old rows. ``is_revived`` goes on with the new rows."""

    has_twin: Mask
    is_revived: Mask
    """The row is the copy of a deleted one, and must be deleted too."""


def pair_rows(old: Hashes, steps: NDArray[np.int64], is_visible: Mask, new: Hashes) -> Pairing:
    """Pairs old rows with later ones. Visible rows choose first.

    A file may be replaced twice before it is compared. The rows of its middle version are then old
    rows of a later step: they are twins of the first version's rows, and need twins themselves.
    """
    hashes = np.concatenate([old, new])
    has_twin, is_revived = np.zeros(len(old), np.bool_), np.zeros(len(hashes), np.bool_)
    by_step = np.argsort(steps, kind="stable")
    for step in np.unique(steps):
        is_deleted = ~is_visible | is_revived[: len(old)]
        rows = np.flatnonzero(steps == step)
        rows = rows[np.argsort(is_deleted[rows], kind="stable")]
        later = np.concatenate([by_step[steps[by_step] > step], np.arange(len(old), len(hashes))])
        twins = find_twins(old[rows], hashes[later])
        has_twin[rows] = twins >= 0
        is_revived[later[twins[(twins >= 0) & is_deleted[rows]]]] = True
    return Pairing(has_twin, is_revived)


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
