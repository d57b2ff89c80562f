"""Throttles a long scan, so that it does not delay queries and pushes by holding the GIL.

A lower thread priority would make things worse, because the thread could be descheduled while it
holds the GIL. So the scan works in short steps and sleeps between them, unless the process is
otherwise idle.
"""

import time
from collections.abc import Callable
from typing import Final

STEP_S: Final = 0.0005
REST_FACTOR: Final = 4
"""Each sleep lasts this many times as long as the step before it."""
BUSY_SHARE: Final = 0.1
"""The process counts as busy if other threads use this fraction of the scan's CPU time."""
BUSY_FOR_S: Final = 0.05
"""How long the process then keeps counting as busy, since another query is likely to follow."""


class Pacer:
    """Throttles one scan. It must be created and called on the thread that scans."""

    def __init__(self, check: Callable[[], None]) -> None:
        """``check`` is called regularly, and raises an exception to end the scan."""
        self._check = check
        self._own_s, self._all_s = time.thread_time(), time.process_time()
        self._busy_until_s = 0.0

    def __call__(self) -> None:
        """Sleeps if the scan has used up its time slice and other threads are busy.

        Call it often during the scan.
        """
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
