"""History loses to every other version of its key, in any order of arrival and any batching."""

import random

import numpy as np
import pyarrow as pa
import pytest

from leaf.rows.key_map import HISTORY_SHIFT_US, UNNUMBERED
from leaf.rows.row_ids import PLACE_BITS
from leaf.rows.tombstones import Tombstones
from leaf.rows.upserts import resolve

STREAMS = [("log", 0), ("kafka1", 0), ("history1", 0)]


def partitions_of(rng):
    """For each stream, its records as (key, row id, number, time, whether it is history)."""
    partitions = [[], [], []]
    for time_us in range(60):
        stream = rng.choice([0, 0, 1, 2])
        is_marked = stream == 0 and rng.random() < 0.5
        is_history = is_marked or stream == 2
        number = rng.choice([-(2**63) + 9, 0, 5, 7] + [UNNUMBERED] * (not is_history))
        time_us -= HISTORY_SHIFT_US * is_marked
        row_id = stream << PLACE_BITS | len(partitions[stream])
        partitions[stream].append((str(rng.randrange(15)), row_id, number, time_us, is_history))
    return partitions


def tombstones_of(partitions, rng):
    left, keys, tombstones = [list(one) for one in partitions], {}, Tombstones()

    def lookup(names):
        return list(map(keys.get, names))

    while any(left):
        records = rng.choice([one for one in left if one])
        pushed = [records.pop(0) for _ in records[: rng.randint(1, 9)]]
        names, versions = pa.array(one[0] for one in pushed), np.array([o[1:4] for o in pushed])
        done = resolve(names, versions, STREAMS, tombstones, lookup)
        keys.update(done.keys)
        tombstones = tombstones.added(done.tombstones)
    every = tombstones.whole()
    return set(zip(every.deleted.tolist(), every.deleted_by.tolist(), strict=True))


@pytest.mark.parametrize("seed", range(30))
def test_history_survives_only_for_keys_that_nobody_else_wrote(seed):
    rng = random.Random(seed)
    partitions = partitions_of(rng)
    pairs = tombstones_of(partitions, rng)
    assert pairs == tombstones_of(partitions, rng)
    dead, records = {row for row, _ in pairs}, [one for own in partitions for one in own]
    for key in {one[0] for one in records}:
        own = [one for one in records if one[0] == key]
        ((*_, number, _, is_history),) = (one for one in own if one[1] not in dead)
        assert is_history == all(one[4] for one in own)
        assert number == max(one[2] for one in own if one[4] == is_history) or number == UNNUMBERED
