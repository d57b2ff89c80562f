"""Every replica gets the rows of its slots, and a slow or reset replica delays no other."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from tailer_world import FAST, FakeLeaf, StoredShard, World
from waiting import until

from alder.catalog.shards import Replica, ReplicaState, Shard
from alder.errors import AlderError, Reason
from alder.v1 import quarantine_pb2, tailer_pb2
from alder_common.catalog.slots import slot_of_key
from leaf.rows.push_acceptance import AcceptanceState
from tailer.partition import grouping, state_machine
from tailer.partition.events import Positions, ReplicaId, ShardMap
from tailer.settings import KafkaSettings

# Nothing here may depend on a timer for slow leaves.
SETTINGS = replace(
    FAST, slow_leaf_s=3_600.0, batch_rows_max=50, kafka=KafkaSettings(lost_records="quarantine")
)


class Replicated(World):
    """Two shards, each on the leaves a and b, and one tailer. Every tenth record is bad."""

    def __init__(self, **options: str) -> None:
        super().__init__(shards=2, key_path="k", **options)
        self.leaves = {"a": FakeLeaf(1, [0, 1]), "b": FakeLeaf(1, [0, 1]), "c": FakeLeaf(1, [])}
        self.catalog.set(nodes={"t1": self.catalog.snapshot.nodes["t1"]})
        self.change(
            shards=tuple(
                replace(one, leaf="a", other_leaves=("b",)) for one in self.collection.shards
            )
        )

    def change(self, **changes: object) -> None:
        self.collection = replace(self.catalog.snapshot.collections["events"], **changes)
        for name, leaf in self.leaves.items():
            leaf.epoch = self.collection.epoch
            leaf.in_transit = {one.shard for one in self.collection.in_transit if one.leaf == name}
        self.catalog.set(collections={"events": self.collection})

    def join(self, *replicas: tuple[int, int, int, str]) -> None:
        self.change(in_transit=tuple(Replica(*one, ReplicaState.JOINING) for one in replicas))

    def open(self, shard: int, leaf: str) -> None:
        self.leaves[leaf].shards[shard] = StoredShard(AcceptanceState(7, 1))

    def at(self, leaves: str, source: str = "log") -> set[int]:
        shards = (one for name in leaves for one in self.leaves[name].shards.values())
        return {one.state.positions[source, 0] for one in shards}

    async def fill(self, end: int, leaves: str) -> None:
        numbers = range(len(self.log.records[0]), end)
        self.log.add(*(b'{"k": "%d"}' % n if n % 10 else b"bad" for n in numbers))
        await until(lambda: self.at(leaves) <= {end})

    async def told(self) -> tailer_pb2.PartitionProgress:
        return (await self.node.describe(tailer_pb2.DescribeTailerRequest())).partitions[-1]

    async def tells(self, condition) -> None:
        async def holds() -> bool:
            return condition(await self.told())

        await until(holds)

    async def has_lanes(self, count: int) -> None:
        await until(lambda: self.node._workload.log_lanes == count)

    def check_rows(self, end: int) -> None:
        for one in self.collection.fed_replicas():
            slots = range(one.slot_begin, one.slot_end)
            wanted = [n for n in range(end) if n % 10 and slot_of_key(b"%d" % n) in slots]
            assert column(self.leaves[one.leaf].shards[one.shard].rows, "_offset") == wanted


def column(tables: list, name: str) -> list[int]:
    return [value for table in tables for value in table.column(name).to_pylist()]


@asynccontextmanager
async def replicated(**options: str) -> AsyncIterator[Replicated]:
    world = Replicated(**options)
    async with world.running(SETTINGS) as (world.node, _):
        await world.fill(205, "ab")
        yield world


def test_a_split_feeds_old_and_new_shards_and_the_common_lane_reads_nothing_twice() -> None:
    async def main() -> None:
        async with replicated() as world:
            halves = [(n, 1024 * (n - 2), 1024 * (n - 1), "a") for n in range(2, 6)]
            world.join(*halves)
            # Until the tailer sees the new replicas, it has one lane, as it does after the merge.
            await world.has_lanes(1 + len(halves))
            await world.fill(410, "ab")
            await world.tells(lambda told: told.next_offset == 410)
            told = await world.told()
            assert told.error == told.replica_error == ""
            for shard, *_ in halves:
                world.open(shard, "a")
            await world.has_lanes(1)
            await world.fill(615, "ab")
            world.check_rows(615)
            stored = world.leaves["a"].shards
            for shards in (range(2), range(2, 6)):
                refused = [at for n in shards for at in column(stored[n].quarantine, "offset")]
                assert sorted(refused) == list(range(0, 615, 10))
            assert len({one.pushes[-1][0].positions["log", 0] for one in stored.values()}) == 1
            world.change(shards=tuple(Shard(*one) for one in halves), in_transit=(), epoch=2)
            # A push under the old map would be refused, and its records would be read again.
            ((lanes, _),) = world.node._partitions.values()
            await until(lambda: lanes.collection.epoch == 2)
            del stored[0], stored[1]
            await world.fill(700, "a")
            world.check_rows(700)
            assert (await world.told()).records == 700

    asyncio.run(main())


def test_the_counters_of_a_partition_outlive_its_oldest_lane() -> None:
    async def main() -> None:
        async with replicated() as world:
            shards = (replace(one, leaf="c", other_leaves=()) for one in world.collection.shards)
            world.change(shards=tuple(shards), epoch=2)
            await world.tells(lambda told: told.error)
            told = await world.told()
            assert (told.records, told.quarantined) == (205, 21)

    asyncio.run(main())


def test_a_failing_leaf_is_released_at_once_is_reported_and_catches_up() -> None:
    async def main() -> None:
        async with replicated() as world:
            world.leaves["b"].down = True
            await world.fill(410, "a")
            await world.tells(lambda told: told.next_offset == 410 and told.replica_error)
            told = await world.told()
            assert "can't push rows to leaf b: down" in told.replica_error
            assert told.error == ""
            world.leaves["b"].lose_last_pushes(2)
            world.leaves["b"].down = False
            await world.has_lanes(1)
            await world.fill(500, "ab")
            world.check_rows(500)
            told = await world.told()
            assert (told.records, told.replica_error) == (500, "")

    asyncio.run(main())


@pytest.mark.slow
def test_a_replica_does_not_skip_records_that_only_its_peer_has() -> None:
    async def main() -> None:
        async with replicated() as world:
            world.leaves["b"].down = True
            await world.fill(410, "a")
            world.log.begin, world.leaves["b"].down = 300, False
            await world.tells(
                lambda told: "another replica may" in told.replica_error or world.at("b") != {205}
            )
            await world.fill(450, "a")
            world.leaves["a"].down = True
            await world.fill(460, "")
            await world.tells(lambda told: "leaf a" in told.error or world.at("b") != {205})
            await asyncio.sleep(5 * SETTINGS.retry_delay_s_max)
            assert world.at("b") == {205}
        async with world.running(SETTINGS) as (world.node, _):
            reads = world.log.reads
            await until(lambda: world.log.reads > reads + 1)
            await asyncio.sleep(5 * SETTINGS.retry_delay_s_max)
            assert world.at("b") == {205}, "a new tailer does not know where the peer stands"

    asyncio.run(main())


def test_a_new_replica_gets_a_finished_file_and_a_paused_source_as_far_as_others(
    tmp_path: Path,
) -> None:
    async def main() -> None:
        (tmp_path / "a.jsonl").write_text('{"k": 1}\n{"k": 2}\n')
        async with replicated(url=f"file://{tmp_path}/*") as world:
            await until(lambda: world.at("ab", "file1") == {2})
            sources = world.catalog.snapshot.collections["events"].sources
            world.change(
                sources=tuple(replace(one, paused=one.name == "log") for one in sources), epoch=2
            )
            await world.tells(lambda told: told.paused)
            await world.fill(400, "")
            world.join((0, 0, 2048, "c"))
            world.open(0, "c")
            await until(lambda: max(world.at("c")) >= 205 and world.at("c", "file1") == {2})
            await world.has_lanes(0)
            assert world.at("abc") == {205}

    asyncio.run(main())


def test_a_leaf_with_a_full_disk_does_not_block_file_reads(tmp_path: Path) -> None:
    async def main() -> None:
        async with replicated(url=f"file://{tmp_path}/*.jsonl") as world:
            world.leaves["b"].apply = AsyncMock(side_effect=AlderError(Reason.UNAVAILABLE, "full"))
            shard = world.leaves["a"].shards[0]
            for n in range(6):
                (tmp_path / "new").write_text('{"k": 1}\n' * 300)
                (tmp_path / "new").rename(tmp_path / f"{n}.jsonl")
                await until(lambda n=n: shard.state.positions["file1", n] == 300)

    asyncio.run(main())


def test_files_that_wait_for_a_dead_leaf_do_not_block_other_files(tmp_path: Path) -> None:
    async def main() -> None:
        async with replicated(url=f"file://{tmp_path}/*.jsonl") as world:
            a, b = world.leaves["a"], world.leaves["b"]
            a.apply, b.down = AsyncMock(side_effect=AlderError(Reason.UNAVAILABLE, "full")), True
            for n in range(5):
                if n == 4:
                    await until(
                        lambda: len({one.args[0].partition for one in a.apply.mock_calls}) == 4
                    )
                    a.down, b.down = True, False
                (tmp_path / "new").write_text('{"k": 1}\n' * 300)
                (tmp_path / "new").rename(tmp_path / f"{n}.jsonl")
            await until(
                lambda: {b.shards[0].state.positions["file1", n] for n in range(5)} == {300}
            )

    asyncio.run(main())


def test_a_redrive_is_refused_while_a_replica_would_miss_it() -> None:
    async def main() -> None:
        request = quarantine_pb2.TailerRedriveRequest(collection="events", collection_id=7)
        async with replicated() as world:
            with pytest.raises(AlderError, match="alder source events pause"):
                await world.node.redrive(request)
            world.change(sources=(replace(world.collection.sources[0], paused=True),))
            assert not (await world.node.redrive(request)).records
            world.leaves["b"].apply = AsyncMock(side_effect=AlderError(Reason.UNAVAILABLE, "full"))
            world.leaves["b"].lose_last_pushes(1)
            for key_path, offset in (("k", 0), ("", 204)):
                world.change(key_path=key_path)
                request.records.add(source="log", offset=offset)
                with pytest.raises(AlderError, match="on b is behind"):
                    await world.node.redrive(request)
            world.leaves["b"].down = True
            with pytest.raises(AlderError, match="shard 0 of events on b would miss"):
                await world.node.redrive(request)
            world.join((0, 0, 2048, "c"))
            with pytest.raises(AlderError, match="is being built"):
                await world.node.redrive(request)

    asyncio.run(main())


def lane(leaf: str, offset: int, reads_at_end: int = 1, generation: int = 1) -> grouping.LaneStatus:
    replica = ReplicaId(0, leaf)
    state, (ask,) = state_machine.start(ShardMap(1, frozenset({replica})), 100)
    state, _ = state_machine.step(state, Positions(ask.number, {replica: offset}))
    return grouping.LaneStatus(state, reads_at_end, generations=frozenset({generation}))


def test_lanes_merge_where_they_meet_or_if_waiting_once_costs_less() -> None:
    assert grouping.next_merge([lane("a", 500), lane("b", 500)])
    assert not grouping.next_merge([lane("a", 500), lane("b", 500, generation=2)])
    assert not grouping.next_merge([lane("a", 500), lane("b", 499)])
    assert grouping.next_merge([lane("a", 500), lane("b", 499, grouping.READS_AT_END_MAX)])
    assert grouping.next_merge([lane("a", 500, reads_at_end=0), lane("b", 450)])
    assert not grouping.next_merge([lane("a", 500, reads_at_end=0), lane("b", 300)])


def test_an_unresponsive_leaf_is_released_sooner_if_others_serve_its_shards() -> None:
    a, b = ReplicaId(0, "a"), ReplicaId(0, "b")
    both = ShardMap(1, frozenset({a, b}))
    assert grouping.falling_behind(both, {"b": 2.0}, 5.0) == {b}
    assert not grouping.falling_behind(replace(both, joining=frozenset({a})), {"b": 2.0}, 5.0)
