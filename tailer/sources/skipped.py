"""Leaves out the offsets of a partition that a user skipped with ``alder source seek``.

The catalog has the skipped ranges. So every reader of the partition leaves out the same offsets: a
tailer after a crash, a rebuild, or a verification (I1).
"""

from collections.abc import Sequence
from dataclasses import replace

from alder.catalog.sources import SkippedRange
from tailer.sources.model import PartitionSource, RawBatch, empty_batch


class WithoutSkipped(PartitionSource):
    """Reads a partition, but returns each range in ``skipped`` as a batch without records."""

    def __init__(self, reads: PartitionSource, skipped: Sequence[SkippedRange]) -> None:
        self._reads = reads
        self._skipped = skipped

    @property
    def finite(self) -> bool:
        """True if the source ends, as a file does."""
        return self._reads.finite

    async def read(self, offset: int, wait_ms: int, leader_epoch: int = -1) -> RawBatch:
        """Returns the next records from ``offset`` on.

        If ``offset`` is in a skipped range, the batch has no records and extends to that range's
        end.
        """
        for one in self._skipped:
            if one.begin <= offset < one.end:
                return replace(empty_batch(offset), end=one.end)
        batch = await self._reads.read(offset, wait_ms, leader_epoch)
        begins = [one.begin for one in self._skipped if one.begin > offset]
        return batch.before(min(begins)) if begins and min(begins) < batch.end else batch

    def close(self) -> None:
        """Closes the source."""
        self._reads.close()
