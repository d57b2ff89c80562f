"""The tailer's calls to leaves: requesting positions and pushing rows."""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PartitionKey, PositionVector
from alder.errors import AlderError
from alder.v1 import leaf_pb2
from alder_common.interfaces.tiers import PushDirectory
from alder_common.messages.push import Push
from tailer.partition.events import ReplicaId, Replicas, ShardResult


@dataclass(frozen=True, slots=True)
class LeafPositions:
    """The positions that leaves reported for their replicas, and the paths that have columns.

    ``leader_epochs`` has, for each replica and partition, the leader epoch of the record just
    before the position. ``errors`` has the error of each leaf that did not report all replicas. The
    set ``complete`` has the replicas that may serve queries. Such a replica has every row that
    queries have ever seen in its shard.
    """

    positions: Mapping[ReplicaId, PositionVector] = field(default_factory=dict)
    paths: frozenset[str] = frozenset()
    leader_epochs: Mapping[ReplicaId, Mapping[PartitionKey, int]] = field(default_factory=dict)
    errors: Mapping[str, AlderError] = field(default_factory=dict)
    complete: Replicas = frozenset()

    def of_partition(self, key: PartitionKey, replicas: Replicas) -> dict[ReplicaId, int]:
        """The positions of these replicas in one partition."""
        return {one: vector[key] for one, vector in self.positions.items() if one in replicas}

    def leader_epochs_at(self, key: PartitionKey, replicas: Replicas) -> dict[int, int]:
        """Maps the positions of these replicas in one partition to their leader epochs."""
        return {
            self.positions[one][key]: epochs[key]
            for one, epochs in self.leader_epochs.items()
            if key in epochs and one in replicas
        }


def joined(answers: Sequence[LeafPositions]) -> LeafPositions:
    """Merges the position responses of several calls into one ``LeafPositions``."""
    return LeafPositions(
        {one: vector for answer in answers for one, vector in answer.positions.items()},
        frozenset().union(*(answer.paths for answer in answers)),
        {one: epochs for answer in answers for one, epochs in answer.leader_epochs.items()},
        {leaf: error for answer in answers for leaf, error in answer.errors.items()},
        frozenset().union(*(answer.complete for answer in answers)),
    )


class PositionCalls:
    """Requests positions from leaves. Concurrent identical requests share one call."""

    def __init__(self, directory: PushDirectory, timeout_s: float, with_paths: bool = True) -> None:
        self._directory = directory
        self._timeout_s = timeout_s
        self._with_paths = with_paths
        self._calls: dict[object, asyncio.Task[LeafPositions]] = {}

    async def ask_all(self, collection: Collection, replicas: Replicas) -> LeafPositions:
        """Requests the positions of these replicas from all leaves that hold any of them."""
        leaves = sorted({one.leaf for one in replicas})
        return joined(
            await asyncio.gather(*(self.ask(collection, one, replicas) for one in leaves))
        )

    async def have_reached(self, collection: Collection, offset: int) -> bool:
        """True if every shard responds, and all replicas that do have the log up to an offset."""
        replicas = (one for shard in collection.shards for one in shard.replicas)
        found = await self.ask_all(
            collection, frozenset(ReplicaId(r.shard, r.leaf) for r in replicas)
        )
        has_all = {one.shard for one in found.positions} >= {one.shard for one in collection.shards}
        return has_all and all(one[LOG_SOURCE, 0] >= offset for one in found.positions.values())

    async def ask(
        self, collection: Collection, leaf: str, replicas: Replicas, patient: bool = False
    ) -> LeafPositions:
        """Requests the positions of the open replicas on one leaf.

        A replica may not be open at the time of the request. The leaf waits briefly for such a
        replica only if the replica is being added or removed. If ``patient`` is true, the leaf
        waits for every requested replica.
        """
        wanted = {one.shard for one in replicas if one.leaf == leaf}
        in_transit = {one.shard for one in collection.in_transit if one.leaf == leaf}
        # A call that lists shards fails if one of them is closed. A call without a list returns
        # only the serving replicas.
        first = await self._shared(collection, leaf, ()) if wanted - in_transit else LeafPositions()
        missing = wanted.difference(one.shard for one in first.positions)
        named = missing if patient else missing & in_transit
        if first.errors or not named:
            return first
        return joined([first, await self._shared(collection, leaf, tuple(sorted(named)))])

    async def close(self) -> None:
        """Cancels the calls in progress."""
        for call in self._calls.values():
            call.cancel()
        await asyncio.gather(*self._calls.values(), return_exceptions=True)

    async def _shared(
        self, collection: Collection, leaf: str, shards: tuple[int, ...]
    ) -> LeafPositions:
        key = collection.collection_id, leaf, shards
        if key not in self._calls:
            self._calls[key] = asyncio.create_task(self._call(collection, leaf, shards))
            self._calls[key].add_done_callback(lambda _: self._calls.pop(key))
        return await asyncio.shield(self._calls[key])

    async def _call(
        self, collection: Collection, leaf: str, shards: Iterable[int]
    ) -> LeafPositions:
        request = leaf_pb2.PositionsRequest(
            collection=collection.name,
            collection_id=collection.collection_id,
            omit_schema=not self._with_paths,
            shards=shards,
        )
        try:
            answer = await self._directory.leaf(leaf).positions(request, self._timeout_s)
        except AlderError as error:
            return LeafPositions(errors={leaf: error})
        told = {ReplicaId(entry.shard, leaf): entry for entry in answer.shards}
        return LeafPositions(
            {one: PositionVector.from_proto(entry.positions) for one, entry in told.items()},
            frozenset(entry.path for entry in answer.schema.fields),
            {
                one: {(at.source, at.partition): at.leader_epoch for at in entry.leader_epochs}
                for one, entry in told.items()
            },
            complete=frozenset(one for one, entry in told.items() if not entry.incomplete),
        )


def failure_of(leaf: str, error: AlderError) -> str:
    """Returns the error message for a failed call to a leaf.

    Failed pushes and failed position requests alternate during an outage. Both get the same text,
    so that the reported error does not keep changing.
    """
    return f"can't push rows to leaf {leaf}: {error.message}"


async def push(
    directory: PushDirectory, leaf: str, request: Push, timeout_s: float
) -> dict[int, ShardResult]:
    """Sends a push and returns the result per shard. Raises AlderError if the call fails."""
    response = await directory.leaf(leaf).apply(request, timeout_s)
    return {entry.shard: ShardResult(entry.status, entry.next_offset) for entry in response.shards}
