"""Versions decide, and then the kind of source, in any order of arrival and any batching."""

import random
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pytest

from leaf.rows.key_map import TABLE_SHIFT_US, UNNUMBERED
from leaf.rows.row_ids import PLACE_BITS
from leaf.rows.tombstones import Tombstones
from leaf.rows.upserts import resolve

STREAMS = [("log", 0), ("kafka1", 0), ("history1", 0), ("file1", 0), ("file1", 1)]
TABLE, HISTORY, FILE, STREAM = range(4)
TIERS = [STREAM, STREAM, HISTORY, FILE, FILE]


class Record(NamedTuple):
    key: str
    row_id: int
    number: int
    time_us: int
    tier: int


def partitions_of(rng, streams, has_tables=False, deletes_in=None):
    partitions = [[] for _ in STREAMS]
    for now in range(100):
        stream = rng.choice(streams)
        tier = TABLE if has_tables and stream == 0 and rng.random() < 0.5 else TIERS[stream]
        numbers = [-(2**63) + 9, 0, 5, 7]
        if stream == deletes_in and tier == STREAM:
            numbers += [UNNUMBERED] * 2
        # A file's rank is independent of its place in a partition, and may exceed all log times.
        time_us = now if tier == STREAM else rng.choice([1, 2, 3]) << 56
        time_us -= TABLE_SHIFT_US if tier == TABLE else 0
        row_id = stream << PLACE_BITS | len(partitions[stream])
        record = Record(str(rng.randrange(15)), row_id, rng.choice(numbers), time_us, tier)
        partitions[stream].append(record)
    return partitions


def tombstones_of(partitions, rng):
    left, keys, tombstones = [list(one) for one in partitions], {}, Tombstones()

    def lookup(names):
        return list(map(keys.get, names))

    while any(left):
        records = rng.choice([one for one in left if one])
        pushed = [records.pop(0) for _ in records[: rng.randint(1, 9)]]
        names, versions = pa.array(one.key for one in pushed), np.array([o[1:4] for o in pushed])
        done = resolve(names, versions, STREAMS, tombstones, lookup)
        keys.update(done.keys)
        tombstones = tombstones.added(done.tombstones)
    return set(zip(*(column.tolist() for column in tombstones.whole().columns), strict=True))


def survivors(partitions, rng):
    """Yields the one surviving record of each key, with all records of the key."""
    tombstones = tombstones_of(partitions, rng)
    assert tombstones == tombstones_of(partitions, rng)
    dead, records = {one[0] for one in tombstones}, [one for own in partitions for one in own]
    for key in {one.key for one in records}:
        own = [one for one in records if one.key == key]
        (survivor,) = (one for one in own if one.row_id not in dead)
        yield survivor, own


@pytest.mark.parametrize("seed", range(30))
def test_the_highest_version_wins_and_then_the_log_and_topics(seed):
    rng = random.Random(seed)
    partitions = partitions_of(rng, [0, 0, 1, 2, 3, 3, 4], has_tables=True)
    for survivor, own in survivors(partitions, rng):
        assert survivor == max(own, key=lambda one: (one.number, one.tier, one.time_us, one.row_id))


@pytest.mark.parametrize("stream", [0, 1])
@pytest.mark.parametrize("seed", range(15))
def test_no_file_counts_after_a_deletion_without_a_version(seed, stream):
    rng = random.Random(seed)
    partitions = partitions_of(rng, [stream, stream, 2, 3, 4], has_tables=True, deletes_in=stream)
    deleted = 0
    for survivor, own in survivors(partitions, rng):
        if any(one.number == UNNUMBERED for one in own):
            assert survivor.tier == STREAM
            deleted += 1
        else:
            assert survivor.number == max(one.number for one in own)
    assert deleted
