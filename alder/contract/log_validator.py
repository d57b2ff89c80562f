"""What the controller needs from the component that checks the log against the shards."""

from typing import Protocol

from alder.catalog.model import Collection


class LogValidator(Protocol):
    """Detects a log that was replaced by an older copy, and blocks the affected topics."""

    async def start(self) -> None:
        """Starts to compare the log's offsets with the positions of the shards."""

    async def close(self) -> None:
        """Stops comparing."""

    async def new_generation(self, collection: Collection) -> None:
        """Lets a log that was rolled back accept appends again, by starting a new log generation.

        Each partition resumes after the last record that any shard has. The records between the
        log's old end and that offset remain missing from the log.

        Raises AlderError: UNAVAILABLE if a shard can't be reached, IDENTITY_CHANGED if the log has
        already reused offsets that the shards hold.
        """
