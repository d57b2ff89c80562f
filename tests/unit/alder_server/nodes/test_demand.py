"""A large shard starts the second query process, but not while a bulk load needs the memory."""

import asyncio
from contextlib import closing
from multiprocessing.connection import wait

from alder_server.nodes.processes import demand
from alder_server.nodes.processes.demand import Demand, Shards


def test_the_second_process_is_requested_when_the_load_has_been_sealed(monkeypatch):
    monkeypatch.setattr(demand, "PAUSE_S", 0.001)
    monkeypatch.setattr(demand, "_IDLE_SHARE", 1e9)
    requested_during_load = []

    def shards():
        if len(requested_during_load) >= 3:
            return Shards.LARGE
        requested_during_load.append(bool(wait([signals.requested], 0)))
        return Shards.LOADING

    async def query():
        signals.note_query(shards)
        assert await asyncio.to_thread(wait, [signals.requested], 30)

    with closing(Demand()) as signals:
        asyncio.run(query())
    assert requested_during_load == [False] * 3
