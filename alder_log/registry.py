"""The topics of a log by name, and which of them must not be written. For one event loop.

A log that was put back to an older copy would give out offsets that shards already have, and these
records would never be seen. So a topic takes nothing once a reader is known to be ahead of it.
That is not stored: the shards tell it again after each start (:mod:`alder_log.guard`).
"""

import logging
from collections.abc import Iterable

from alder.contract.health import State
from alder.errors import AlderError, Reason
from alder_log.disk import closed
from alder_log.place import StoredTopic
from alder_log.topics import Partition, Topic

logger = logging.getLogger(__name__)


class Topics:
    """All topics of a log."""

    def __init__(self) -> None:
        self.is_open = False
        self.by_name: dict[str, Topic] = {}
        self.gone_back: dict[str, AlderError] = {}
        self.held: dict[str, AlderError] = {}
        """Topics that may have gone back, which is not known yet."""

    def load(self, stored: Iterable[StoredTopic]) -> None:
        """Takes what a store has that was just opened. Readers that wait go on waiting."""
        before = {topic.spec: topic for topic in self.by_name.values()}
        self.by_name = {}
        for spec, bounds, histories in stored:
            topic = self.by_name[spec.name] = before.pop(spec) if spec in before else Topic(spec)
            for partition in topic.partitions:
                partition.history = histories[partition.number]
                partition.sent_end = 0
                partition.move(bounds[partition.number])
        for topic in before.values():
            topic.deleted = True
            topic.ring()

    def close(self) -> None:
        """Refuses further calls, and wakes the readers that wait."""
        self.is_open = False
        for topic in self.by_name.values():
            topic.ring()

    def check_open(self) -> None:
        """Raises AlderError(UNAVAILABLE) unless the log is open."""
        if not self.is_open:
            raise closed()

    def get(self, name: str) -> Topic:
        """Raises AlderError: UNKNOWN_COLLECTION, IDENTITY_CHANGED if it is lost, UNAVAILABLE."""
        self.check_open()
        topic = self.by_name.get(name)
        if topic is None:
            self.check_not_gone_back(name)
            raise AlderError(
                Reason.UNKNOWN_COLLECTION, f"the log has no topic {name!r}; create the collection"
            )
        return topic

    def refusal(self, name: str) -> AlderError | None:
        """Why a topic takes no records."""
        return self.gone_back.get(name) or self.held.get(name)

    def hold(self, name: str, why: str = "its leaves are being asked") -> None:
        """Refuses appends to a topic until :meth:`release`."""
        self.held[name] = AlderError(
            Reason.UNAVAILABLE,
            f"the log may be an older copy, so {name} takes records only after it has been "
            f"compared with all shards; {why}",
            state=State.UNCONFIRMED,
        )

    def release(self, name: str) -> None:
        """Lets a topic take records."""
        self.gone_back.pop(name, None)
        self.held.pop(name, None)

    def check_not_gone_back(self, name: str) -> None:
        """Raises AlderError(IDENTITY_CHANGED) if the topic is known to have gone back."""
        if name in self.gone_back:
            raise self.gone_back[name].with_traceback(None)

    def compare(self, partition: Partition, position: int, generation: int) -> None:
        """Raises AlderError(IDENTITY_CHANGED) if a reader has what the partition has not.

        ``generation`` is that of the reader's record before ``position``. Raises
        AlderError(UNAVAILABLE) if it can't be told yet.
        """
        name, number, end = partition.topic.spec.name, partition.number, partition.bounds.end
        if end < position <= partition.sent_end:
            # Kafka may give records to readers before it has told the writer that it has them.
            raise AlderError(Reason.UNAVAILABLE, f"a write to {name} has not ended; try again")
        if position > end:
            how = f"partition {number} ends at offset {end}, and was read up to {position}"
            raise self.went_back(name, how, not 0 < generation < partition.history.last_generation)
        if partition.history.contradicts(position, generation):
            how = f"partition {number} has other records before offset {position} than were read"
            raise self.went_back(name, how, can_go_on=False)

    def went_back(self, name: str, how: str, can_go_on: bool = True) -> AlderError:
        """Refuses appends to a topic from now on, with the error that is returned."""
        keep = f"keep the rows of the shards with `alder log new-generation {name}`, "
        error = AlderError(
            Reason.IDENTITY_CHANGED,
            f"the log of {name} went back, and takes no records: {how}. Put the right log back, "
            f"{keep if can_go_on else ''}or keep only what the log has with "
            f"`alder log accept-loss {name}`",
            state=State.WENT_BACK,
        )
        if name not in self.gone_back:
            logger.error("%s", error)
        self.gone_back[name] = error
        return error
