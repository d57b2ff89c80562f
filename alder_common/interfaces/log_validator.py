"""The interface through which the controller checks the log against the shards."""

from collections.abc import Iterable, Set
from contextlib import AbstractAsyncContextManager
from typing import Protocol

from alder.catalog.model import Collection
from alder_common.interfaces.catalog_editor import CatalogEditor


class TopicFollower(Protocol):
    """Makes topics follow the catalog's renames and drops; see :mod:`alder_log.topic_names`."""

    has_leftovers: bool
    """True if :meth:`follow_catalog` may have topics to delete."""

    @property
    def is_behind(self) -> bool:
        """True while names refuse appends until :meth:`follow_catalog` has succeeded."""

    @property
    def has_unfinished_commit(self) -> bool:
        """True while the log may have a commit whose edits the catalog lacks."""

    def first_name(self, name: str) -> str:
        """The name under which a topic was created, if that differs."""

    def end_offsets(self, collection: Collection) -> tuple[int, ...]:
        """The end of each partition of a collection's topic."""

    def check_renamable(self, collection: Collection) -> None:
        """Raises AlderError while the collection's topic may be an older copy."""

    def pausing(self, names: Set[str]) -> AbstractAsyncContextManager[None]:
        """Lets running appends to these names end, and makes new ones wait during the block."""

    def refuse_appends(self, names: Iterable[str]) -> None:
        """Refuses appends under these names until :meth:`follow_catalog`."""

    async def prepare_drop(self, collection: Collection) -> None:
        """Refuses appends to a collection, and saves its last records to object storage."""

    async def mark_dropped(self, collection: Collection) -> None:
        """Notes durably that the topic may be deleted once the catalog no longer has it."""

    async def follow_catalog(self) -> None:
        """Renames and deletes topics to match the catalog. Raises AlderError."""


class LogValidator(Protocol):
    """Detects a log that was replaced by an older copy, and blocks the affected topics."""

    @property
    def topic_names(self) -> TopicFollower:
        """Makes the log follow the catalog when collections are renamed or dropped."""

    def set_editor(self, editor: CatalogEditor) -> None:
        """Lets the log's commits change the catalog."""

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
