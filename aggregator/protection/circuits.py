"""A circuit breaker per leaf, so that queries don't wait for a leaf that repeatedly times out.

gRPC fails at once if a connection is refused. But a hung process or an unreachable host holds every
call until its deadline. After a few such timeouts in a row, the circuit opens: calls to the leaf
fail at once, except for one probe after each exponential back-off. The first response closes the
circuit again. The methods take the current time as an argument.
"""

from dataclasses import dataclass
from typing import Final

from alder.errors import Reason, Unreachable

FAILURES_MAX: Final = 3
PROBE_S: Final = 0.5
PROBE_S_MAX: Final = 5.0


@dataclass(slots=True)
class _Failing:
    failures: int = 0
    probe_at_s: float = 0.0
    probe_s: float = PROBE_S


class Circuits:
    """The circuit breakers of the leaves that recently failed to respond."""

    def __init__(self) -> None:
        self._failing: dict[str, _Failing] = {}

    def check(self, leaf: str, now_s: float) -> None:
        """Raises Unreachable if the leaf's circuit is open and no probe is due."""
        state = self._failing.get(leaf)
        if state is None or state.failures < FAILURES_MAX:
            return
        if now_s < state.probe_at_s:
            raise Unreachable(
                Reason.UNAVAILABLE,
                f"the leaf failed to respond {state.failures} times in a row; the next attempt is "
                f"in {state.probe_at_s - now_s:.1f} s; check that the leaf is running",
            )
        self._back_off(state, now_s)

    def answered(self, leaf: str) -> None:
        """Closes the leaf's circuit after any response, even an error."""
        self._failing.pop(leaf, None)

    def failed(self, leaf: str, now_s: float) -> None:
        """Counts a call to which the leaf did not respond."""
        state = self._failing.setdefault(leaf, _Failing())
        state.failures += 1
        if state.failures == FAILURES_MAX:
            self._back_off(state, now_s)

    def _back_off(self, state: _Failing, now_s: float) -> None:
        state.probe_at_s = now_s + state.probe_s
        state.probe_s = min(2 * state.probe_s, PROBE_S_MAX)
