"""Reports under-replicated shards, and periodically checks that replicas have the same rows.

The check compares the digests of the replicas (invariant I1).
"""

import asyncio
import logging
from collections.abc import Iterator
from contextlib import suppress
from itertools import combinations
from typing import Final

from alder.catalog.model import Collection, Shard
from alder.catalog.positions import cut
from alder.errors import AlderError
from alder.states.health import State
from alder.v1 import common_pb2, leaf_pb2
from alder_common.cluster.replica_digests import agree, totals_compare
from controller.catalog import Catalog
from controller.jobs.stored_digests import difference
from controller.jobs.survey import Survey
from controller.placement.reports import Reports

logger = logging.getLogger(__name__)
_REREAD_S: Final = 86_400.0
"""The minimum time between two comparisons of the stored rows of the same pair of replicas.

Such a comparison is expensive, because it scans both replicas in full.
"""


class Audit:
    """Finds shards that have too few replicas, or whose replicas contain different rows.

    It reports diverged replicas but never repairs them, because digests don't show which replica is
    correct (invariant I9).
    """

    def __init__(self, catalog: Catalog, survey: Survey, interval_s: float) -> None:
        self._catalog = catalog
        self._survey = survey
        self._interval_s = interval_s
        self._differing: set[tuple[int, int, str, str]] = set()
        """The pairs of replicas that have diverged, as (collection id, shard, leaf, other leaf)."""
        self._read_s: dict[tuple[int, int, str, str], float] = {}
        """When the stored rows of each pair of replicas were last compared."""

    async def run_forever(self) -> None:
        """Compares replicas periodically until cancelled."""
        while True:
            await asyncio.sleep(self._interval_s)
            snapshot = self._catalog.state.snapshot
            replicated = [
                (one, shard)
                for one in snapshot.collections.values()
                for shard in one.shards
                if shard.other_leaves
            ]
            leaves = (leaf for _, shard in replicated for leaf in shard.leaves)
            asked = leaf_pb2.ReplicasRequest(with_digests=True)
            reports = await self._survey.reports(snapshot, asked, leaves)
            for one, shard in replicated:
                with suppress(AlderError):
                    await self._compare(one, shard, reports)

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

    async def _compare(self, collection: Collection, shard: Shard, reports: Reports) -> None:
        owner = collection.collection_id
        replicas = [r for r in map(shard.on, sorted(shard.leaves)) if reports.answers(owner, r)]
        for one, other in combinations(replicas, 2):
            key = owner, shard.shard, one.leaf, other.leaf
            verdict = agree(reports.of(owner, one), reports.of(owner, other))
            if verdict is False and not totals_compare(collection):
                now_s = self._survey.monotonic_s()
                if key in self._read_s and now_s - self._read_s[key] < _REREAD_S:
                    continue
                at = cut(reports.positions(owner, replica) for replica in (one, other))
                verdict = not await difference(
                    self._survey.directory, collection, [one], [other], at
                )
                self._read_s[key] = now_s
            if verdict:
                self._differing.discard(key)
            elif verdict is False and key not in self._differing:
                self._differing.add(key)
                logger.error("%s", _differ(collection, shard, one.leaf, other.leaf))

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
        for one, other in combinations(sorted(shard.leaves), 2):
            if (collection.collection_id, shard.shard, one, other) in self._differing:
                yield State.DIVERGED, _differ(collection, shard, one, other)


def _differ(collection: Collection, shard: Shard, one: str, other: str) -> str:
    name = collection.name
    return (
        f"the replicas of {name}/{shard.shard} on {one} and {other} have different rows; if a "
        f"redrive was interrupted, repeat it; otherwise run `alder verify {name}` to find the "
        "wrong replica, stop its leaf and delete its directory"
    )
