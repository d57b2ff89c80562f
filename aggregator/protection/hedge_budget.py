"""When a call is late enough to be sent to another replica as well, and how many may be. No I/O.

See J. Dean, L. A. Barroso, "The Tail at Scale", Communications of the ACM 56 (2), 2013.
"""

import math
from collections import deque
from collections.abc import Hashable
from dataclasses import dataclass
from typing import Final

from alder.runtime.lru import Recent

PERCENTILE: Final = 0.95
SAMPLES_MIN: Final = 20
SAMPLES_MAX: Final = 100
KINDS_MAX: Final = 512
BURST: Final = 20.0
"""Hedges that can be saved up: when a leaf stops, all calls to it are late at once."""


@dataclass(frozen=True, slots=True)
class HedgeSettings:
    """``share_max``: of all calls, so that an overloaded cluster gets little more work."""

    share_max: float = 0.1
    after_s_min: float = 0.02


class HedgeBudget:
    """The recent latencies of each kind of call, and a token bucket that calls fill."""

    def __init__(self, settings: HedgeSettings) -> None:
        self._settings = settings
        self._latencies_s: Recent[Hashable, deque[float]] = Recent(KINDS_MAX)
        self._tokens = BURST if settings.share_max else 0.0

    def delay_s(self, kind: Hashable, cheap: bool) -> float:
        """After how long a call is late; never, if nobody knows how much work it is."""
        samples = self._latencies_s.get(kind)
        if samples is None:
            return self._settings.after_s_min if cheap else math.inf
        if len(samples) < SAMPLES_MIN:
            usual_s = 2 * sorted(samples)[len(samples) // 2]
        else:
            usual_s = sorted(samples)[int(PERCENTILE * len(samples))]
        return max(usual_s, self._settings.after_s_min)

    def answered(self, kind: Hashable, latency_s: float) -> None:
        """Notes a call that was answered."""
        samples = self._latencies_s.get(kind)
        if samples is None:
            samples = deque(maxlen=SAMPLES_MAX)
            self._latencies_s.put(kind, samples)
        samples.append(latency_s)
        self._tokens = min(self._tokens + self._settings.share_max, BURST)

    def take(self) -> bool:
        """True if one more call may be hedged."""
        if self._tokens < 1:
            return False
        self._tokens -= 1
        return True
