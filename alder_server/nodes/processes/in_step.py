"""Keeps the query processes of a server or an aggregator node in step with each other."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing
from dataclasses import dataclass
from typing import Any, Final

from aggregator.service import Aggregator
from alder.v1 import query_pb2
from alder_common.cluster.membership import IN_USE_POLL_S, CatalogFollower
from alder_server.nodes.processes.demand import Shards
from alder_server.nodes.processes.siblings import Siblings

CATALOG_WAIT_S: Final = 5.0


@dataclass(frozen=True, slots=True)
class InStep:
    """Wraps the aggregator of the query process with the number ``process``.

    A client must never see an older catalog than it saw before, whichever process it reaches. So
    each call first waits for the newest revision that any process may have shown.
    """

    aggregator: Aggregator
    follower: CatalogFollower
    siblings: Siblings
    process: int

    def __getattr__(self, method: str) -> Any:
        return getattr(self.aggregator, method)

    async def execute(
        self, request: query_pb2.ExecuteRequest, timeout_s: float | None = None
    ) -> AsyncIterator[query_pb2.ExecuteResponse]:
        """Catches up, then runs :meth:`Aggregator.execute`.

        If catching up failed, the result's trailer reports how stale the data is.
        """
        if self.siblings.demand:
            self.siblings.demand.note_query(self._shards)
        stale_us = round(await self._catch_up() * 1e6)
        async with aclosing(self.aggregator.execute(request, timeout_s)) as responses:
            async for response in responses:
                self._note_shown()
                if response.HasField("trailer"):
                    response.trailer.stale_us = stale_us
                yield response

    async def subscribe(
        self, request: query_pb2.SubscribeRequest, timeout_s: float | None = None
    ) -> AsyncIterator[query_pb2.SubscribeResponse]:
        """Catches up, then runs :meth:`Aggregator.subscribe`."""
        await self._catch_up()
        async with aclosing(self.aggregator.subscribe(request, timeout_s)) as responses:
            async for response in responses:
                self._note_shown()
                yield response

    async def describe_statement(
        self, request: query_pb2.DescribeStatementRequest, timeout_s: float | None = None
    ) -> query_pb2.DescribeStatementResponse:
        """Catches up, then runs :meth:`Aggregator.describe_statement`."""
        await self._catch_up()
        return await self.aggregator.describe_statement(request, timeout_s)

    async def describe_collection(
        self, request: query_pb2.DescribeCollectionRequest, timeout_s: float | None = None
    ) -> query_pb2.DescribeCollectionResponse:
        """Catches up, then runs :meth:`Aggregator.describe_collection`."""
        await self._catch_up()
        return await self.aggregator.describe_collection(request, timeout_s)

    async def control_transaction(
        self, request: query_pb2.TransactionRequest, timeout_s: float | None = None
    ) -> query_pb2.TransactionResponse:
        """Runs :meth:`Aggregator.control_transaction`, whose commit may change the catalog."""
        response = await self.aggregator.control_transaction(request, timeout_s)
        self._note_shown()
        return response

    async def stage_records(
        self, request: query_pb2.StageRequest, timeout_s: float | None = None
    ) -> query_pb2.StageResponse:
        """Catches up, then runs :meth:`Aggregator.stage_records`."""
        await self._catch_up()
        return await self.aggregator.stage_records(request, timeout_s)

    async def status(
        self, request: query_pb2.StatusRequest, timeout_s: float | None = None
    ) -> query_pb2.StatusResponse:
        """Catches up, then runs :meth:`Aggregator.status`."""
        await self._catch_up()
        return await self.aggregator.status(request, timeout_s)

    def revision_in_use(self) -> int:
        """The oldest catalog revision that a query of any process may still use to call leaves."""
        self.siblings.revisions.raise_to(self.process - 1, self.aggregator.revision_in_use())
        return self.siblings.revisions.lowest

    async def note_revisions(self) -> None:
        """Keeps this process's part of :meth:`revision_in_use` current, until cancelled."""
        while True:
            self.revision_in_use()
            if self.siblings.revisions.of(self.process - 1) < self.follower.snapshot.revision:
                await asyncio.sleep(IN_USE_POLL_S)
            else:
                await self.follower.changed()

    def _shards(self) -> Shards:
        return Shards.SMALL

    def _note_shown(self) -> None:
        self.siblings.catalog.raise_to(self.process - 1, self.follower.snapshot.revision)

    async def _catch_up(self) -> float:
        """Returns how stale this process's data still is, in seconds."""
        await self._reach_revision(self.siblings.catalog.version)
        return 0.0

    async def _reach_revision(self, revision: int) -> None:
        follower = self.follower
        if follower.snapshot.revision < revision and not follower.is_cut_off:
            await follower.wait_until(lambda known: known.revision >= revision, CATALOG_WAIT_S)
