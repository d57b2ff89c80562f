"""An aggregator over model leaves with replicas, which can wait, hang and crash like real ones."""

import asyncio
from dataclasses import replace

from aggregator_model import Cluster, LeafModel, Streaming

from aggregator.protection.hedge_budget import HedgeSettings
from aggregator.service import AggregatorSettings
from alder.catalog.model import Node
from alder.errors import AlderError, Reason, Unreachable
from alder.v1 import catalog_pb2, common_pb2, quarantine_pb2

EVENTS = [{"n": n, "type": "abc"[n % 3], "x": n * n % 11} for n in range(60)]


class ReplicaLeaf(Streaming):
    """A model leaf with injected faults: it hangs in the calls in ``hangs``, fails in ``dies``."""

    def __init__(self) -> None:
        self.model = LeafModel("ev", [])
        self.hangs: set[str] = set()
        self.dies: set[str] = set()
        self.incomplete = ""
        self.opening = 1
        self.deaths = self.cancelled = 0
        self.dropped: set[int] = set()
        self.describe = self.model.describe

    def stand_at(self, offset: int) -> None:
        for shard in self.model.shards.values():
            shard.next_offset = offset

    async def positions(self, request, timeout_s):
        await self._enter("positions", request.shards, timeout_s)
        await self._reach(request.shards, request.min_positions, request.wait_ms / 1000)
        answer = await self.model.positions(request)
        for one in answer.shards:
            one.incomplete, one.opening = self.incomplete, self.opening
        return answer

    async def execute(self, request, timeout_s):
        await self._enter("execute", request.shards, timeout_s)
        if self.incomplete or not await self._reach(request.shards, request.at, 5.0):
            raise AlderError(Reason.UNAVAILABLE, "it has not caught up")
        async for response in self.model.execute(request):
            yield response

    async def check_index(self, request, timeout_s):
        await self._enter("execute", request.shards, timeout_s)
        return await self.model.check_index(request)

    async def keep_partials(self, request, timeout_s):
        await self._enter("execute", [], timeout_s)
        return await self.model.keep_partials(request)

    async def list_quarantine(self, request, timeout_s):
        """Each shard has one record, whose offset is its number."""
        await self._enter("execute", request.shards, timeout_s)
        for number in set(request.shards) - self.dropped:
            yield common_pb2.QuarantinedRecord(source="log", offset=number)

    async def drop_quarantined(self, request, timeout_s):
        await self._enter("drop", [], timeout_s)
        waiting = self.model.shards.keys() - self.dropped
        own = [one for one in request.records if one.offset in waiting]
        self.dropped |= {one.offset for one in own}
        return quarantine_pb2.LeafDropResponse(records=own)

    async def _enter(self, call: str, shards, timeout_s: float) -> None:
        if call in self.dies:
            self.deaths += 1
            raise Unreachable(Reason.UNAVAILABLE, "connection reset")
        if call == "execute" and "from execute on" in self.hangs:
            self.hangs |= {"positions", "execute"}
        if call in self.hangs:
            try:
                await asyncio.sleep(timeout_s)
            except asyncio.CancelledError:
                self.cancelled += 1
                raise
            raise AlderError(Reason.DEADLINE, "the deadline passed")
        if not set(shards) <= self.model.shards.keys():
            raise AlderError(Reason.NOT_OWNER, "not here")

    async def _reach(self, shards, vector, wait_s: float) -> bool:
        wanted = max((one.next_offset for one in vector.positions), default=0)
        for _ in range(1 + int(wait_s * 100)):
            if all(self.model.shards[one].next_offset >= wanted for one in shards):
                return True
            await asyncio.sleep(0.01)
        return False


class Replicated(Cluster):
    """A cluster with the replicated collection ``ev``.

    Each word of ``placed`` is a shard, and each of its letters names a leaf with a replica.
    """

    def __init__(self, placed: str, hedging: HedgeSettings) -> None:
        settings = AggregatorSettings(catalog_wait_s=0.0, hedging=hedging)
        super().__init__({"ev": EVENTS}, len(placed.split()), settings, leaves=1)
        self._shards = self.leaves["ev-leaf-0"].shards
        self.on = self.directory.leaves = {name: ReplicaLeaf() for name in "abc"}
        self.leaves |= {name: one.model for name, one in self.on.items()}
        nodes = {name: Node(name, catalog_pb2.NODE_ROLE_LEAF, "") for name in self.on}
        self.follower.snapshot = replace(self.follower.snapshot, nodes=nodes)
        self.place(placed)

    def place(self, placed: str) -> None:
        """Moves the replicas."""
        words = placed.split()
        for name, leaf in self.on.items():
            own = [number for number, word in enumerate(words) if name in word]
            leaf.model.shards = {number: replace(self._shards[number]) for number in own}
        before = self.follower.snapshot.collections["ev"]
        shards = tuple(
            replace(one, leaf=word[0], other_leaves=tuple(word[1:]))
            for one, word in zip(before.shards, words, strict=True)
        )
        self.change(shards=shards, epoch=before.epoch + 1, replicas=len(words[0]))

    def change(self, **fields: object) -> None:
        """Changes the collection in the catalog."""
        snapshot = self.follower.snapshot
        collections = {"ev": replace(snapshot.collections["ev"], **fields)}
        self.follower._take(
            replace(snapshot, revision=snapshot.revision + 1, collections=collections)
        )
