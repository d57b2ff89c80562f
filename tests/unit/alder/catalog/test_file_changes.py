"""Ranges of gone files, and the times between their changes."""

import random
from itertools import pairwise

import pytest

from alder.catalog.file_changes import FileChanges, Gone, GoneRange, Settlement, overlay, range_at
from alder.catalog.positions import PositionVector


@pytest.mark.parametrize("seed", range(20))
def test_the_newest_range_decides_about_each_offset(seed):
    rng, ranges, model = random.Random(seed), (), {}
    for _ in range(30):
        partition, begin = rng.randrange(3), rng.randrange(30)
        new = GoneRange(partition, begin, begin + rng.randint(1, 9), rng.choice(list(Gone)))
        ranges = overlay(ranges, [new])
        model |= {(partition, offset): new.state for offset in range(new.begin, new.end)}
    for key in ((partition, offset) for partition in range(4) for offset in range(40)):
        assert getattr(range_at(ranges, *key), "state", None) == model.get(key)
    for one, other in pairwise(ranges):
        assert (one.partition, one.end, one.state) != (other.partition, other.begin, other.state)
    at = PositionVector({("file1", 0): 3})
    changes = FileChanges("keep", ranges, held=at, settlement=Settlement(at, ranges[:2], 5))
    assert FileChanges.from_proto(changes.to_proto()) == changes


def test_a_time_during_a_change_means_the_moment_before_it():
    changes = FileChanges(spans_us=(10, 20), opened_us=30)
    assert list(map(changes.last_settled_us, (9, 10, 19, 20, 29, 99))) == [9, 9, 9, 20, 29, 29]
