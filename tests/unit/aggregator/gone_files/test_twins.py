"""Each row of a gone file gets an equal row of its own, as long as there is one."""

from collections import Counter

import numpy as np
import pytest

from aggregator.gone_files.twins import find_twins


@pytest.mark.parametrize("seed", range(20))
def test_twins_are_the_intersection_of_two_multisets(seed):
    rng = np.random.default_rng(seed)
    old, new = (rng.integers(9, size=rng.integers(40), dtype=np.uint64) for _ in range(2))
    twins = find_twins(old, new)
    paired = twins[twins >= 0]
    assert len(set(paired)) == len(paired)
    assert (new[paired] == old[twins >= 0]).all()
    assert Counter(new[paired]) == Counter(old) & Counter(new)
