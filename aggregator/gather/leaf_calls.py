"""Helpers for concurrent calls to leaves.

Each error is labelled with the leaf's name and reported to the leaf's circuit breaker.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

from aggregator.gather.coverage import LeafError, leaf_of
from aggregator.protection.circuits import Circuits
from alder.catalog.model import Collection
from alder.errors import AlderError, Reason, Silent, Unreachable

HANGS_S: Final = 0.5
"""A healthy leaf responds to a trivial request well within this time."""
_PROBE_AFTER_S: Final = 0.1
_OF_THE_LEAF: Final = frozenset(
    {Reason.UNAVAILABLE, Reason.INTERNAL, Reason.CORRUPT, Reason.DEADLINE, Reason.NOT_OWNER}
)
"""Error reasons that are the leaf's fault, not the statement's."""


async def gather[T](calls: Sequence[Awaitable[T]]) -> list[T]:
    """Runs the calls concurrently. The first failure cancels the others and is raised."""
    if len(calls) == 1:
        return [await calls[0]]
    tasks = [asyncio.ensure_future(call) for call in calls]
    try:
        return list(await asyncio.gather(*tasks))
    except BaseException:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        raise


class LeafCall:
    """A context manager around one call to a leaf.

    It adds the leaf's name to errors, and updates the leaf's circuit breaker. If ``runs`` is true,
    the call may legitimately take long, so a timeout does not count as a failure of the leaf.
    ``died`` is called with the name of the leaf if the connection to it breaks.

    ``probe`` makes a trivial call, which tells a slow query from a leaf that hangs. It is sent if
    the response is late, and ``runs`` only holds once the leaf has responded to it.
    """

    def __init__(
        self,
        circuits: Circuits,
        collection: Collection,
        leaf: str,
        shards: list[int],
        runs: bool = False,
        died: Callable[[str], None] | None = None,
        probe: Callable[[], Awaitable[object]] | None = None,
    ) -> None:
        self._circuits = circuits
        self._collection = collection
        self._leaf = leaf_of(leaf)
        self._shards = shards
        self._runs = runs
        self._died = died
        self._probe = probe
        self._probing: asyncio.TimerHandle | asyncio.Task[None] | None = None
        self._begun_s = time.monotonic()

    async def __aenter__(self) -> None:
        try:
            self._circuits.check(self._leaf, self._begun_s)
        except Unreachable as error:
            raise LeafError(error, self._collection, self._leaf, self._shards, False) from error
        if self._probe is not None:
            loop = asyncio.get_running_loop()
            self._probing = loop.call_later(_PROBE_AFTER_S, self._start_probe, self._probe)

    def _start_probe(self, probe: Callable[[], Awaitable[object]]) -> None:
        async def ask() -> None:
            with suppress(AlderError):
                await probe()
                self._runs = True

        self._runs = False
        self._probing = asyncio.create_task(ask())

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if self._probing is not None:
            self._probing.cancel()
        broken = isinstance(error, Unreachable)
        late = isinstance(error, AlderError) and error.reason is Reason.DEADLINE
        if broken or (late and not self._runs):
            self._circuits.failed(self._leaf, time.monotonic())
            if broken and not isinstance(error, Silent) and self._died is not None:
                self._died(self._leaf)
        elif error is None or (isinstance(error, AlderError) and not late):
            self._circuits.answered(self._leaf)
        if isinstance(error, AlderError) and error.reason in _OF_THE_LEAF:
            raise LeafError(
                self._too_late() if late else error,
                self._collection,
                self._leaf,
                self._shards,
                answered=not (late or broken),
            ) from error

    def _too_late(self) -> AlderError:
        waited_s = time.monotonic() - self._begun_s
        advice = (
            "use a longer timeout, unless `alder status` shows that the leaf does not respond"
            if self._runs or waited_s < HANGS_S
            else "the leaf is unresponsive or overloaded: see `alder status` and the leaf's output"
        )
        return AlderError(
            Reason.DEADLINE,
            f"the deadline passed after {waited_s:.1f} s without a response; {advice}",
        )
