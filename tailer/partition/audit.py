"""Detects replicas that lost their latest rows while their partition was idle.

A leaf does not report such a loss, so the tailer polls the leaf's positions. The usual cause is a
leaf restart, which is visible in the catalog. After a restart, all collections are checked at once.
Otherwise a replica loses rows only when it is opened again, for example for a repair. So a tailer
with many collections asks each leaf which ones it has opened, and checks those and one more.
If a leaf does not respond, each round checks more collections in turn.
"""

import asyncio
import logging
from collections import OrderedDict
from collections.abc import Iterable, Mapping, Sequence
from itertools import islice
from typing import Final

from alder.catalog.model import Node
from alder.errors import AlderError
from alder.v1 import leaf_pb2
from alder_common.interfaces.tiers import PushDirectory
from tailer.partition.lanes import PartitionLanes
from tailer.partition.leaf_calls import PositionCalls
from tailer.partition.paused import PausedPartition

logger = logging.getLogger(__name__)
TURNS_PER_ROUND: Final = 32
FEW_COLLECTIONS: Final = 4
"""Up to this many collections are all checked in each round."""
Audited = PartitionLanes | PausedPartition


class Audit:
    """Polls the leaves' positions, to detect replicas that lost rows. Use from one event loop."""

    def __init__(self, directory: PushDirectory, timeout_s: float) -> None:
        self._calls = PositionCalls(directory, timeout_s, with_paths=False)
        self._directory = directory
        self._timeout_s = timeout_s
        self._leaves: set[str] | None = None
        self._last_openings: dict[str, int] = {}
        self._turns: OrderedDict[int, list[Audited]] = OrderedDict()
        self._urgent: set[int] = set()
        self._nodes: Mapping[str, Node] = {}

    def follow(self, collection_ids: Iterable[int], partitions: Iterable[Audited]) -> None:
        """Replaces the list of partitions to poll for each of the given collections."""
        self._leaves = None
        for number in collection_ids:
            self._turns.pop(number, None)
        for one in partitions:
            self._turns.setdefault(one.collection.collection_id, []).append(one)
            self._urgent.add(one.collection.collection_id)

    def follow_nodes(self, nodes: Mapping[str, Node]) -> None:
        """Schedules a check of all collections if a node joined, left or restarted."""
        if nodes != self._nodes:
            self._nodes = nodes
            self._urgent.update(self._turns)

    async def run_round(self) -> None:
        """Polls the leaves for the positions of some collections.

        Each round covers all collections that are marked as urgent, and a few others in rotation.
        """
        is_told = len(self._turns) > FEW_COLLECTIONS and await self._note_openings()
        turns = list(islice(self._turns, 1 if is_told else TURNS_PER_ROUND))
        for number in turns:
            self._turns.move_to_end(number)
        due, self._urgent = self._urgent.union(turns), set()
        for number in due:
            if not await self._compare(self._turns.get(number, ())):
                self._urgent.add(number)

    async def close(self) -> None:
        """Cancels the calls in progress."""
        await self._calls.close()

    async def _note_openings(self) -> bool:
        """Marks the collections with newly opened replicas as urgent. True if all leaves told."""
        if self._leaves is None:
            collections = (partitions[0].collection for partitions in self._turns.values())
            self._leaves = {replica.leaf for one in collections for replica in one.fed_replicas()}

        async def ask(leaf: str) -> bool:
            request = leaf_pb2.OpeningsRequest(after=self._last_openings.get(leaf, 0))
            try:
                response = await self._directory.leaf(leaf).openings(request, self._timeout_s)
            except AlderError:
                return False
            self._last_openings[leaf] = response.last
            self._urgent.update(self._turns.keys() & response.collection_ids)
            return True

        # A leaf that is down changes the catalog's nodes when it returns.
        up = (one for one in self._leaves if one not in self._nodes or self._nodes[one].live)
        return all(await asyncio.gather(*map(ask, up)))

    async def _compare(self, partitions: Sequence[Audited]) -> bool:
        """Polls one collection's positions. Returns False if the poll must be repeated soon."""
        audits = [one.audit() for one in partitions]
        are_settled = all(one.is_settled for one in partitions)
        idle = frozenset(one for replicas, _ in audits for one in replicas)
        if not idle:
            return are_settled
        answers = await self._calls.ask_all(partitions[0].collection, idle)
        for leaf, error in answers.errors.items():
            logger.debug("can't fetch the positions of leaf %s: %s", leaf, error)
        if answers.positions or not answers.errors:
            for _, observe in audits:
                observe(answers)
        return are_settled and not answers.errors
