"""Starts the second query process of a small machine only when clients may need it.

Until then the server saves that process's memory and startup time. Once started, it keeps running.
"""

import asyncio
import socket
import time
from collections.abc import Callable
from contextlib import suppress
from enum import Enum, auto
from math import inf
from multiprocessing.connection import wait
from typing import Final

from alder_common.rpc.caller import CALLER

SWITCHES_MIN: Final = 10
"""How often in one window a query must come from another connection than the query before it.

Two busy clients reach this at once. One client does not, however busy it is.
"""
WINDOW_S: Final = 1.0
PAUSE_S: Final = 0.5
_IDLE_SHARE: Final = 0.1
"""A process that uses less than this share of a core for PAUSE_S is idle."""
WAIT_S_MAX: Final = 2.0
"""The longest time for which new connections wait for the second process."""


class Shards(Enum):
    """The state of a server's shards. A bulk load needs the memory and the cores for itself."""

    SMALL = auto()
    LOADING = auto()
    LARGE = auto()


class Demand:
    """The signals between the supervisor and the two query processes. Create it before forking.

    Each signal is a byte that is never read, so a restarted process sees it too.
    """

    def __init__(self) -> None:
        self.requested, self._started = socket.socketpair()
        self._caller = ""
        self._switches = 0
        self._window_end_s = 0.0
        self._awaits_pause = False
        self._waiting: asyncio.Task[None] | None = None

    def close(self) -> None:
        """Closes this process's sockets."""
        self.requested.close()
        self._started.close()

    def request(self) -> None:
        """Requests the second process, without waiting for it."""
        _signal(self._started, self.requested)

    def note_query(self, shards: Callable[[], Shards]) -> None:
        """Counts a query of the current caller, and requests the second process if it is needed."""
        if not self._awaits_pause:
            self._request_in_pause(shards, -inf)
        if (caller := CALLER.get()) == self._caller:
            return
        if (now_s := time.monotonic()) > self._window_end_s:
            self._switches, self._window_end_s = 0, now_s + WINDOW_S
        self._caller = caller
        self._switches += 1
        if self._switches == SWITCHES_MIN:
            self.request()

    def _request_in_pause(self, shards: Callable[[], Shards], used_s: float) -> None:
        """Few connections can move later, so a server with much data does not wait for clients."""
        now_s = time.process_time()
        is_busy = now_s - used_s > PAUSE_S * _IDLE_SHARE
        self._awaits_pause = is_busy or shards() is Shards.LOADING
        if self._awaits_pause:
            loop = asyncio.get_running_loop()
            loop.call_later(PAUSE_S, self._request_in_pause, shards, now_s)
        elif shards() is Shards.LARGE:
            self.request()

    async def start_sibling(self) -> None:
        """Requests the second process, and waits for it. Only the first request has to wait."""
        self._waiting = self._waiting or asyncio.create_task(self._request_and_wait())
        await asyncio.shield(self._waiting)

    def report_started(self) -> None:
        """Reports that the second process accepts connections."""
        _signal(self.requested, self._started)

    async def _request_and_wait(self) -> None:
        self.request()
        loop, started, number = asyncio.get_running_loop(), asyncio.Event(), self._started.fileno()
        loop.add_reader(number, started.set)
        try:
            with suppress(TimeoutError):
                await asyncio.wait_for(started.wait(), WAIT_S_MAX)
        finally:
            loop.remove_reader(number)


def _signal(sender: socket.socket, receiver: socket.socket) -> None:
    """Makes the receiver readable, unless it is already: more bytes would fill its buffer."""
    if not wait([receiver], 0):
        sender.send(b"!")
