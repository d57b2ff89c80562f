"""What the controller needs from object storage, and how it gives up objects that are lost."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Protocol

from alder.catalog.model import Collection
from alder.common_errors import conflict, unavailable
from alder.errors import AlderError, Reason
from alder.v1 import cluster_pb2, common_pb2, leaf_pb2
from alder_common.records.erasures import Offsets
from controller.catalog import Catalog
from controller.changes import CatalogState, Change, PutCollection
from controller.jobs.survey import Survey


class Storage(Protocol):
    """Keeps the catalog and the log in object storage. Methods raise AlderError."""

    def problems(self) -> list[common_pb2.Problem]:
        """The current failures."""
        ...

    def describe(self) -> common_pb2.SavedState:
        """What the store lacks."""
        ...

    async def erase(self, topic_id: str, records: Mapping[int, Offsets]) -> None:
        """Removes records from the current objects of the log."""
        ...

    async def purge(self, collection: Collection, until: int) -> list[str]:
        """Ends the grace period of all that a collection had before an erasure record.

        The log and all replicas must be purged. Returns where the data may still be.
        """
        ...

    async def lost_records(self, collection: Collection, gives_up: bool) -> int:
        """Counts the records in lost objects of the log, and perhaps records them as lost."""
        ...


async def give_up(
    request: cluster_pb2.GiveUpObjectsRequest,
    catalog: Catalog,
    survey: Survey,
    storage: Storage | None,
) -> cluster_pb2.GiveUpObjectsResponse:
    """Finds a collection's lost objects, and has the log and the leaves go on without them."""
    snapshot, name = catalog.state.snapshot, request.collection
    if (collection := snapshot.collections.get(name)) is None:
        raise AlderError(Reason.UNKNOWN_COLLECTION, f"there is no collection {name!r}")
    asked = leaf_pb2.ReplicasRequest(collection_id=collection.collection_id, with_lost_objects=True)
    leaves = collection.shards_by_leaf()
    reports = (await survey.reports(snapshot, asked, leaves)).by_leaf
    if silent := sorted(leaves.keys() - reports.keys()):
        raise unavailable(f"{silent[0]} is down, or can't reach the store; see `alder status`")
    lost = {key: rows for one in reports.values() for key, rows in one.lost_objects.items()}
    if lost and collection.replicas > 1:
        _check_no_better_replica(collection, reports)
    records = await storage.lost_records(collection, not request.dry_run) if storage else 0

    def decide(state: CatalogState) -> Sequence[Change]:
        now = state.snapshot.collections.get(name)
        if now is None or now.collection_id != collection.collection_id:
            raise conflict(f"{name} was rebuilt or dropped meanwhile")
        return [PutCollection(replace(now, lost_objects=tuple(sorted({*now.lost_objects, *lost}))))]

    if lost and not request.dry_run:
        await catalog.change(decide)
    return cluster_pb2.GiveUpObjectsResponse(
        segments=len(lost), rows=sum(lost.values()), records=records
    )


def _check_no_better_replica(
    collection: Collection, reports: Mapping[str, leaf_pb2.ReplicasResponse]
) -> None:
    """Replicas have different segments, so they would return different rows afterwards."""
    name = collection.name
    for shard in collection.shards:
        lacking = {
            leaf
            for leaf in shard.leaves
            for one in reports[leaf].replicas
            if one.shard == shard.shard and one.lacks_objects
        }
        if lacking and len(shard.leaves) > 1:
            intact = sorted({*shard.leaves} - lacking)
            raise conflict(
                f"shard {shard.shard} of {name} is intact on {intact[0]}; stop {min(lacking)}, and "
                "delete its directory of that shard, which is then copied"
                if intact
                else f"the replicas of {name} would differ; give it one replica first"
            )
