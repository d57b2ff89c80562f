"""A log whose writes a test can hold back or fail."""

import asyncio
import threading
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

from waiting import WAIT_S_MAX

from alder.v1 import log_pb2
from alder_log import EmbeddedLog, LogSettings
from alder_log.place import PlacedBlock
from alder_log.storage import LogDirectory, LogStorage


class GatedStorage(LogStorage):
    """A store whose writes wait for a gate, and fail while ``failure`` is set."""

    def __init__(self, path: Path) -> None:
        super().__init__(path)
        self.gate = threading.Event()
        self.gate.set()
        self.failure: Exception | None = None
        self.groups: list[int] = []

    def write(self, group: Sequence[PlacedBlock], *entries) -> None:
        self.groups.append(sum(placed.records for placed in group))
        assert self.gate.wait(WAIT_S_MAX)
        if self.failure is not None:
            raise self.failure
        super().write(group, *entries)


Scenario = Callable[[EmbeddedLog, GatedStorage], Awaitable[None]]


def use(path: Path, scenario: Scenario, **limits: int) -> None:
    """Runs a scenario on a log with one topic ``t`` of one partition."""

    async def run() -> None:
        opened: list[GatedStorage] = []

        def open_storage(store: Path) -> GatedStorage:
            opened.append(GatedStorage(store))
            return opened[-1]

        settings = LogSettings(**limits)
        log = EmbeddedLog(LogDirectory(path / "log", open_storage), lambda: 1, settings)
        await log.start()
        await log.create_topic(log_pb2.CreateTopicRequest(topic="t", partitions=1))
        try:
            await scenario(log, opened[0])
        finally:
            opened[0].gate.set()
            await log.close()

    asyncio.run(run())


async def end(log: EmbeddedLog) -> int:
    response = await log.offsets(log_pb2.OffsetsRequest(topic="t"))
    return response.partitions[0].end_offset
