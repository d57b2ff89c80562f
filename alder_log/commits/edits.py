"""Applies the changes of the catalog that a commit has decided, however often that is interrupted.

The commit's last write stores an intent. It is removed once the catalog has the changes. Until
then, the commit's topics refuse appends, and no other commit with edits is accepted.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field

from alder.common_errors import unavailable
from alder.errors import AlderError
from alder.v1.storage_pb2 import EditIntent
from alder_common.interfaces.catalog_editor import CatalogEditor
from alder_log.commits.keys import INTENT
from alder_log.commits.writer import Exclusively
from alder_log.disk import LogDisk
from alder_log.registry import Topics
from alder_log.topics import Topic


def intent_entry(edits: bytes, topics: Iterable[Topic]) -> dict[bytes, bytes | None]:
    """The entry that a commit with edits stores."""
    intent = EditIntent(edits=edits, topics=[topic.spec.key for topic in topics])
    return {INTENT: intent.SerializeToString()}


@dataclass(eq=False, repr=False)
class UnappliedEdits:
    """The stored intent that no running commit is applying, if any. Use it on the log's loop."""

    topics: Topics
    disk: LogDisk
    exclusively: Exclusively
    _intent: EditIntent | None = None
    _publish: Callable[[], None] | None = None
    _lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    is_applying: bool = False
    """True while a running commit is responsible for the stored intent."""
    is_in_doubt: bool = False
    """The write of an intent has failed, and the store has not been opened again."""

    @property
    def exist(self) -> bool:
        """True if :meth:`redo` has something to do."""
        return self._intent is not None

    def adopt(self, entry: bytes | None, publish: Callable[[], None] | None = None) -> None:
        """Takes over a stored intent. ``publish`` makes the records of its commit readable."""
        if entry and self._intent is None:
            self._intent, self._publish = EditIntent.FromString(entry), publish
            for topic in self.topics.by_name.values():
                topic.awaits_edits = topic.spec.key in self._intent.topics

    async def redo(self, editor: CatalogEditor) -> int:
        """Finishes the commit. Returns the catalog's revision, or 0. Raises AlderError."""
        async with self._lock:
            if self._intent is None:
                return 0
            revision: int | None = await editor.redo(self._intent.edits)
            if self._publish:
                self._publish()
                self._publish = None
            await self.remove_intent()
            self._intent = None
            for topic in self.topics.by_name.values():
                topic.awaits_edits = False
            return revision or 0

    async def remove_intent(self) -> None:
        """Notes durably that the catalog has the changes. Raises AlderError."""

        def remove() -> Awaitable[None]:
            return self.disk.write(lambda store: store.write((), {}, {}, {INTENT: None}))

        await self.exclusively(remove)


def awaiting_edits() -> AlderError:
    """The error for a call that must wait until the catalog has an earlier commit's changes."""
    return unavailable(
        "an earlier commit has yet to change the catalog; try again, and see the controller's "
        "messages if this lasts"
    )
