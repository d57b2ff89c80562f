"""Keeps the log's topics by name, and tracks which of them reject appends.

Use it on one event loop.

After a rollback to an older copy, the log would reuse offsets that the shards have already passed.
New records at those offsets would never be read. A topic therefore rejects appends once a reader is
known to be ahead of the topic's end. This state is not stored: :mod:`alder_log.guard` detects it
again after each start.
"""

import asyncio
import logging
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

from alder.common_errors import unavailable
from alder.errors import AlderError, Reason
from alder.states.health import State
from alder_common.rpc.caller import GUARDED_CALL, IDENTITY
from alder_common.tasks.signal import Signal
from alder_log.disk import closed
from alder_log.place import StoredTopic
from alder_log.topics import Partition, Topic

logger = logging.getLogger(__name__)
DROPPED: Final = "#dropped"
"""Follows the name of a topic that is being dropped; see :mod:`alder_log.topic_names`."""
_PAUSE_S_MAX: Final = 10.0


class Topics:
    """All topics of a log."""

    def __init__(self) -> None:
        self.is_open = False
        self.by_name: dict[str, Topic] = {}
        self.rolled_back: dict[str, AlderError] = {}
        self.held: dict[str, AlderError] = {}
        """Topics that reject appends until it is known whether they were rolled back."""
        self.changing: set[str] = set()
        """Names that reject appends during a rename or drop; see :mod:`alder_log.topic_names`."""
        self.paused: set[str] = set()
        """Names whose new appends wait in :meth:`wait_until_resumed`."""
        self.running_appends: dict[object, str] = {}
        """The name that each append call has looked up, until the call ends."""
        self._resumed = Signal()
        self.id_in_catalog: Callable[[str], str] = lambda _: ""
        """The id of the topic that a name means while it is changing."""
        self._by_id: dict[str, Topic] = {}

    def load(self, stored: Iterable[StoredTopic]) -> None:
        """Loads the topics of a store that was just opened or reopened.

        Readers that are waiting for records keep waiting if their topic still exists.
        """
        before = {topic.spec: topic for topic in self.by_name.values()}
        self.by_name = {}
        for spec, bounds, histories, expired, archived in stored:
            topic = self.by_name[spec.name] = before.pop(spec) if spec in before else Topic(spec)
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

    def of_id(self, topic_id: str) -> Topic | None:
        """The topic with this id, under any name."""
        topic = self._by_id.get(topic_id)
        if topic is None or self.by_name.get(topic.spec.name) is not topic:
            self._by_id = {str(entry.spec.topic_id): entry for entry in self.by_name.values()}
        return self._by_id.get(topic_id)

    def get(self, name: str, topic_id: str = "") -> Topic:
        """Looks up a topic by its id if there is one with that id, and otherwise by its name.

        Raises AlderError: UNKNOWN_COLLECTION if there is no such topic, IDENTITY_CHANGED if the
        topic was lost in a rollback of the log, UNAVAILABLE if the log is closed.
        """
        self.check_open()
        topic = self.of_id(self.id_in_catalog(name)) if name in self.changing else None
        topic = topic or self.by_name.get(name)
        is_other = topic_id and (topic is None or topic is not self._by_id.get(topic_id))
        if is_other and not _is_authorized_by_name():
            topic = self.of_id(topic_id) or topic
        if topic is None:
            self.check_not_changing(name)
            self.check_not_rolled_back(name)
            raise AlderError(
                Reason.UNKNOWN_COLLECTION, f"the log has no topic {name!r}; create the collection"
            )
        return topic

    def refusal(self, name: str) -> AlderError | None:
        """Returns the error for appends to this topic, or None if the topic accepts appends."""
        return self.rolled_back.get(name) or self.held.get(name) or self._change_of(name)

    def hold(self, name: str, why: str = "waiting for its leaves to respond") -> None:
        """Refuses appends to a topic until :meth:`release`."""
        self.held[name] = AlderError(
            Reason.UNAVAILABLE,
            f"appends to {name} are refused until the log has been compared with all shards, "
            f"because the log may be an older copy; {why}",
            state=State.UNCONFIRMED,
        )

    async def wait_until_resumed(self, name: str) -> None:
        """Waits, for a limited time, while a name is paused."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_PAUSE_S_MAX):
                while name in self.paused:
                    await self._resumed.wait()

    def resume(self) -> None:
        """Ends all pauses."""
        self.paused.clear()
        self._resumed.notify()

    def mark_changing(self, name: str) -> None:
        """Refuses appends under a name until the topics have the names that the catalog has."""
        self.changing.add(name)

    def check_not_changing(self, name: str) -> None:
        """Raises AlderError(UNAVAILABLE) after :meth:`mark_changing`."""
        if refusal := self._change_of(name):
            raise refusal

    def _change_of(self, name: str) -> AlderError | None:
        if name in self.changing or DROPPED in name:
            return unavailable(f"{name.partition('#')[0]} is being renamed or replaced; try again")
        return None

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


def _is_authorized_by_name() -> bool:
    """True in a user's own call to the log, which must not reach a topic of another name."""
    call = GUARDED_CALL.get()
    return call is not None and not IDENTITY.get().node and call.path.startswith("/alder.v1.Log/")
