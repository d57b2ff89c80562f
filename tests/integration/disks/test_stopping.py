"""A leaf is stopped while it recovers from a failed write."""

import asyncio
import time
from functools import partial
from pathlib import Path

from small_server import User, patiently, running
from waiting import until

from leaf.node.replica_stores import ReplicaStores
from leaf.shard.shard import Shard


def test_a_shard_that_is_being_reopened_is_closed(tmp_path: Path, monkeypatch) -> None:
    user, opened, open_shard = User(keyed=False), [], ReplicaStores.open

    def slowly(*given: object) -> Shard:
        opened.append(open_shard(*given))
        time.sleep(0.5)
        return opened[-1]

    async def scenario() -> None:
        async with running(tmp_path) as server:
            await user.create(server)
            await user.append(server, 3)
            await patiently(partial(user.ask, server))
            monkeypatch.setattr(ReplicaStores, "open", slowly)
            monkeypatch.setattr(Shard, "needs_reopening", True)
            await until(lambda: opened)
        monkeypatch.undo()
        async with running(tmp_path) as server:
            assert await user.ask(server)

    asyncio.run(scenario())
