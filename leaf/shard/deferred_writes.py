"""Deferred writes: large pushes that stay in memory until their rows are sealed.

Without deferral, a bulk load would write its rows to disk twice: first as live tail blocks, and a
moment later as a segment. The first write is unnecessary, because rows that a crash loses are read
from the log again. So a large push is deferred: its rows are written only as part of a segment, and
its metadata is written by the commit that publishes that segment. All later pushes are deferred
too, because positions and blocks must reach the store in order.

When a load ends, its last rows are sealed soon afterwards. If there are too few rows for a segment,
they are written as live tail blocks instead.

The key map entries and the tombstones of upserts wait too, and reach the store in the same commit
as their rows. Until then, key lookups read them here. A key that changes several times is written
once.

Writes are not deferred in a collection with retention or a limited history, because merges drop its
rows according to the newest snapshot. Neither are those of documents that build on earlier ones.

Invariant: the store holds exactly the state after some prefix of the pushes (I1, I2).
"""

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import compress
from operator import not_
from typing import Final

from alder.conversion.arrow_ipc import exceeds
from alder_common.store.rocksdb import Batch, Store
from leaf.format import keyspace
from leaf.shard.write_set import PushWrite

DEFERRED_BYTES_MIN: Final = 1 << 20
"""Smaller pushes are not deferred: they are cheap to write, and no seal follows them soon."""
DEFERRED_S_MAX: Final = 3.0
"""How long a large push waits for its seal. Sealing a full live tail takes less time."""


@dataclass(frozen=True, slots=True)
class _Deferred:
    write: PushWrite
    large: bool
    since_s: float


class DeferredWrites:
    """The pushes that are applied but not yet written to the store, oldest first.

    The caller must serialize access, except to :attr:`large` and :attr:`due`.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        """``clock`` returns the time in seconds."""
        self._clock = clock
        self._writes: deque[_Deferred] = deque()
        self._since_s: float | None = None
        self._keys: dict[bytes, bytes] = {}
        """The newest key map entry of each key in these pushes."""

    def __bool__(self) -> bool:
        return bool(self._writes)

    @property
    def large(self) -> bool:
        """True if at least one deferred push is large.

        If only small pushes are deferred, they can be written without waiting for a seal.
        """
        return self._since_s is not None

    @property
    def due(self) -> bool:
        """True if a large push has been deferred for so long that the bulk load seems over."""
        since_s = self._since_s
        return since_s is not None and self._clock() - since_s >= DEFERRED_S_MAX

    def defers(self, write: PushWrite) -> bool:
        """True if this push must be deferred: it is large, or earlier pushes are deferred."""
        return bool(self._writes) or _is_large(write)

    def add(self, write: PushWrite) -> None:
        """Appends a push to the queue of deferred pushes."""
        self._writes.append(_Deferred(write, _is_large(write), self._clock()))
        self._keys.update(write.keys)
        self._note_oldest_large()

    def key_entries(self, store: Store, keys: Sequence[bytes]) -> list[bytes | None]:
        """Reads the key map as it will be after these pushes. Raises the errors of the store."""
        if not self._keys:
            return store.get_many(keyspace.KEYS, keys)
        entries = [*map(self._keys.get, keys)]
        unknown = [*compress(keys, map(not_, entries))]
        stored = iter(store.get_many(keyspace.KEYS, unknown))
        return [entry or next(stored) for entry in entries]

    def put_first(self, batch: Batch) -> None:
        """Adds the oldest deferred push to a batch. Call :meth:`drop_first` after the commit."""
        self._writes[0].write.put(batch)

    def drop_first(self) -> None:
        """Removes the oldest deferred push."""
        self._writes.popleft()
        if not self._writes:
            self._keys = {}
        self._note_oldest_large()

    def put_sealed(self, batch: Batch, to_block: int) -> None:
        """Adds the metadata of deferred pushes to the batch that commits their rows as a segment.

        This covers the pushes whose live tail block number is below ``to_block``. Call
        :meth:`drop_sealed` after the commit.
        """
        keys: dict[bytes, bytes] = {}
        for deferred in self._writes:
            if deferred.write.number < to_block:
                deferred.write.put_metadata(batch)
                keys.update(deferred.write.keys)
        batch.put_all(keyspace.KEYS, keys)

    def drop_sealed(self, to_block: int) -> None:
        """Removes the deferred pushes whose live tail block number is below ``to_block``."""
        while self._writes and self._writes[0].write.number < to_block:
            self._writes.popleft()
        self._keys = {}
        for deferred in self._writes:
            self._keys.update(deferred.write.keys)
        self._note_oldest_large()

    def _note_oldest_large(self) -> None:
        self._since_s = next((one.since_s for one in self._writes if one.large), None)


def _is_large(write: PushWrite) -> bool:
    return exceeds(write.block.table, DEFERRED_BYTES_MIN - 1)
