"""Keeps the log's topics by name, and tracks which of them reject appends.

Use it on one event loop.

After a rollback to an older copy, the log would reuse offsets that the shards have already passed.
New records at those offsets would never be read. A topic therefore rejects appends once a reader is
known to be ahead of the topic's end. This state is not stored: :mod:`alder_log.guard` detects it
again after each start.
"""

import logging
from collections.abc import Iterable

from alder.common_errors import unavailable
from alder.errors import AlderError, Reason
from alder.states.health import State
from alder_log.disk import closed
from alder_log.place import StoredTopic
from alder_log.topics import STAGED, Partition, Topic, new_statement_number

logger = logging.getLogger(__name__)


class Topics:
    """All topics of a log."""

    def __init__(self) -> None:
        self.is_open = False
        self.by_name: dict[str, Topic] = {}
        self.rolled_back: dict[str, AlderError] = {}
        self.held: dict[str, AlderError] = {}
        """Topics that reject appends until it is known whether they were rolled back."""
        self.replaced: dict[str, AlderError] = {}
        """Topics that reject appends because a staged topic is taking their name."""

    def load(self, stored: Iterable[StoredTopic]) -> None:
        """Loads the topics of a store that was just opened or reopened.

        Readers that are waiting for records keep waiting if their topic still exists.
        """
        before = {topic.spec: topic for topic in self.by_name.values()}
        self.by_name = {}
        for spec, bounds, histories, expired, archived in stored:
            topic = self.by_name[spec.name] = before.pop(spec) if spec in before else Topic(spec)
            # A statement whose write failed may be in the store.
            topic.statement_number = new_statement_number()
            for partition in topic.partitions:
                partition.history = histories[partition.number]
                partition.expired = expired[partition.number] if expired else 0
                partition.sent_end = 0
                if archived:
                    partition.local_begin, partition.objects = archived[partition.number]
                partition.move(bounds[partition.number])
        for topic in before.values():
            topic.deleted = True
            topic.wake_readers()

    def close(self) -> None:
        """Marks the log as closed, so that further calls fail, and wakes all waiting readers."""
        self.is_open = False
        for topic in self.by_name.values():
            topic.wake_readers()

    def check_open(self) -> None:
        """Raises AlderError(UNAVAILABLE) unless the log is open."""
        if not self.is_open:
            raise closed()

    def staged(self, name: str, topic_id: str) -> Topic | None:
        """The topic with this id that is to replace the topic ``name``, if there is one."""
        topic = self.by_name.get(name + STAGED)
        return topic if topic and str(topic.spec.topic_id) == topic_id else None

    def get(self, name: str, topic_id: str = "") -> Topic:
        """Looks up a topic, or the staged topic for that name if it has the id ``topic_id``.

        Raises AlderError: UNKNOWN_COLLECTION if there is no such topic, IDENTITY_CHANGED if the
        topic was lost in a rollback of the log, UNAVAILABLE if the log is closed.
        """
        self.check_open()
        topic = self.staged(name, topic_id) or self.by_name.get(name)
        if topic is None:
            if name in self.replaced:
                raise self.replaced[name].with_traceback(None)
            self.check_not_rolled_back(name)
            raise AlderError(
                Reason.UNKNOWN_COLLECTION, f"the log has no topic {name!r}; create the collection"
            )
        return topic

    def refusal(self, name: str) -> AlderError | None:
        """Returns the error for appends to this topic, or None if the topic accepts appends."""
        return self.rolled_back.get(name) or self.held.get(name) or self.replaced.get(name)

    def hold(self, name: str, why: str = "waiting for its leaves to respond") -> None:
        """Refuses appends to a topic until :meth:`release`."""
        self.held[name] = AlderError(
            Reason.UNAVAILABLE,
            f"appends to {name} are refused until the log has been compared with all shards, "
            f"because the log may be an older copy; {why}",
            state=State.UNCONFIRMED,
        )

    def mark_replaced(self, name: str) -> None:
        """Refuses appends to a topic until its staged topic has taken its name."""
        self.replaced[name] = unavailable(f"{name} is being replaced; try again")

    def release(self, name: str) -> None:
        """Lets a topic accept appends again."""
        self.rolled_back.pop(name, None)
        self.held.pop(name, None)

    def check_not_rolled_back(self, name: str) -> None:
        """Raises AlderError(IDENTITY_CHANGED) if the topic is known to have been rolled back."""
        if name in self.rolled_back:
            raise self.rolled_back[name].with_traceback(None)

    def compare(self, partition: Partition, position: int, generation: int) -> None:
        """Checks that a partition still contains the records that a reader has received.

        ``position`` is the reader's next offset. ``generation`` is the log generation of the last
        record that the reader received. If the partition lacks that record, marks the topic as
        rolled back and raises AlderError(IDENTITY_CHANGED). Raises AlderError(UNAVAILABLE) if the
        record belongs to a write that is still in progress.
        """
        name, number, end = partition.topic.spec.name, partition.number, partition.bounds.end
        if end < position <= partition.sent_end:
            # Kafka may deliver records to readers before it acknowledges them to the writer.
            raise unavailable(f"a write to {name} is still in progress; try again")
        if position > end:
            how = f"partition {number} ends at offset {end}, and was read up to {position}"
            raise self.mark_rolled_back(
                name, how, not 0 < generation < partition.history.last_generation
            )
        if partition.history.contradicts(position, generation):
            how = (
                f"partition {number} has other records before offset {position} than those that "
                "were read earlier"
            )
            raise self.mark_rolled_back(name, how, can_resume=False)

    def mark_rolled_back(self, name: str, how: str, can_resume: bool = True) -> AlderError:
        """Marks a topic as rolled back. Returns the error to raise for later appends."""
        keep = f"keep the rows of the shards with `alder log new-generation {name}`, "
        error = AlderError(
            Reason.IDENTITY_CHANGED,
            f"the log of {name} was rolled back, and takes no records: {how}. Put the right log "
            f"back, {(keep if can_resume else '')}or keep only what the log has with `alder log "
            f"accept-loss {name}`",
            state=State.WENT_BACK,
        )
        if name not in self.rolled_back:
            logger.error("%s", error)
        self.rolled_back[name] = error
        return error
