"""Appends the clock records at which rows expire (:mod:`alder_common.records.clock_records`)."""

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from typing import Final

from alder.catalog.model import LOG_SOURCE, Collection, Snapshot, next_name
from alder.catalog.positions import PositionVector
from alder.catalog.retention import clock_interval_us, clock_lead_us
from alder.conversion import log_records
from alder.errors import AlderError
from alder.v1 import log_pb2
from alder_common.interfaces.tiers import LogClient
from alder_common.records.clock_records import CLOCK_PARTITION, NOTHING_EXPIRED, ClockRecord
from controller.catalog import Catalog

logger = logging.getLogger(__name__)
_TIMEOUT_S: Final = 30.0
_RETRY_S: Final = 1.0
_IDLE_S: Final = 60.0


class RetentionClock:
    """Keeps the clocks of all collections going. Use it on the controller's event loop."""

    def __init__(self, catalog: Catalog, log: LogClient) -> None:
        self._catalog = catalog
        self._log = log
        self._last: dict[str, tuple[object, float]] = {}
        """For each topic, what its last record was written for, and when the next one is due."""

    async def run_forever(self) -> None:
        """Appends each record when it is due."""
        while True:
            snapshot, now_s = self._catalog.state.snapshot, time.monotonic()
            timed = [one for one in snapshot.collections.values() if _needs_clock(snapshot, one)]
            known = self._last
            self._last = {
                one.topic_id: known[one.topic_id] for one in timed if one.topic_id in known
            }
            due = [one for one in timed if self._due_s(snapshot, one) <= now_s]
            await asyncio.gather(*(self._try_tick(snapshot, one) for one in due))
            next_s = min((self._due_s(snapshot, one) for one in timed), default=now_s + _IDLE_S)
            with suppress(TimeoutError):
                async with asyncio.timeout(next_s - time.monotonic()):
                    while self._catalog.state.snapshot is snapshot:
                        await self._catalog.changed()

    async def now_us(self, collection: Collection, timeout_s: float | None) -> int:
        """The time of the log, which also dates the events. Raises AlderError."""
        request = log_pb2.OffsetsRequest(topic=collection.name, topic_id=collection.topic_id)
        return (await self._log.offsets(request, timeout_s)).time_us

    async def tick(self, snapshot: Snapshot, collection: Collection) -> PositionVector:
        """Appends a record now, and returns the position after it. Raises AlderError."""
        settings, retentions = collection.settings, _retentions(snapshot, collection)
        self._schedule(snapshot, collection, _interval_s(retentions))
        try:
            now_us = await self.now_us(collection, _TIMEOUT_S)
            oldest_us = settings.retention.oldest_at(now_us, settings.retain_us)
            record = ClockRecord(
                now_us,
                min(map(clock_lead_us, retentions), default=0),
                settings.retention.lineage,
                NOTHING_EXPIRED if oldest_us is None else oldest_us,
            )
            response = await self._log.append(_as_stream(collection, record), _TIMEOUT_S)
        except AlderError:
            self._schedule(snapshot, collection, _RETRY_S)
            raise
        return PositionVector.from_proto(response.token)

    async def _try_tick(self, snapshot: Snapshot, collection: Collection) -> None:
        try:
            await self.tick(snapshot, collection)
        except AlderError as error:
            # Whatever stops appends is in the status already.
            logger.debug("the clock of %s did not advance: %s", collection.name, error)

    def _due_s(self, snapshot: Snapshot, collection: Collection) -> float:
        if collection.topic_id not in self._last:
            # The time of its creation counts as the first record of a new collection.
            state = collection.settings.retention
            age_s = time.time() - state.created_us / 1e6
            is_unchanged = state.lineage == 0 and state.first_change_us == 0
            wait_s = _interval_s(_retentions(snapshot, collection)) - abs(age_s)
            self._schedule(snapshot, collection, wait_s if is_unchanged else 0.0)
        written_for, due_s = self._last[collection.topic_id]
        return due_s if written_for == _readers(snapshot, collection) else 0.0

    def _schedule(self, snapshot: Snapshot, collection: Collection, wait_s: float) -> None:
        self._last[collection.topic_id] = _readers(snapshot, collection), time.monotonic() + wait_s


def _copies(snapshot: Snapshot, serving: Collection) -> list[Collection]:
    """The collections that read the same topic: this one, and that of a running rebuild."""
    rebuilt = snapshot.collections.get(next_name(serving.name))
    return [serving] if rebuilt is None else [serving, rebuilt]


def _needs_clock(snapshot: Snapshot, collection: Collection) -> bool:
    if collection.topic or collection.source(LOG_SOURCE).paused:
        return False
    return any(one.settings.expires_rows for one in _copies(snapshot, collection))


def _retentions(snapshot: Snapshot, serving: Collection) -> list[int]:
    return [one.settings.retain_us for one in _copies(snapshot, serving) if one.settings.retain_us]


def _readers(snapshot: Snapshot, serving: Collection) -> object:
    """Changes whenever a reader of the topic needs a record at once."""
    return [(one.collection_id, one.settings.retain_us) for one in _copies(snapshot, serving)]


def _interval_s(retentions: Sequence[int]) -> float:
    """Without a retention, one record is enough: it repeats how far rows had expired."""
    return min(map(clock_interval_us, retentions), default=1 << 62) / 1e6


async def _as_stream(
    collection: Collection, record: ClockRecord
) -> AsyncIterator[log_pb2.AppendRequest]:
    yield log_pb2.AppendRequest(
        topic=collection.name,
        topic_id=collection.topic_id,
        partition=CLOCK_PARTITION[1],
        records=log_records.encode([record.encode()]),
    )
