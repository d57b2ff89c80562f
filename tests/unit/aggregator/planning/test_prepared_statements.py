"""Prepared statements stay within their limit, and work that would wait does not run at once."""

import asyncio
from contextlib import suppress

import pytest

from aggregator.planning.prepared import ENTRIES_MAX, PreparedStatements
from alder_common.tasks.at_once import at_once, will_wait
from alder_common.telemetry.metrics import Cache


def test_a_shape_with_a_plan_for_each_value_does_not_evict_the_others():
    prepared = PreparedStatements()
    prepared[b"usual"].put("key", "plan", 1)
    for value in range(3 * ENTRIES_MAX):
        prepared[b"varied"].put(value, value, 1)
    assert prepared[b"usual"].get("key", Cache.PLANS) == "plan"
    assert prepared[b"varied"].get(value, Cache.PLANS) == value
    assert prepared[b"varied"].get(0, Cache.PLANS) is None


@pytest.mark.parametrize("weight", [1, 30])
def test_all_shapes_together_have_a_limit(weight):
    prepared = PreparedStatements()
    for shape in range(ENTRIES_MAX):
        for plan in range(5):
            prepared[str(shape).encode()].put(plan, plan, weight)
    assert 0 < prepared.count_entries() * weight <= ENTRIES_MAX


def test_work_runs_at_once_until_it_would_wait():
    steps = []

    async def work(waits):
        try:
            with suppress(Exception):
                await waits()
        finally:
            steps.append("ended")
        return "result"

    async def announced():
        assert at_once(work(nothing)) == "result"
        will_wait()
        steps.append("started")

    async def nothing():
        pass

    assert at_once(work(nothing)) == "result"
    assert at_once(work(announced)) is None
    assert at_once(work(lambda: asyncio.sleep(0))) is None
    assert steps == ["ended"] * 4
    assert asyncio.run(work(announced)) == "result"
    assert "started" in steps
