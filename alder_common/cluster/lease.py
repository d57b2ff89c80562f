"""Lets a process detect that it was paused for so long that others may have taken over its work.

The controller grants leases, and expires them by its own clock. If a process was stopped, suspended
or starved of CPU while its lease expired, it must get a new lease before it continues. The process
measures the lease from the moment at which it requested the lease. So the lease never expires later
for the process than for the controller.

A process that was not paused, but can't reach the controller, keeps working. That is safe in both
possible cases. If the controller is down, no other node can take over. If only the connection is
broken, other nodes may take over. The leaves then reject this process's rows, because its partition
assignment is out of date.

The clock is a parameter. It must keep counting while the process is stopped.
"""

import time
from collections.abc import Callable
from typing import Final

SHARE_ASLEEP: Final = 0.5
"""A process counts as paused if it skips :meth:`Lease.observe` for this fraction of a lease."""


class Lease:
    """A node's own view of its lease from the controller.

    The node holds no lease until :meth:`renewed` is first called.
    """

    def __init__(self, monotonic_s: Callable[[], float] = time.monotonic) -> None:
        self._monotonic_s = monotonic_s
        self.lease_s = 0.0
        """The duration of the lease, or 0 before the first renewal."""
        self._ends_s = self._awake_s = monotonic_s()
        self._held = self._has_ended = False

    def observe(self) -> float:
        """Marks the process as running at this moment, and returns the monotonic time.

        Call this often: a long gap between calls counts as a pause, and a lease that expires during
        a pause is lost.
        """
        now_s = self._monotonic_s()
        was_asleep = now_s - self._awake_s >= SHARE_ASLEEP * self.lease_s
        if was_asleep and now_s >= self._ends_s:
            self._held = False
        self._awake_s = now_s
        return now_s

    def renewed(self, asked_s: float, lease_s: float) -> None:
        """Updates the lease after the controller has granted it for ``lease_s`` seconds.

        ``asked_s`` is the time that :meth:`observe` returned just before the request was sent.
        """
        self.lease_s, self._ends_s = lease_s, asked_s + lease_s
        self._held = self.observe() < self._ends_s

    def end(self) -> None:
        """Gives up the lease."""
        self._held, self._has_ended = False, True

    def holds(self) -> bool:
        """True if the node may keep working: it has a lease, and did not lose it in a pause."""
        self.observe()
        return self._held


class VouchedLease(Lease):
    """The lease of a node of ``alder serve``, which a pause does not end.

    The controller knows that the process runs, so it keeps the lease however late heartbeats are.
    """

    def holds(self) -> bool:
        return self.lease_s > 0 and not self._has_ended
