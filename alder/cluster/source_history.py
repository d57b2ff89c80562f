"""How far back the sources of a collection reach, and where they end.

A damaged replica is emptied and read again from its sources. That is only allowed if these still
have all of its rows.
"""

from dataclasses import replace
from typing import Final, Protocol

from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PositionVector
from alder.catalog.sources import SourcePartition
from alder.contract.interfaces import LogClient, SourceReach
from alder.contract.log_reach import BEGINNING, missing_in_log
from alder.v1 import log_pb2

ASK_TIMEOUT_S: Final = 10.0
REACH_TIMEOUT_S: Final = 60.0
"""Each of a collection's files may have to be looked at."""


class History(Protocol):
    """Tells what the sources of a collection still have."""

    async def missing(self, collection: Collection, since: PositionVector = BEGINNING) -> str:
        """What a replica that stands at ``since`` can't read any more; empty if it can read all.

        Raises AlderError where the sources can't be asked.
        """
        ...

    async def ends(self, collection: Collection) -> PositionVector:
        """Where each partition ends at this moment, of those of which it is known.

        Raises AlderError where the sources can't be asked.
        """
        ...


class WholeHistory:
    """For sources that never lose their beginning."""

    async def missing(self, collection: Collection, since: PositionVector = BEGINNING) -> str:
        """Nothing."""
        return ""

    async def ends(self, collection: Collection) -> PositionVector:
        """None is known."""
        return BEGINNING


class SourceHistory:
    """Asks the log for its bounds, and ``reach`` for those of topics and files."""

    def __init__(self, log: LogClient, reach: SourceReach) -> None:
        self._log = log
        self._reach = reach

    async def missing(self, collection: Collection, since: PositionVector = BEGINNING) -> str:
        """What a replica that stands at ``since`` can't read any more; empty if it can read all.

        Files are checked only for an empty replica, and of topics only the beginning. If one ends
        before the position of a replica, its tailer stops and reports that.
        """
        if any(source.url == LOG_SOURCE for source in collection.sources):
            request = log_pb2.OffsetsRequest(topic=collection.log_topic)
            offsets = await self._log.offsets(request, ASK_TIMEOUT_S)
            if missing := missing_in_log(collection, offsets, since):
                return missing
        if not any(
            source.is_topic if since.offsets else source.url != LOG_SOURCE
            for source in collection.sources
        ):
            return ""
        return await self._reach.missing(collection, REACH_TIMEOUT_S, since)

    async def ends(self, collection: Collection) -> PositionVector:
        """Where each partition ends now. Raises AlderError where the sources can't be asked."""
        ends = PositionVector()
        if any(source.url != LOG_SOURCE for source in collection.sources):
            ends = await self._reach.ends(collection, ASK_TIMEOUT_S)
        if all(source.url != LOG_SOURCE for source in collection.sources):
            return ends
        request = log_pb2.OffsetsRequest(topic=collection.log_topic)
        offsets = await self._log.offsets(request, ASK_TIMEOUT_S)
        of_log = {(LOG_SOURCE, one.partition): one.end_offset for one in offsets.partitions}
        return PositionVector({**ends.offsets, **of_log})


def topics_since(collection: Collection, since: PositionVector) -> Collection:
    """The collection with only its topics, which begin where a replica at ``since`` reads on."""

    def rest(source: str, partition: SourcePartition) -> SourcePartition:
        offset = max(partition.begin_offset, since[source, partition.partition])
        for skipped in sorted(partition.skipped, key=lambda one: one.begin):
            if skipped.begin <= offset:
                offset = max(offset, skipped.end)
        return replace(partition, begin_offset=offset)

    topics = (
        replace(source, partitions=tuple(rest(source.name, one) for one in source.partitions))
        for source in collection.sources
        if source.is_topic
    )
    return replace(collection, sources=tuple(topics))


def target_of(collection: Collection, ends: PositionVector) -> tuple[PositionVector, str]:
    """The ends of all partitions that are read, and the name of one whose end is not known."""
    read = [
        (source.name, one.partition)
        for source in collection.sources
        for one in source.current_partitions
    ]
    unknown = next((f"{name}/{number}" for name, number in read if (name, number) not in ends), "")
    return PositionVector({key: ends[key] for key in read}), unknown
