"""Lets a process detect that it was paused for so long that others may have taken over its work.

The controller grants leases and expires them by its own clock. A process that was stopped,
suspended or starved while its lease expired must get a new lease before it continues. It counts the
lease from the moment of its request, so the lease never ends later for this process than for the
controller.

A process that is running but can't reach the controller continues. If the controller is down, no
other node can take over. If only the connection is broken, others may take over, and then the
leaves reject the rows of this process, because its assignment is out of date.

The clock is a parameter; it must keep counting while the process is stopped.
"""

import time
from collections.abc import Callable
from typing import Final

SHARE_ASLEEP: Final = 0.5
"""A process counts as paused if it skips :meth:`Lease.observe` for this fraction of a lease."""


class Lease:
    """The lease of a node in this process; it begins with the first :meth:`renewed`."""

    def __init__(self, monotonic_s: Callable[[], float] = time.monotonic) -> None:
        self._monotonic_s = monotonic_s
        self.lease_s = 0.0
        """The duration of the lease, or 0 before the first renewal."""
        self._ends_s = self._awake_s = monotonic_s()
        self._held = False

    def observe(self) -> float:
        """Records that the process is running, and returns the time. Must be called often."""
        now_s = self._monotonic_s()
        was_asleep = now_s - self._awake_s >= SHARE_ASLEEP * self.lease_s
        if was_asleep and now_s >= self._ends_s:
            self._held = False
        self._awake_s = now_s
        return now_s

    def renewed(self, asked_s: float, lease_s: float) -> None:
        """Records a granted lease. ``asked_s`` is the :meth:`observe` time before the request."""
        self.lease_s, self._ends_s = lease_s, asked_s + lease_s
        self._held = self.observe() < self._ends_s

    def end(self) -> None:
        """Gives up the lease."""
        self._held = False

    def holds(self) -> bool:
        """True if the process may continue its work."""
        self.observe()
        return self._held
