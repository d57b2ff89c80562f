"""Detects whether the log was rolled back, by comparing it with the positions of the shards.

The log can be replaced by an older copy only while it is closed, so it is enough to compare each
collection once after each start. A collection whose log was rolled back is compared again
periodically, because its shards may be replaced later. :meth:`LogGuard.new_generation` makes a
rolled-back log accept appends again.

If the log's files are a copy, such as a restored backup, a topic rejects appends until all its
shards have responded. If the log has its original files, topics accept appends at once, because a
leaf that is down must not stop producers.
"""

import asyncio
import uuid
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from typing import Final, NamedTuple

from alder.catalog.model import LOG_SOURCE, Collection, Snapshot
from alder.catalog.shards import Replica, ReplicaState
from alder.common_errors import unavailable
from alder.errors import AlderError, Reason, Unreachable
from alder.states.health import State
from alder.v1 import leaf_pb2
from alder_common.interfaces.catalog_editor import CatalogEditor
from alder_common.interfaces.health import state_of
from alder_common.interfaces.tiers import PushDirectory
from alder_common.tasks.supervisor import Supervisor
from alder_log import EmbeddedLog
from alder_log.history import UNKNOWN
from alder_log.topic_names import TopicNames, misnamed_topics
from alder_log.topics import Topic, TopicSpec

ASK_TIMEOUT_S: Final = 10.0
RETRY_S: Final = 0.5
START_WAIT_S: Final = 2.0
"""How long startup waits for the first comparison of the log with the shards.

The wait lets an intact log pass the comparison before the first append arrives.
"""


class _Position(NamedTuple):
    partition: int
    offset: int
    generation: int


class LogGuard:
    """Detects a rollback of the log, by checking that no shard has records that the log lacks.

    Use it on the log's event loop, between :meth:`start` and :meth:`close`.
    """

    def __init__(
        self, log: EmbeddedLog, snapshot: Callable[[], Snapshot], directory: PushDirectory
    ) -> None:
        self.topic_names = TopicNames(log, snapshot)
        self._log = log
        self._topics = log.topics
        self._snapshot = snapshot
        self._directory = directory
        self._waiting: set[str] = set()
        """The ids of the topics that have not been compared yet."""
        self._comparing = asyncio.Lock()
        self._tried = asyncio.Event()
        self._loops = Supervisor()

    def set_editor(self, editor: CatalogEditor) -> None:
        """Lets the log's commits change the catalog."""
        self._log.editor = editor

    async def start(self) -> None:
        """Starts comparing the log with the shards in the background.

        Call it before the log serves requests.
        """
        self._waiting = {one.topic_id for one in self._snapshot().collections.values()}
        self._loops.supervise("log comparison", self._compare_all)
        with suppress(TimeoutError):
            await asyncio.wait_for(self._tried.wait(), START_WAIT_S)

    async def compare_now(self) -> None:
        """Compares the collections that still wait for it, as far as their leaves respond."""
        async with self._comparing:
            collections = self._snapshot().collections.values() if self._waiting else ()
            names = {entry.topic_id: entry.log_topic for entry in collections}
            self._waiting &= names.keys()
            waiting = [names[topic_id] for topic_id in self._waiting]
            silent: dict[str, AlderError] = {}
            for name in sorted({*waiting, *self._topics.held, *self._topics.rolled_back}):
                await self._try(name, silent)

    async def close(self) -> None:
        """Stops the background comparison of the log with the shards."""
        await self._loops.close()

    async def new_generation(self, collection: Collection) -> None:
        """Starts a new log generation after a rollback, so that a collection accepts appends.

        Each partition resumes after the last record that any shard has. The offsets between the
        log's old end and that point are marked as lost.

        Raises AlderError: UNAVAILABLE if a shard can't be reached, IDENTITY_CHANGED if the log has
        already reused offsets that the shards hold.
        """
        positions = await self._positions(collection, {})
        await self._log.skip_to(topic_of(collection), self._new_ends(collection, positions))
        self._compare(collection, positions)
        self._topics.release(collection.name)
        self._waiting.discard(collection.topic_id)

    @asynccontextmanager
    async def growing(self, collection: Collection, partitions: int) -> AsyncIterator[int]:
        """Implements :meth:`alder_common.interfaces.log_validator.LogValidator.growing`."""
        if (topic := self._topic(collection)) is None:
            yield 0
            return
        if partitions > topic.spec.partitions:
            await self._log.grow(topic, partitions)
        yield (count := topic.spec.partitions)
        topic.in_rotation = count

    def _new_ends(self, collection: Collection, positions: list[_Position]) -> dict[int, int]:
        """Returns the offset at which each rolled-back partition resumes.

        Normally this is the highest position that any replica has reached. If some replica is
        behind that position, the result is one higher, for this reason: the lagging replica will
        never get the lost records, and a quarantine entry must report that loss. The entry can be
        stored in any shard, so it needs an offset that no shard has passed yet.
        """
        topic = self._topic(collection)
        ends = {one.number: one.bounds.end for one in topic.partitions} if topic else {}
        shards = Counter((one.partition, one.offset) for one in positions)
        return {
            number: offset + (count < len(_replicas(collection)))
            for (number, offset), count in sorted(shards.items())
            if offset > ends.get(number, 0)
        }

    async def _compare_all(self) -> None:
        while True:
            await self.compare_now()
            self._tried.set()
            if not self._waiting and not self._topics.rolled_back:
                with suppress(AlderError):
                    await self._log.confirm()
            await asyncio.sleep(RETRY_S)

    async def _try(self, name: str, silent: dict[str, AlderError]) -> None:
        if name in self._topics.changing:
            return
        if collection := self._snapshot().collections.get(name):
            try:
                self._compare(collection, [])
                positions = await self._positions(collection, silent)
                has_changed = self._snapshot().collections.get(name) != collection
                if has_changed or name in self._topics.changing:
                    return
                self._compare(collection, positions)
            except AlderError as error:
                if name in self._topics.held:
                    self._topics.hold(name, error.message)
                return
            self._waiting.discard(collection.topic_id)
        self._topics.release(name)

    def _topic(self, collection: Collection) -> Topic | None:
        topic = self._topics.by_name.get(collection.name)
        return topic if topic and topic.spec.topic_id == topic_of(collection).topic_id else None

    def _compare(self, collection: Collection, positions: list[_Position]) -> None:
        if (topic := self._topic(collection)) is None:
            how = (
                "it has no topic for this collection (if the collection was being dropped, drop "
                "it again)"
            )
            raise self._topics.mark_rolled_back(collection.name, how)
        for partition, offset, generation in positions:
            self._topics.compare(topic.partition(partition), offset, generation)

    async def _positions(
        self, collection: Collection, silent: dict[str, AlderError]
    ) -> list[_Position]:
        """Fetches how far each replica of the collection has read the log.

        A leaf that does not respond is added to the set ``silent`` and is not called again, so it
        causes only one timeout.
        """
        found: list[_Position] = []
        for shard in _replicas(collection):
            try:
                if shard.leaf in silent:
                    raise silent[shard.leaf].with_traceback(None)
                found += _read_up_to(collection, await self._ask(collection, shard))
            except AlderError as error:
                # A damaged shard has no rows to compare with.
                if state_of(error) == State.DAMAGED:
                    continue
                if error.reason is Reason.DEADLINE or isinstance(error, Unreachable):
                    silent[shard.leaf] = error
                raise unavailable(
                    f"can't get the position of shard {shard.shard} from {shard.leaf}: "
                    f"{error.message}"
                ) from error
        if collection.name in self._topics.held:
            # An older copy of the log would assign skipped offsets to new records.
            entries = collection.source(LOG_SOURCE).partitions
            found += [_Position(e.partition, s.end, UNKNOWN) for e in entries for s in e.skipped]
        return found

    async def _ask(self, collection: Collection, shard: Replica) -> leaf_pb2.ShardPositions:
        request = leaf_pb2.PositionsRequest(
            collection=collection.name,
            collection_id=collection.collection_id,
            shards=[shard.shard],
            omit_schema=True,
        )
        return (await self._directory.leaf(shard.leaf).positions(request, ASK_TIMEOUT_S)).shards[0]


def hold_copy(log: EmbeddedLog, snapshot: Snapshot) -> None:
    """Blocks all appends if the log's files are a copy, such as a restored backup.

    :class:`LogGuard` unblocks each topic once it has compared the topic with its shards. A topic
    whose rename was interrupted is blocked too.
    """
    for topic, name in misnamed_topics(log, snapshot).items():
        log.topics.mark_changing(topic.spec.name)
        log.topics.mark_changing(name)
    for collection in snapshot.collections.values() if log.is_copy else ():
        log.topics.hold(collection.log_topic)


def topic_of(collection: Collection) -> TopicSpec:
    """Returns the log topic that a collection should have, according to the catalog."""
    source = collection.source(LOG_SOURCE)
    topic_id, partitions = uuid.UUID(source.topic_id), len(source.partitions)
    return TopicSpec(collection.log_topic, topic_id, partitions, first_name=collection.first_name)


def _replicas(collection: Collection) -> list[Replica]:
    """Returns the replicas whose positions are compared with the log.

    Replicas that are still being built (``JOINING``) are excluded: they may not be open yet, and
    they serve queries only once they match the other replicas.
    """
    return [one for one in collection.fed_replicas() if one.state is not ReplicaState.JOINING]


def _read_up_to(collection: Collection, shard: leaf_pb2.ShardPositions) -> list[_Position]:
    generations = {(one.source, one.partition): one.leader_epoch for one in shard.leader_epochs}
    # A seek can move a shard to an offset beyond the end of the log.
    sought = {
        (entry.partition, skipped.end): skipped.begin
        for entry in collection.source(LOG_SOURCE).partitions
        for skipped in entry.skipped
    }
    return [
        _Position(
            one.partition,
            sought.get((one.partition, one.next_offset), one.next_offset),
            generations.get((LOG_SOURCE, one.partition), UNKNOWN),
        )
        for one in shard.positions.positions
        if one.source == LOG_SOURCE
    ]
