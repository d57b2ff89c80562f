"""Reports under-replicated shards, and periodically checks that replicas have the same rows.

The check compares the digests of the replicas (invariant I1).
"""

import asyncio
import logging
import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import combinations
from typing import Final, NamedTuple

from alder.catalog.model import Collection, Shard
from alder.catalog.positions import cut
from alder.catalog.shards import Replica
from alder.common_errors import ignoring
from alder.errors import AlderError, Reason
from alder.states.health import State
from alder.v1 import common_pb2, leaf_pb2
from alder.v1.proof_pb2 import CheckStoredRequest
from alder_common.cluster.replica_digests import (
    digest_difference,
    divergence_message,
    totals_compare,
)
from alder_common.logs.repeats import ALWAYS
from controller.catalog import Catalog
from controller.jobs import divergence
from controller.jobs.divergence import Pair
from controller.jobs.stored_digests import ROWS_PER_S_MIN, SCAN_S_MIN, difference
from controller.jobs.survey import Survey
from controller.placement.reports import Reports

logger = logging.getLogger(__name__)
_REREAD_S: Final = 86_400.0
"""The minimum time between two comparisons of the stored rows of the same pair of replicas.

Such a comparison is expensive, because it scans both replicas in full.
"""
_RECHECK_S: Final = 2.0
_PairKey = tuple[int, int, str, str]
"""A collection id, a shard, and two of its leaves."""


class _Scan(NamedTuple):
    """A comparison of stored rows, and the difference of the running digests at that time."""

    at_s: float
    gap: int
    agrees: bool


class Audit:
    """Finds shards that have too few replicas, and keeps replicas that differ from both serving.

    Digests don't show which replica is right. A majority does, and so does damage in the others.
    """

    def __init__(self, catalog: Catalog, survey: Survey, interval_s: float) -> None:
        self._catalog = catalog
        self._survey = survey
        self._interval_s = interval_s
        self._differences: dict[_PairKey, int] = {}
        """The differences of digests in the last round."""
        self._scans: dict[_PairKey, _Scan] = {}
        """The last comparison of the stored rows of each pair of replicas."""

    async def run_forever(self) -> None:
        """Compares replicas periodically until cancelled, and more often while any differ."""
        while True:
            collections = self._catalog.state.snapshot.collections.values()
            is_urgent = self._differences or any(one.diverged_shards for one in collections)
            await asyncio.sleep(min(self._interval_s, _RECHECK_S if is_urgent else math.inf))
            await self._round()

    async def _round(self) -> None:
        snapshot = self._catalog.state.snapshot
        collections = snapshot.collections.values()
        replicated = [(c, shard) for c in collections for shard in c.shards if shard.other_leaves]
        leaves = (leaf for _, shard in replicated for leaf in shard.leaves)
        asked = leaf_pb2.ReplicasRequest(with_digests=True)
        reports = await self._survey.reports(snapshot, asked, leaves)
        earlier, self._differences = self._differences, {}
        for collection, shard in replicated:
            with suppress(AlderError):
                await self._audit(collection, shard, reports, earlier)
        for collection in (one for one in collections if one.diverged_shards):
            compared = {shard.shard for shard in collection.shards if shard.other_leaves}
            for number in {*collection.diverged_shards} - compared:
                await self._mark(collection, number, is_diverged=False)

    def problems(self) -> list[common_pb2.Problem]:
        """Reports missing replicas and diverged replicas. No single leaf can detect them."""
        return [
            common_pb2.Problem(
                collection=name, part=f"shard {shard.shard}", state=state, message=message
            )
            for name, collection in self._catalog.state.snapshot.collections.items()
            for shard in collection.shards
            for state, message in self._of_shard(collection, shard)
        ]

    async def _audit(
        self,
        collection: Collection,
        shard: Shard,
        reports: Reports,
        earlier: Mapping[_PairKey, int],
    ) -> None:
        owner, number = collection.collection_id, shard.shard
        replicas = [r for r in map(shard.on, sorted(shard.leaves)) if reports.answers(owner, r)]
        agreeing, differing = set[Pair](), set[Pair]()
        for one, other in combinations(replicas, 2):
            verdict = await self._agree(collection, one, other, reports, earlier)
            if verdict is not None:
                (agreeing if verdict else differing).add(frozenset((one.leaf, other.leaf)))
        if number in collection.diverged_shards:
            # No majority counts now, because a copy that was made since would be a second vote.
            if len(agreeing) == math.comb(len(shard.leaves), 2):
                logger.info("the replicas of %s/%d agree again", collection.name, number)
                await self._mark(collection, number, is_diverged=False)
        elif differing:
            right = divergence.majority(shard.leaves, agreeing)
            wrong = {leaf for pair in differing if pair & right for leaf in pair} - right
            if await self._discard(collection, number, wrong, right, "differ from the majority"):
                return
            await self._mark(collection, number, is_diverged=True)
            logger.error("%s", divergence_message(collection, number), extra=ALWAYS)
            damaged = await self._damaged(collection, replicas, reports)
            if len(intact := {*shard.leaves} - damaged) == 1:
                await self._discard(collection, number, damaged, intact, "differ and are damaged")

    async def _agree(
        self,
        collection: Collection,
        one: Replica,
        other: Replica,
        reports: Reports,
        earlier: Mapping[_PairKey, int],
    ) -> bool | None:
        """Whether two replicas have the same rows; None if that is unknown."""
        owner = collection.collection_id
        key = owner, one.shard, one.leaf, other.leaf
        gap = digest_difference(reports.of(owner, one), reports.of(owner, other))
        if gap == 0:
            return True
        now_s, scan = self._survey.monotonic_s(), self._scans.get(key)
        if scan and now_s - scan.at_s < _REREAD_S and (scan.agrees or scan.gap == gap):
            return scan.agrees
        if gap is None:
            self._differences |= {key: earlier[key]} if key in earlier else {}
            return None
        self._differences[key] = gap
        if earlier.get(key) != gap:
            return None  # A redrive reaches the replicas one after the other.
        if totals_compare(collection):
            return False
        at = cut(reports.positions(owner, replica) for replica in (one, other))
        agrees = not await difference(self._survey.directory, collection, [one], [other], at)
        self._scans[key] = _Scan(now_s, gap, agrees)
        return agrees

    async def _damaged(
        self, collection: Collection, replicas: Sequence[Replica], reports: Reports
    ) -> set[str]:
        """Has the leaves read their replicas, and returns those that found damage."""
        damaged = set()
        for one in replicas:
            request = CheckStoredRequest(
                collection=collection.name, collection_id=collection.collection_id, shard=one.shard
            )
            timeout_s = SCAN_S_MIN + reports.of(collection.collection_id, one).rows / ROWS_PER_S_MIN
            prover = self._survey.directory.prover(one.leaf)
            if (await prover.check_stored(request, timeout_s)).damage:
                damaged.add(one.leaf)
        return damaged

    async def _mark(self, collection: Collection, shard: int, is_diverged: bool) -> None:
        await self._catalog.change(lambda now: divergence.mark(now, collection, shard, is_diverged))

    async def _discard(
        self, collection: Collection, shard: int, wrong: set[str], right: set[str], why: str
    ) -> bool:
        """Returns False if there is nothing to discard, or a job is in the way."""
        if wrong and right:
            with ignoring(Reason.CONFLICT):
                await self.discard(
                    collection.name, collection.collection_id, shard, wrong, right, why
                )
                return True
        return False

    async def discard(
        self, name: str, collection_id: int, shard: int, wrong: set[str], right: set[str], why: str
    ) -> None:
        """Drops the wrong replicas of a shard. Raises as :func:`divergence.discard`."""
        await self._catalog.change(
            lambda now: divergence.discard(now, name, collection_id, shard, wrong, right)
        )
        message = "the replicas of %s/%d on %s %s, and are replaced by copies"
        logger.error(message, name, shard, ", ".join(sorted(wrong)), why, extra=ALWAYS)

    def _of_shard(self, collection: Collection, shard: Shard) -> Iterator[tuple[State, str]]:
        nodes = self._catalog.state.snapshot.nodes
        live = sum(nodes[leaf].live for leaf in shard.leaves)
        if live < collection.replicas > 1:
            yield (
                State.UNDER_REPLICATED,
                (
                    f"{live} of {collection.replicas} replicas are on live leaves; start the "
                    "leaves that are down or add leaves, and see `alder jobs list`"
                ),
            )
        if shard.shard in collection.diverged_shards:
            yield State.DIVERGED, divergence_message(collection, shard.shard)
