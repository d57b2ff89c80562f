"""Several seals of one shard: their order, their sizes, and what a failure leaves."""

import pytest
from leaf_model import content
from shard_model import add, documents, opened, seal_now

from leaf.segment.builder import seal
from leaf.snapshot import memtable


@pytest.fixture(autouse=True)
def _one_chunk_for_each_push(monkeypatch):
    monkeypatch.setattr(memtable, "MERGED_CHUNKS_MIN", 100)


def fill(shard, begin, end):
    for at in range(begin, end, 10):
        add(shard, documents(at, at + 10), at)


def publish(shard, plan):
    return shard.sealing.publish(plan, seal([chunk.table for chunk in plan.tail]))


def test_further_seals_take_the_next_full_segments(tmp_path):
    with opened(tmp_path, seal_rows=20) as shard:
        fill(shard, 0, 50)
        plans = list(iter(shard.sealing.begin, None))
        assert [[chunk.first_block for chunk in one.tail] for one in plans] == [[0, 1], [2, 3]]
        assert not shard.sealing.is_due
        fill(shard, 50, 60)
        plans.append(shard.sealing.begin())
        expected = content(shard.view)
        with pytest.raises(AssertionError, match="in the order"):
            publish(shard, plans[1])
        for plan in plans:
            assert publish(shard, plan)
            shard.sealing.end(plan)
            assert content(shard.view) == expected
    with opened(tmp_path) as shard:
        assert [one.rows for one in shard.view.segments] == [20] * 3
        assert content(shard.view) == expected


@pytest.mark.parametrize(("tail_bytes_max", "seals"), [(1, 2), (1 << 30, 1)])
def test_a_nearly_full_segment_is_sealed_if_pushes_wait(tmp_path, tail_bytes_max, seals):
    with opened(tmp_path, seal_rows=50, tail_bytes_max=tail_bytes_max) as shard:
        fill(shard, 0, 90)
        assert len(list(iter(shard.sealing.begin, None))) == seals


@pytest.mark.parametrize("failing", range(3))
def test_a_seal_that_ends_unpublished_abandons_only_the_later_ones(tmp_path, failing):
    with opened(tmp_path, seal_rows=10) as shard:
        fill(shard, 0, 30)
        expected, plans = content(shard.view), list(iter(shard.sealing.begin, None))
        shard.sealing.end(plans[failing])
        again = shard.sealing.begin()
        assert again.tail == plans[failing].tail
        for at, plan in enumerate(plans):
            assert publish(shard, plan) == (at < failing)
            shard.sealing.end(plan)
        assert publish(shard, again)
        shard.collect()
    with opened(tmp_path) as shard:
        assert len(shard.view.segments) == failing + 1
        assert content(shard.view) == expected


def test_after_a_failure_of_all_seals_the_oldest_is_retried_alone_and_with_indexes(tmp_path):
    with opened(tmp_path, seal_rows=10) as shard:
        fill(shard, 0, 30)
        for plan in list(iter(shard.sealing.begin, None)):
            shard.sealing.note_failure(plan)
            shard.sealing.end(plan)
        (retry,) = iter(shard.sealing.begin, None)
        assert not retry.plain
        shard.sealing.end(retry)
        assert seal_now(shard)
        assert len(list(iter(shard.sealing.begin, None))) == 2
