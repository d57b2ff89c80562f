"""One moment of the log, at which a write or a whole transaction reads all its collections."""

from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from alder.catalog.model import LOG_SOURCE, Collection, Snapshot
from alder.catalog.positions import PositionVector
from alder.common_errors import conflict
from alder.errors import AlderError, Reason
from alder.v1 import log_pb2
from alder_common.interfaces.tiers import LogClient


class LogEnd(NamedTuple):
    """The end of a collection's log at a log time."""

    positions: PositionVector
    time_us: int


@dataclass(eq=False, repr=False)
class LogSnapshot:
    """The first collection that is read fixes the moment. Use it from one task at a time.

    Files and topics have no common order with the log, so each is read as far as it was indexed
    when the snapshot first read its collection.
    """

    time_us: int = 0
    catalog: Snapshot | None = None
    """For a transaction, the catalog at that moment."""
    collections: dict[int, Collection] = field(default_factory=dict)
    """By id, the collections that were read."""
    ends: dict[int, LogEnd] = field(default_factory=dict)
    """By collection id."""
    cuts: dict[int, PositionVector] = field(default_factory=dict)
    """By collection id, the positions in all sources."""

    async def log_end(self, log: LogClient, collection: Collection, timeout_s: float) -> LogEnd:
        """The end of a collection's log at the snapshot's moment. Raises AlderError."""
        # Only its own session writes to a private collection, and it must see all of that.
        moment_us = None if collection.is_private else self.time_us or None
        if moment_us and self.catalog and not _has_log_of(self.catalog, collection):
            raise conflict(
                f"{collection.name} was created, renamed or replaced after this transaction took "
                "its cut; repeat the transaction"
            )
        if known := self.ends.get(collection.collection_id):
            return known
        end = await read_log_end(log, collection, timeout_s, moment_us)
        if not collection.is_private:
            self.time_us = self.time_us or end.time_us
            self.collections[collection.collection_id] = collection
        self.ends[collection.collection_id] = end
        return end

    def pin(self, collection: Collection, indexed: PositionVector) -> PositionVector:
        """The cut of a collection whose shards have reached ``indexed``, and its log's end."""
        key = collection.collection_id
        cut = PositionVector({**indexed.offsets, **self.ends[key].positions.offsets})
        return self.cuts.setdefault(key, cut)

    def forget(self, collection_id: int) -> None:
        """Makes the next read of a private collection see the rows that it has got since."""
        self.ends.pop(collection_id, None)
        self.cuts.pop(collection_id, None)


SNAPSHOT: Final[ContextVar[LogSnapshot | None]] = ContextVar("snapshot", default=None)
"""Set for all statements of a transaction that has one cut."""


def _has_log_of(catalog: Snapshot, collection: Collection) -> bool:
    """A rebuild keeps the log, and a rename by the same transaction keeps its name."""
    known = catalog.collections.get(collection.log_topic)
    return known is not None and known.topic_id == collection.topic_id


async def read_log_end(
    log: LogClient, collection: Collection, timeout_s: float, moment_us: int | None = None
) -> LogEnd:
    """Asks the log where a collection's partitions end, now or at an earlier log time."""
    request = log_pb2.OffsetsRequest(
        topic=collection.log_topic,
        topic_id=collection.topic_id,
        at_timestamp_us=moment_us,
        waits_for_commit=True,
    )
    found = await log.offsets(request, timeout_s=timeout_s)
    if found.topic_id != collection.topic_id:
        raise AlderError(Reason.IDENTITY_CHANGED, f"{collection.name} is being replaced")
    if found.ahead_us:
        raise conflict("the log has restarted with an earlier time; repeat the transaction")
    ends = {
        (LOG_SOURCE, one.partition): one.at_offset if moment_us else one.end_offset
        for one in found.partitions
    }
    return LogEnd(PositionVector(ends), moment_us or found.time_us)
