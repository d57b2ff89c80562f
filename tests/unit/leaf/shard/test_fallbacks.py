"""Seals and merges that keep failing go on in smaller pieces, or in the plain encoding."""

from contextlib import suppress
from functools import partial

import awkward
import pytest
from leaf_model import content
from shard_model import add, documents, opened, seal_now

from alder.common_errors import unavailable
from alder.errors import AlderError
from leaf.node.worker_processes import on_build_failure
from leaf.segment import builder
from leaf.shard import merge_failures
from leaf.snapshot import memtable


def run_merges(shard, fails=lambda plan: False):
    """Runs merges until none is due, and returns their inputs."""
    tried = []
    while plan := shard.compaction.begin():
        tried.append(plan.inputs)
        assert len(tried) < 20
        with suppress(MemoryError), on_build_failure(partial(shard.compaction.note_failure, plan)):
            if fails(plan):
                raise MemoryError
            shard.compaction.merge(plan, lambda function, *args: function(*args))
        shard.compaction.end(plan)
    return tried


def test_failing_seals_get_smaller_until_their_rows_are_sealed(tmp_path, monkeypatch):
    monkeypatch.setattr(memtable, "MERGED_CHUNKS_MIN", 100)
    with opened(tmp_path, seal_rows=40) as shard:
        for begin in range(0, 80, 10):
            add(shard, documents(begin, begin + 10), begin)
        expected, tried = content(shard.view), []
        while plan := shard.sealing.begin():
            tables = [chunk.table for chunk in plan.tail]
            tried.append((sum(map(len, tables)), plan.plain))
            if len(tried) <= 3:
                shard.sealing.note_failure(plan)
            else:
                shard.sealing.publish(plan, builder.seal(tables, plain=plan.plain))
            shard.sealing.end(plan)
        assert tried == [*[(40, False)] * 2, (20, True), *[(10, True)] * 4, (40, False)]
        assert content(shard.view) == expected


def test_a_segment_that_cannot_be_merged_does_not_block_the_others(tmp_path, monkeypatch):
    with opened(tmp_path, merge_factor=4, merge_rest_s=1e9) as shard:
        for begin in range(0, 60, 10):
            add(shard, documents(begin, begin + 10), begin)
            seal_now(shard)
        expected = content(shard.view)
        tried = run_merges(shard, lambda plan: 1 in plan.inputs)
        assert tried == [(0, 1, 2, 3), (0, 1, 2, 3), (0, 1), (2, 3)]
        monkeypatch.setattr(merge_failures, "FORGET_AFTER_S", 0)
        assert run_merges(shard)[0][:2] == (0, 1)
        assert content(shard.view) == expected


@pytest.mark.parametrize("was_plain", [False, True])
def test_a_segment_with_erased_rows_is_rewritten_in_the_plain_encoding(
    tmp_path, monkeypatch, was_plain
):
    def has_index():
        return bool(shard.view.segments[0].stored_meta.columns["string:level"].indexes)

    with opened(tmp_path) as shard:
        add(shard, dict(enumerate(awkward.skewed("member", 200, size=300_000))), 0)
        expected, plan = content(shard.view), shard.sealing.begin()
        shard.sealing.publish(plan, builder.seal([plan.tail[0].table], plain=was_plain))
        assert has_index() != was_plain
        shard.compaction.with_erased = frozenset({0})
        assert run_merges(shard, lambda plan: not plan.plain).count((0,)) == 3
        assert not has_index()
        assert content(shard.view) == expected
        monkeypatch.setattr(merge_failures, "FORGET_AFTER_S", 0)
        shard.compaction.with_erased = frozenset({shard.view.segments[0].number})
        run_merges(shard)
        assert has_index()
        assert content(shard.view) == expected


def test_a_full_disk_causes_no_fallback():
    with pytest.raises(AlderError), on_build_failure(pytest.fail):
        raise unavailable("no space left on device")
