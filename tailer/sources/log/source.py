"""Reads the embedded log as a source, using the log's own offsets.

If retention removed the next records, reading stops, as it does for a Kafka topic. With
``kafka.lost_records = "quarantine"``, one quarantined record replaces the removed records instead.

The log's generations have the role of Kafka's leader epochs: a shard stores the generation of its
last record, and each read makes the log verify that generation.
"""

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Final

import numpy as np
import pyarrow as pa

from alder.catalog.model import LOG_SOURCE
from alder.common_errors import conflict
from alder.conversion.arrow_ipc import from_bytes
from alder.conversion.log_records import KEY, ORIGINAL_SIZE_BYTES, TIMESTAMP_US, TYPES, VALUE
from alder.errors import AlderError, Reason
from alder.states.health import State
from alder.v1 import log_pb2
from alder_common.cluster.log_reach import seek_past_gap
from alder_common.interfaces.health import state_of
from alder_common.interfaces.tiers import LogReader
from alder_common.messages.log_read import Read, ReadFields
from tailer.decode.engine import one_array
from tailer.sources.model import (
    Quarantined,
    RawBatch,
    ReadLimits,
    empty_batch,
    loss,
    oversize_reason,
)

READ_TIMEOUT_S: Final = 10.0
"""The timeout of a log read, in addition to the time that the read may wait for records."""


@dataclass(eq=False)
class LogSource:
    """Reads one partition of a collection's topic in the log.

    ``size_bytes_max`` is called before each read, and can lower the size limit in ``limits``. If
    retention has removed unread records, the read fails. If ``skip_expired`` is true, the read
    returns one quarantine entry for those records instead.
    """

    finite = False

    log: LogReader
    topic: str
    topic_id: str
    partition: int
    limits: ReadLimits
    size_bytes_max: Callable[[], int]
    skip_expired: bool = False
    _last: tuple[int, int] = field(default=(0, -1), init=False)
    """Where the last batch ended, and its generation."""

    async def read(self, offset: int, wait_ms: int, leader_epoch: int = -1) -> RawBatch:
        """Returns the records from ``offset`` on. Waits up to ``wait_ms`` if there are none."""
        if leader_epoch <= 0:
            leader_epoch = self._last[1] if self._last[0] == offset else -1
        request = log_pb2.ReadRequest(
            topic=self.topic,
            partition=self.partition,
            offset=offset,
            size_bytes_max=min(self.limits.size_bytes_max, self.size_bytes_max()),
            wait_ms=wait_ms,
            topic_id=self.topic_id,
            generation=leader_epoch,
        )
        try:
            response = await self.log.read(request, wait_ms / 1_000 + READ_TIMEOUT_S)
        except AlderError as error:
            begin = int(error.metadata.get("begin_offset", -1))
            if error.reason is Reason.OUT_OF_RANGE and begin > offset:
                if "lost" in error.metadata:
                    return _lost(offset, begin, error.message)
                return self._expired(offset, begin)
            if state_of(error) == State.WENT_BACK:
                # Unlike a replaced topic, a rolled-back log can be repaired, so the read is
                # retried.
                raise conflict(error.message) from error
            raise
        # Read the field only once: a message copies its records at each access.
        read = Read(
            response.offset,
            response.records,
            response.end_offset,
            response.waited_us,
            response.generation,
            response.commits_revision,
        )
        if not read.records:
            return empty_batch(offset, read.end_offset)
        batch = to_batch(offset, read, self.limits)
        self._last = batch.end, batch.leader_epoch
        return batch

    def close(self) -> None:
        """Does nothing, because this source holds no resources."""

    def _expired(self, offset: int, begin: int) -> RawBatch:
        removed = f"offsets {offset} to {begin - 1} were removed from the log before they were read"
        if self.skip_expired:
            advice = "lengthen the topic's retention to keep records until they are indexed"
            return loss(offset, begin, f"{removed}; {advice}")
        raise AlderError(
            Reason.OUT_OF_RANGE,
            f"{removed}; if no replica or backup has them, they are lost: "
            f"{seek_past_gap(self.topic, LOG_SOURCE)}",
            begin_offset=str(begin),
        )


def to_batch(offset: int, response: ReadFields, limits: ReadLimits) -> RawBatch:
    """Converts a read response of the log to a batch. ``offset`` is where the read began."""
    table = from_bytes(response.records).slice(0, limits.rows_max)
    values, keys = (one_array(table.column(name)) for name in (VALUE, KEY))
    types = one_array(table.column(TYPES.name)) if TYPES.name in table.column_names else None
    offsets = response.offset + np.arange(table.num_rows, dtype=np.int64)
    times = table.column(TIMESTAMP_US).to_numpy()
    original_sizes = table.column(ORIGINAL_SIZE_BYTES)
    refused: tuple[Quarantined, ...] = ()
    if original_sizes.null_count < table.num_rows:
        sizes = original_sizes.fill_null(0).to_numpy()
        is_cut = sizes != 0
        refused = tuple(
            Quarantined(
                int(offsets[index]),
                oversize_reason(int(sizes[index]), limits.record_size_bytes_max),
                values[index].as_py()[: limits.prefix_bytes_max],
                int(sizes[index]),
            )
            for index in np.flatnonzero(is_cut).tolist()
        )
        is_whole = pa.array(~is_cut)
        values, keys = values.filter(is_whole), keys.filter(is_whole)
        offsets, times = offsets[~is_cut], times[~is_cut]
        types = None if types is None else types.filter(is_whole)
    return RawBatch(
        begin=offset,
        end=response.offset + table.num_rows,
        records=values,
        offsets=offsets,
        log_times_us=times,
        keys=keys if keys.null_count < len(keys) else None,
        types=types,
        quarantined=refused,
        source_end=response.end_offset,
        leader_epoch=response.generation or -1,
        waited_s=response.waited_us / 1e6,
        commits_revision=response.commits_revision,
    )


def _lost(offset: int, end: int, reason: str) -> RawBatch:
    """Returns a batch that reports the offsets ``[offset, end)`` as lost.

    The batch has one quarantine entry, at offset ``end - 1``. An earlier offset would not work: a
    shard may already be past that offset, and would then miss the entry.
    """
    return replace(loss(end - 1, end, reason), begin=offset)
