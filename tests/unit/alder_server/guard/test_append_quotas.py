"""The pace of appends under a quota, on a simulated clock."""

import asyncio
import math

import pytest

from alder.auth.model import Identity
from alder.auth.quotas import Quotas
from alder.errors import AlderError
from alder_server.guard.append_quotas import DELAYED_CALLS_MAX, AppendQuotas


class Clock:
    now_s = 0.0

    def __call__(self):
        return self.now_s

    async def sleep(self, seconds):
        self.now_s += seconds
        await asyncio.sleep(0)


class Call:
    def __init__(self, user="ana", rate=1_000):
        self.identity = Identity(user, quotas=Quotas(append_bytes_per_s=rate))


async def append(guards, call, sizes, deadline_s=math.inf):
    try:
        for size in sizes:
            for guard in guards:
                await guard.take(call, size, deadline_s)
    finally:
        for guard in guards:
            guard.ended(call)


@pytest.mark.parametrize("calls", [1, 5])
@pytest.mark.parametrize("hops", [1, 2])
def test_all_calls_of_a_user_share_the_rate_and_forwarding_adds_no_delay(calls, hops):
    async def run():
        guards = [AppendQuotas(clock, clock.sleep) for _ in range(hops)]
        await asyncio.gather(
            *(append(guards, Call(), [4_000] * (25 // calls)) for _ in range(calls))
        )

    clock = Clock()
    asyncio.run(run())
    # The burst and the last message don't wait.
    assert clock.now_s == pytest.approx(100 - 1 - 4, abs=0.6)


def test_a_refusal_says_when_to_retry_and_costs_nothing():
    async def run():
        await append([guard], Call(), [101_000])
        await append([guard], Call("ben"), [1], deadline_s=1)
        clock.now_s = 70
        for _ in range(2):
            with pytest.raises(AlderError, match=r"append_bytes_per_s .* retry in 30.0 s") as error:
                await append([guard], Call(), [5_000], deadline_s=99)
        assert list(guard._buckets) == ["ana"]
        clock.now_s += error.value.retry_s
        await append([guard], Call(), [5_000], deadline_s=100)

    clock = Clock()
    guard = AppendQuotas(clock, clock.sleep)
    asyncio.run(run())


def test_delayed_calls_are_limited_and_resume_when_the_quota_is_removed():
    async def run():
        guard = AppendQuotas(clock, clock.sleep)
        await append([guard], Call(), [100_000])
        calls = [Call() for _ in range(DELAYED_CALLS_MAX)]
        tasks = [asyncio.create_task(append([guard], call, [1])) for call in calls]
        await asyncio.sleep(0)
        with pytest.raises(AlderError, match="at most 32 appends"):
            await append([guard], Call(), [1])
        tasks.pop(0).cancel()
        for call in calls:
            call.identity = Identity("ana")
        await asyncio.gather(*tasks)
        assert clock.now_s < 5
        await append([guard], Call(), [1])

    clock = Clock()
    asyncio.run(run())
