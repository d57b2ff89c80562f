"""Keeps chunks from being deleted while a backup or checkpoint that needs them is being written.

Writers and pruners coordinate through small objects in the backup store:

- A writer first stores a claim, which lists the chunks that the writer needs. It then reads the
  deletion notices, and waits while any notice lists one of those chunks.
- A pruner first stores a deletion notice, which lists the chunks that it plans to delete. It then
  reads the claims, and keeps every claimed chunk.

Both write before they read, so whichever comes second sees the other's object. The store needs no
conditional writes, only listings that include all completed writes. A killed process may leave
claims and notices behind. They expire after a time that is measured by the store's clock.
"""

import asyncio
import secrets
from collections.abc import AsyncIterator, Callable, Iterable
from concurrent.futures import Executor
from contextlib import asynccontextmanager, suppress
from typing import Final

from alder.common_errors import conflict
from alder.errors import AlderError
from alder_common.backup.objects import Objects
from alder_common.backup.transfer import Tell

CLAIMS: Final = "claims"
DELETIONS: Final = "deletions"
VALID_S: Final = {CLAIMS: 7 * 86_400.0, DELETIONS: 600.0}
POLL_S: Final = 0.5


class Notice:
    """An object in the backup store that lists chunks, to coordinate writers and pruners.

    It is either a claim (a writer needs the chunks) or a deletion notice (a pruner plans to delete
    them). Methods block, and raise the same errors as ``Objects``.
    """

    def __init__(
        self, objects: Objects, folder: str, chunks: Iterable[str], name: str = ""
    ) -> None:
        """With a ``name``, the notice replaces any that an earlier attempt has left."""
        self.chunks = frozenset(chunks)
        self._objects = objects
        self._folder = folder
        self._name = name or secrets.token_hex(8)

    def post(self) -> None:
        """Stores the notice, or renews it."""
        self._objects.put(f"{self._folder}/{self._name}", "\n".join(self.chunks).encode())

    def withdraw(self) -> None:
        """Removes the notice. If that fails, the notice expires later."""
        with suppress(AlderError, OSError):
            self._objects.delete(f"{self._folder}/{self._name}")

    def posted_s(self) -> float:
        """Returns the Unix time at which this notice was last stored.

        Raises AlderError(CONFLICT) if the notice has expired and was deleted.
        """
        if listed := self._objects.listing(self._folder).get(self._name):
            return listed.written_s
        raise conflict(
            "the operation took too long, and its lock on the chunks in the backup store expired; "
            "try again"
        )

    def contested(self, folder: str, now_s: Callable[[], float] | None = None) -> frozenset[str]:
        """Returns the chunks of this notice that also appear in another notice in ``folder``.

        Expired notices in ``folder`` still count for this result, and are then deleted.
        ``now_s`` reads the store's clock, and is needed if this notice was not posted.
        """
        named: set[str] = set()
        others = self._objects.listing(folder)
        oldest_s = (now_s or self.posted_s)() - VALID_S[folder] if others else 0.0
        for name, listed in others.items():
            with suppress(FileNotFoundError):
                named.update(self._objects.get(f"{folder}/{name}").decode("latin-1").split())
            if listed.written_s < oldest_s:
                self._objects.delete(f"{folder}/{name}")
        return self.chunks & named


@asynccontextmanager
async def claimed(
    objects: Objects,
    chunks: Iterable[str],
    complete: Callable[[], None],
    tell: Tell,
    threads: Executor | None = None,
    name: str = "",
) -> AsyncIterator[None]:
    """Protects the chunks from deletion during the ``with`` block.

    At the end of the block, ``complete`` is called to store the manifest. ``name`` is as for
    :class:`Notice`.
    """
    claim, run = Notice(objects, CLAIMS, chunks, name), asyncio.get_running_loop().run_in_executor
    await run(threads, claim.post)
    try:
        while await run(threads, claim.contested, DELETIONS):
            tell("waiting for a leaf that removes old checkpoints")
            await asyncio.sleep(POLL_S)
            await run(threads, claim.post)
        yield
        await run(threads, claim.posted_s)
        completing = run(threads, complete)
        try:
            await asyncio.shield(completing)
        finally:
            # The manifest must not be written after the claim is withdrawn.
            await asyncio.wait([completing])
    finally:
        await run(threads, claim.withdraw)
