"""Delays each user's appends to the rate of the user's quota.

A delay works for every client, including COPY, which can't retry a part of its input. Each guard on
the way applies the quota. The first keeps waiting messages away from the log's process. The last
sees all of a user's appends, so the quota holds for the whole cluster. The delays don't add up,
because both buckets refill at the same time.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final

from alder.auth.model import Identity
from alder.auth.quotas import QUOTA_KEY
from alder.errors import AlderError, Reason
from alder_server.guard.call import Call

BURST_S: Final = 1.0
"""An idle user saves up the bytes of this many seconds."""
DELAYED_CALLS_MAX: Final = 32
"""The limit per user, because each delayed call holds a message in memory."""
_SLEEP_S_MAX: Final = 0.5
"""A delayed call notices a changed quota after this time."""
_SLEEP_S_MIN: Final = 0.001
_SWEEP_S: Final = 60.0


@dataclass(slots=True)
class _Bucket:
    """A leaky bucket that one message may overfill, so that a message of any size can pass.

    ``delayed``: the running calls that have had to wait, with the size of their waiting message.
    """

    bytes_per_s: int
    updated_s: float
    level_bytes: float = 0.0
    delayed: dict[Call, int] = field(default_factory=dict)
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)

    def wait_s(self, now_s: float, bytes_per_s: int) -> float:
        """Drains the bucket, and returns the time until a message may pass; at most 0 for now."""
        drained_bytes = (now_s - self.updated_s) * bytes_per_s
        self.level_bytes = max(0.0, self.level_bytes - drained_bytes)
        self.bytes_per_s, self.updated_s = bytes_per_s, now_s
        return self.level_bytes / bytes_per_s - BURST_S


class AppendQuotas:
    """The append rates of the users of one process. Use it on one event loop only."""

    def __init__(
        self,
        monotonic_s: Callable[[], float] = time.monotonic,
        sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
    ) -> None:
        self._monotonic_s = monotonic_s
        self._sleep = sleep
        self._buckets: dict[str, _Bucket] = {}
        self._swept_s = monotonic_s()

    async def take(self, call: Call, size_bytes: int, deadline_s: float) -> None:
        """Waits until the caller, who must have an append quota, may append a message.

        Raises AlderError(OVERLOADED) at once if the wait would end after the deadline, or if too
        many calls of the user are delayed.
        """
        caller, now_s = call.identity, self._monotonic_s()
        rate = caller.quotas.append_bytes_per_s
        self._sweep(now_s)
        bucket = self._buckets.get(caller.user)
        if bucket is None:
            bucket = self._buckets[caller.user] = _Bucket(rate, now_s)
        wait_s = bucket.wait_s(now_s, rate) + sum(bucket.delayed.values()) / rate
        if wait_s > 0:
            if now_s + wait_s >= deadline_s:
                raise _refusal(caller, wait_s, "use a longer timeout")
            if call not in bucket.delayed and len(bucket.delayed) >= DELAYED_CALLS_MAX:
                raise _refusal(caller, wait_s, f"send at most {DELAYED_CALLS_MAX} appends at once")
            await self._wait(bucket, call, size_bytes)
        bucket.level_bytes += size_bytes

    def ended(self, call: Call) -> None:
        """Frees a call's place among the delayed calls.

        A call keeps the place until it ends. If it could be refused halfway, each retry would spend
        the quota on messages that are already stored.
        """
        if (bucket := self._buckets.get(call.identity.user)) is not None:
            bucket.delayed.pop(call, None)

    async def _wait(self, bucket: _Bucket, call: Call, size_bytes: int) -> None:
        bucket.delayed[call] = size_bytes
        async with bucket.turn:
            # gRPC reads a forwarded stream in its own task, which can outlive the call.
            while call in bucket.delayed:
                rate = call.identity.quotas.append_bytes_per_s
                if not rate or (wait_s := bucket.wait_s(self._monotonic_s(), rate)) <= 0:
                    bucket.delayed[call] = 0
                    return
                await self._sleep(min(wait_s + _SLEEP_S_MIN, _SLEEP_S_MAX))
        raise AlderError(Reason.CANCELLED, "the append ended while it waited for its quota")

    def _sweep(self, now_s: float) -> None:
        """Drops empty buckets, because the number of users with JWTs has no limit."""
        if now_s - self._swept_s >= _SWEEP_S:
            self._swept_s = now_s
            self._buckets = {
                user: one
                for user, one in self._buckets.items()
                if one.delayed or one.wait_s(now_s, one.bytes_per_s) > -BURST_S
            }


def _refusal(caller: Identity, wait_s: float, advice: str) -> AlderError:
    return AlderError(
        Reason.OVERLOADED,
        f"{caller.user} has reached the quota append_bytes_per_s "
        f"({caller.quotas.append_bytes_per_s:,}); retry in {wait_s:.1f} s, or {advice}",
        wait_s,
        **{QUOTA_KEY: "append_bytes_per_s"},
    )
