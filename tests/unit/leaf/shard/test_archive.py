"""Archived tombstones: bitmaps for current queries, and the disk for earlier cuts.

The models of keyed shards, retention, erasure and splits also archive (``shard_model.merge_now``).
"""

import gc
from contextlib import closing

import pytest
from asked_shard import AskedShard, calls_of
from shard_model import archive_now, fragment_tools, opened, put, seal_now

from alder.errors import AlderError, Reason
from alder_common.store.rocksdb import Store
from leaf.format import keyspace
from leaf.format.segment_meta import PAGE, suffix
from leaf.segment.page_cache import PageCache
from leaf.segment.tombstone_runs import StoredRun
from leaf.settings import LeafSettings
from leaf.shard.shard import Shard

KEYS = 50
TOTALS = "select count(*), sum(n) from c"


def write(shard, keys, seal=True):
    begin = shard.view.positions["log", 0]
    offsets = dict(enumerate(keys, begin))
    named = {offset: f"k{key}" for offset, key in offsets.items()}
    put(shard, {offset: {"n": offset} for offset in offsets}, begin, begin + len(named), keys=named)
    if seal:
        seal_now(shard)


def ask(shard, sql, at=None):
    tools = fragment_tools()
    with closing(tools.engine):
        asked = AskedShard(shard, tools)
        return asked.ask(sql, at), asked.scan


def totals(end):
    return [(KEYS, sum(range(end - KEYS, end)))]


def merge(shard):
    if plan := shard.compaction.begin():
        shard.compaction.merge(plan, lambda function, *args: function(*args))
    return plan


@pytest.fixture
def rewritten(tmp_path):
    """A closed shard whose keys were written six times."""
    with opened(tmp_path, keyed=True) as shard:
        for _ in range(6):
            write(shard, range(KEYS))
        archive_now(shard)
    return tmp_path


def test_a_current_query_reads_no_tombstone_and_no_replaced_segment(rewritten, monkeypatch):
    reads = calls_of(monkeypatch, StoredRun, "read")
    with opened(rewritten, keyed=True) as shard:
        assert (len(shard.view.tombstones), shard.view.tombstones.recent) == (5 * KEYS, ())
        rows, scan = ask(shard, TOTALS)
        assert (rows, scan.segments_pruned, scan.rows_total) == (totals(6 * KEYS), 5, KEYS)
        assert ["_opened" in vars(one) for one in shard.view.segments] == [False] * 5 + [True]
        write(shard, range(7), seal=False)
        assert ask(shard, TOTALS)[0] == totals(6 * KEYS + 7)
        assert ask(shard, TOTALS, 6 * KEYS + 3)[0] == totals(6 * KEYS + 3)
        assert not reads


def test_an_earlier_cut_reads_only_the_tombstones_before_it_and_only_once(rewritten, monkeypatch):
    reads = calls_of(monkeypatch, StoredRun, "read")
    with opened(rewritten, keyed=True) as shard:
        for _ in range(2):
            assert ask(shard, TOTALS, KEYS + 20)[0] == totals(KEYS + 20)
            assert len(reads) == 3
        for end in range(KEYS, 6 * KEYS, 37):
            assert ask(shard, TOTALS, end)[0] == totals(end)


def test_tombstones_are_archived_after_a_wait_and_runs_stay_few(tmp_path):
    now = [0.0]
    settings = LeafSettings(archive_tombstones=KEYS, merge_factor=0)
    shard = Shard(
        tmp_path / "1-c" / "0", 1, True, settings, PageCache(1 << 20), clock=lambda: now[0]
    )
    with closing(shard):
        write(shard, range(KEYS))
        for _ in range(32):
            write(shard, range(KEYS))
            assert not shard.compaction.due
            now[0] += settings.archive_wait_s
            assert shard.compaction.due
            shard.compaction.archive_if_due()
            assert not shard.view.tombstones.recent
            assert len(shard.view.tombstones.archive.runs) <= 5
        gc.collect()
        shard.collect()
        assert shard._replica.segments.stored == shard._replica.manifest.numbers
        # Rows of the live tail have no bitmap, so their tombstones wait for the seal.
        write(shard, [*range(KEYS, 2 * KEYS)] * 2, seal=False)
        for is_sealed, recent in ((False, KEYS), (True, 0)):
            assert not is_sealed or seal_now(shard)
            assert not shard.compaction.due
            now[0] += settings.archive_wait_s
            shard.compaction.archive_if_due()
            assert (shard.view.tombstones.recent_count, shard.compaction.due) == (recent, False)


def test_a_mostly_dead_segment_is_split_and_the_dead_rows_stay_apart(tmp_path):
    with opened(tmp_path, keyed=True, seal_rows=400, merge_factor=2) as shard:
        for rounds in (3, 6):
            write(shard, [*range(KEYS)] * 3)
            archive_now(shard)
            while merge(shard):
                pass
            dead = shard.view.tombstones.archive.dead
            parts = sorted((one.rows, len(dead.get(one.number, ()))) for one in shard.view.segments)
            assert parts[0] == (KEYS, 0)
            assert all(rows == count for rows, count in parts[1:])
            assert ask(shard, TOTALS)[0] == totals(rounds * KEYS)
        assert ask(shard, TOTALS, 170)[0] == totals(170)


def damage(path, family, key):
    with closing(Store(path / "1-c" / "0", keyspace.FAMILIES)) as store:
        batch = store.batch()
        batch.delete(family, key)
        store.write(batch)


def test_a_lost_bitmap_is_damage(rewritten):
    damage(rewritten, keyspace.META, keyspace.dead_key(2))
    with pytest.raises(AlderError, match="bitmap") as raised, opened(rewritten, keyed=True):
        pass
    assert raised.value.reason is Reason.CORRUPT


def test_a_lost_page_of_tombstones_is_found_by_a_scrub_and_fails_earlier_cuts(rewritten):
    damage(rewritten, keyspace.COLUMNS, keyspace.number_key(6) + suffix(0, PAGE, 1))
    with opened(rewritten, keyed=True) as shard:
        assert "segment 6" in shard.damage()
        assert ask(shard, TOTALS)[0] == totals(6 * KEYS)
        with pytest.raises(AlderError) as raised:
            ask(shard, TOTALS, 2 * KEYS)
        assert raised.value.reason is Reason.CORRUPT
