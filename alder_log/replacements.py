"""Replaces the topic of a collection, so that a failure leaves either the old rows or the new.

The new rows go to a *staged* topic beside the old one. One commit of the catalog then gives the
collection the staged topic's id. That commit alone decides: afterwards, or after a crash, the log
renames a staged topic that the catalog has, and deletes any other once it is abandoned.
"""

import asyncio
import logging
import math
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress

from alder.catalog.model import LOG_SOURCE, Snapshot
from alder.common_errors import conflict
from alder.errors import AlderError, Reason
from alder.v1 import log_pb2
from alder_log import EmbeddedLog
from alder_log.topics import STAGED, Topic

logger = logging.getLogger(__name__)


class Replacements:
    """Use it on the log's event loop. Methods raise AlderError."""

    def __init__(self, log: EmbeddedLog, snapshot: Callable[[], Snapshot]) -> None:
        self._log = log
        self._topics = log.topics
        self._snapshot = snapshot
        self._lock = asyncio.Lock()
        self._kept_until_s: dict[str, float] = {
            name.removesuffix(STAGED): 0.0 for name in log.topics.by_name if name.endswith(STAGED)
        }
        """The collections with a staged topic, and how long it stays without a reservation."""

    async def stage(self, name: str, partitions: int, keep_s: float) -> str:
        """Creates an empty staged topic in place of any earlier one, and returns its id."""
        async with self._lock:
            await self._settle(name, discards=True)
            self._kept_until_s[name] = math.inf
            request = log_pb2.CreateTopicRequest(topic=name + STAGED, partitions=partitions)
            try:
                return (await self._log.create_topic(request)).topic_id
            finally:
                self._kept_until_s[name] = time.monotonic() + keep_s

    @asynccontextmanager
    async def committing(self, name: str, topic_id: str) -> AsyncIterator[tuple[int, ...]]:
        """Surrounds the commit of the catalog. Yields the end offsets of the staged topic."""
        async with self._lock:
            if (staged := self._topics.staged(name, topic_id)) is None:
                raise conflict(f"the new rows of {name} were discarded before they could be used")
            # An append to the old topic after the commit would be acknowledged and lost.
            self._topics.mark_replaced(name)
            try:
                yield tuple(one.bounds.end for one in staged.partitions)
            except AlderError as error:
                if error.reason is Reason.UNAVAILABLE:
                    # The catalog may turn out to have the commit when it is next opened.
                    self._kept_until_s[name] = math.inf
                raise
            finally:
                with suppress(AlderError):  # settle_all tries again.
                    await self._settle(name, discards=False)

    async def settle_all(self) -> None:
        """Finishes the replacements that were interrupted. Never raises AlderError."""
        async with self._lock:
            for name, until_s in list(self._kept_until_s.items()):
                is_wanted = time.monotonic() < until_s or self._log.reservations.is_held(name)
                try:
                    await self._settle(name, discards=not is_wanted)
                except AlderError as error:
                    logger.debug("the replacement of %s has to wait: %s", name, error)

    async def _settle(self, name: str, discards: bool) -> None:
        if staged := committed_topic(self._log, self._snapshot(), name):
            await self._log.replace_topic(name, staged)
        elif discards:
            await self._log.delete_topic(log_pb2.DeleteTopicRequest(topic=name + STAGED))
        self._topics.replaced.pop(name, None)
        if name + STAGED not in self._topics.by_name:
            self._kept_until_s.pop(name, None)


def committed_topic(log: EmbeddedLog, snapshot: Snapshot, name: str) -> Topic | None:
    """The staged topic of a collection, if the catalog already says that it is the collection's."""
    collection = snapshot.collections.get(name)
    return log.topics.staged(name, collection.source(LOG_SOURCE).topic_id) if collection else None
