"""``AS OF``: converts a position or a time to a cut of a collection's sources.

A position string specifies the cut directly. For a time, the cut ends in each log partition before
the first record with a later timestamp. The log assigns the timestamps, so the log can look up that
record's offset. Once the log's clock has passed a time, that time means the same cut for every
query. A query for a future time waits until that time. A time inside a commit means just before
that commit. All records of a file have the file's timestamp. If that timestamp is not later than
the AS OF time, the query reads all records of the file that the shards have applied so far.
In a topic, the brokers look up the first record with a later timestamp.
"""

import asyncio
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Final

from aggregator.execution.staleness import LagSources
from aggregator.execution.whole_cuts import before_commit
from aggregator.statement.named_snapshots import pin_of
from aggregator.statement.table_name import POSITION, SNAPSHOT, AsOf
from alder.catalog.file_blocks import end_at
from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import EVERY_COLLECTION, PartitionKey, PositionVector, vectors_of_text
from alder.common_errors import invalid, unavailable
from alder.errors import AlderError, Reason
from alder.v1 import log_pb2, tailer_pb2
from alder_common.interfaces.tiers import LogClient

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_US_PER_S: Final = 1_000_000


@dataclass(frozen=True, slots=True)
class AsOfCut:
    """The cut that an AS OF clause selects.

    ``files``: the file partitions whose timestamp is not later than the AS OF time. The cut has no
    position for these files. The query reads each file up to the position that all shards have
    reached. ``except_at``: a second cut, for DIFF; rows that also exist at that cut are left out.
    ``file_ends``: for each partition of several files, where the later files begin.
    """

    positions: PositionVector
    files: frozenset[PartitionKey] = frozenset()
    except_at: PositionVector | None = None
    file_ends: PositionVector = field(default_factory=PositionVector)

    @property
    def reached(self) -> PositionVector:
        """The positions that shards must reach before they can serve this cut."""
        return self.positions if self.except_at is None else self.positions.merged(self.except_at)

    def resolve(self, reached: PositionVector) -> PositionVector:
        """Returns the positions at which a query with this AS OF reads.

        Files are read up to ``reached``, the positions that all shards have reached.
        """
        ends = self.file_ends.offsets
        files = {key: min(reached[key], ends.get(key, reached[key])) for key in self.files}
        return self.positions.merged(PositionVector(files))


async def as_of_cut(
    as_of: AsOf, collection: Collection, sources: LagSources, deadline_s: float
) -> AsOfCut:
    """Finds the cut that AS OF selects in a collection. ``deadline_s`` is a monotonic time.

    Raises AlderError: INVALID_ARGUMENT for an invalid position or time, DEADLINE for a future time
    that would not be reached before the query's deadline, OUT_OF_RANGE for a time before the start
    of the log or of a topic.
    """
    log = sources.log
    if as_of.kind == SNAPSHOT:
        return AsOfCut(pin_of(collection, as_of.text).at)
    if as_of.kind == POSITION:

        async def whole(text: str) -> PositionVector:
            given = positions_of(vectors_of_text(text), collection)
            return await before_commit(log, collection, given, deadline_s - time.monotonic())

        except_at = None if as_of.except_at is None else await whole(as_of.except_at)
        return AsOfCut(await whole(as_of.text), except_at=except_at)
    moment_us = microseconds(as_of.text)
    for source in collection.sources:
        moment_us = source.changes.last_settled_us(moment_us)
    if moment_us < max((source.changes.unread_us for source in collection.sources), default=0):
        raise AlderError(
            Reason.OUT_OF_RANGE,
            f"{collection.name} has been rebuilt without files that it had at that time; use a "
            "time after their removal",
        )
    files = frozenset(
        (source.name, entry.partition)
        for source in collection.sources
        if source.name != LOG_SOURCE and not source.kind.is_external_stream
        for entry in source.partitions
        if entry.first_file.time_us <= moment_us
    )
    ends = {
        (source.name, entry.partition): end_at(entry.blocks, moment_us)
        for source in collection.sources
        for entry in source.partitions
        if entry.blocks
    }
    positions = PositionVector()
    if any(source.name == LOG_SOURCE for source in collection.sources):
        positions = await _log_positions(moment_us, collection, log, deadline_s)
    if any(source.kind.is_external_stream for source in collection.sources):
        positions = positions.merged(
            await _topic_positions(moment_us, collection, sources, deadline_s)
        )
    return AsOfCut(positions, files, file_ends=PositionVector(ends))


async def _topic_positions(
    moment_us: int, collection: Collection, sources: LagSources, deadline_s: float
) -> PositionVector:
    if not sources.tailers:
        raise unavailable(f"no tailer is running that could look up a time in {collection.name}")
    request = tailer_pb2.ReachRequest(
        collection=collection.name, collection_id=collection.collection_id, at_us=moment_us
    )
    tailer = sources.directory.tailer(sources.tailers[0])
    found = await tailer.reach(request, max(deadline_s - time.monotonic(), 0.001))
    return PositionVector.from_proto(found.at)


def positions_of(vectors: Mapping[str, PositionVector], collection: Collection) -> PositionVector:
    """Selects one collection's positions from a mapping by collection name.

    Raises AlderError(INVALID_ARGUMENT) if the mapping has no positions for the collection, or if a
    position refers to an unknown partition.
    """
    if collection.is_totals and EVERY_COLLECTION in vectors:
        raise invalid(
            f"the query reads {collection.name}, which has a view's stored groups and positions of "
            "its own; name each collection, as in the positions of a result, or use AS OF TIMESTAMP"
        )
    found = vectors.get(collection.name, vectors.get(EVERY_COLLECTION))
    if found is None:
        raise invalid(
            f"the query reads {collection.name}, but positions are given only for "
            f"{', '.join(sorted(vectors))}; add a semicolon and {collection.name}=... after the "
            "last position"
        )
    known = collection.partition_keys
    for key, offset in sorted(found.offsets.items()):
        if offset and key not in known:
            raise invalid(
                f"{collection.name} has no partition {key[0]}/{key[1]}; take the positions from a "
                "result or a position token of this collection"
            )
    return found


async def _log_positions(
    moment_us: int, collection: Collection, log: LogClient, deadline_s: float
) -> PositionVector:
    while True:
        left_s = deadline_s - time.monotonic()
        request = log_pb2.OffsetsRequest(
            topic=collection.log_topic, topic_id=collection.topic_id, at_timestamp_us=moment_us
        )
        answer = await log.offsets(request, timeout_s=max(left_s, 0.001))
        if not answer.ahead_us:
            return PositionVector(
                {(LOG_SOURCE, one.partition): one.at_offset for one in answer.partitions}
            )
        ahead_s = answer.ahead_us / _US_PER_S
        if ahead_s > deadline_s - time.monotonic():
            raise AlderError(
                Reason.DEADLINE,
                f"the AS OF time for {collection.name} is {ahead_s:.1f} s ahead of its log, and "
                "the query would time out while waiting for that time; use an earlier time or a "
                "longer timeout",
            )
        await asyncio.sleep(ahead_s)


def microseconds(text: str, clause: str = "AS OF TIMESTAMP") -> int:
    """Parses an ISO 8601 time into microseconds since 1970 UTC. Without an offset it is in UTC."""
    try:
        moment = datetime.fromisoformat(text.strip())
    except ValueError as error:
        raise invalid(
            f"{text[:80]!r} is not a valid time; write {clause} '2026-01-31 "
            "12:00:00.123456', in UTC or with an offset such as +02:00"
        ) from error
    zoned = moment if moment.tzinfo is not None else moment.replace(tzinfo=UTC)
    return (zoned - _EPOCH) // timedelta(microseconds=1)
