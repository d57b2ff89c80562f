"""Finds out which records a collection's Kafka topics and files still have.

The requests go to tailers, because only tailers have credentials for Kafka and object stores.
"""

import asyncio
import time
from itertools import chain

from alder.catalog.model import Collection
from alder.catalog.positions import PositionVector
from alder.common_errors import unavailable
from alder.errors import AlderError
from alder.v1 import catalog_pb2, tailer_pb2
from alder_common.cluster.connectors import connector_id, connector_owner
from alder_common.cluster.membership import CatalogFollower
from alder_common.interfaces.tiers import NodeDirectory


class TailersReach:
    """Asks tailers which records a collection's Kafka topics and files still have.

    Implements :class:`alder_common.interfaces.tiers.SourceReach`.
    """

    def __init__(self, follower: CatalogFollower, directory: NodeDirectory) -> None:
        self._follower = follower
        self._directory = directory

    async def missing(
        self, collection: Collection, timeout_s: float | None, since: PositionVector | None = None
    ) -> str:
        """Describes the records that the sources no longer have; empty if there are none.

        Raises AlderError(UNAVAILABLE) if no tailer is running.
        """
        return (await self._reach(collection, timeout_s, since)).missing

    async def begins(self, collection: Collection, timeout_s: float | None) -> PositionVector:
        """The first offset of each topic partition that has removed records of the collection."""
        return PositionVector.from_proto((await self._reach(collection, timeout_s, None)).begins)

    async def release(self, collection: Collection, source: str, timeout_s: float) -> None:
        """Frees what a database holds for a source that is being removed. Raises AlderError."""
        tailers = self._follower.snapshot.live_nodes(catalog_pb2.NODE_ROLE_TAILER)
        owner = connector_owner(connector_id(collection, source), [n.node_id for n in tailers])
        request = tailer_pb2.ReleaseSourceRequest(collection=collection.to_proto(), source=source)
        await self._directory.tailer(owner).release_source(request, timeout_s)

    async def tables(
        self, selection: catalog_pb2.TableSelection, timeout_s: float | None
    ) -> catalog_pb2.MirrorResponse:
        """Lists tables of a database. Raises AlderError."""
        tailers = self._follower.snapshot.live_nodes(catalog_pb2.NODE_ROLE_TAILER)
        owner = connector_owner((selection.url,), [one.node_id for one in tailers])
        return await self._directory.tailer(owner).list_tables(selection, timeout_s)

    async def _reach(
        self, collection: Collection, timeout_s: float | None, since: PositionVector | None
    ) -> tailer_pb2.ReachResponse:
        tailers = self._follower.snapshot.live_nodes(catalog_pb2.NODE_ROLE_TAILER)
        if not tailers:
            raise unavailable(
                f"can't check whether the sources of {collection.name} still have all records, "
                "because no tailer is running; start a tailer"
            )
        request = tailer_pb2.ReachRequest(
            collection=collection.name,
            collection_id=collection.collection_id,
            since=None if since is None else since.to_proto(),
            sources=[one.to_proto() for one in collection.sources],
        )
        return await self._directory.tailer(tailers[0].node_id).reach(request, timeout_s)

    async def ends(self, collection: Collection, timeout_s: float) -> PositionVector:
        """The end offset of each partition whose end is known now.

        The end of a file is known only to the tailer that has read all of it.
        """
        request = tailer_pb2.DescribeTailerRequest(collection=collection.name, look=True)
        asked_s = time.monotonic()

        async def told(node_id: str) -> list[tailer_pb2.PartitionProgress]:
            try:
                answer = await self._directory.tailer(node_id).describe(request, timeout_s)
            except AlderError:
                return []
            return list(answer.partitions)

        tailers = self._follower.snapshot.live_nodes(catalog_pb2.NODE_ROLE_TAILER)
        reports = await asyncio.gather(*(told(one.node_id) for one in tailers))
        age_us_max = (time.monotonic() - asked_s) * 1e6
        return PositionVector(
            {
                (one.source, one.partition): one.ends[-1].end_offset
                for one in chain.from_iterable(reports)
                if one.ends and one.ends[-1].age_us <= age_us_max
            }
        )
