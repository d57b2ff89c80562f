"""Full segments are merged once more, with their neighbours in time."""

import random
from itertools import pairwise

import pytest
from shard_model import merge_now, opened, put, seal_now

from leaf.format.keyspace import SegmentEntry
from leaf.shard import merge_choice
from leaf.shard.merge_policy import MergePolicy, choose_old_merge

SMALL = {"segment_rows_max": 10, "young_segments": 2}


@pytest.mark.parametrize("seed", range(20))
def test_each_row_is_rewritten_about_once_and_only_with_its_neighbours(seed):
    chance, policy = random.Random(seed), MergePolicy(4, 400, 4000)
    entries, rewritten, total = [], 0, 0
    for number in range(200):
        entries.append(SegmentEntry(number, chance.randint(51, 100), chance.randint(1, 1000)))
        total += entries[-1].rows
        while group := choose_old_merge(entries, policy, 3):
            at = entries.index(group[0])
            assert tuple(entries[at : at + len(group)]) == group
            assert at + len(group) <= len(entries) - 3
            rows, size_bytes = sum(one.rows for one in group), sum(one.size_bytes for one in group)
            assert rows <= policy.rows_max
            assert size_bytes <= policy.bytes_max
            entries[at : at + len(group)] = [SegmentEntry(group[0].segment, rows, size_bytes)]
            rewritten += rows
    assert rewritten <= total
    assert len(entries) < 55


def test_old_segments_are_merged_in_the_order_of_their_times(tmp_path, monkeypatch):
    partitions = random.Random(1).sample(range(14), 14)
    with opened(tmp_path, **SMALL) as shard:
        for partition in partitions:
            put(shard, {n: {"a": n} for n in range(10)}, 0, 10, partition=partition)
            seal_now(shard)
        times = {}
        for segment, partition in zip(shard.view.segments, partitions, strict=True):
            segment.time_low_us = times[segment.last_row_ids.item()] = partition
        monkeypatch.setattr(shard.compaction, "_since_load_s", lambda: 0)
        assert not merge_now(shard), "a bulk load comes first"
        monkeypatch.undo()
        while merge_now(shard):
            pass
        groups = sorted(sorted(map(times.get, one.last_row_ids)) for one in shard.view.segments)
        assert groups == [list(range(*ends)) for ends in pairwise([0, 4, 8, 12, 13, 14])]


@pytest.mark.parametrize(("count", "merges"), [(16, False), (21, True)])
def test_a_shard_with_few_full_segments_is_not_rewritten(tmp_path, count, merges):
    with opened(tmp_path, segment_rows_max=10) as shard:
        for at in range(0, 10 * count, 10):
            put(shard, {n: {"a": n} for n in range(at, at + 10)}, at, at + 10)
            seal_now(shard)
        assert merge_now(shard) == merges


@pytest.mark.parametrize(("length", "merges"), [(10, True), (5000, False)])
def test_old_segments_with_long_values_stay_small(tmp_path, monkeypatch, length, merges):
    monkeypatch.setattr(merge_choice, "OLD_COLUMN_BYTES_MAX", 10_000)
    with opened(tmp_path, **SMALL) as shard:
        for at in range(0, 80, 10):
            put(shard, {n: {"s": f"{n:0{length}}"} for n in range(at, at + 10)}, at, at + 10)
            seal_now(shard)
        assert merge_now(shard) == merges
