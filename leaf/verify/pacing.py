"""Lets a long scan give way to queries and pushes, with which it shares the interpreter's lock.

A lower priority would make it worse: the thread would lose the processor while it holds the lock.
So it works in short steps and rests between them, unless the process has nothing else to do.
"""

import time
from collections.abc import Callable
from typing import Final

STEP_S: Final = 0.0005
REST_FACTOR: Final = 4
"""A rest is so many times as long as the step before it."""
BUSY_SHARE: Final = 0.1
"""If other threads use this part of the scan's processor time, the process is busy."""
BUSY_FOR_S: Final = 0.05
"""How long it then counts as busy: the next query is likely to come."""


class Pacer:
    """Belongs to the thread that scans."""

    def __init__(self, check: Callable[[], None]) -> None:
        """``check`` raises an error to end the scan."""
        self._check = check
        self._own_s, self._all_s = time.thread_time(), time.process_time()
        self._busy_until_s = 0.0

    def __call__(self) -> None:
        """To be called often; rests if a step is over."""
        self._check()
        own_s = time.thread_time()
        if (worked_s := own_s - self._own_s) < STEP_S:
            return
        all_s, now_s = time.process_time(), time.monotonic()
        if all_s - self._all_s > (1 + BUSY_SHARE) * worked_s:
            self._busy_until_s = now_s + BUSY_FOR_S
        self._own_s, self._all_s = own_s, all_s
        if now_s < self._busy_until_s:
            time.sleep(REST_FACTOR * worked_s)
