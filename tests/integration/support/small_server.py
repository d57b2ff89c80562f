"""All tiers of a server in this process, quick to start, and a user who checks every answer."""

import asyncio
import json
import random
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from unittest.mock import patch

from log_scenario import message, stream
from waiting import WAIT_S_MAX

from aggregator.service import Aggregator
from alder.conversion.arrow_ipc import from_bytes
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, cluster_pb2, query_pb2
from alder_log import LogSettings
from alder_server.serve.standalone import IngestParts, Standalone, StandaloneSettings, ingest_parts
from leaf.service import Leaf
from leaf.settings import LeafSettings
from tailer.settings import TailerSettings

TICK_S = 0.02
KEYS = 50
SETTINGS = StandaloneSettings(
    leaf=LeafSettings(
        seal_rows=60,
        merge_factor=2,
        sync_interval_s=TICK_S,
        retry_s=TICK_S,
        repair_retry_s=TICK_S,
        follow_wait_s=TICK_S,
        catch_up_wait_s=TICK_S,
    ),
    tailer=TailerSettings(retry_delay_s_max=TICK_S, audit_interval_s=TICK_S),
    log=LogSettings(retry_s=TICK_S),
)


@dataclass
class Server:
    parts: IngestParts
    aggregator: Aggregator

    async def rows(self, sql: str) -> tuple[list[tuple[object, ...]], query_pb2.ExecuteTrailer]:
        answers = [one async for one in self.aggregator.execute(query_pb2.ExecuteRequest(sql=sql))]
        table = from_bytes(b"".join(one.arrow for one in answers))
        return [tuple(row.values()) for row in table.to_pylist()], answers[-1].trailer

    async def problems_are(self, expected: list[tuple[str, str]]) -> bool:
        status = await self.aggregator.status(query_pb2.StatusRequest())
        return [(one.part, one.state) for one in status.problems] == expected


@asynccontextmanager
async def running(
    data: Path, leaves: int = 1, settings: StandaloneSettings = SETTINGS
) -> AsyncIterator[Server]:
    """Engines are not warmed up and a thread seals, since that is most of a start."""
    async with AsyncExitStack() as stack:
        stack.enter_context(patch("leaf.node.maintenance.MERGE_RETRY_S", TICK_S))
        leaf = partial(Leaf, seal_executor=stack.enter_context(ThreadPoolExecutor(1)))
        with patch("alder_server.nodes.leaf.Leaf", leaf), patch("leaf.service.warm_up", id):
            parts = await ingest_parts(stack, Standalone(data, "127.0.0.1:0", leaves, settings, 0))
        aggregator = Aggregator(
            parts.follower,
            parts.directory,
            parts.log,
            catalog=parts.controller,
            cluster=parts.cluster,
        )
        stack.push_async_callback(aggregator.close)
        yield Server(parts, aggregator)


async def patiently(work: Callable[[], Awaitable[object]], wait_s: float = WAIT_S_MAX) -> None:
    """Repeats work until it neither is refused nor returns False."""
    deadline = time.monotonic() + wait_s
    while True:
        try:
            if (said := await work()) is not False:
                return
        except AlderError as error:
            if error.reason is Reason.INTERNAL:
                raise
            said = error
        assert time.monotonic() < deadline, f"still so: {said}"
        await asyncio.sleep(TICK_S / 2)


async def submit(server: Server, kind: object, **options: object) -> None:
    """Plans and starts a job for the collection ``t``.

    Planning is refused if a leaf needs more than one tick to apply the latest catalog change.
    """
    cluster, plans = server.parts.cluster, []

    async def plan() -> None:
        request = cluster_pb2.PlanJobRequest(kind=kind, collection="t", **options)
        plans.append(await cluster.plan_job(request))

    await patiently(plan)
    await cluster.submit_job(plans[0])


@dataclass
class User:
    """Appends the numbers from 0 on to the collection ``t``, so each is its own offset."""

    keyed: bool
    acknowledged: int = 0
    answered: int = 0
    """The furthest offset that an answer stood for."""

    async def create(self, server: Server) -> None:
        request = catalog_pb2.CreateCollectionRequest(
            name="t", key_path="k" * self.keyed, shards=1, log_partitions=1
        )
        if "t" not in server.parts.controller.snapshot.collections:
            await server.parts.controller.create_collection(request)

    async def append(self, server: Server, count: int, producer: str = "user") -> None:
        numbers = range(self.acknowledged, self.acknowledged + count)
        request = message(*(json.dumps({"n": n, "k": n % KEYS, "s": text(n)}) for n in numbers))
        request.producer, request.sequence = producer, self.acknowledged
        answer = await server.parts.log.append(stream(request))
        self.acknowledged += count
        assert answer.token.positions[0].next_offset == self.acknowledged

    async def ask(self, server: Server) -> bool:
        """True if the answer has all. It must be right for its offset, which never goes back."""
        rows, trailer = await server.rows("SELECT n, s FROM t")
        end = sum(
            one.next_offset for read in trailer.collections for one in read.positions.positions
        )
        assert end >= self.answered, f"an answer up to {end} came after one up to {self.answered}"
        first = max(0, end - KEYS) if self.keyed else 0
        assert sorted(rows) == [(n, text(n)) for n in range(first, end)]
        self.answered = end
        return end >= self.acknowledged


def text(number: int) -> str:
    """It can't be compressed much, so that larger appends go to blob files."""
    return random.Random(number).randbytes(80).hex()
