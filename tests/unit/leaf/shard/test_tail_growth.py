"""A backlog stays in mapped files, and is sealed into larger segments than live rows are."""

from contextlib import closing
from unittest import mock

import pyarrow as pa
import pytest
from leaf_model import content, rows_bytes
from shard_model import add, documents, seal_now

from alder.conversion.arrow_ipc import from_bytes, to_bytes
from alder.conversion.documents import MESSAGE_BYTES_MAX
from alder_common.records.template_hashes import TEMPLATE_HASHES
from leaf.following.view_changes import change_between, changed
from leaf.rows.push_acceptance import PushHeader
from leaf.segment.page_cache import PageCache
from leaf.settings import LeafSettings
from leaf.shard import tail_growth
from leaf.shard.shard import Shard
from leaf.snapshot.mapped_rows import mapped_tables

LARGE = 100
"""The rows of a push that counts as part of a backlog."""


class Clock:
    now_s = 0.0

    def __call__(self):
        return self.now_s


@pytest.fixture
def clock():
    return Clock()


@pytest.fixture
def scratch(tmp_path):
    (tmp_path / "scratch").mkdir()
    return tmp_path / "scratch"


@pytest.fixture
def shard(tmp_path, scratch, clock, monkeypatch):
    monkeypatch.setattr(tail_growth, "BACKLOG_PUSH_BYTES", 4_000)
    path, settings = tmp_path / "1-c/0", LeafSettings(seal_rows=50)
    with closing(
        Shard(path, 1, False, settings, PageCache(0), None, clock, scratch=scratch)
    ) as one:
        yield one


def push(shard, *sizes):
    for rows in sizes:
        begin = shard.view.counters.rows_born
        add(shard, documents(begin, begin + rows), begin)
        if shard.sealing.is_due:
            seal_now(shard)


def test_a_backlog_makes_large_segments_and_its_rest_is_sealed_when_it_ends(shard, clock):
    push(shard, *[10] * 5, *[LARGE] * 9)
    assert [one.rows for one in shard.view.segments] == [50, 700]
    assert not shard.sealing.is_due
    clock.now_s += tail_growth.BACKLOG_PAUSE_S
    assert shard.sealing.is_due


def test_a_merge_is_urgent_beside_a_stream_or_far_behind_a_bulk_load(shard, clock):
    push(shard, *[10] * 40)
    plan, is_urgent = shard.compaction.begin(), shard.compaction.is_urgent
    assert (is_urgent(plan, False), is_urgent(plan, True)) == (True, False)
    clock.now_s += LeafSettings().merge_rest_s
    assert not is_urgent(plan, False), "at rest"
    push(shard, *[10] * 120, LARGE)
    assert (is_urgent(plan, False), is_urgent(plan, True)) == (True, True)
    shard.compaction.note_failure(plan)
    assert not is_urgent(plan, False)


def test_the_dead_rows_of_a_large_push_are_located_unless_the_tail_is_long(
    tmp_path, scratch, monkeypatch
):
    monkeypatch.setattr(tail_growth, "BACKLOG_PUSH_BYTES", 4_000)
    settings, waiting = LeafSettings(seal_rows=2 * LARGE), []
    with closing(
        Shard(tmp_path / "1-c/0", 1, True, settings, PageCache(0), scratch=scratch)
    ) as one:
        for begin in range(0, 4 * LARGE, LARGE):
            add(one, documents(begin, begin + LARGE), begin, keyed=True)
            waiting.append(bool(one.view.tombstones.unlocated))
        assert all(chunk.file for chunk in one.view.tail)
    assert waiting == [False, False, False, True]


def test_segments_are_merged_as_soon_as_a_backlog_is_sealed(shard):
    push(shard, *[10] * 10)
    assert not shard.compaction.due
    push(shard, LARGE)
    seal_now(shard)
    assert shard.compaction.due
    push(shard, 1)
    assert not shard.compaction.due


def test_a_query_process_maps_large_pushes_and_can_read_them_after_their_seal(shard, scratch):
    push(shard, 3, LARGE, LARGE, 3)
    change, expected = change_between(None, shard.view), content(shard.view)
    assert {change.tail[1], change.tail[2]} == set(scratch.iterdir())
    copy = changed(None, change, None)
    seal_now(shard)
    assert not list(scratch.iterdir())
    assert content(copy) == content(shard.view) == expected


def test_rows_stay_on_the_heap_if_the_disk_is_nearly_full(shard, scratch):
    with mock.patch("shutil.disk_usage", return_value=mock.Mock(free=300 << 20)):
        add(shard, documents(0, LARGE), 0)
    assert shard.view.tail_rows == LARGE
    assert not list(scratch.iterdir())


def test_rows_stay_on_the_heap_if_their_file_cannot_be_written(shard, scratch):
    scratch.rmdir()
    push(shard, LARGE)
    assert len(content(shard.view)) == LARGE


def test_template_hashes_are_kept_for_the_seal_of_a_large_push_only(shard, scratch):
    for begin, end in (0, 3), (3, 3 + LARGE):
        table = from_bytes(rows_bytes(documents(begin, end), None))
        table = table.append_column(TEMPLATE_HASHES, pa.repeat(7, len(table)))
        header = PushHeader(1, 1, "log", 0, "t", begin, end)
        assert shard.apply(header, 1, to_bytes(table), b"", False).accepted
    assert not any(chunk.has(TEMPLATE_HASHES) for chunk in shard.view.tail)
    (file,) = scratch.iterdir()
    assert mapped_tables(file, for_seal=True)[0][TEMPLATE_HASHES].to_pylist() == [7] * LARGE


def test_the_rows_of_one_full_append_message_count_as_a_backlog(shard, monkeypatch):
    monkeypatch.undo()
    rows = {offset: {"text": "x" * 100} for offset in range(MESSAGE_BYTES_MAX // 200)}
    add(shard, rows, 0)
    assert shard.view.tail[0].file
