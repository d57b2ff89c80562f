"""Handles advances: pushes without rows, which only move the positions of shards.

A tailer sends all its advances for this leaf on one stream, and does not wait for responses. Most
advances are applied on the event loop, and one response acknowledges several requests. A shard
accepts an advance by the same rules as a push (invariant I2). An advance never waits: if the leaf
can't apply it now, the tailer sends an ordinary push, which waits or reports the cause.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import Executor
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from alder.errors import AlderError
from alder.v1 import leaf_pb2
from leaf.calls.push import header_of
from leaf.calls.readiness import Readiness
from leaf.node.maintenance import Maintenance
from leaf.node.open_shards import Shards
from leaf.node.threads import uninterrupted
from leaf.rows.push_acceptance import has_reached_end

ACKNOWLEDGE_S: Final = 0.1
"""How long requests are collected for one response."""


class _Stream:
    """The next response to one tailer, and when it is due."""

    def __init__(self) -> None:
        self.response = leaf_pb2.AdvanceResponse()
        self.is_due = asyncio.Event()
        self._may_hurry = False
        self._timer: asyncio.TimerHandle | None = None

    async def receive(
        self,
        requests: AsyncIterator[leaf_pb2.AdvanceRequest],
        apply: Callable[[leaf_pb2.ApplyRequest], Awaitable[bool]],
        changed: Callable[[], None],
    ) -> None:
        async for request in requests:
            refused = [one.collection_id for one in request.pushes if not await apply(one)]
            self.response.requests += 1
            self._may_hurry = True
            if refused:
                self.response.refused_collections.extend(refused)
                self.is_due.set()
            elif self._timer is None:
                self._timer = asyncio.get_running_loop().call_later(ACKNOWLEDGE_S, self.is_due.set)
            changed()

    def hurry(self) -> None:
        """Asks the tailer to send its next request at once, because a query waits for it."""
        if self._may_hurry:
            self._may_hurry, self.response.hurry = False, True
            self.is_due.set()

    def take_response(self) -> leaf_pb2.AdvanceResponse:
        if self._timer is not None:
            self._timer.cancel()
        self.is_due.clear()
        response, self.response, self._timer = self.response, leaf_pb2.AdvanceResponse(), None
        return response


@dataclass(eq=False, repr=False)
class AdvanceCalls:
    """Serves the tailers' streams of advances. ``threads`` apply those whose shard is locked."""

    shards: Shards
    readiness: Readiness
    maintenance: Maintenance
    threads: Executor
    _streams: dict[_Stream, asyncio.Task[None]] = field(default_factory=dict)

    async def serve(
        self, requests: AsyncIterator[leaf_pb2.AdvanceRequest]
    ) -> AsyncIterator[leaf_pb2.AdvanceResponse]:
        """Applies the requests of one stream, until the tailer or :meth:`end_streams` ends it."""
        self.readiness.check_open()
        stream = _Stream()
        receiving = self._streams[stream] = asyncio.create_task(
            stream.receive(requests, self._apply, self.readiness.changed)
        )
        receiving.add_done_callback(lambda _: stream.is_due.set())
        self.readiness.on_behind.append(stream.hurry)
        try:
            while not receiving.done():
                await stream.is_due.wait()
                yield stream.take_response()
            if not receiving.cancelled():
                receiving.result()
        finally:
            self.readiness.on_behind.remove(stream.hurry)
            del self._streams[stream]
            receiving.cancel()

    def end_streams(self) -> None:
        """Ends all streams, for which a stopping server would otherwise wait."""
        for receiving in self._streams.values():
            receiving.cancel()

    async def _apply(self, push: leaf_pb2.ApplyRequest) -> bool:
        """True if all shards of the push have reached its end."""
        collection = self.readiness.collection(push.collection_id)
        if collection is None:
            return False
        known, reached = (collection.epoch, self.readiness.assignment), 0
        with suppress(AlderError):
            self.readiness.check_open()
            self.maintenance.check_disk_space()
            for part in push.shards:
                key, header = (push.collection_id, part.shard), header_of(push, part)
                if (shard := self.shards.get(key)) is None:
                    continue
                if (decision := shard.try_advance(header, *known)) is None:
                    with self.shards.using([key]):
                        apply = partial(shard.apply, header, known[0], b"", b"", False, known[1])
                        decision = await uninterrupted(self.threads, apply)
                self.shards.note_use(key)
                reached += has_reached_end(decision, header)
        return reached == len(push.shards)
