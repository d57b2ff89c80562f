"""Per-thread counts of how many blocks of each segment a query reads."""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field, replace


@dataclass(slots=True)
class ReadCounts:
    """For each segment, how many blocks were read from the store and how many were cache hits.

    The counters are keyed by ``Segment.scope``, a number that identifies an opened segment.
    ``evicts``: the blocks that are read may push others out of the cache.
    """

    evicts: bool = True
    read: Counter[int] = field(default_factory=Counter)
    cached: Counter[int] = field(default_factory=Counter)


_current: ContextVar[ReadCounts | None] = ContextVar("counts", default=None)


@contextmanager
def counting_reads(evicts: bool = True) -> Iterator[ReadCounts]:
    """Counts the blocks that this thread reads inside the ``with`` block."""
    counts = ReadCounts(evicts)
    token = _current.set(counts)
    try:
        yield counts
    finally:
        _current.reset(token)


@contextmanager
def evicting(evicts: bool) -> Iterator[None]:
    """Sets whether what this thread caches inside the ``with`` block may evict other entries."""
    token = _current.set(replace(_current.get() or ReadCounts(), evicts=evicts))
    try:
        yield
    finally:
        _current.reset(token)


def may_evict() -> bool:
    """False while this thread reads for a scan that is too large to be worth caching."""
    counts = _current.get()
    return counts is None or counts.evicts


def note_read(scope: int, blocks: int = 1) -> None:
    """Counts blocks of a segment that were read from the store."""
    counts = _current.get()
    if counts is not None:
        counts.read[scope] += blocks


def note_cached(scope: int, blocks: int = 1) -> None:
    """Counts cache hits for the decoded blocks of a segment."""
    counts = _current.get()
    if counts is not None:
        counts.cached[scope] += blocks
