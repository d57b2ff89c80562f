"""Admission control: some queries run, some are queued, and all others are refused.

Each client's queries are served in arrival order, and clients take turns, so a client that sends
many queries mostly delays itself. A refusal says when to retry, estimated from recent query
durations. A statement is not parsed until it is admitted.

**Work on a query that misses its deadline is wasted.** So a query may wait only for as long as
leaves it time to run. It is refused at once if the queue is expected to take longer, and at its
turn if the queue did take longer. Running queries share the cores and slow each other down, so
fewer run at the same time while they miss their deadlines.

**Calls must not expire before they are accepted.** One event loop both accepts calls and works on
queries. gRPC needs several loop iterations to accept a call, and accepts calls one at a time. The
more queries run, the longer an iteration takes, so calls pile up inside gRPC. That is harmless
while they have time left: gRPC drops the excess, which is much cheaper than a refusal. Once calls
arrive close to their deadline, they get priority: a query takes a free slot only after some
iterations without a new call. Fewer queries run then, and the pile shrinks.

**Long queries don't block short ones.** A query that has been queued for a while gets a brief trial
run outside the regular slots, called the express lane (:mod:`alder_common.tasks.lanes`), in which a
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
from typing import Final

from alder.errors import AlderError, Reason
from alder_common.tasks.lanes import TRIAL_S, ExpressLane

NEWEST_SHARE: Final = 0.1
"""The weight of the newest duration in the moving average."""
RETRY_S_MIN: Final = 0.05
RETRY_S_MAX: Final = 60.0
QUIET_TURNS: Final = 6
"""After this many event loop iterations without a new call, no call is pending. gRPC needs five
iterations from one call to the next.
"""
URGENT_S: Final = 0.3
"""If a call arrives with less time left, new calls get priority over queued queries."""
CALLS_AHEAD_MAX: Final = 12
"""How many new calls can keep a queued query from taking a free slot.

This limit ensures that some queries run under any load.
"""
SLOTS_MIN: Final = 2
"""This many queries start at once under any load."""
SLOTS_REGAINED: Final = 0.05
"""A missed deadline closes one execution slot. A query in time reopens this part of one."""
RUN_MARGIN: Final = 2.0
"""A queued query keeps this multiple of the average query duration for its run."""
WAIT_SHARES: Final = (0.25, 0.75)
"""The least and the most of its time that a query may wait. The least applies if the average query
is too long for the deadline: this query may be a short one.
"""
LATE_SHARE: Final = 0.9
"""A query that has used this share of its time counts as late. Calls to leaves time out early."""
_TOO_LATE: Final = "query queue too long for the deadline"


@dataclass(frozen=True, slots=True)
class AdmissionSettings:
    """The limits for running and queued queries. ``running_max`` is at least 1."""

    running_max: int = 8
    waiting_max: int = 64


@dataclass(frozen=True, slots=True)
class _Request:
    """When a query arrived, and how long it then had until its deadline."""

    arrived_s: float
    limit_s: float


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
        self._calls_ahead = 0
        self._urgent = False
        self._requests: dict[int, _Request] = {}
        self._slots = float(settings.running_max)
        self._slots_min = min(SLOTS_MIN, settings.running_max)

    @property
    def awaits_quiet(self) -> bool:
        """True if a query is queued although an execution slot is free.

        The slot is assigned once no new calls arrive. As long as a query waits in this way, the
        caller must call :meth:`turn` after each event loop iteration.
        """
        return bool(self._clients) and self._free_slots() > 0

    def ask(self, ticket: int, client: str, left_s: float, now_s: float) -> bool:
        """Admits a query. Returns true if it runs at once, and false if it is queued.

        ``left_s`` is the time until its deadline. Raises AlderError(OVERLOADED) if the queue is
        full, or if the expected wait leaves the query too little time to run.
        """
        self._quiet_turns = 0
        self._calls_ahead += self.awaits_quiet
        self._urgent = left_s < URGENT_S
        slots = self._slots_min if self._urgent else int(self._slots)
        if not self._clients and len(self._running) < slots:
            self._requests[ticket] = _Request(now_s, left_s)
            self._running[ticket] = now_s
            return True
        held_up = self._is_held_up(now_s)
        newcomer = held_up and client not in self._waiting
        free = self._free_slots()
        if len(self._clients) - free >= self._settings.waiting_max * (2 if newcomer else 1):
            raise self._refusal("query queue full", now_s)
        wait_s = (self._count_ahead(client) - free) * self._turn_s(now_s)
        if not held_up and wait_s > self._wait_s_max(left_s):
            raise self._refusal(_TOO_LATE, now_s)
        if not self._clients:
            self._gap_s, self._left_s = 0.0, None
        self._requests[ticket] = _Request(now_s, left_s)
        self._clients[ticket] = client
        self._waiting.setdefault(client, deque()).append(ticket)
        return False

    def turn(self, now_s: float) -> int | None:
        """Counts one iteration of the event loop; call this after each iteration.

        Returns the ticket of a queued query that may run now, or None.
        """
        self._quiet_turns += 1
        overdue = self._calls_ahead >= (CALLS_AHEAD_MAX if self._urgent else 1)
        if not self.awaits_quiet or (self._quiet_turns < QUIET_TURNS and not overdue):
            return None
        self._quiet_turns = self._calls_ahead = 0
        return self._next(now_s)

    def begin(self, ticket: int, now_s: float) -> None:
        """Call this before a queued query starts, in a slot or on trial.

        Raises AlderError(OVERLOADED) if it has waited too long, and another query can use its turn.
        """
        request = self._requests[ticket]
        late = now_s - request.arrived_s > self._wait_s_max(request.limit_s)
        others = len(self._clients) - (ticket in self._clients)
        if late and others and not self._is_held_up(now_s):
            self._running.pop(ticket, None)  # It must not count as a very short query.
            raise self._refusal(_TOO_LATE, now_s)

    def leave(self, ticket: int, now_s: float) -> None:
        """Removes a query that has ended or stopped waiting."""
        begun_s = self._running.pop(ticket, None)
        request = self._requests.pop(ticket)
        if begun_s is not None:
            self._adjust_slots(request, now_s)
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

    def _free_slots(self) -> int:
        return max(int(self._slots) - len(self._running), 0)

    def _adjust_slots(self, ended: _Request, now_s: float) -> None:
        late = now_s - ended.arrived_s >= ended.limit_s * LATE_SHARE
        if not self._clients:
            change = 1.0
        elif late and ended.limit_s * RUN_MARGIN >= self._mean_s:
            change = -1.0  # A far shorter deadline says nothing about the load.
        else:
            change = SLOTS_REGAINED
        self._slots = min(max(self._slots + change, self._slots_min), self._settings.running_max)

    def _wait_s_max(self, limit_s: float) -> float:
        least, most = WAIT_SHARES
        return min(max(limit_s - RUN_MARGIN * self._mean_s, limit_s * least), limit_s * most)

    def _is_held_up(self, now_s: float) -> bool:
        """True if all execution slots are held by long-running queries."""
        return not self._free_slots() and now_s - max(self._running.values()) >= TRIAL_S

    def _turn_s(self, now_s: float) -> float:
        """Estimates the time until the next queued query can start.

        The estimate is the recent interval between query completions while others were queued. If
        that interval is unknown, the estimate is the average query duration divided by the number
        of execution slots. The elapsed time of the newest running query gives a lower bound.
        """
        so_far_s = now_s - max(self._running.values(), default=now_s)
        return max(self._gap_s or self._mean_s / self._slots, so_far_s / self._slots)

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
        # A trial beside a free slot would only bypass the priority of new calls.
        self._express = ExpressLane(lambda: not self._admission.awaits_quiet)

    def place(self, client: str, left_s: float) -> Place:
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

    async def run[T](self, ticket: int, query: Callable[[], Awaitable[T]]) -> T:
        """Runs a query once it gets an execution slot.

        While it is queued, the query may also get a brief trial run, in which a short query can
        finish.
        """
        turn = self._waiting.get(ticket)
        if turn is None:
            return await query()

        def begin() -> Awaitable[T]:
            self._admission.begin(ticket, self._clock_s())
            return query()

        return await self._express.run(turn, begin)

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

    def __enter__(self) -> Place:
        return self

    def __exit__(self, *_: object) -> None:
        self._gate.leave(self._ticket)

    async def turn(self) -> None:
        """Waits until the query may run."""
        await self._gate.turn_of(self._ticket)

    async def run[T](self, query: Callable[[], Awaitable[T]]) -> T:
        """Runs the query once it gets an execution slot, and returns its result.

        While it is queued, the query may get a brief trial run. If it does not finish in that time,
        it is cancelled and later started again.
        """
        return await self._gate.run(self._ticket, query)
