"""An unresponsive leaf delays no other leaf, costs no memory, and catches up automatically."""

import asyncio
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tailer_world import FAST, World, contains
from waiting import until

from alder.v1 import tailer_pb2
from tailer.partition.events import ReplicaId, ShardMap
from tailer.partition.grouping import falling_behind
from tailer.service import Tailer

SETTINGS = replace(
    FAST,
    slow_leaf_s=0.1,
    ask_timeout_s=0.3,
    push_timeout_s=0.5,
    batch_rows_max=50,
    batch_size_bytes_max=64 << 10,
)


async def partition(tailers: list[Tailer]) -> tailer_pb2.PartitionProgress:
    told = [await one.describe(tailer_pb2.DescribeTailerRequest()) for one in tailers]
    (found,) = [entry for answer in told for entry in answer.partitions if entry.partition == 0]
    return found


def positions(world: World, leaf: str) -> set[int]:
    return {shard.state.positions["log", 0] for shard in world.leaves[leaf].shards.values()}


def add(world: World, begin: int, end: int) -> None:
    world.log.add(*(b'{"n": %d, "text": "%s"}' % (n, b"x" * 400) for n in range(begin, end)))


@pytest.mark.slow
def test_other_leaves_continue_without_a_stopped_leaf_which_resumes_at_its_position() -> None:
    async def main() -> None:
        world = World(shards=4, leaves=2, shard_by_path="n")
        async with world.running(SETTINGS) as tailers:
            add(world, 0, 100)
            await until(lambda: world.reached("log", 0, 100))
            slow = world.leaves["leaf1"]
            slow.stopped = asyncio.Event()
            held = [0]

            async def reached(end: int) -> bool:
                held.append((await partition(tailers)).held_bytes)
                return positions(world, "leaf0") == {end}

            for begin in range(100, 5_100, 500):
                add(world, begin, begin + 500)
                await until(lambda end=begin + 500: reached(end))

            async def error() -> str:
                return (await partition(tailers)).error

            await until(lambda: contains(error(), "no answer in time"))
            told = await partition(tailers)
            assert told.next_offset == 100, "the shard that is furthest behind counts"
            assert 0 < max(held) < 4 * 500 * 600, "a few ranges, however much waits"
            assert positions(world, "leaf1") == {100}
            slow.stopped.set()
            slow.stopped = None
            add(world, 5_100, 5_200)
            await until(lambda: world.reached("log", 0, 5_200))
            assert [row["_offset"] for row in world.rows()] == list(range(5_200))

            async def together() -> bool:
                return (await partition(tailers)).error == "" and slow.calls > 0

            await until(together)
            add(world, 5_200, 5_300)
            await until(lambda: world.reached("log", 0, 5_300))
            assert [row["_offset"] for row in world.rows()] == list(range(5_300))

    asyncio.run(main())


def test_a_leaf_that_is_down_from_the_start_delays_no_other() -> None:
    async def main() -> None:
        world = World(shards=2, leaves=2, partitions=2)
        world.leaves["leaf1"].down = True
        async with world.running(SETTINGS):
            add(world, 0, 200)
            await until(lambda: positions(world, "leaf0") == {200})
            world.leaves["leaf1"].down = False
            await until(lambda: world.reached("log", 0, 200))
            assert [row["_offset"] for row in world.rows()] == list(range(200))

    asyncio.run(main())


def test_a_lane_is_not_split_when_all_its_leaves_are_unresponsive() -> None:
    async def main() -> None:
        world = World(shards=2, leaves=2)
        leaves = list(world.leaves.values())
        async with world.running(SETTINGS):
            add(world, 0, 50)
            await until(lambda: world.reached("log", 0, 50))
            for leaf in leaves:
                leaf.stopped = asyncio.Event()
            add(world, 50, 100)
            await asyncio.sleep(3 * SETTINGS.slow_leaf_s)
            for leaf in leaves:
                assert leaf.stopped is not None
                leaf.stopped.set()
                leaf.stopped = None
            await until(lambda: world.reached("log", 0, 100))
            assert [row["_offset"] for row in world.rows()] == list(range(100))

    asyncio.run(main())


@given(
    st.frozensets(st.sampled_from("abcd"), min_size=1),
    st.dictionaries(st.sampled_from("abcd"), st.floats(0, 10)),
)
def test_a_lane_always_keeps_a_replica(leaves: frozenset[str], silent_s: dict[str, float]) -> None:
    lane = ShardMap(1, frozenset(ReplicaId(*one) for one in enumerate(leaves)))
    slow = {one.leaf for one in falling_behind(lane, silent_s, 2.0)}
    assert slow < leaves
    assert all(silent_s[leaf] > 2.0 for leaf in slow)
    if slow:
        assert all(silent_s.get(leaf, 0.0) <= 2.0 for leaf in leaves - slow)
