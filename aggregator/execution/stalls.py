"""Warns of results that are stale because a collection's ingest is stuck.

The lag of a collection is measured only while queries read it, and at most every few seconds. A
measurement names the partition with the largest lag. A later result gets the warning if it has not
passed that position, so the warning ends as soon as ingest resumes.
"""

import asyncio
import contextvars
import math
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from aggregator.execution.staleness import Lag, LagSources, cut_lag
from alder.catalog.model import Collection, Snapshot
from alder.catalog.positions import PositionVector
from alder.errors import AlderError
from alder.v1 import catalog_pb2, query_pb2
from alder_common.interfaces.tiers import LogClient, NodeDirectory

LIMIT_S: Final = 20.0
"""A result gets a warning if it lacks records that are older than this."""
EVERY_S: Final = 5.0
TIMEOUT_S: Final = 2.0
WAIT_S_MAX: Final = 0.05
"""How long a query waits for a measurement, if the last one is too old to rule out a stall."""
_ADVICE: Final = "because ingest is stuck or far behind; see `alder status`"
HIDDEN_WARNING: Final = f"this result lacks recent records, {_ADVICE}"
"""The warning for a caller who may not know which collections the query has read."""


@dataclass(frozen=True, slots=True)
class _Measurement:
    """At the monotonic time ``at_s``, the positions ``cut`` had this lag.

    If the lag is unknown, ``since_s`` is when it first was. Otherwise it is the time of the oldest
    missing record.
    """

    at_s: float = -math.inf
    cut: PositionVector = field(default_factory=PositionVector)
    lag: Lag = field(default_factory=Lag)
    since_s: float = math.inf


@dataclass(eq=False, repr=False)
class Stalls:
    """Tracks the lag of the collections that queries read. Use it on one event loop only."""

    log: LogClient
    directory: NodeDirectory
    wall_clock_us: Callable[[], int]
    monotonic_s: Callable[[], float] = time.monotonic
    _newest: dict[int, _Measurement] = field(default_factory=dict)
    _running: dict[int, asyncio.Task[None]] = field(default_factory=dict)
    _begun_s: dict[int, float] = field(default_factory=dict)

    async def warnings(
        self, snapshot: Snapshot, reads: Iterable[query_pb2.CollectionRead]
    ) -> list[str]:
        """Returns a warning for each collection of which a query has read stale rows."""
        current = [
            (collection, read)
            for read in reads
            if not read.as_of and (collection := snapshot.collections.get(read.collection))
            if not any(source.paused for source in collection.sources)
        ]
        if needed := [task for one in current if (task := self._refresh(snapshot, *one))]:
            await asyncio.wait(needed, timeout=WAIT_S_MAX)
        return list(filter(None, (self._warning(*one) for one in current)))

    async def close(self) -> None:
        """Cancels the running measurements."""
        for task in self._running.values():
            task.cancel()
        await asyncio.gather(*self._running.values(), return_exceptions=True)

    def _refresh(
        self, snapshot: Snapshot, collection: Collection, read: query_pb2.CollectionRead
    ) -> asyncio.Task[None] | None:
        """Starts a measurement if one is due. Returns it if the query should wait for it."""
        key, now_s = collection.collection_id, self.monotonic_s()
        age_s = now_s - self._begun_s.get(key, -math.inf)
        if age_s < EVERY_S or key in self._running:
            return None
        self._begun_s[key] = now_s
        work = self._measure(snapshot, collection, PositionVector.from_proto(read.positions))
        task = self._running[key] = asyncio.create_task(work, context=contextvars.Context())
        task.add_done_callback(lambda _: self._running.pop(key))
        return task if age_s >= 2 * EVERY_S else None

    async def _measure(
        self, snapshot: Snapshot, collection: Collection, cut: PositionVector
    ) -> None:
        key, now_s = collection.collection_id, self.monotonic_s()
        tailers = [one.node_id for one in snapshot.live_nodes(catalog_pb2.NODE_ROLE_TAILER)]
        sources = LagSources(self.log, self.directory, tailers)
        with suppress(AlderError):
            lag = await cut_lag(sources, collection, cut, self.wall_clock_us(), TIMEOUT_S)
            last, since_s = self._newest.get(key, _Measurement()), now_s - lag.us / 1e6
            # A lag is also unknown for a moment while a partition moves to another tailer.
            if math.isinf(lag.us) and tailers:
                is_same = last.lag == lag and last.cut.reaches(cut)
                since_s = last.since_s if is_same else now_s
            self._newest[key] = _Measurement(now_s, cut, lag, since_s if lag.us else math.inf)
        if len(self._begun_s) > 2 * len(snapshot.collections):
            known = {one.collection_id for one in snapshot.collections.values()}
            self._begun_s = {key: one for key, one in self._begun_s.items() if key in known}
            self._newest = {key: one for key, one in self._newest.items() if key in known}

    def _warning(self, collection: Collection, read: query_pb2.CollectionRead) -> str:
        last = self._newest.get(collection.collection_id)
        if last is None or last.at_s - last.since_s < LIMIT_S:
            return ""
        key = last.lag.partition
        if key is not None and PositionVector.from_proto(read.positions)[key] > last.cut[key]:
            return ""
        behind = f"{self.monotonic_s() - last.since_s:.0f} s behind"
        if math.isinf(last.lag.us):
            behind = "an unknown time behind"
        return f"the rows of {collection.name} are {behind} {last.lag.source}, {_ADVICE}"
