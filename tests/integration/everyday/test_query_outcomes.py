"""How the metrics and the slow-query log record queries with different outcomes."""

import asyncio
import logging
from collections import Counter
from unittest.mock import AsyncMock

import pytest
from listening_server import listening
from small_server import Server, User, patiently, running

from aggregator.service import Aggregator, AggregatorSettings
from alder.client import Error
from alder.errors import AlderError, Reason
from alder_common.logs.lines import TextLines
from alder_common.telemetry import metrics
from alder_common.telemetry.latency import LATENCIES, Timed


def counts(metric):
    return Counter({one.labels: one.value for one in metric.totals()})


@pytest.mark.parametrize("slow_s", [0, float("inf")])
def test_each_outcome_is_counted_once_and_slow_queries_log_their_plan(tmp_path, caplog, slow_s):
    endings = [
        (AlderError(Reason.OVERLOADED, "busy"), "refused"),
        (AlderError(Reason.DEADLINE, "late"), "timeout"),
        (KeyError("a defect"), "failed"),
        (asyncio.CancelledError(), "cancelled"),
    ]

    async def scenario():
        async with running(tmp_path) as first:
            user, parts = User(keyed=False), first.parts
            await user.create(first)
            await user.append(first, 3)
            await patiently(lambda: user.ask(first))
            settings = AggregatorSettings(slow_query_s=slow_s)
            own = Aggregator(
                parts.follower, parts.directory, parts.log, settings, catalog=parts.controller
            )
            server, before = Server(parts, own), counts(metrics.QUERIES)
            caplog.clear()
            _, trailer = await server.rows("SELECT sum(n) FROM t WHERE n > 1")
            with pytest.raises(AlderError) as too_long:
                await server.rows("SELECT 1" + " " * 20_000_000)
            assert too_long.value.metadata["query_id"]
            for error, _ in endings:
                parts.leaves["leaf-0"].answer = AsyncMock(side_effect=error)
                with pytest.raises(type(error)):
                    await server.rows("SELECT n FROM t")
            await own.close()
            return trailer.query_id, counts(metrics.QUERIES) - before

    caplog.set_level(logging.INFO, "aggregator")
    active = counts(metrics.ACTIVE_QUERIES)
    query_id, grown = asyncio.run(scenario())
    failed = {(outcome, "rows"): 1 for _, outcome in endings}
    assert grown == {("answered", "partials"): 1, ("invalid", "none"): 1, **failed}
    assert counts(metrics.ACTIVE_QUERIES) == active
    lines = [TextLines().format(one) for one in caplog.records if one.name.endswith("slow_log")]
    assert len(lines) == (0 if slow_s else 5)
    for line in lines:
        parts = ("1 row in the result", "n > ?") if query_id in line else ("\n  class rows",)
        assert all(part in line for part in parts), line


def test_seals_and_merges_are_timed(tmp_path):
    async def scenario():
        async with running(tmp_path) as server:
            user = User(keyed=False)
            await user.create(server)

            async def both_have_run():
                await user.append(server, 60)
                return all(LATENCIES.totals(one)[1] > before[one] for one in before)

            await patiently(both_have_run)

    before = {one: LATENCIES.totals(one)[1] for one in (Timed.SEGMENT_SEAL, Timed.SEGMENT_MERGE)}
    asyncio.run(scenario())


def test_refusals_are_counted_and_only_operators_see_machines(tmp_path):
    with listening(tmp_path, auth=True, postgres=False, http=False) as server:
        with server.connect() as admin:
            assert admin.status().machines
            admin.access.grant("reader", ["query"])
            token = admin.access.create_token("ann", roles=["reader"]).secret
        before = counts(metrics.AUTH_REFUSALS)
        with server.connect(token="wrong") as stranger, pytest.raises(Error):
            stranger.execute("SELECT 1")
        with server.connect(token=token) as ann:
            assert not ann.status().machines
            with pytest.raises(Error):
                ann.create_collection("hers")
    assert counts(metrics.AUTH_REFUSALS) - before == {("UNAUTHENTICATED",): 1, ("FORBIDDEN",): 1}
