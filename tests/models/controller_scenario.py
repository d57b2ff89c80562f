"""Runs a test scenario against a controller, with shorthands for its calls."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

from waiting import WAIT_S_MAX

from alder.protocol import PROTOCOL
from alder.v1 import catalog_pb2
from alder_log import EmbeddedLog
from controller.service import Controller
from controller.settings import ControllerSettings

LEAF = catalog_pb2.NODE_ROLE_LEAF
Scenario = Callable[[Controller, EmbeddedLog], Awaitable[None]]


class Clock:
    """A monotonic clock that a test sets."""

    def __init__(self) -> None:
        self.now_s = 100.0

    def __call__(self) -> float:
        return self.now_s


def use(
    path: Path,
    scenario: Scenario,
    clock: Clock | None = None,
    lease_s: float = 3.0,
    **limits: int,
) -> None:
    """Runs a scenario on a controller with a log.

    Leases expire only if the test moves the clock.
    """

    async def run() -> None:
        log = EmbeddedLog(path / "log", lambda: 1)
        await log.start()
        settings = ControllerSettings(
            lease_s=lease_s, shards_default=2, log_partitions_default=3, **limits
        )
        controller = Controller(path / "catalog.db", log, clock or Clock(), settings)
        await controller.start()
        try:
            await scenario(controller, log)
        finally:
            await controller.close()
            await log.close()

    asyncio.run(run())


async def beat(
    controller: Controller, node_id: str, address: str = "", leaving: bool = False
) -> catalog_pb2.HeartbeatResponse:
    node = catalog_pb2.Node(node_id=node_id, role=LEAF, address=address, protocol=PROTOCOL)
    return await controller.heartbeat(catalog_pb2.HeartbeatRequest(node=node, leaving=leaving))


async def create(
    controller: Controller, name: str, timeout_s: float | None = WAIT_S_MAX, **fields: object
) -> catalog_pb2.CreateCollectionResponse:
    request = catalog_pb2.CreateCollectionRequest(name=name, **fields)
    return await controller.create_collection(request, timeout_s)


async def drop(controller: Controller, name: str) -> int:
    request = catalog_pb2.DropCollectionRequest(name=name)
    return (await controller.drop_collection(request)).revision
