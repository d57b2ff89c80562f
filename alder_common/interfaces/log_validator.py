"""The interface through which the controller checks the log against the shards."""

from contextlib import AbstractAsyncContextManager
from typing import Protocol

from alder.catalog.model import Collection


class TopicReplacements(Protocol):
    """Replaces the topic of a collection together with a commit of the catalog."""

    async def stage(self, name: str, partitions: int, keep_s: float) -> str:
        """Creates the new topic, and returns its id. It stays for at least ``keep_s`` seconds."""

    def committing(self, name: str, topic_id: str) -> AbstractAsyncContextManager[tuple[int, ...]]:
        """Surrounds the commit. Yields the end offsets of the new topic."""


class LogValidator(Protocol):
    """Detects a log that was replaced by an older copy, and blocks the affected topics."""

    @property
    def replacements(self) -> TopicReplacements:
        """Makes the log follow the catalog when a collection is replaced."""

    async def start(self) -> None:
        """Starts to compare the log's offsets with the positions of the shards."""

    async def close(self) -> None:
        """Stops comparing the log with the shards."""

    def growing(self, collection: Collection, partitions: int) -> AbstractAsyncContextManager[int]:
        """Gives a topic at least so many partitions, and yields their number; 0 if it is missing.

        Appends go to the new partitions only after the block, which must add them to the catalog.
        """

    async def new_generation(self, collection: Collection) -> None:
        """Starts a new log generation after a rollback, so that the log accepts appends again.

        Each partition resumes after the last record that any shard has. The records between the
        log's old end and that offset remain missing from the log.

        Raises AlderError: UNAVAILABLE if a shard can't be reached, IDENTITY_CHANGED if the log has
        already reused offsets that the shards hold.
        """
