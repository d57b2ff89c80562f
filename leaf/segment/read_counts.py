"""Per-thread counts of how many blocks of each segment a query reads."""

from collections import defaultdict
from collections.abc import Callable, Container, Sequence
from contextvars import ContextVar

from leaf.remote.reading import CONTEXT, Context

Blocks = dict[int, bytes]
Load = Callable[[Sequence[int]], Blocks]
Loader = Callable[[Load, Sequence[int]], Blocks]


class ReadCounts:
    """For each segment, how many blocks this thread reads from the store, and from the cache.

    Blocks are counted inside a ``with`` block. The counters are keyed by ``Segment.scope``, which
    identifies an opened segment. ``evicts``: the blocks may push others out of the cache.
    ``reading``, if given, makes the requests for segments in object storage. ``loader``, if
    given, runs :func:`load_blocks`.
    """

    __slots__ = ("_reading", "_token", "cached", "evicts", "loader", "read")

    def __init__(
        self, evicts: bool = True, reading: Context | None = None, loader: Loader | None = None
    ) -> None:
        self._reading, self.loader = reading, loader
        self.evicts = evicts
        self.read: dict[int, int] = defaultdict(int)
        self.cached: dict[int, int] = defaultdict(int)

    def read_of(self, scopes: Container[int]) -> int:
        """The blocks that were read from some segments."""
        return sum([count for scope, count in self.read.items() if scope in scopes])

    def __enter__(self) -> ReadCounts:
        self._token = _current.set(self), self._reading and CONTEXT.set(self._reading)
        return self

    def __exit__(self, *_: object) -> None:
        _current.reset(self._token[0])
        if self._token[1]:
            CONTEXT.reset(self._token[1])


_current: ContextVar[ReadCounts | None] = ContextVar("counts", default=None)


def evicting(evicts: bool) -> ReadCounts:
    """Sets whether what this thread caches inside a ``with`` block may evict other entries."""
    own = ReadCounts(evicts)
    if (outer := _current.get()) is not None:
        own.read, own.cached = outer.read, outer.cached
    return own


def may_evict() -> bool:
    """False while this thread reads for a scan that is too large to be worth caching."""
    counts = _current.get()
    return counts is None or counts.evicts


def load_blocks(load: Load, keys: Sequence[int]) -> Blocks:
    """Calls a function for the keys of blocks that are not cached, perhaps on several threads."""
    counts = _current.get()
    return counts.loader(load, keys) if counts is not None and counts.loader else load(keys)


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
