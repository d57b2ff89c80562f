"""Admission control: some queries run, some are queued, and all others are refused.

Each client's queries are served in arrival order, and clients take turns, so a client that sends
many queries mostly delays itself. A query that would wait beyond its deadline is refused too,
because it would take the turn of a query that can still finish in time. A refusal says when to
retry, estimated from recent query durations. A statement is not parsed until it is admitted.

**New calls have priority over queued queries.** One event loop both accepts calls and works on
queries. gRPC needs several loop iterations to accept a call, and accepts calls one at a time. The
more queries run, the longer an iteration takes. If every free execution slot were filled at once,
calls would pile up and expire before they are accepted. So a queued query gets a free slot only
after some iterations without a new call. Under heavy load, fewer queries run and the excess is
refused immediately.

**Long queries don't block short ones.** A query that has been queued for a while gets a brief trial
run outside the regular slots, called the express lane (:mod:`alder.runtime.lanes`), in which a
short query can finish. So while long queries hold all slots, no query is refused because of its
deadline, and a client with no queued query may queue one query even if the queue is full.

:class:`Admission` makes the decisions from the times and loop iterations that it is given;
:class:`Gate` does the waiting.
"""

import asyncio
import itertools
from collections import OrderedDict, deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final, TypeVar

from alder.errors import AlderError, Reason
from alder.runtime.lanes import TRIAL_S, ExpressLane

T = TypeVar("T")
NEWEST_SHARE: Final = 0.1
"""The weight of the newest duration in the moving average."""
RETRY_S_MIN: Final = 0.05
RETRY_S_MAX: Final = 60.0
QUIET_TURNS: Final = 6
"""After this many event loop iterations without a new call, no call is pending. gRPC needs five
iterations from one call to the next.
"""
SLOT_FREE_S_MAX: Final = 0.005
"""The longest time for which new calls can keep a queued query from taking a free slot.

This limit ensures that some queries run under any load.
"""


@dataclass(frozen=True, slots=True)
class AdmissionSettings:
    """The limits for running and queued queries. ``running_max`` is at least 1."""

    running_max: int = 8
    waiting_max: int = 64


class Admission:
    """Decides which queries run and which are queued.

    The caller identifies each query by a unique number, its ticket.
    """

    def __init__(self, settings: AdmissionSettings) -> None:
        self._settings = settings
        self._running: dict[int, float] = {}
        self._waiting: OrderedDict[str, deque[int]] = OrderedDict()
        self._clients: dict[int, str] = {}
        self._mean_s = 0.0
        self._gap_s = 0.0
        self._left_s: float | None = None
        self._quiet_turns = 0
        self._slot_free_since_s = 0.0

    @property
    def awaits_quiet(self) -> bool:
        """True if a query is queued although an execution slot is free.

        The slot is assigned once no new calls arrive. As long as a query waits in this way, the
        caller must call :meth:`turn` after each event loop iteration.
        """
        return bool(self._clients) and len(self._running) < self._settings.running_max

    def ask(self, ticket: int, client: str, left_s: float, now_s: float) -> bool:
        """Admits a query. Returns true if it runs at once, and false if it is queued.

        ``left_s`` is the time until its deadline. Raises AlderError(OVERLOADED) if the queue is
        full, or if the expected wait exceeds the deadline.
        """
        self._quiet_turns = 0
        if not self._clients and len(self._running) < self._settings.running_max:
            self._running[ticket] = now_s
            return True
        held_up = self._is_held_up(now_s)
        newcomer = held_up and client not in self._waiting
        if len(self._clients) >= self._settings.waiting_max * (2 if newcomer else 1):
            raise self._refusal("query queue full", now_s)
        if not held_up and self._count_ahead(client) * self._turn_s(now_s) > left_s:
            raise self._refusal("query queue too long for the deadline", now_s)
        if not self._clients:
            self._gap_s, self._left_s = 0.0, None
        self._clients[ticket] = client
        self._waiting.setdefault(client, deque()).append(ticket)
        return False

    def turn(self, now_s: float) -> int | None:
        """Counts one iteration of the event loop; call this after each iteration.

        Returns the ticket of a queued query that may run now, or None.
        """
        self._quiet_turns += 1
        overdue = now_s - self._slot_free_since_s >= SLOT_FREE_S_MAX
        if not self.awaits_quiet or (self._quiet_turns < QUIET_TURNS and not overdue):
            return None
        self._quiet_turns = 0
        self._slot_free_since_s = now_s
        return self._next(now_s)

    def leave(self, ticket: int, now_s: float) -> None:
        """Removes a query that has ended or stopped waiting."""
        begun_s = self._running.pop(ticket, None)
        if begun_s is not None:
            self._slot_free_since_s = now_s
            self._mean_s = _mean(self._mean_s, now_s - begun_s)
            if self._clients:
                if self._left_s is not None:
                    self._gap_s = _mean(self._gap_s, now_s - self._left_s)
                self._left_s = now_s
        client = self._clients.pop(ticket, None)
        if client is not None:
            self._waiting[client].remove(ticket)
            if not self._waiting[client]:
                del self._waiting[client]

    def retry_s(self, now_s: float) -> float:
        """The estimated time until another query is admitted."""
        return min(max((len(self._clients) + 1) * self._turn_s(now_s), RETRY_S_MIN), RETRY_S_MAX)

    def _is_held_up(self, now_s: float) -> bool:
        """True if all execution slots are held by long-running queries."""
        full = len(self._running) >= self._settings.running_max
        return full and now_s - max(self._running.values()) >= TRIAL_S

    def _turn_s(self, now_s: float) -> float:
        """Estimates the time until the next queued query can start.

        The estimate is the recent interval between query completions while others were queued. If
        that interval is unknown, the estimate is the average query duration divided by the number
        of execution slots. The elapsed time of the running queries gives a lower bound.
        """
        so_far_s = sum(now_s - begun_s for begun_s in self._running.values())
        so_far_s /= max(len(self._running), 1) * self._settings.running_max
        return max(self._gap_s or self._mean_s / self._settings.running_max, so_far_s)

    def _count_ahead(self, client: str) -> int:
        """Counts the queued queries that would run before a new query of this client."""
        own = len(self._waiting.get(client, ()))
        return sum(
            min(len(tickets), own + (name != client)) for name, tickets in self._waiting.items()
        )

    def _next(self, now_s: float) -> int:
        client, tickets = next(iter(self._waiting.items()))
        ticket = tickets.popleft()
        del self._waiting[client]
        if tickets:
            self._waiting[client] = tickets
        del self._clients[ticket]
        self._running[ticket] = now_s
        return ticket

    def _refusal(self, why: str, now_s: float) -> AlderError:
        retry_s = self.retry_s(now_s)
        return AlderError(
            Reason.OVERLOADED,
            f"{why} ({len(self._running)} running, {len(self._clients)} queued); retry in "
            f"{retry_s:.2f} s",
            retry_s,
        )


def _mean(mean_s: float, newest_s: float) -> float:
    """Updates the moving average with a new value. The first value becomes the average."""
    return mean_s + (newest_s - mean_s) * (NEWEST_SHARE if mean_s else 1.0)


class Gate:
    """Makes queries wait until :class:`Admission` lets them run. Use it on one event loop only."""

    def __init__(self, settings: AdmissionSettings, clock_s: Callable[[], float]) -> None:
        self._admission = Admission(settings)
        self._clock_s = clock_s
        self._tickets = itertools.count()
        self._waiting: dict[int, asyncio.Future[None]] = {}
        self._counts_turns = False
        self._express = ExpressLane()

    def place(self, client: str, left_s: float) -> "Place":
        """Reserves an execution slot or a queue position for a query.

        Raises AlderError(OVERLOADED).
        """
        ticket = next(self._tickets)
        if not self._admission.ask(ticket, client, left_s, self._clock_s()):
            self._waiting[ticket] = asyncio.get_running_loop().create_future()
            self._count_turns()
        return Place(self, ticket)

    async def turn_of(self, ticket: int) -> None:
        """Waits until a query may run."""
        turn = self._waiting.get(ticket)
        if turn is not None:
            await turn

    async def run(self, ticket: int, query: Callable[[], Awaitable[T]]) -> T:
        """Runs a query once it gets an execution slot.

        While it is queued, the query may also get a brief trial run, in which a short query can
        finish.
        """
        turn = self._waiting.get(ticket)
        return await (query() if turn is None else self._express.run(turn, query))

    def leave(self, ticket: int) -> None:
        """Frees a query's execution slot or queue position."""
        self._waiting.pop(ticket, None)
        self._admission.leave(ticket, self._clock_s())
        self._count_turns()

    def _count_turns(self) -> None:
        if self._admission.awaits_quiet and not self._counts_turns:
            self._counts_turns = True
            asyncio.get_running_loop().call_soon(self._turn)

    def _turn(self) -> None:
        self._counts_turns = False
        ticket = self._admission.turn(self._clock_s())
        # A query that was cancelled meanwhile calls leave() itself as soon as its task runs.
        if ticket is not None and not self._waiting[ticket].done():
            self._waiting[ticket].set_result(None)
        self._count_turns()


class Place:
    """A query's execution slot or queue position, released when the ``with`` block ends."""

    def __init__(self, gate: Gate, ticket: int) -> None:
        self._gate = gate
        self._ticket = ticket

    def __enter__(self) -> "Place":
        return self

    def __exit__(self, *_: object) -> None:
        self._gate.leave(self._ticket)

    async def turn(self) -> None:
        """Waits until the query may run."""
        await self._gate.turn_of(self._ticket)

    async def run(self, query: Callable[[], Awaitable[T]]) -> T:
        """Runs the query once it gets an execution slot, and returns its result.

        While it is queued, the query may get a brief trial run. If it does not finish in that time,
        it is cancelled and later started again.
        """
        return await self._gate.run(self._ticket, query)
