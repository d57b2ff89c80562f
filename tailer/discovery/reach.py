"""Checks which records the sources still have, before a shard is rebuilt from them.

A topic may have lost its first records to retention, or may have been recreated; a file may be
missing or changed. The check reads only metadata from the brokers and stores, and no records.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from alder.catalog.kafka_url import TopicUrl
from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PositionVector
from alder.catalog.sources import Source
from alder.contract.log_reach import seek_past_gap
from alder.v1 import tailer_pb2
from tailer.sources.files.storage import stored_file
from tailer.sources.kafka.clients import KafkaClients

NAMED_PARTITIONS_MAX: Final = 3
"""A message about missing records lists at most this many partitions."""


@dataclass(frozen=True, slots=True)
class Reach:
    """Describes whether the records that a collection read from one partition are still available.

    ``begin_offset`` is the first offset that the partition still has. It is 0 if none of the
    collection's records were removed. ``lost`` is the reason why the whole partition is unreadable,
    and is empty if the partition is readable.
    """

    source: str
    partition: int
    begin_offset: int = 0
    lost: str = ""

    @property
    def whole(self) -> bool:
        """True if the partition still has every record that the collection read from it."""
        return not self.lost and not self.begin_offset


def reach_of(source: Source, clients: KafkaClients) -> Iterator[Reach]:
    """Checks which records each partition of a topic or file source still has.

    This call blocks. Raises AlderError(UNAVAILABLE) if the brokers don't respond.
    """
    if source.is_topic:
        yield from _reach_of_topic(source, clients)
        return
    for entry in source.partitions:
        yield Reach(source.name, entry.partition, lost=_file_problem(entry.name, entry.identity))


def gaps_of(
    collection: Collection, clients: KafkaClients, resumes: bool
) -> tailer_pb2.ReachResponse:
    """Reports the records that a collection's topics and files no longer have.

    The message is empty if nothing is missing. If ``resumes`` is true, a replica wants to resume
    at the partitions' start offsets, and the message says how to skip the gap. This call blocks.
    Raises AlderError(UNAVAILABLE) if the brokers don't respond.
    """
    gaps = [
        (source, one)
        for source in collection.sources
        if source.url != LOG_SOURCE
        for one in reach_of(source, clients)
        if not one.whole
    ]
    text = ", and ".join(_describe(*gap) for gap in gaps[:NAMED_PARTITIONS_MAX])
    if (more := len(gaps) - NAMED_PARTITIONS_MAX) > 0:
        text += f", and {more} more partitions lack records"
    if resumes and gaps and not any(one.lost for _, one in gaps):
        text += f" ({seek_past_gap(collection.name, gaps[0][0].name)})"
    begins = {(one.source, one.partition): one.begin_offset for _, one in gaps if not one.lost}
    return tailer_pb2.ReachResponse(missing=text, begins=PositionVector(begins).to_proto())


def _reach_of_topic(source: Source, clients: KafkaClients) -> Iterator[Reach]:
    if not source.partitions:
        return
    url = TopicUrl.parse(source.url)
    topic = clients.topic(url)
    if topic.topic_id != source.topic_id:
        why = f"the topic {url.topic} was deleted and created again"
        yield from (Reach(source.name, one.partition, lost=why) for one in source.partitions)
        return
    listed = tuple(one.partition for one in source.partitions if one.partition in topic.partitions)
    begins = clients.first_offsets(url, listed)
    for one in source.partitions:
        begin = begins.get(one.partition)
        if begin is None:
            why = f"the brokers don't list partition {one.partition} of the topic {url.topic}"
            yield Reach(source.name, one.partition, lost=why)
        else:
            # Offsets before the start offset and skipped offsets are never read, so never missing.
            needed = one.begin_offset
            for skipped in one.skipped:
                needed = max(needed, skipped.end) if skipped.begin <= needed else needed
            yield Reach(source.name, one.partition, begin if begin > needed else 0)


def _file_problem(name: str, identity: str) -> str:
    """Returns the reason if a registered file is now unreadable or has changed; otherwise empty."""
    try:
        found = stored_file(name, identity).identity()
    except OSError as error:
        return f"the file {name} can't be read: {error.strerror or error}"
    return "" if found == identity else f"the file {name} has changed since it was registered"


def _describe(source: Source, one: Reach) -> str:
    if one.lost:
        return one.lost
    topic = TopicUrl.parse(source.url).topic
    return (
        f"partition {one.partition} of the topic {topic} now begins at offset {one.begin_offset}: "
        f"its offsets up to {one.begin_offset - 1} were removed by its retention"
    )
