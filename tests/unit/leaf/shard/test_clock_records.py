"""Rows expire at clock records, also while the periods change in place.

Replicas ingest a generated log at their own pace, and learn of each change of the catalog at their
own time. Whatever they have removed, a cut that they accept must give the model's rows.
"""

import asyncio
import random
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace

import pyarrow as pa
import pytest
from leaf_model import NODE, StillCatalog, collection_of, rows_bytes, snapshot_of
from lifecycle_model import MINUTE, Model, Replica, Row, content
from shard_model import merge_now, seal_now

from alder.catalog.model import CollectionSettings
from alder.catalog.pins import Pin
from alder.catalog.positions import PositionVector
from alder.catalog.retention import RetentionState, clock_interval_us, clock_lead_us
from alder.conversion.arrow_ipc import from_bytes
from alder_common.records.clock_records import NOTHING_EXPIRED, ClockRecord
from alder_common.records.row_deletions import DELETION
from leaf.rows.push_acceptance import PushHeader
from leaf.service import Leaf
from leaf.settings import LeafSettings

START_US = 1_800_000_000_000_000
SECOND = 1_000_000
DAY = 1_440 * MINUTE
CHANGES = [(10, 0), (4, 1), (20, 30), (0, 0), (0, 2), (6, 400), (8, 1)]
"""Retentions and histories, in minutes."""


@dataclass
class Log(Model):
    """Partition 0 has clock records among its rows."""

    now_us: int = START_US
    ticks: dict[int, ClockRecord] = field(default_factory=dict)
    own_bounds: dict[int, int] = field(default_factory=dict)
    """By clock record, the oldest time that the retention of that moment keeps."""
    lapses: list = field(default_factory=list)
    """For each change: the cut, and the oldest time that the earlier retention kept."""

    def add(self, stream, time_us, key="k", deletes=False):
        rows = self.streams[stream]
        rows.append(Row(stream, len(rows), key, self.now_us, time_us, deletes))

    def tick(self):
        kept = self.kept
        oldest_us = kept.retention.oldest_at(self.now_us, kept.retain_us)
        lead_us = clock_lead_us(kept.retain_us)
        oldest_us = NOTHING_EXPIRED if oldest_us is None else oldest_us
        own_us = RetentionState().oldest_at(self.now_us, kept.retain_us)
        self.own_bounds[len(self.streams[0])] = NOTHING_EXPIRED if own_us is None else own_us
        self.ticks[len(self.streams[0])] = ClockRecord(self.now_us, lead_us, 0, oldest_us)
        self.add(0, 0)

    def alter(self, retain_us, history_us):
        old = self.kept
        new = replace(old, retain_us=retain_us, history_us=history_us)
        state = old.retention.after_change(old.periods, new.periods, self.now_us, self.positions)
        if old.retain_us not in (0, retain_us):
            self.lapses.append((self.end, RetentionState().oldest_at(self.now_us, old.retain_us)))
        self.kept = replace(new, retention=state)
        self.tick()

    def answer(self, cut):
        rows = [row for rows, end in zip(self.streams, cut, strict=True) for row in rows[:end]]
        rows = [row for row in rows if row.stream or row.offset not in self.ticks]
        if self.keyed:
            rows.sort(key=lambda row: (row.log_us, row.stream, row.offset))
            rows = [row for row in {row.key: row for row in rows}.values() if not row.deletes]
        oldest_us = self.own_bounds[max(offset for offset in self.ticks if offset < cut[0])]
        for ends, before_us in (one for one in self.lapses if one[0][0] < cut[0]):
            rows = [
                row for row in rows if row.time_us >= before_us or row.offset >= ends[row.stream]
            ]
        return sorted((row.stream, row.offset) for row in rows if row.time_us >= oldest_us)

    @property
    def end(self):
        return tuple(map(len, self.streams))

    @property
    def positions(self):
        return PositionVector({("log", stream): end for stream, end in enumerate(self.end)})


class TickingReplica(Replica):
    def _push(self, stream, end):
        begin, ticks = self.positions[stream], self.model.ticks if stream == 0 else {}
        records = self.model.streams[stream][begin:end]
        rows = [row for row in records if row.offset not in ticks]
        data = rows_bytes(
            {row.offset: row.document for row in rows},
            {row.offset: row.key for row in rows} if self.model.keyed else None,
            {row.offset: row.log_us for row in rows},
            {row.offset: row.time_us for row in rows},
        )
        clock = [
            {"_offset": row.offset, DELETION: ticks[row.offset].encode()}
            for row in records
            if row.offset in ticks
        ]
        tables = [from_bytes(data)] if rows else []
        tables += [pa.Table.from_pylist(clock)] if clock else []
        table = pa.concat_tables(tables, promote_options="default") if tables else b""
        header = PushHeader(1, 1, "log", stream, "t", begin, begin + len(records))
        table = table.sort_by("_offset") if tables else table
        assert self.shard.apply(header, 1, table, b"", False).accepted
        self.positions[stream] += len(records)

    def catch_up(self):
        for stream, end in enumerate(self.model.end):
            self._push(stream, end)

    def remove_all_that_can_go(self):
        seal_now(self.shard)
        self.shard.compaction.purge()
        while merge_now(self.shard):
            self.shard.compaction.purge()


def new_log(retain_us, history_us=0, keyed=False):
    state = RetentionState(created_us=START_US)
    return Log([[], []], CollectionSettings((), retain_us, history_us, retention=state), keyed)


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(n, marks=pytest.mark.slow) for n in (2, 3))])
def test_every_accepted_cut_gives_the_rows_of_the_model(tmp_path, seed):
    chance = random.Random(seed)
    log = new_log(10 * MINUTE, keyed=seed % 2 == 1)
    log.tick()
    replicas = [TickingReplica(tmp_path / name, log, chance) for name in "ab"]
    cuts, refused = [], 0
    for round_number in range(150):
        for _ in range(chance.choice([0, 0, 3, 9])):
            age_us = chance.choice([0, 0, 0, 3, 9, 30]) * MINUTE
            deletes = log.keyed and chance.random() < 0.1
            log.add(chance.randrange(2), log.now_us - age_us, f"k{chance.randrange(90)}", deletes)
        log.now_us += 30 * SECOND
        if round_number % 20 == 19:
            log.alter(*(minutes * MINUTE for minutes in chance.choice(CHANGES)))
        elif log.kept.retain_us:
            log.tick()
        cuts.append(log.end)
        for replica in replicas:
            replica.shard.change_settings(log.kept)
            if chance.random() < 0.6:
                replica.step()
                replica.catch_up()
                assert replica.ask(log.end) == log.answer(log.end)
                for cut in chance.sample(cuts[-30:], min(len(cuts), 2)):
                    rows = replica.ask(cut)
                    refused += rows is None
                    assert rows in (None, log.answer(cut)), (round_number, cut)
    assert refused >= 5
    for replica in replicas:
        replica.shard.close()


def pin_of(log, number):
    return Pin(
        f"p{number}", number, log.positions, max(tick.oldest_us for tick in log.ticks.values())
    )


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_pinned_and_held_cuts_outlast_the_history_unless_they_are_learned_late(tmp_path, seed):
    chance = random.Random(seed)
    log = new_log(10 * MINUTE, MINUTE, keyed=seed % 2 == 1)
    log.tick()
    timely, late, refilled = (TickingReplica(tmp_path / name, log, chance) for name in "abc")
    pinned, held = [], []
    for number in range(1, 90):
        for _ in range(chance.choice([0, 3, 9])):
            age_us, deletes = chance.choice([0, 3, 9, 30]) * MINUTE, chance.random() < 0.1
            key = f"k{chance.randrange(40)}"
            log.add(chance.randrange(2), log.now_us - age_us, key, deletes and log.keyed)
        log.now_us += MINUTE
        log.tick()
        if number in (15, 22, 50):
            log.kept = replace(log.kept, pins=(*log.kept.pins, pin_of(log, number)))
            pinned.append(log.end)
        if number in (60, 70):
            log.kept, held = replace(log.kept, holds=(pin_of(log, 99),)), []
        held += [log.end] * bool(log.kept.holds)
        timely.shard.change_settings(log.kept)
        timely.step()
        for replica in timely, late:
            replica.catch_up()
            replica.remove_all_that_can_go()
        for cut in pinned + held[::5]:
            assert timely.ask(cut) == log.answer(cut), (number, cut)
    for replica in timely, late, refilled:
        replica.shard.close()
        replica.shard = replica.opened()
        while replica.positions != list(log.end):
            replica.step()
        replica.remove_all_that_can_go()
        for cut in pinned + held[:9]:
            assert replica.ask(cut) == (None if replica is late else log.answer(cut))
    assert late.shard.view.rows_stored < timely.shard.view.rows_stored < sum(log.end) - 150
    for replica in timely, late, refilled:
        replica.shard.close()


@pytest.mark.parametrize("history_us", [0, 400 * DAY, 2_555 * DAY])
def test_no_row_is_older_than_the_retention_whatever_the_history(tmp_path, history_us):
    log = new_log(30 * DAY, history_us)
    for minutes in range(-10, 10):
        log.add(1, START_US - 30 * DAY + minutes * MINUTE)
    replica = TickingReplica(tmp_path, log, random.Random(0))
    for _ in range(4):
        replica.catch_up()
        log.now_us += clock_interval_us(30 * DAY)
        times = [log.streams[1][offset].time_us for _, offset in content(replica.shard.view)]
        # That is just before the next record arrives.
        assert 0 <= min(times) - (log.now_us - 30 * DAY) <= MINUTE
        log.tick()
    replica.shard.close()


def test_a_quiet_shard_removes_its_rows_and_its_old_marks(tmp_path):
    log = new_log(16 * MINUTE)
    for _ in range(50):
        log.add(1, START_US)
    replica = TickingReplica(tmp_path, log, random.Random(0))
    stored = []
    for _ in range(20):
        log.now_us += MINUTE
        log.tick()
        replica.catch_up()
        replica.remove_all_that_can_go()
        stored.append((len(content(replica.shard.view)), replica.shard.view.rows_stored))
    assert stored == [(50, 50)] * 15 + [(0, 50)] * 3 + [(0, 0)] * 2
    marks = replica.shard.view.log_time.marks
    assert len(marks) == 4
    replica.shard.close()
    replica.shard = replica.opened()
    assert replica.shard.view.log_time.marks == marks
    replica.shard.close()


@pytest.mark.parametrize("is_lengthened", [False, True])
def test_rows_that_arrive_expired_stay_until_the_shard_can_know_of_a_change(
    tmp_path, is_lengthened
):
    log = new_log(16 * MINUTE)
    replica = TickingReplica(tmp_path, log, random.Random(0))

    def pass_minutes(count):
        for _ in range(count):
            log.now_us += MINUTE
            log.tick()
            replica.catch_up()
            replica.remove_all_that_can_go()

    pass_minutes(5)
    if is_lengthened:
        log.alter(DAY, 0)
    for _ in range(20):
        log.add(1, START_US - 60 * MINUTE)
    replica.catch_up()
    replica.remove_all_that_can_go()
    assert replica.shard.view.rows_stored == 20
    replica.shard.change_settings(log.kept)
    pass_minutes(2)
    assert replica.shard.view.rows_stored == len(replica.ask(log.end)) == 20 * is_lengthened
    replica.shard.close()


@pytest.mark.parametrize("is_lengthened", [False, True])
def test_a_leaf_that_is_cut_off_from_the_catalog_keeps_expired_rows(
    tmp_path, monkeypatch, is_lengthened
):
    log = new_log(16 * MINUTE)
    catalog = StillCatalog(snapshot_of(collection_of(settings=log.kept)))
    settings = LeafSettings(sync_interval_s=3_600)

    async def pass_minutes(leaf, replica, count):
        for _ in range(count):
            log.now_us += MINUTE
            log.tick()
            replica.catch_up()
            seal_now(replica.shard)
            leaf._maintenance.start_due_work((1, 0))
            await (leaf._maintenance._merge or asyncio.sleep(0))

    async def main():
        leaf = Leaf(NODE, tmp_path, catalog, settings, ThreadPoolExecutor(1))
        await leaf.start()
        try:
            monkeypatch.setattr(TickingReplica, "opened", lambda _: leaf.shards.get((1, 0)))
            replica = TickingReplica(tmp_path, log, random.Random(0))
            await pass_minutes(leaf, replica, 5)
            catalog.is_cut_off = True
            if is_lengthened:
                log.alter(DAY, 0)
            for _ in range(20):
                log.add(1, START_US - 60 * MINUTE)
            await pass_minutes(leaf, replica, 10)
            assert replica.shard.view.rows_stored == 20
            catalog.is_cut_off = False
            replica.shard.change_settings(log.kept)
            await pass_minutes(leaf, replica, 3)
            assert replica.shard.view.rows_stored == len(replica.ask(log.end)) == 20 * is_lengthened
        finally:
            await leaf.close()

    asyncio.run(main())


def test_the_history_includes_the_cuts_before_a_row_that_ends_a_pause(tmp_path):
    log = new_log(80 * MINUTE)
    replica = TickingReplica(tmp_path, log, random.Random(0))
    log.add(0, START_US)
    cuts = []
    for _ in range(30):
        log.now_us += MINUTE
        log.tick()
        cuts.append(log.end)
    log.add(0, log.now_us)
    replica.catch_up()
    assert [replica.ask(cut) for cut in cuts] == [None] * 18 + [[(0, 0)]] * 12
    replica.shard.close()


def test_a_new_limit_keeps_the_cuts_that_lie_within_it(tmp_path):
    log = new_log(0)
    replica = TickingReplica(tmp_path, log, random.Random(0))
    log.add(1, START_US - DAY)
    replica.catch_up()
    log.alter(10 * MINUTE, 5 * MINUTE)
    replica.shard.change_settings(log.kept)
    seen = []
    for _ in range(8):
        log.now_us += MINUTE
        log.add(1, log.now_us)
        log.tick()
        replica.catch_up()
        replica.remove_all_that_can_go()
        seen.append(replica.ask((0, 1)))
    assert seen == [[(1, 0)]] * 5 + [None] * 3
    replica.shard.close()


def test_a_rebuild_with_another_retention_uses_only_the_time_of_a_record():
    record = ClockRecord(START_US, 62 * SECOND, 0, START_US - 30 * DAY)
    same = CollectionSettings(retain_us=7 * DAY)
    rebuilt = replace(same, retention=same.retention.after_rebuild())
    assert ClockRecord.decode(record.encode()) == record
    assert record.oldest_for(same) == START_US - 30 * DAY
    assert record.oldest_for(rebuilt) == START_US + 62 * SECOND - 7 * DAY
    assert record.oldest_for(replace(rebuilt, retain_us=0)) == NOTHING_EXPIRED
    assert record.oldest_for(replace(rebuilt, retain_us=16 * SECOND)) == START_US - 15 * SECOND
