"""Each row of a gone file gets an equal row of its own, as long as there is one."""

from collections import Counter

import numpy as np
import pytest

from aggregator.gone_files.twins import find_twins, pair_rows


@pytest.mark.parametrize("seed", range(20))
def test_twins_are_the_intersection_of_two_multisets(seed):
    rng = np.random.default_rng(seed)
    old, new = (rng.integers(9, size=rng.integers(40), dtype=np.uint64) for _ in range(2))
    twins = find_twins(old, new)
    paired = twins[twins >= 0]
    assert len(set(paired)) == len(paired)
    assert (new[paired] == old[twins >= 0]).all()
    assert Counter(new[paired]) == Counter(old) & Counter(new)


def test_a_row_is_followed_through_a_file_that_was_replaced_at_once():
    # 1 is in all three versions, 2 is too but was deleted, and 3 is missing from the last one.
    old, new = np.array([1, 2, 3, 1, 2, 3], np.uint64), np.array([2, 1], np.uint64)
    is_visible = np.array([True, False, True, True, True, True])
    has_twin, is_revived = pair_rows(old, np.array([0, 0, 0, 7, 7, 7]), is_visible, new)
    assert np.flatnonzero(~has_twin).tolist() == [5]
    assert np.flatnonzero(is_revived).tolist() == [4, 6]
