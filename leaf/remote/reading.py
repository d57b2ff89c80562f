"""Reads blocks of segments in object storage: from memory, from the disk cache, or by requests.

Each fragment has a :class:`Reading`, which holds the ranges that it has requested. Background work
shares one. All blocks that one call lacks are requested together, and those of its plan with them
(:mod:`leaf.segment.read_ahead`). A reader without a plan that reads on where its last range ended
gets ranges of growing size.
"""

import threading
from collections import defaultdict
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path
from typing import Final, NamedTuple, Protocol, cast

import numpy as np

from alder_common.backup.objects import objects_at
from leaf.format.segment_object import Layout, Places
from leaf.remote.range_cache import CACHE, Counter, RangeCache
from leaf.remote.requests import AT_ONCE, Request, Requests

REQUEST_BYTES_MAX: Final = 4 << 20
GAP_BYTES_MAX: Final = 128 << 10
"""Two ranges with more than this between them are never requested as one."""
HELD_BYTES_MAX: Final = 64 << 20
"""Beyond this, a reading drops its oldest ranges."""
_REQUEST_COST_BYTES: Final = 64 << 10
_BACKGROUND_BYTES_MIN: Final = 256 << 10
_GROWTH: Final = 4
_CACHE_SHARE_MAX: Final = 2
"""A query that needs more than 1/N of the disk cache uses only its free space."""
_FETCHES_MAX: Final = 3
"""How often a block is requested whose bytes turn out to be wrong."""


class Waiter(Protocol):
    """The query that waits for the store."""

    def check(self) -> None:
        """Raises an exception if the query has been cancelled."""
        ...

    def may_take_long(self) -> None:
        """Raises an exception if the query must not block."""
        ...


class Plan(Protocol):
    """What the current thread is going to read."""

    def reached(self, reading: Reading, wanted: Wanted, lacking: Sequence[int]) -> None:
        """Called before a read that memory and the disk cache can't serve yet."""
        ...


class WouldWait(Exception):
    """A read under the plan NO_WAITING needs a request."""


class _NoWaiting:
    def reached(self, reading: Reading, wanted: Wanted, lacking: Sequence[int]) -> None:
        raise WouldWait


NO_WAITING: Final[Plan] = _NoWaiting()


class ObjectStorage:
    """One process's access to the segments of a leaf in object storage. Thread-safe."""

    def __init__(self, requests: Requests, cache: RangeCache) -> None:
        self.requests: Final = requests
        self.cache: Final = cache
        self.background = Reading(None)
        self.searches: Final = ThreadPoolExecutor(AT_ONCE, "leaf-search")
        """Threads for index searches, which mostly wait for the store."""

    @classmethod
    def at(cls, location: str, leaf: Path, timeout_s: float) -> ObjectStorage:
        """Opens a store, and the cache in a leaf's directory. Raises AlderError and OSError."""
        objects, cache = objects_at(location, 0, timeout_s), RangeCache(leaf / CACHE)
        return cls(Requests(objects, location.rstrip("/"), cache, timeout_s), cache)

    def close(self) -> None:
        """Ends the threads. No read may be running."""
        self.requests.close()
        self.searches.shutdown(wait=False)
        self.cache.close()


class Wanted(NamedTuple):
    """Ascending, distinct blocks of one segment. ``scope`` identifies the opened segment."""

    storage: ObjectStorage
    layout: Layout
    scope: int
    places: Sequence[int]


@dataclass(slots=True)
class Fetched:
    """The statistics of a reading for one segment."""

    requests: int = 0
    size_bytes: int = 0
    hits: int = 0


@dataclass(eq=False, slots=True)
class _Range:
    places: range
    request: Request
    is_cached: bool = False


class Reading:
    """The reads of one fragment or, without a ``waiter``, of background work. Thread-safe."""

    def __init__(self, waiter: Waiter | None) -> None:
        self._waiter = waiter
        self._lock = threading.RLock()
        self._held: dict[_Range, None] = {}
        self._by_place: dict[str, dict[int, _Range]] = defaultdict(dict)
        self._held_bytes = self._requested_bytes = 0
        self.fetched: dict[int, Fetched] = defaultdict(Fetched)
        """By scope."""
        self.expected_bytes = 0
        """How much the reading will request in all, as far as that is known."""

    def read(self, wanted: Sequence[Wanted], plan: Plan | None) -> list[dict[int, bytes]]:
        """The blocks of each segment by place. Raises UNAVAILABLE, and the waiter's errors."""
        found = [self._from_disk(one) for one in wanted]
        for _ in range(_FETCHES_MAX):
            pairs = zip(wanted, found, strict=True)
            if not (open_ones := [pair for pair in pairs if len(pair[1]) < len(pair[0].places)]):
                return found
            if self._waiter:
                self._waiter.may_take_long()
            ranges = [self._ranges_for(one, known, plan) for one, known in open_ones]
            self._wait(wanted[0].storage, {one for own in ranges for one in own.values()})
            for (one, known), own in zip(open_ones, ranges, strict=True):
                self._take(one, own, known)
        for one, known in zip(wanted, found, strict=True):
            if len(known) < len(one.places):
                offset = one.layout.offsets.item(min({*one.places} - known.keys()))
                raise one.storage.requests.failure(one.layout.name, offset, "its checksum is wrong")
        return found

    def request(self, wanted: Wanted) -> int:
        """Requests the blocks that are neither held nor cached. Returns the cost, in bytes."""
        held = self._by_place[wanted.layout.name]
        places = [place for place in wanted.places if place not in held]
        cached = wanted.storage.cache.get(wanted.layout, places, is_used=self._evicts(wanted))
        lacking = [place for place, data in zip(places, cached, strict=True) if data is None]
        with self._lock:
            ranges = self._start(wanted, np.asarray(lacking, np.intp))
        return sum(max(_REQUEST_COST_BYTES, _size(one)) for one in ranges)

    def _from_disk(self, wanted: Wanted) -> dict[int, bytes]:
        held, cache = self._by_place.get(wanted.layout.name), wanted.storage.cache
        places = [one for one in wanted.places if one not in held] if held else wanted.places
        pairs = zip(places, cache.get(wanted.layout, places, self._evicts(wanted)), strict=True)
        found = {place: data for place, data in pairs if data is not None}
        cache.count(Counter.HITS, len(found))
        cache.count(Counter.MISSES, len(wanted.places) - len(found))
        if self._waiter:
            self.fetched[wanted.scope].hits += len(found)
        return found

    def _ranges_for(
        self, wanted: Wanted, known: dict[int, bytes], plan: Plan | None
    ) -> dict[int, _Range]:
        """The range that has, or will have, each block that is not known yet."""
        layout, places = wanted.layout, [one for one in wanted.places if one not in known]
        if plan is not None:
            plan.reached(self, wanted, places)
        with self._lock:
            held = self._by_place[layout.name]
            found = {place: held[place] for place in places if place in held}
            if lacking := [place for place in places if place not in found]:
                earlier = held.get(lacking[0] - 1)
                ahead_bytes = min(_GROWTH * _size(earlier), REQUEST_BYTES_MAX) if earlier else 0
                if not self._waiter:
                    ahead_bytes = max(ahead_bytes, _BACKGROUND_BYTES_MIN)
                ahead = range(lacking[-1] + 1, layout.end_within(lacking[-1], ahead_bytes))
                started = self._start(wanted, np.asarray([*lacking, *ahead]))
                new = {place: one for one in started for place in one.places}
                found |= {place: new[place] for place in lacking}
        return found

    def _start(self, wanted: Wanted, places: Places) -> list[_Range]:
        layout, started = wanted.layout, []
        for first, end in (
            layout.runs(places, GAP_BYTES_MAX, REQUEST_BYTES_MAX) if len(places) else ()
        ):
            request = wanted.storage.requests.start(
                layout.name, *layout.offsets[[first, end]].tolist()
            )
            started.append(one := _Range(range(first, end), request))
            self._held[one] = None
            self._by_place[layout.name].update(dict.fromkeys(one.places, one))
            self._held_bytes += _size(one)
            if self._waiter:
                self._requested_bytes += _size(one)
                self.fetched[wanted.scope].requests += 1
                self.fetched[wanted.scope].size_bytes += _size(one)
        while self._held_bytes > HELD_BYTES_MAX:
            self._drop(next(iter(self._held)))
        return started

    def _wait(self, storage: ObjectStorage, ranges: set[_Range]) -> None:
        check = self._waiter.check if self._waiter else lambda: None
        try:
            storage.requests.wait([one.request for one in ranges], check)
        except BaseException as error:
            with self._lock:
                for one in list(self._held):
                    if self._waiter:  # Nobody else needs the requests that are still queued.
                        one.request.fail(_cause(error, ranges))
                    if one.request.error:
                        self._drop(one)
            raise

    def _take(self, wanted: Wanted, ranges: dict[int, _Range], known: dict[int, bytes]) -> None:
        """Adds the intact blocks to ``known``, and caches each range when it is first used."""
        for one, same in groupby(ranges, ranges.__getitem__):
            places, request = list(same), one.request
            blocks = wanted.layout.blocks_in(request.data, request.begin, places)
            with self._lock:
                if None in blocks:
                    self._drop(one)
                    continue
                is_new, one.is_cached = not one.is_cached, True
            known.update(zip(places, cast("list[bytes]", blocks), strict=True))
            if is_new and (self._waiter or len(request.data) <= wanted.storage.cache.spare_bytes):
                evicts = self._evicts(wanted)
                wanted.storage.cache.put(wanted.layout, one.places, request.data, evicts)

    def _evicts(self, wanted: Wanted) -> bool:
        """False for background work and large scans, which must not displace the working set."""
        needed = max(self.expected_bytes, self._requested_bytes)
        limit = wanted.storage.cache[Counter.SIZE_BYTES_MAX]
        return self._waiter is not None and needed * _CACHE_SHARE_MAX <= limit

    def _drop(self, one: _Range) -> None:
        if one in self._held:
            del self._held[one]
            self._held_bytes -= _size(one)
            held = self._by_place[one.request.name]
            for place in one.places:
                if held.get(place) is one:
                    del held[place]
            if not held:
                del self._by_place[one.request.name]


def _size(one: _Range) -> int:
    return one.request.end - one.request.begin


def _cause(error: BaseException, ranges: set[_Range]) -> str:
    return next((one.request.error for one in ranges if one.request.error), str(error))


class Context(NamedTuple):
    """For whom the current thread reads. Without a ``reading``, it does background work."""

    reading: Reading | None = None
    plan: Plan | None = None


CONTEXT: Final = ContextVar("reading", default=Context())  # noqa: B039 - a tuple is immutable


@contextmanager
def reading_for(reading: Reading | None, plan: Plan | None = None) -> Iterator[None]:
    """Sets the context of the reads in a ``with`` block."""
    token = CONTEXT.set(Context(reading, plan))
    try:
        yield
    finally:
        CONTEXT.reset(token)


def read_blocks(wanted: Sequence[Wanted]) -> list[dict[int, bytes]]:
    """:meth:`Reading.read` in the current context."""
    reading, plan = CONTEXT.get()
    return (reading or wanted[0].storage.background).read(wanted, plan)


def request_blocks(wanted: Wanted) -> None:
    """:meth:`Reading.request` in the current context."""
    (CONTEXT.get().reading or wanted.storage.background).request(wanted)
