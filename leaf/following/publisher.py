"""Publishes snapshot versions of the writer process's shards to the query processes.

The version that was last sent to a query process stays referenced until the next version is sent.
This keeps the segments of that version on disk until the query process has made hard links to their
files. Everything here runs on the event loop.
"""

import asyncio
import itertools
import math
import socket
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from alder.catalog.model import Snapshot
from alder_common.tasks.signal import Signal
from alder_common.tasks.supervisor import Supervisor
from leaf.following import wire
from leaf.following.chosen_replicas import chosen
from leaf.following.updates import SnapshotVersion, UpdateRequest, update_for
from leaf.node.open_shards import ShardKey, Shards
from leaf.shard.shard import Shard

HEARTBEAT_S: Final = 1.0
"""After this time an update is sent even if it is empty, to show that the writer is alive."""
BEATS_PER_FULL_CHECK: Final = 30
"""How often idle shards are checked for changes too."""
_Active = tuple[Collection[ShardKey], Iterable[tuple[ShardKey, Shard]]]


@dataclass(eq=False, repr=False)
class Publisher:
    """Sends updates of the writer process's shards to query processes over a Unix socket.

    The functions ``shards`` and ``catalog`` return the open shards and the current catalog. If
    there are many shards, ``active`` returns the keys of those that were used since a monotonic
    time, and the open shards with these keys.
    """

    address: Path
    shards: Callable[[], Iterable[tuple[ShardKey, Shard]]]
    catalog: Callable[[], Snapshot]
    active: Callable[[float], _Active] | None = None
    _checked_s: float = -math.inf
    _snapshot: SnapshotVersion = field(default_factory=SnapshotVersion)
    _followers: int = 0
    _published: Signal = field(default_factory=Signal)
    _loops: Supervisor = field(default_factory=Supervisor)

    @classmethod
    def of(
        cls, address: Path, leaves: Sequence[Shards], catalog: Callable[[], Snapshot]
    ) -> Publisher:
        """Creates the publisher for the shards of some leaves."""

        def readable(keys: Iterable[ShardKey], leaf: Shards) -> Iterable[tuple[ShardKey, Shard]]:
            found = ((key, leaf.get(key)) for key in keys if not leaf.placement.joins(key))
            return [(key, shard) for key, shard in found if shard]

        def active(since_s: float) -> _Active:
            keys = {key for leaf in leaves for key in leaf.active_keys(since_s)}
            return keys, (one for leaf in leaves for one in readable(keys, leaf))

        def every() -> Iterable[tuple[ShardKey, Shard]]:
            return (one for leaf in leaves for one in readable(leaf.all(), leaf))

        return cls(address, every, catalog, active)

    async def start(self) -> None:
        """Listens on the Unix socket, replacing any stale socket file."""
        self.address.unlink(missing_ok=True)
        self._listener = socket.create_server(str(self.address), family=socket.AF_UNIX)
        self._listener.setblocking(False)
        self._loops.supervise("update publisher", self._serve)
        self._loops.supervise("update heartbeat", self._beat)

    async def close(self) -> None:
        """Stops listening and closes all connections."""
        await self._loops.close()
        self._listener.close()
        self._snapshot = SnapshotVersion()

    def publish_if_followed(self) -> int:
        """Like :meth:`publish`, but returns 0 while no query process is connected."""
        return self.publish() if self._followers else 0

    def publish(self, checks_all: bool = False) -> int:
        """Creates a new snapshot version if anything has changed. Returns the newest version."""
        last, catalog = self._snapshot, self.catalog()
        since_s, self._checked_s = self._checked_s, time.monotonic()
        keys, replicas = (
            self.active(since_s) if self.active and not checks_all else (last.shards, self.shards())
        )
        now = chosen(replicas, last.shards)
        changed = {key: one for key, one in now.items() if not one.same_as(last.shards.get(key))}
        gone = [key for key in keys if key in last.shards and key not in now]
        if catalog.revision != last.revision or changed or gone:
            shards, unfinished = {**last.shards, **changed}, last.unfinished
            for key in gone:
                del shards[key]
            if catalog.revision != last.revision:
                collections = catalog.collections.values()
                unfinished = frozenset(one.collection_id for one in collections if one.topic)
            # The monotonic clock is system-wide, so versions keep growing after this process
            # restarts.
            version = max(time.monotonic_ns(), last.version + 1)
            self._snapshot = SnapshotVersion(version, catalog.revision, shards, unfinished)
            self._published.notify()
        return self._snapshot.version

    async def _serve(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            while True:
                try:
                    connection, _ = await asyncio.get_running_loop().sock_accept(self._listener)
                except OSError:  # Out of file descriptors, which is temporary.
                    await asyncio.sleep(HEARTBEAT_S)
                else:
                    tasks.create_task(self._feed(connection))

    async def _beat(self) -> None:
        for beat in itertools.count(1):
            await asyncio.sleep(HEARTBEAT_S)
            if self._followers:
                self._checked_s = -math.inf  # Files also change when their last reader ends.
                self.publish(checks_all=not beat % BEATS_PER_FULL_CHECK)
                self._published.notify()
            elif self._snapshot.shards:  # Otherwise its segments would stay on disk.
                self._snapshot = replace(self._snapshot, revision=-1, shards={})

    async def _feed(self, connection: socket.socket) -> None:
        self.publish(checks_all=True)
        self._followers += 1
        try:
            await self._send_updates(connection)
        finally:
            self._followers -= 1

    async def _send_updates(self, connection: socket.socket) -> None:
        sent = SnapshotVersion()
        with connection, suppress(OSError):
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, wire.BUFFER_BYTES)
            while True:
                request: UpdateRequest = await wire.receive(connection)
                if request.version == self._snapshot.version:
                    await self._published.wait()
                newest = self._snapshot
                await wire.send(connection, update_for(request, sent, newest))
                sent = newest
