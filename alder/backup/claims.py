"""Keeps chunks from being deleted while a backup or checkpoint that needs them is being written.

A writer first stores a claim that names its chunks, then looks for notices of deletion, and waits
while one names any of them. A pruner first stores such a notice, then looks for claims, and spares
their chunks. Whichever comes second sees the other. The store needs no conditional writes for that,
only listings that show what was written. What a killed process left expires by the store's clock.
"""

import asyncio
import secrets
from collections.abc import AsyncIterator, Callable, Iterable
from concurrent.futures import Executor
from contextlib import asynccontextmanager, suppress
from typing import Final

from alder.backup.objects import Objects
from alder.backup.transfer import Tell
from alder.errors import AlderError, Reason

CLAIMS: Final = "claims"
DELETIONS: Final = "deletions"
VALID_S: Final = {CLAIMS: 7 * 86_400.0, DELETIONS: 600.0}
POLL_S: Final = 0.5


class Notice:
    """A list of chunks in one of these folders. Methods block, and raise as the objects do."""

    def __init__(self, objects: Objects, folder: str, chunks: Iterable[str]) -> None:
        self.chunks = frozenset(chunks)
        self._objects = objects
        self._folder = folder
        self._name = secrets.token_hex(8)

    def post(self) -> None:
        """Stores it, or renews it."""
        self._objects.put(f"{self._folder}/{self._name}", "\n".join(self.chunks).encode())

    def withdraw(self) -> None:
        """Removes it. If that fails, it expires."""
        with suppress(AlderError, OSError):
            self._objects.delete(f"{self._folder}/{self._name}")

    def posted_s(self) -> float:
        """When it was posted. Raises AlderError(CONFLICT) if it is gone."""
        if listed := self._objects.listing(self._folder).get(self._name):
            return listed.written_s
        raise AlderError(
            Reason.CONFLICT, "the work in the store took so long that it has expired; try again"
        )

    def contested(self, folder: str) -> frozenset[str]:
        """Its chunks that notices in the other folder name; expired ones count a last time."""
        named: set[str] = set()
        others = self._objects.listing(folder)
        oldest_s = self.posted_s() - VALID_S[folder] if others else 0.0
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
) -> AsyncIterator[None]:
    """Within this, none of the chunks is deleted. ``complete`` stores the manifest at its end."""
    claim, run = Notice(objects, CLAIMS, chunks), asyncio.get_running_loop().run_in_executor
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
            # The manifest must not appear after the claim has gone.
            await asyncio.wait([completing])
    finally:
        await run(threads, claim.withdraw)
