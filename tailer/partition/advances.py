"""Sends advances: pushes without rows, which only move the positions of shards.

All partitions of a tailer share one stream to each leaf. The first advance after a pause is sent at
once. Later ones wait for the end of an interval, and only the newest advance of a shard is sent,
because it covers the earlier ones. If a query waits for positions, the leaf asks for the next
request at once.

Every advance ends in an event: it is acknowledged, covered by a later one, or fails.
"""

import asyncio
import time
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Hashable
from contextlib import aclosing
from typing import NamedTuple, cast

from alder.errors import AlderError
from alder.v1 import leaf_pb2
from alder_common.interfaces.tiers import PushDirectory
from alder_common.tasks.supervisor import report_failure
from tailer.partition.events import Advance, Advanced, AdvanceFailed
from tailer.settings import TailerSettings

Report = Callable[[Advanced | AdvanceFailed], None]


class _Entry(NamedTuple):
    effect: Advance
    push: leaf_pb2.ApplyRequest
    report: Report

    def end(self, is_applied: bool) -> None:
        replicas, end = self.effect.replicas, self.effect.range.end
        self.report(Advanced(replicas, end) if is_applied else AdvanceFailed(replicas))


class Advances:
    """A tailer's streams of advances to leaves. Use from one event loop."""

    def __init__(self, directory: PushDirectory, settings: TailerSettings) -> None:
        self._directory = directory
        self._settings = settings
        self._streams: dict[str, _Stream] = {}

    def send(self, effect: Advance, push: leaf_pb2.ApplyRequest, report: Report) -> None:
        """Queues an advance. ``report`` gets its outcome later, and identifies its partition."""
        stream = self._streams.get(effect.leaf)
        if stream is None or stream.has_ended:
            stream = _Stream(self._directory, effect.leaf, self._settings)
            self._streams[effect.leaf] = stream
        stream.add(_Entry(effect, push, report))

    async def close(self) -> None:
        """Cancels the streams."""
        tasks = [stream.task for stream in self._streams.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


class _Stream:
    """One call of a leaf's ``Advance``. It ends when the leaf has been silent for too long."""

    def __init__(self, directory: PushDirectory, leaf: str, settings: TailerSettings) -> None:
        self.has_ended = False
        self._settings = settings
        self._waiting: dict[Hashable, _Entry] = {}
        self._sent: deque[list[_Entry]] = deque()
        """The entries of each request that the leaf has not acknowledged."""
        self._is_due = asyncio.Event()
        self._next_s = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._silence: asyncio.Timeout | None = None
        self.task = asyncio.create_task(self._run(directory, leaf))

    def add(self, entry: _Entry) -> None:
        if not self._waiting and not self._sent:
            self._extend_deadline()
        self._waiting[entry.report, entry.effect.replicas] = entry
        if (delay_s := self._next_s - time.monotonic()) <= 0:
            self._is_due.set()
        elif self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(delay_s, self._is_due.set)

    async def _requests(self) -> AsyncIterator[leaf_pb2.AdvanceRequest]:
        while True:
            await self._is_due.wait()
            if self.has_ended:
                return
            self._is_due.clear()
            if self._timer is not None:
                self._timer.cancel()
            entries, self._waiting, self._timer = list(self._waiting.values()), {}, None
            self._sent.append(entries)
            self._next_s = time.monotonic() + self._settings.advance_interval_s
            yield leaf_pb2.AdvanceRequest(pushes=[one.push for one in entries])

    async def _run(self, directory: PushDirectory, leaf: str) -> None:
        try:
            async with asyncio.timeout(self._settings.slow_leaf_s) as self._silence:
                call = directory.leaf(leaf).advance(self._requests())
                responses = cast(AsyncGenerator[leaf_pb2.AdvanceResponse], call)
                async with aclosing(responses):
                    async for response in responses:
                        self._take(response)
        except AlderError, TimeoutError:
            pass  # Ordinary pushes take over, and report the cause if it lasts.
        except Exception as error:  # noqa: BLE001 - the lanes must still learn of the failure
            report_failure("advances", error, of=leaf)
        finally:
            self.has_ended = True
            self._is_due.set()
        for entries in (*self._sent, self._waiting.values()):
            for entry in entries:
                entry.end(is_applied=False)

    def _take(self, response: leaf_pb2.AdvanceResponse) -> None:
        self._extend_deadline()
        if response.hurry:
            self._next_s = 0.0
            if self._waiting:
                self._is_due.set()
        refused = set(response.refused_collections)
        for _ in range(response.requests):
            for entry in self._sent.popleft():
                entry.end(entry.push.collection_id not in refused)

    def _extend_deadline(self) -> None:
        if self._silence is not None and not self._silence.expired():
            now_s = asyncio.get_running_loop().time()
            self._silence.reschedule(now_s + self._settings.slow_leaf_s)
