"""Deferred writes: large pushes that stay in memory until their rows are sealed.

A bulk load would write its rows twice, first to the live tail and a moment later to a segment. That
serves nobody, since what a crash loses is read from the log again. So a large push is not written
by itself; the commit that publishes its segment writes the rest of it. All pushes after it wait as
well, because positions and blocks must reach the store in order. A load that has ended is sealed
soon; only what is too little for a segment is written as usual.

Only collections in which no row is ever deleted or expires defer writes.

The invariant: the store holds the state after some prefix of the pushes, exactly (I1, I2).
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from alder.contract.arrow_ipc import exceeds
from alder.runtime.store.rocksdb import Batch
from leaf.shard.write_set import PushWrite

DEFERRED_BYTES_MIN: Final = 1 << 20
"""Smaller pushes are cheap to write, and come from sources that wait for no seal."""
DEFERRED_S_MAX: Final = 3.0
"""Sealing a full live tail takes less."""


@dataclass(frozen=True, slots=True)
class _Deferred:
    write: PushWrite
    large: bool
    since_s: float


class DeferredWrites:
    """Pushes that are applied and not in the store yet, oldest first.

    Its user keeps threads apart; :attr:`large` and :attr:`due` may be asked from any.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        """``clock`` gives seconds."""
        self._clock = clock
        self._writes: deque[_Deferred] = deque()
        self._since_s: float | None = None

    def __bool__(self) -> bool:
        return bool(self._writes)

    @property
    def large(self) -> bool:
        """True if a large push is among them; small ones behind one need not wait for a seal."""
        return self._since_s is not None

    @property
    def due(self) -> bool:
        """True if the load seems to have ended: a large push has waited for its seal for long."""
        since_s = self._since_s
        return since_s is not None and self._clock() - since_s >= DEFERRED_S_MAX

    def defers(self, write: PushWrite) -> bool:
        """Whether this push is to be deferred."""
        return bool(self._writes) or _is_large(write)

    def add(self, write: PushWrite) -> None:
        """Defers a push."""
        self._writes.append(_Deferred(write, _is_large(write), self._clock()))
        self._note_oldest_large()

    def put_first(self, batch: Batch) -> None:
        """Puts the oldest one into a batch; :meth:`drop_first` once it is committed."""
        self._writes[0].write.put(batch)

    def drop_first(self) -> None:
        """Forgets the oldest one."""
        self._writes.popleft()
        self._note_oldest_large()

    def put_sealed(self, batch: Batch, to_block: int) -> None:
        """Puts those before ``to_block``, whose rows a segment holds, into the batch that names it.

        :meth:`drop_sealed` once it is committed.
        """
        for deferred in self._writes:
            if deferred.write.number < to_block:
                deferred.write.put_without_rows(batch)

    def drop_sealed(self, to_block: int) -> None:
        """Forgets those before ``to_block``."""
        while self._writes and self._writes[0].write.number < to_block:
            self._writes.popleft()
        self._note_oldest_large()

    def _note_oldest_large(self) -> None:
        self._since_s = next((one.since_s for one in self._writes if one.large), None)


def _is_large(write: PushWrite) -> bool:
    return exceeds(write.block.table, DEFERRED_BYTES_MIN - 1)
