"""Checks which records the sources still have, before a shard is rebuilt from them.

A topic may have lost its first records to retention, or may have been recreated; a file may be
missing or changed. The check reads metadata, and the first bytes of some files of earlier releases.
"""

from typing import Final

from alder.catalog.model import Collection
from alder.catalog.positions import PositionVector
from alder.v1 import tailer_pb2
from alder_common.cluster.log_reach import seek_past_gap
from tailer.sources.driver import Drivers, Gap

NAMED_PARTITIONS_MAX: Final = 3
"""A message about missing records lists at most this many partitions."""


def offsets_at(collection: Collection, drivers: Drivers, time_us: int) -> tailer_pb2.ReachResponse:
    """Finds the offsets of a collection's topics at a time. Blocks, and raises AlderError."""
    offsets = {
        (source.name, partition): offset
        for source in collection.sources
        for partition, offset in drivers.of(source).offsets_at(source, time_us).items()
    }
    return tailer_pb2.ReachResponse(at=PositionVector(offsets).to_proto())


def gaps_of(collection: Collection, drivers: Drivers, resumes: bool) -> tailer_pb2.ReachResponse:
    """Reports the records that a collection's topics and files no longer have.

    The message is empty if nothing is missing. If ``resumes`` is true, a replica wants to resume
    at the partitions' start offsets, and the message says how to skip the gap. This call blocks.
    Raises AlderError(UNAVAILABLE) if the brokers don't respond.
    """
    gaps: list[tuple[str, Gap]] = []
    for source in (one for one in collection.sources if one.kind.is_external):
        driver = drivers.of(source)
        gaps += ((source.name, gap) for gap in driver.gaps(source))
        if source.has_old_offsets and collection.has_deletions:
            gaps += ((source.name, gap) for gap in driver.regrouped(source))
    text = ", and ".join(gap.reason for _, gap in gaps[:NAMED_PARTITIONS_MAX])
    if (more := len(gaps) - NAMED_PARTITIONS_MAX) > 0:
        text += f", and {more} more partitions lack records"
    begins = {(name, gap.partition): gap.begin_offset for name, gap in gaps if gap.begin_offset}
    if resumes and gaps and len(begins) == len(gaps):
        text += f" ({seek_past_gap(collection.name, gaps[0][0])})"
    return tailer_pb2.ReachResponse(missing=text, begins=PositionVector(begins).to_proto())
