"""The applying process' side of following: makes editions, and sends updates to who asks.

The edition that was sent last to a query process is kept until the next one is. That keeps its
segments on disk until they are linked. Everything here runs on the event loop.
"""

import asyncio
import socket
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from alder.runtime.signal import Signal
from leaf.following import wire
from leaf.following.chosen_replicas import chosen
from leaf.following.updates import Edition, UpdateRequest, update_for
from leaf.node.open_shards import ShardKey
from leaf.shard.shard import Shard

HEARTBEAT_S: Final = 1.0
"""After this time an update is sent even if it is empty, to show that this process lives."""


class Publisher:
    """Lets query processes follow some shards."""

    def __init__(
        self,
        address: Path,
        shards: Callable[[], Iterable[tuple[ShardKey, Shard]]],
        revision: Callable[[], int],
    ) -> None:
        """``shards`` gives those that are open, ``revision`` that of the catalog."""
        self._address = address
        self._shards = shards
        self._revision = revision
        self._edition = Edition()
        self._published = Signal()

    async def start(self) -> None:
        """Listens on the Unix socket, in the place of a process that was killed."""
        self.publish()
        self._address.unlink(missing_ok=True)
        listener = socket.create_server(str(self._address), family=socket.AF_UNIX)
        listener.setblocking(False)
        self._serving = asyncio.create_task(self._serve(listener))

    async def close(self) -> None:
        """Ends all connections."""
        self._serving.cancel()
        await asyncio.wait([self._serving])
        self._edition = Edition()

    def publish(self) -> int:
        """Makes a new edition if anything has changed. Returns the newest version."""
        last, revision = self._edition, self._revision()
        shards = chosen(self._shards(), last.shards)
        if (
            revision != last.revision
            or len(shards) != len(last.shards)
            or not all(one.same_as(last.shards.get(key)) for key, one in shards.items())
        ):
            # The clock is the machine's, so versions go on growing after a restart of this process.
            self._edition = Edition(max(time.monotonic_ns(), last.version + 1), revision, shards)
            self._published.notify()
        return self._edition.version

    async def _serve(self, listener: socket.socket) -> None:
        with listener:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._beat())
                while True:
                    try:
                        connection, _ = await asyncio.get_running_loop().sock_accept(listener)
                    except OSError:  # Too many files are open, for now.
                        await asyncio.sleep(HEARTBEAT_S)
                    else:
                        tasks.create_task(self._feed(connection))

    async def _beat(self) -> None:
        while True:
            await asyncio.sleep(HEARTBEAT_S)
            self.publish()
            self._published.notify()

    async def _feed(self, connection: socket.socket) -> None:
        sent = Edition()
        with connection, suppress(OSError):
            while True:
                request: UpdateRequest = await wire.receive(connection)
                if request.version == self._edition.version:
                    await self._published.wait()
                newest = self._edition
                await wire.send(connection, update_for(request, sent, newest))
                sent = newest
