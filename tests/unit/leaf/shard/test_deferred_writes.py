"""Pushes deferred until their seal: after a crash, the store has a prefix of the pushes."""

import random
import shutil
from pathlib import Path

import numpy as np
import pyarrow as pa
import pytest
import volume
from leaf_model import content, quarantine_bytes, rows_bytes
from shard_model import documents, put, seal_now

import leaf.shard.deferred_writes
from alder.catalog.positions import PositionVector
from alder.conversion.arrow_ipc import from_bytes, to_bytes
from alder_common.records.row_deletions import DELETION, RowDeletion
from leaf.rows.push_acceptance import PushHeader
from leaf.segment.builder import seal
from leaf.segment.page_cache import PageCache
from leaf.settings import LeafSettings
from leaf.shard.quarantine import Page
from leaf.shard.shard import Shard

PARTITIONS = (0, 1)


@pytest.fixture(autouse=True)
def _hold_everything(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leaf.shard.deferred_writes, "DEFERRED_BYTES_MIN", 1)


class Clock:
    """A clock that only the test advances."""

    def __init__(self) -> None:
        self.now_s = 0.0

    def __call__(self) -> float:
        return self.now_s


def shard_at(path: Path, clock: Clock | None = None, keyed: bool = False, **settings: int) -> Shard:
    cache = PageCache(1 << 20)
    return Shard(path, 1, keyed, LeafSettings(**settings), cache, clock=clock or Clock())


def after_crash(path: Path, keyed: bool = False) -> Shard:
    """Opens the shard as it would be recovered if its process crashed now."""
    copy = path.with_name("crashed")
    shutil.rmtree(copy, ignore_errors=True)
    shutil.copytree(path, copy)
    return shard_at(copy, keyed=keyed)


def test_deferred_rows_are_visible_and_reach_the_store_with_their_seal(tmp_path: Path) -> None:
    shard = shard_at(tmp_path / "live")
    put(shard, documents(0, 5), 0, 6, quarantine=quarantine_bytes([(5, "broken", b"x")]))
    assert len(content(shard.view)) == 5
    lost = after_crash(tmp_path / "live")
    assert not lost.view.positions.offsets
    lost.close()
    plan = shard.sealing.begin()
    assert plan is not None
    put(shard, documents(6, 9), 6, 9)
    shard.sealing.publish(plan, seal([chunk.table for chunk in plan.tail]))
    shard.sealing.end(plan)
    kept = after_crash(tmp_path / "live")
    assert kept.view.positions["log", 0] == 6
    assert content(kept.view) == [row for row in content(shard.view) if row[1] < 6]
    assert [record.reason for record in kept.quarantine.page(Page(9, 100))] == ["broken"]
    kept.close()
    shard.close()
    reopened = shard_at(tmp_path / "live")
    assert [row[1] for row in content(reopened.view)] == [0, 1, 2, 3, 4, 6, 7, 8]
    reopened.close()


def test_deferred_rows_that_are_not_sealed_are_written_after_a_while(tmp_path: Path) -> None:
    clock = Clock()
    shard = shard_at(tmp_path / "live", clock)
    put(shard, documents(0, 5), 0, 5)
    clock.now_s = leaf.shard.deferred_writes.DEFERRED_S_MAX - 0.1
    put(shard, {}, 5, 7)
    shard.maintain()
    early = after_crash(tmp_path / "live")
    assert not early.view.positions.offsets
    early.close()
    clock.now_s = leaf.shard.deferred_writes.DEFERRED_S_MAX
    shard.maintain()
    late = after_crash(tmp_path / "live")
    assert late.view.positions["log", 0] == 7
    assert content(late.view) == content(shard.view)
    late.close()
    shard.close()


@pytest.mark.parametrize("deleted", [1, 7], ids=["deferred row", "later row"])
def test_a_deletion_during_a_load_survives_a_crash(tmp_path: Path, deleted: int) -> None:
    shard = shard_at(tmp_path / "live")
    put(shard, documents(0, 5), 0, 5)
    deletion = RowDeletion(("log", 0), np.array([deleted])).encode()
    rows = from_bytes(rows_bytes(documents(0, 2), None))
    rows = rows.append_column(DELETION, pa.array([None, deletion]))
    assert shard.apply(
        PushHeader(1, 1, "log", 1, "t", 0, 2), 1, to_bytes(rows), b"", False
    ).accepted
    assert seal_now(shard)
    kept = after_crash(tmp_path / "live")
    for one in (shard, kept):
        put(one, documents(5, 9), 5, 9)
        assert {row[1] for row in content(one.view)} == set(range(9)) - {deleted}
        one.close()


def test_a_load_that_ended_is_sealed_soon_and_not_written(tmp_path: Path) -> None:
    clock = Clock()
    settings = LeafSettings(seal_rows_min=5)
    shard = Shard(tmp_path / "live", 1, False, settings, PageCache(1 << 20), clock=clock)
    put(shard, documents(0, 5), 0, 5)
    assert not shard.sealing.is_due
    clock.now_s = leaf.shard.deferred_writes.DEFERRED_S_MAX
    assert shard.sealing.is_due
    shard.maintain()
    lost = after_crash(tmp_path / "live")
    assert not lost.view.positions.offsets
    lost.close()
    plan = shard.sealing.begin()
    assert plan is not None
    put(shard, documents(5, 9), 5, 9)
    clock.now_s = 2 * leaf.shard.deferred_writes.DEFERRED_S_MAX
    shard.maintain()
    shard.sealing.publish(plan, seal([chunk.table for chunk in plan.tail]))
    shard.sealing.end(plan)
    assert not shard.sealing.is_due, "too few rows"
    shard.maintain()
    kept = after_crash(tmp_path / "live")
    assert content(kept.view) == content(shard.view)
    kept.close()
    shard.close()


def test_small_pushes_after_a_load_are_written_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shard = shard_at(tmp_path / "live")
    put(shard, documents(0, 5), 0, 5)
    plan = shard.sealing.begin()
    assert plan is not None
    monkeypatch.setattr(leaf.shard.deferred_writes, "DEFERRED_BYTES_MIN", 1 << 20)
    put(shard, documents(5, 6), 5, 6)
    shard.sealing.publish(plan, seal([chunk.table for chunk in plan.tail]))
    shard.sealing.end(plan)
    shard.maintain()
    kept = after_crash(tmp_path / "live")
    assert content(kept.view) == content(shard.view)
    kept.close()
    shard.close()


def test_small_pushes_are_written_at_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leaf.shard.deferred_writes, "DEFERRED_BYTES_MIN", 1 << 20)
    shard = shard_at(tmp_path / "live")
    put(shard, documents(0, 5), 0, 5)
    kept = after_crash(tmp_path / "live")
    assert content(kept.view) == content(shard.view)
    kept.close()
    shard.close()


def test_a_seal_takes_one_segments_worth_of_rows(tmp_path: Path) -> None:
    settings = LeafSettings(seal_rows=5)
    shard = Shard(tmp_path / "live", 1, False, settings, PageCache(1 << 20))
    put(shard, documents(0, 9), 0, 9)
    put(shard, {}, 9, 10, quarantine=quarantine_bytes([(9, "broken", b"x")]))
    put(shard, documents(10, 14), 10, 14)
    put(shard, documents(14, 15), 14, 15)
    expected = content(shard.view)
    plan = shard.sealing.begin()
    assert plan is not None
    assert [chunk.rows for chunk in plan.tail] == [9]
    put(shard, documents(15, 19), 15, 19)
    shard.sealing.publish(plan, seal([chunk.table for chunk in plan.tail]))
    shard.sealing.end(plan)
    assert shard.view.tail_rows == 9
    assert content(shard.view)[:14] == expected
    kept = after_crash(tmp_path / "live")
    assert content(kept.view) == expected[:9]
    assert kept.view.positions["log", 0] == 10
    assert [record.offset for record in kept.quarantine.page(Page(9, 100))] == [9]
    kept.close()
    assert seal_now(shard)
    assert shard.view.tail_rows == 4
    assert seal_now(shard)
    assert not shard.view.tail
    assert content(shard.view)[:14] == expected
    shard.close()


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("seal_rows", [2, 65_536], ids=["parallel seals", "one seal"])
def test_a_crash_at_any_moment_leaves_a_prefix(tmp_path: Path, seed: int, seal_rows: int) -> None:
    chance = random.Random(seed)
    clock = Clock()
    live, model = shard_at(tmp_path / "live", clock, seal_rows=seal_rows), {}
    position = dict.fromkeys(PARTITIONS, 0)
    prefixes = [(dict(position), 0, 0)]
    plans = []
    for _ in range(40):
        step = chance.random()
        if step < 0.6:
            partition = chance.choice(PARTITIONS)
            begin = position[partition]
            end = begin + chance.randrange(1, 9)
            rows = documents(begin, end) if chance.random() < 0.8 else {}
            assert put(live, rows, begin, end, partition=partition)[1] == end
            model.update({(partition, offset): rows[offset] for offset in rows})
            position[partition] = end
            counters = live.view.counters
            prefixes.append((dict(position), counters.rows_born, counters.digest))
        elif step < 0.75 and (plan := live.sealing.begin()):
            plans += [plan, *filter(None, [live.sealing.begin()])]
        elif step < 0.9 and plans:
            plan = plans.pop(0)
            if chance.random() < 0.8:
                live.sealing.publish(plan, seal([chunk.table for chunk in plan.tail]))
            live.sealing.end(plan)
        else:
            clock.now_s += chance.choice([0.1, 4.0])
            live.maintain()
        if chance.random() < 0.3:
            check_prefix(tmp_path, prefixes, set(model))
    for plan in plans:
        live.sealing.end(plan)
    live.close()
    whole = shard_at(tmp_path / "live")
    assert {(row[0], row[1]) for row in content(whole.view)} == set(model)
    whole.close()


@pytest.mark.parametrize("seed", range(volume.cases(12)))
def test_upserts_that_are_sent_again_after_a_crash_give_the_same_shard(tmp_path, seed) -> None:
    chance, clock, pushes, plans = random.Random(seed), Clock(), [], []
    live, newest, losses = shard_at(tmp_path / "live", clock, keyed=True, seal_rows=8), {}, 0

    def state(shard):
        view, entries = shard.all_key_entries()
        tombstones = zip(*view.tombstones.whole().columns, strict=True)
        return content(view), [*entries], sorted(tombstones), view.counters.digest

    for _ in range(40):
        step = chance.random()
        if step < 0.55:
            begin = pushes[-1][2] if pushes else 0
            rows = documents(begin, end := begin + chance.randrange(1, 9))
            rows = {offset: row if chance.random() < 0.9 else None for offset, row in rows.items()}
            keys = {offset: f"k{chance.randrange(25)}" for offset in rows}
            pushes.append((rows, begin, end, keys))
            put(live, rows, begin, end, keys=keys)
            newest |= {keys[offset]: row and offset for offset, row in rows.items()}
            assert {row[1] for row in content(live.view)} == {*newest.values()} - {None}
        elif step < 0.7:
            plans += filter(None, [live.sealing.begin()])
        elif step < 0.87 and plans:
            live.sealing.publish(plans[0], seal([chunk.table for chunk in plans[0].tail]))
            live.sealing.end(plans.pop(0))
        elif step < 0.95:
            live.compaction.archive(live.view.positions)
        else:
            clock.now_s += 4.0
            live.maintain()
        if chance.random() < 0.15:
            recovered = after_crash(tmp_path / "live", keyed=True)
            for rows, begin, end, keys in pushes:
                if begin >= recovered.view.positions["log", 0]:
                    losses += put(recovered, rows, begin, end, keys=keys)[1] == end
            assert content(recovered.view) == content(live.view)
            if chance.random() < 0.5:  # Reading the key map writes the deferred pushes.
                assert state(recovered) == state(live)
            recovered.close()
    assert losses
    for plan in plans:
        live.sealing.end(plan)
    live.close()


def check_prefix(
    path: Path,
    prefixes: list[tuple[dict[int, int], int, int]],
    born: set[tuple[int, int]],
) -> None:
    found = after_crash(path / "live")
    positions, counters = found.view.positions, found.view.counters
    matching = [
        at
        for at, rows, digest in prefixes
        if (rows, digest) == (counters.rows_born, counters.digest)
    ]
    assert matching, "rows and digest are those of some prefix"
    # Positions that moved without rows may be behind, never ahead.
    last = max(matching, key=lambda at: sum(at.values()))
    assert all(positions["log", partition] <= last[partition] for partition in PARTITIONS)
    rows = {(partition, offset) for partition, offset, _ in content(found.view)}
    assert rows == {row for row in born if row[1] < positions["log", row[0]]}
    cut = PositionVector({("log", partition): positions["log", partition] for partition in (0, 1)})
    assert rows == {(row[0], row[1]) for row in content(found.view, cut)}
    found.close()


def test_a_crash_after_several_seals(tmp_path: Path) -> None:
    shard = shard_at(tmp_path / "live")
    for n in range(4):
        put(shard, documents(10 * n, 10 * n + 10), 10 * n, 10 * n + 10)
        assert seal_now(shard)
    put(shard, documents(40, 50), 40, 50)
    kept = after_crash(tmp_path / "live")
    assert [row[1] for row in content(kept.view)] == list(range(40))
    assert put(kept, documents(40, 50), 40, 50)[1] == 50
    assert content(kept.view) == content(shard.view)
    assert kept.view.counters == shard.view.counters
    kept.close()
    shard.close()
