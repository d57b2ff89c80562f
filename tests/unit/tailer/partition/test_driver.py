"""A shard that is ahead of the others is compared with the log, too."""

import asyncio
from dataclasses import replace

from tailer_world import World
from waiting import until

from alder.catalog.positions import PositionVector
from alder.v1 import leaf_pb2, log_pb2, tailer_pb2


def test_a_shard_inside_a_range_of_another_generation_gets_nothing() -> None:
    async def main() -> None:
        world, generation = World(shards=2), 2
        ahead, leaf = world.stored[1], world.leaves["leaf1"]
        ahead.state = replace(ahead.state, positions=PositionVector({("log", 0): 3}))
        plain_read, plain_positions = world.log.read, leaf.positions

        async def read(*arguments: object) -> log_pb2.ReadResponse:
            answer = await plain_read(*arguments)
            answer.generation = generation
            return answer

        async def positions(*arguments: object) -> leaf_pb2.PositionsResponse:
            answer = await plain_positions(*arguments)
            answer.shards[0].leader_epochs.add(source="log", leader_epoch=1)
            return answer

        world.log.read, leaf.positions = read, positions
        world.log.add(*[b"{}"] * 10)
        async with world.running() as tailers:

            async def has_decided() -> bool:
                told = [await one.describe(tailer_pb2.DescribeTailerRequest()) for one in tailers]
                return "other records before offset 3" in str(told) or bool(world.rows())

            await until(has_decided)
            assert world.rows() == []
            generation = 1
            await until(lambda: world.reached("log", 0, 10))

    asyncio.run(main())
