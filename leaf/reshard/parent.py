"""Describes the new shard of a split or merge (the child) and those it replaces (the parents)."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import cached_property
from typing import Final

import numpy as np
from numpy.typing import NDArray

from alder.catalog.positions import PositionVector
from alder.common_errors import unavailable
from alder.errors import AlderError, Reason
from alder_common.store.rocksdb import Store, prefix_end
from leaf.rows.row_ids import PLACE_BITS, RowIds, Streams, cut_ends, places_of, streams_of
from leaf.rows.tombstones import Mask, before
from leaf.snapshot.selection import rows_removed
from leaf.snapshot.view import ShardView

CHUNK_ENTRIES_MAX: Final = 16_384
CHUNK_BYTES_MAX: Final = 8 << 20
Slots = NDArray[np.int32]


@dataclass(frozen=True, slots=True)
class Child:
    """The new shard that a split or merge builds.

    The field ``at`` contains its starting positions. All the old shards have reached these
    positions.
    """

    slots: range
    streams: Streams
    at: PositionVector


@dataclass(frozen=True)
class Parent:
    """An opened checkpoint of an old shard in a split or merge. ``child`` is the new shard.

    The two shards may use different row ids for the same row; :meth:`renumbered` converts them.
    """

    store: Store
    view: ShardView
    slots: range
    child: Child

    @cached_property
    def numbers(self) -> NDArray[np.int64]:
        """Maps the partition numbers of this shard to the partition numbers of the new shard.

        Each shard assigns its own numbers to the source partitions. Every row id includes such a
        number.
        """
        numbers = {key: number for number, key in enumerate(self.child.streams)}
        return np.asarray([numbers[key] for key in self.view.streams], dtype=np.int64)

    @cached_property
    def ends(self) -> RowIds:
        """For each source partition, the first row id that is not copied to the new shard.

        The new shard gets that row and all later rows from the log.
        """
        return cut_ends(self.view.streams, self.child.at)

    @property
    def inherited(self) -> range:
        """The slots that the new shard takes over from this shard."""
        mine, wanted = self.slots, self.child.slots
        return range(max(mine.start, wanted.start), min(mine.stop, wanted.stop))

    @cached_property
    def rows_removed(self) -> int:
        """How many rows were purged from this shard, or from the shards that it was built from."""
        return rows_removed(self.view)

    def in_cut(self, row_ids: RowIds) -> Mask:
        """A mask that is True for each row id before the new shard's starting positions."""
        return before(row_ids, self.ends)

    def renumbered(self, row_ids: RowIds) -> RowIds:
        """Converts row ids of this shard to the ids that the same rows have in the new shard."""
        return self.numbers[streams_of(row_ids)] << PLACE_BITS | places_of(row_ids)

    def inherited_mask(self, slots: Slots) -> Mask:
        """Returns one flag for each given slot: True if the new shard takes over that slot.

        Raises AlderError(INTERNAL) if one of the slots does not belong to this shard.
        """
        if not _within(slots, self.slots).all():
            raise AlderError(
                Reason.INTERNAL,
                f"the shard of slots {self.slots.start} to {self.slots.stop - 1} has rows of "
                "other slots, which a split would lose; run alder verify to list those rows",
            )
        return _within(slots, self.inherited)

    def share(self, count: int) -> int:
        """Splits a counter of this shard, and returns the part that goes to the new shard.

        The part is proportional to the number of slots that the new shard takes over. The rounding
        ensures that the parts of all new shards add up to ``count``.
        """
        begin, end = (at - self.slots.start for at in (self.inherited.start, self.inherited.stop))
        return count * end // len(self.slots) - count * begin // len(self.slots)

    def chunks(self, family: str, prefix: bytes = b"") -> Iterator[dict[bytes, bytes]]:
        """Yields the entries of a column family whose keys start with ``prefix``, in batches."""
        return in_chunks(self.store.scan(family, prefix, prefix_end(prefix)))


def in_chunks(entries: Iterable[tuple[bytes, bytes]]) -> Iterator[dict[bytes, bytes]]:
    """Groups the entries of a store into batches of limited size."""
    chunk: dict[bytes, bytes] = {}
    size_bytes = 0
    for key, value in entries:
        chunk[key] = value
        size_bytes += len(key) + len(value)
        if len(chunk) >= CHUNK_ENTRIES_MAX or size_bytes >= CHUNK_BYTES_MAX:
            yield chunk
            chunk, size_bytes = {}, 0
    if chunk:
        yield chunk


def too_far_apart(why: str) -> AlderError:
    """The error for a shard merge that can't roll one shard back to the other's positions."""
    return unavailable(
        f"the checkpoints of the shards to merge are too far apart: {why}; retrying with newer "
        "checkpoints; if this persists, pause the collection's sources until the merge is done"
    )


def _within(slots: Slots, wanted: range) -> Mask:
    return (slots >= wanted.start) & (slots < wanted.stop)
