"""Lists, redrives and drops the quarantined records of a collection across all of its leaves.

Each call handles one page, which limits its size and duration. A client continues after the last
record that it received. If a call fails, the earlier pages stay processed.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from aggregator.execution.queries import Queries
from aggregator.gather.coverage import leaf_of
from aggregator.gather.leaf_calls import LeafCall, gather
from alder.catalog.model import Collection, Snapshot
from alder.catalog.positions import PositionVector
from alder.catalog.shards import ReplicaState
from alder.common_errors import invalid, unavailable
from alder.errors import AlderError
from alder.v1 import catalog_pb2, common_pb2, leaf_pb2, quarantine_pb2
from alder_common.interfaces.tiers import QUARANTINE_RECORDS_MAX, NodeDirectory

Record = common_pb2.QuarantinedRecord
READY_S_MAX: Final = 5.0


@dataclass(frozen=True, slots=True)
class Quarantine:
    """The quarantine of one collection, for one version of the catalog.

    ``timeout_s`` limits each call to a node.
    """

    queries: Queries
    snapshot: Snapshot
    collection: Collection
    directory: NodeDirectory
    timeout_s: float

    async def page(self, request: quarantine_pb2.QuarantineRequest) -> list[Record]:
        """Returns one page of records. Raises AlderError if no replica of a shard responds."""
        return await self.queries.on_replicas(
            self.collection.name,
            self.timeout_s,
            lambda route, _: self._page(route.collection, request),
        )

    async def redrive(
        self, request: quarantine_pb2.QuarantineRequest
    ) -> quarantine_pb2.RedriveResponse:
        """Sends a tailer a request to reread and decode one page of quarantined records.

        Raises AlderError: INVALID_ARGUMENT for dropped records, UNAVAILABLE if no tailer runs.
        """
        if request.dropped:
            raise invalid(
                "records that were dropped from quarantine can't be redriven; append the "
                "documents again"
            )
        # List the records of all replicas, so that an interrupted redrive can be repeated.
        positions = list(map(position_of, await self._page(self.collection, request)))
        if not positions:
            return quarantine_pb2.RedriveResponse()
        tailers = self.snapshot.live_nodes(catalog_pb2.NODE_ROLE_TAILER)
        if not tailers:
            raise unavailable("records can't be redriven because no tailer is running; start one")
        asked = quarantine_pb2.TailerRedriveRequest(
            collection=self.collection.name,
            collection_id=self.collection.collection_id,
            records=positions,
        )
        response = await self.directory.tailer(tailers[0].node_id).redrive(asked, self.timeout_s)
        await self._refresh_counts()
        return response

    async def drop(
        self, request: quarantine_pb2.QuarantineRequest
    ) -> quarantine_pb2.DropQuarantinedResponse:
        """Drops one page of quarantined records from all replicas.

        A drop is not recorded in the log, so a replica that missed it would keep the records.
        Therefore this method raises AlderError(UNAVAILABLE) while any replica is down or being
        built.
        """
        if request.dropped:
            return quarantine_pb2.DropQuarantinedResponse()
        await self._check_ready(self._fed(), [])
        # List the records of all replicas, so that an interrupted drop can be repeated.
        positions = list(map(position_of, await self._page(self.collection, request)))
        if not positions:
            return quarantine_pb2.DropQuarantinedResponse()
        return await self.drop_at(positions)

    async def drop_at(
        self, positions: list[quarantine_pb2.RecordPosition]
    ) -> quarantine_pb2.DropQuarantinedResponse:
        """Like :meth:`drop`, for some records."""
        by_leaf = self._fed()
        await self._check_ready(by_leaf, positions)
        asked = quarantine_pb2.LeafDropRequest(
            collection_id=self.collection.collection_id, records=positions
        )
        answers = await gather(
            [self.directory.leaf(leaf).drop_quarantined(asked, self.timeout_s) for leaf in by_leaf]
        )
        await self._refresh_counts()
        dropped = _in_order(record for answer in answers for record in answer.records)
        return quarantine_pb2.DropQuarantinedResponse(records=dropped)

    async def _refresh_counts(self) -> None:
        """Makes the next result report the new count, also for the shards that its query skips."""
        await self.queries.scatter.survey(self.collection)

    async def _page(
        self, collection: Collection, request: quarantine_pb2.QuarantineRequest
    ) -> list[Record]:
        count = min(request.records_max or QUARANTINE_RECORDS_MAX, QUARANTINE_RECORDS_MAX)

        async def ask(leaf: str, shards: list[int]) -> list[Record]:
            asked = quarantine_pb2.ShardQuarantineRequest(
                collection_id=collection.collection_id, page=request, shards=shards
            )
            asked.page.records_max = count
            async with LeafCall(self.queries.scatter.circuits, collection, leaf, shards, runs=True):
                client = self.directory.leaf(leaf_of(leaf))
                return [
                    one async for one in client.list_quarantine(asked, timeout_s=self.timeout_s)
                ]

        found = await gather([ask(*one) for one in collection.shards_by_leaf().items()])
        return _in_order(record for answer in found for record in answer)[:count]

    def _fed(self) -> dict[str, list[int]]:
        """Maps each leaf to the shards that have a replica on that leaf.

        Raises AlderError(UNAVAILABLE) if a replica is still being built.
        """
        by_leaf: dict[str, list[int]] = {}
        for one in self.collection.fed_replicas():
            if one.state is ReplicaState.JOINING:
                raise _leaf_not_ready(
                    one.leaf, f"shard {one.shard} is being built", "alder jobs list"
                )
            by_leaf.setdefault(one.leaf, []).append(one.shard)
        return by_leaf

    async def _check_ready(
        self, by_leaf: Mapping[str, list[int]], records: Sequence[quarantine_pb2.RecordPosition]
    ) -> None:
        """Checks that all replicas respond and have processed the given records.

        Raises AlderError(UNAVAILABLE) otherwise. ``records`` must be sorted.
        """
        wanted = PositionVector({(one.source, one.partition): one.offset + 1 for one in records})
        wait_s = min(self.timeout_s / 4, READY_S_MAX)

        async def ask(leaf: str, shards: list[int]) -> None:
            request = leaf_pb2.PositionsRequest(
                collection=self.collection.name,
                collection_id=self.collection.collection_id,
                shards=shards,
                min_positions=wanted.to_proto(),
                wait_ms=int(wait_s * 1000),
                omit_schema=True,
            )
            try:
                answer = await self.directory.leaf(leaf).positions(request, timeout_s=2 * wait_s)
            except AlderError as error:
                raise _leaf_not_ready(leaf, error.message) from error
            for one in answer.shards:
                if one.incomplete:
                    raise _leaf_not_ready(leaf, f"shard {one.shard} {one.incomplete}")
            if not answer.reached:
                raise _leaf_not_ready(leaf, "it has not read these records yet")

        await gather([ask(*one) for one in by_leaf.items()])


def _leaf_not_ready(leaf: str, why: str, command: str = "alder status") -> AlderError:
    return unavailable(
        f"records must be dropped from all replicas together, but leaf {leaf} is not ready "
        f"({why}); see `{command}`, and try again later"
    )


def _in_order[T: (Record, quarantine_pb2.RecordPosition)](records: Iterable[T]) -> list[T]:
    """Sorts records by position and removes the duplicates that come from several replicas."""
    by_position = {(one.source, one.partition, one.offset): one for one in records}
    return [by_position[key] for key in sorted(by_position)]


def position_of(record: Record) -> quarantine_pb2.RecordPosition:
    """Where a quarantined record is in its source."""
    return quarantine_pb2.RecordPosition(
        source=record.source, partition=record.partition, offset=record.offset
    )
