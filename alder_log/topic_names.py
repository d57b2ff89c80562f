"""Renames and deletes topics so that they match the catalog.

One commit of the catalog renames, publishes and drops any number of collections. That commit alone
decides, and the log follows it by the ids of the topics:

1. New appends to the affected names wait, and running ones get a moment to end. Then the names
   refuse appends. Reads go on, and find their topic through the catalog.
2. Each topic that will be dropped gets a name with "#", as the topic of a private collection has.
3. The catalog commits.
4. :meth:`TopicNames.follow_catalog` gives each topic the name that the catalog has for its id, and
   deletes those with "#" that the catalog does not know. The names accept appends again.

Step 4 also runs after a failed commit and at each start, where it undoes step 2 or finishes the
change. It deletes no other topic, because the catalog may be an older copy that lacks collections.
"""

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Callable, Iterable, Set
from contextlib import asynccontextmanager
from typing import Final

from alder.catalog.model import Collection, Snapshot
from alder.errors import AlderError
from alder.v1 import log_pb2
from alder_log import EmbeddedLog
from alder_log.registry import DROPPED
from alder_log.topics import Topic

logger = logging.getLogger(__name__)
_DRAIN_S_MAX: Final = 1.0
_DRAIN_POLL_S: Final = 0.002


class TopicNames:
    """Implements :class:`alder_common.interfaces.log_validator.TopicFollower`.

    Use it on the log's event loop, for one change at a time. Methods raise AlderError.
    """

    def __init__(self, log: EmbeddedLog, snapshot: Callable[[], Snapshot]) -> None:
        self._log = log
        self._topics = log.topics
        self._snapshot = snapshot
        self._dropped_names: dict[str, str] = {}
        """The names of the collections that are being dropped, by the ids of their topics."""
        self.has_leftovers = True
        log.topics.id_in_catalog = self._id_in_catalog

    @property
    def is_behind(self) -> bool:
        """True while names refuse appends until :meth:`follow_catalog` has succeeded."""
        return bool(self._topics.changing)

    @property
    def has_unfinished_commit(self) -> bool:
        """True while the log may have a commit whose edits the catalog lacks."""
        return self._log.has_unfinished_commit

    def first_name(self, name: str) -> str:
        """The name under which a topic was created, if that differs."""
        return self._topics.get(name).spec.first_name

    def end_offsets(self, collection: Collection) -> tuple[int, ...]:
        """The end of each partition of a collection's topic, after the commit that is running."""
        topic = self._topics.of_id(collection.topic_id)
        partitions = topic.partitions if topic else ()
        if self._log.has_unfinished_commit:  # Its records are durable, but not readable yet.
            return tuple(max(partition.bounds.end, partition.sent_end) for partition in partitions)
        return tuple(partition.bounds.end for partition in partitions)

    def check_renamable(self, collection: Collection) -> None:
        """Refuses while the topic may be an older copy, because that state belongs to its name."""
        name = collection.name
        if refusal := self._topics.rolled_back.get(name) or self._topics.held.get(name):
            raise refusal.with_traceback(None)

    @asynccontextmanager
    async def pausing(self, names: Set[str]) -> AsyncIterator[None]:
        """Makes new appends wait, because a client can't tell whether a refused one was stored."""
        self._topics.paused |= names
        try:
            until_s = time.monotonic() + _DRAIN_S_MAX
            while not names.isdisjoint(self._topics.running_appends.values()):
                if time.monotonic() >= until_s:
                    break
                await asyncio.sleep(_DRAIN_POLL_S)
            yield
        finally:
            self._topics.resume()

    def refuse_appends(self, names: Iterable[str]) -> None:
        """Step 1."""
        for name in names:
            self._topics.mark_changing(name)

    async def prepare_drop(self, collection: Collection) -> None:
        """Step 1 for a drop. Object storage gets the last records while the catalog has it."""
        self.refuse_appends([collection.name])
        topic = self._topics.of_id(collection.topic_id)
        if topic and self._log.before_delete:
            await self._log.before_delete(topic)

    async def mark_dropped(self, collection: Collection) -> None:
        """Step 2."""
        self._dropped_names[collection.topic_id] = collection.name
        topic = self._topics.of_id(collection.topic_id)
        # An older catalog may still have a published collection as a private one.
        if topic and "#" not in topic.spec.name and not collection.is_private:
            await self._rename(topic, f"{collection.name}{DROPPED}{topic.spec.topic_id.hex}")

    async def follow_catalog(self) -> None:
        """Step 4. A topic that can't be deleted now only sets :attr:`has_leftovers`."""
        # After a failed write, the store may have other names than the memory.
        self._log.check_writable()
        snapshot = self._snapshot()
        pending = misnamed_topics(self._log, snapshot)
        while pending:
            free = (topic for topic, name in pending.items() if name not in self._topics.by_name)
            topic = next(free, None) or next(iter(pending))
            if holder := self._topics.by_name.get(name := pending.pop(topic)):
                await self._set_aside(holder, is_temporary=holder in pending)
            await self._rename(topic, name)
        known_ids = {collection.topic_id for collection in snapshot.collections.values()}
        for topic_id in self._dropped_names.keys() - known_ids:
            self._topics.release(self._dropped_names[topic_id])
        self._dropped_names.clear()
        leftovers = [
            name
            for name, topic in self._topics.by_name.items()
            if "#" in name and str(topic.spec.topic_id) not in known_ids
        ]
        self._topics.changing.clear()
        self._topics.resume()
        await self._delete(leftovers)

    async def _delete(self, names: list[str]) -> None:
        self.has_leftovers = False
        try:
            for name in names:
                await self._log.delete_topic(log_pb2.DeleteTopicRequest(topic=name))
        except AlderError as error:
            logger.warning("the records of a dropped collection can't be deleted yet: %s", error)
            self.has_leftovers = True

    async def _set_aside(self, topic: Topic, is_temporary: bool) -> None:
        name = topic.spec.name
        await self._rename(topic, f"aside_{topic.spec.topic_id.hex}")
        if not is_temporary:
            logger.warning(
                "the log has records of another collection named %s; to see them, create one "
                "named %s",
                name,
                topic.spec.name,
            )

    async def _rename(self, topic: Topic, name: str) -> None:
        self.refuse_appends([topic.spec.name, name])
        await self._log.rename_topic(topic, name)

    def _id_in_catalog(self, name: str) -> str:
        collection = self._snapshot().collections.get(name)
        return collection.topic_id if collection else ""


def misnamed_topics(log: EmbeddedLog, snapshot: Snapshot) -> dict[Topic, str]:
    """The topics that the catalog has under another name, each with that name."""
    by_id = {str(topic.spec.topic_id): topic for topic in log.topics.by_name.values()}
    misnamed = {}
    for collection in snapshot.collections.values():
        topic = by_id.get(collection.topic_id)
        if topic is None or topic.spec.name == collection.log_topic:
            continue
        # If an older catalog made a published topic private again, its lease would delete it.
        if "#" in topic.spec.name or not collection.is_private:
            misnamed[topic] = collection.log_topic
    return misnamed
