"""A query process's copy of a shard: the updates it receives, its caches and its linked files."""

import asyncio
import errno
import os
import pickle
import shutil
import socket
from itertools import chain

import pyarrow as pa
import pytest
from asked_shard import calls_of
from shard_model import add, archive_now, documents, merge_now, opened, seal_now
from waiting import until

from alder.catalog.model import Collection, Snapshot
from alder.catalog.positions import PositionVector
from leaf.following import wire
from leaf.following.followed_shards import FollowedShards
from leaf.following.linked_segments import LINKS, SMALL_SET, LinkedSegments
from leaf.following.publisher import Publisher
from leaf.following.subscriber import Subscriber
from leaf.following.updates import Published, SnapshotVersion, UpdateRequest, update_for
from leaf.query.shard_read import visibility_of
from leaf.segment.blocks import SegmentBlocks
from leaf.segment.page_cache import PageCache
from leaf.snapshot.selection import SelectedRows, parts_of, stored_column

KEY = (1, 0)


class Copy:
    def __init__(self):
        self.shards = FollowedShards(LinkedSegments("q", PageCache(0)))
        self.sent = SnapshotVersion()

    def update(self, shard, lacking=frozenset()):
        before = self.sent
        self.sent = SnapshotVersion(
            before.version + 1, 1, {KEY: Published.of(shard)} if shard else {}
        )
        return update_for(UpdateRequest(before.version, lacking), before, self.sent)

    def follow(self, shard, lacking=frozenset()):
        self.shards.take(self.update(shard, lacking))
        followed = self.shards.get(KEY)
        return followed and followed.view


def numbers(view):
    columns = [stored_column(SelectedRows(part, None), "int:a") for part in parts_of(view)]
    return sorted(number for column in columns for number in column.to_pylist())


def seal(shard, begin, end):
    add(shard, documents(begin, end), begin)
    seal_now(shard)


def test_each_row_is_sent_once_and_cached_data_stays_usable(tmp_path):
    copy = Copy()
    with opened(tmp_path) as shard:
        seal(shard, 0, 10)
        add(shard, documents(10, 200), 10)
        first = copy.follow(shard)
        for begin in range(200, 230, 3):
            add(shard, documents(begin, begin + 3), begin)
            update = copy.update(shard)
            assert sum(len(new or ()) for new in update.shards[KEY].change.tail.values()) == 3
            assert not copy.shards.opens_files(update)
            copy.shards.take(update)
        view = copy.follow(shard)
        assert numbers(view) == list(range(230))
        assert [one.rows for one in view.tail] == [one.rows for one in shard.view.tail]
        assert (view.replica, view.tail[0]) == (first.replica, first.tail[0])
        seal_now(shard)
        assert copy.follow(shard).segments[0] is first.segments[0]


def test_an_update_after_a_gap_changes_nothing(tmp_path):
    copy = Copy()
    with opened(tmp_path) as shard:
        add(shard, documents(0, 5), 0)
        copy.follow(shard)
        add(shard, documents(5, 10), 5)
        copy.update(shard)
        add(shard, documents(10, 15), 10)
        assert numbers(copy.follow(shard)) == list(range(5))
        copy.shards.take(update_for(UpdateRequest(copy.shards.version), copy.sent, copy.sent))
    assert numbers(copy.shards.get(KEY).view) == list(range(15))


def test_files_stay_while_a_query_reads_them_and_no_longer(tmp_path):
    def only_linked():
        return [one for one in (tmp_path / LINKS).rglob("*.sst") if one.stat().st_nlink == 1]

    copy = Copy()
    with opened(tmp_path, merge_factor=2) as shard:
        seal(shard, 0, 50)
        seal(shard, 50, 100)
        read = copy.follow(shard)
        assert merge_now(shard)
        copy.follow(shard)
        shard.collect()
        assert len(copy.follow(shard).segments) == 1
        assert only_linked()
        assert numbers(read) == list(range(100))
        del read
        assert len(list((tmp_path / LINKS / "q").iterdir())) == 1
    shutil.rmtree(shard.path)
    assert numbers(copy.shards.get(KEY).view) == list(range(100))
    assert copy.follow(None) is None
    assert only_linked() == []


def test_a_shard_whose_files_cannot_be_linked_is_skipped_until_they_can(tmp_path, monkeypatch):
    def full(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    copy = Copy()
    with opened(tmp_path) as shard:
        assert copy.follow(shard)
        seal(shard, 0, 10)
        with monkeypatch.context() as patch:
            patch.setattr(os, "link", full)
            assert copy.follow(shard) is None
        add(shard, documents(10, 20), 10)
        assert copy.follow(shard) is None
        assert list((tmp_path / LINKS / "q").iterdir()) == []
        assert numbers(copy.follow(shard, copy.shards.lacking)) == list(range(20))
    assert not copy.shards.lacking


@pytest.mark.parametrize("known", [False, True])
def test_a_different_segment_with_the_same_number_is_rejected(tmp_path, known):
    copy = Copy()
    with opened(tmp_path) as shard:
        seal(shard, 0, 10)
        if known:
            copy.follow(shard)
            shard.collect()
        late = copy.update(shard)
    shutil.rmtree(shard.path)
    with opened(tmp_path) as shard:
        seal(shard, 0, 7)
        copy.shards.take(late)
    assert (copy.shards.get(KEY), copy.shards.lacking) == (None, {KEY})


def test_a_subscriber_waits_for_a_version_unless_the_publisher_is_gone(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)  # The path of a socket must be short.
    address, shards = (tmp_path / "s").relative_to(tmp_path), Copy().shards

    async def play(shard):
        publisher = Publisher(address, lambda: [(KEY, shard)], lambda: Snapshot(1))
        subscriber = Subscriber(address, shards, lambda: None, 5.0)
        await publisher.start()
        following = asyncio.create_task(subscriber.run_forever())
        for end in (10, 20):
            add(shard, documents(end - 10, end), end - 10)
            await subscriber.reach(publisher.publish())
            assert (numbers(shards.get(KEY).view), subscriber.stale_s) == (list(range(end)), 0)
        await publisher.close()
        add(shard, documents(20, 30), 20)
        await subscriber.reach(shards.version + 1)
        assert subscriber.stale_s > 0
        assert numbers(shards.get(KEY).view) == list(range(20))
        await publisher.start()
        await until(lambda: not subscriber.stale_s)
        assert numbers(shards.get(KEY).view) == list(range(30))
        following.cancel()
        await publisher.close()

    with opened(tmp_path) as shard:
        asyncio.run(play(shard))


def test_the_copy_of_a_rebuild_serves_only_after_the_update_that_finishes_it(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    address, shards = (tmp_path / "s").relative_to(tmp_path), Copy().shards

    async def play(shard):
        catalog = Snapshot(1, collections={"next": Collection("next", 1, topic="t")})
        publisher = Publisher(address, lambda: [(KEY, shard)], lambda: catalog)
        subscriber = Subscriber(address, shards, lambda: None, 5.0)
        await publisher.start()
        following = asyncio.create_task(subscriber.run_forever())
        await subscriber.reach(publisher.publish())
        add(shard, documents(0, 3), 0)
        catalog = Snapshot(2, collections={"t": Collection("t", 1)})
        assert (numbers(shards.get(KEY).view), shards.can_serve(1, [0])) == ([], False)
        await subscriber.reach(publisher.publish())
        assert (numbers(shards.get(KEY).view), shards.can_serve(1, [0])) == ([0, 1, 2], True)
        assert not shards.can_serve(1, [0, 1])
        following.cancel()
        await publisher.close()

    with opened(tmp_path) as shard:
        asyncio.run(play(shard))


def test_messages_arrive_whole_or_not_at_all():
    message = {"few": pa.table({"a": [1, None]}), "many": pa.table({"b": ["x" * 99] * 50_000})[7:]}

    async def play():
        here, there = socket.socketpair()
        with here, there:
            here.setblocking(False)
            there.setblocking(False)
            assert (await asyncio.gather(wire.send(here, message), wire.receive(there)))[
                1
            ] == message
            here.send(b"\x09\0\0")
            here.close()
            with pytest.raises(ConnectionResetError):
                await wire.receive(there)

    asyncio.run(play())


def linked_files(tmp_path):
    return {path for path in (tmp_path / LINKS).rglob("*") if path.suffix in (".sst", ".blob")}


def test_a_seal_links_and_reads_only_the_newest_segments(tmp_path, monkeypatch):
    copy = Copy()
    with opened(tmp_path) as shard:
        for at in range(60):
            seal(shard, at, at + 1)
        copy.follow(shard)
        heads, made = calls_of(monkeypatch, SegmentBlocks, "head"), []
        for at in range(60, 80):
            seal(shard, at, at + 1)
            before, update = linked_files(tmp_path), copy.update(shard)
            assert len(update.shards[KEY].change.segments.rest) == 1
            heads.clear()
            copy.shards.take(update)
            assert len(heads) <= 2 * (SMALL_SET + 1)
            made.append(len(linked_files(tmp_path) - before))
        assert max(made) <= 4 * (SMALL_SET + 1)
        assert len(copy.shards.get(KEY).links.sets) == 3
        assert numbers(copy.follow(shard)) == list(range(80))


@pytest.mark.parametrize("is_erasure", [False, True])
def test_a_large_set_of_links_goes_after_an_erasure_or_many_merges(tmp_path, is_erasure):
    copy = Copy()
    with opened(tmp_path, merge_factor=2) as shard:
        for at in range(160):
            seal(shard, at, at + 1)
        copy.follow(shard)
        first = linked_files(tmp_path)
        assert merge_now(shard)
        assert numbers(copy.follow(shard)) == list(range(160))
        assert first <= linked_files(tmp_path)
        if is_erasure:
            shard.purging.rounds += 1
        else:
            assert all(merge_now(shard) for _ in range(4))
            copy.follow(shard)
        shard.collect()
        assert numbers(copy.follow(shard)) == list(range(160))
        assert first.isdisjoint(linked_files(tmp_path))


def test_links_do_not_keep_the_inputs_of_a_merge_after_the_writer_has_deleted_them(tmp_path):
    copy = Copy()
    with opened(tmp_path, merge_factor=8) as shard:
        for at in range(40):
            seal(shard, at, at + 1)
            copy.follow(shard)
        # The inputs are in the middle of what a query process links again.
        first = shard.view.segments[0].number
        with shard.compaction.reserved(first):
            assert merge_now(shard)
        copy.follow(shard)
        shard.collect()
        assert numbers(copy.follow(shard)) == list(range(40))
        files = linked_files(tmp_path)
        assert files
        assert [one.name for one in files if not (shard.path / one.name).exists()] == []


def test_a_copy_gets_the_changed_bitmaps_and_reads_the_archive_through_its_links(tmp_path):
    copy = Copy()
    with opened(tmp_path, keyed=True, merge_factor=3) as shard:
        for end in range(10, 200, 10):
            add(shard, documents(end - 10, end), end - 10, keyed=True)
            seal_now(shard)
            archive_now(shard)
            update = copy.update(shard)
            assert len(update.shards[KEY].change.dead) <= 6
            copy.shards.take(pickle.loads(pickle.dumps(update)))
            merge_now(shard)
            shard.collect()
            view = copy.shards.get(KEY).view
            for cut in (end // 2, end):
                at = visibility_of(view, PositionVector({("log", 0): cut}))
                found = [stored_column(at.of(part), "int:a").to_pylist() for part in view.segments]
                assert sorted(chain(*found)) == list(range(max(0, cut - 17), cut))
