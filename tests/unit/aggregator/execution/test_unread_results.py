"""Results that clients don't read share a limit on memory and one on disk space."""

import asyncio
from contextlib import AsyncExitStack, aclosing
from unittest.mock import patch

import pyarrow as pa
import pytest
from aggregator_model import Cluster

from aggregator.engine.engine import EngineSettings
from aggregator.execution import unread_results
from aggregator.execution.unread_results import UnreadResults
from aggregator.service import AggregatorSettings
from alder.conversion.arrow_ipc import join_chunks
from alder.errors import AlderError, Reason
from alder.v1 import query_pb2
from alder_common.engine import spill_files

MIB = 1 << 20


def result():
    """8 MiB."""
    return pa.table({"n": pa.repeat(7, MIB)})


def test_results_move_to_disk_until_it_is_full_and_other_users_go_on(tmp_path, monkeypatch):
    monkeypatch.setattr(unread_results, "MEMORY_BYTES_MIN", 0)
    engine = EngineSettings(result_memory_bytes_max=12 * MIB, spill_bytes_max=32 * MIB)
    unread = UnreadResults(engine, tmp_path)

    async def play():
        async with AsyncExitStack() as stack:

            async def begin(user):
                pieces = await stack.enter_async_context(aclosing(unread.pieces(result(), user)))
                return await anext(pieces), pieces

            before = pa.total_allocated_bytes()
            begun = [await begin("ann") for _ in range(6)]
            assert pa.total_allocated_bytes() - before < 32 * MIB
            with pytest.raises(AlderError, match="32 MiB of disk space"):
                await begin("ann")
            for first, rest in [*begun, await begin("bob")]:
                assert join_chunks([first, *[piece async for piece in rest]]) == result()
            for _ in range(6):
                await begin("ann")

    asyncio.run(play())


def test_a_large_result_that_bypasses_duckdb_is_kept_in_a_file(tmp_path):
    settings = AggregatorSettings(engine=EngineSettings(result_memory_bytes_max=100))
    cluster = Cluster({"ev": [{"n": n} for n in range(50)]}, settings=settings)
    cluster.aggregator._queries._engine.directory = tmp_path
    with patch.object(spill_files, "to_file", wraps=spill_files.to_file) as to_file:
        assert cluster.rows("select n from ev order by n limit 40") == [(n,) for n in range(40)]
    assert to_file.call_count == 1
    cluster.close()


def test_open_results_are_refused_at_the_memory_limit_until_one_is_closed(monkeypatch):
    monkeypatch.setattr(unread_results, "MEMORY_BYTES_MIN", 0)
    settings = AggregatorSettings(engine=EngineSettings(result_memory_bytes_max=2 * MIB))
    cluster = Cluster({}, settings=settings)
    request = query_pb2.ExecuteRequest(sql="from range(100000)")

    async def play():
        results = [cluster.aggregator.execute(request) for _ in range(5)]
        for one in results[:3]:
            await anext(one)
        with pytest.raises(AlderError, match="8 MiB of memory") as caught:
            await anext(results[3])
        assert caught.value.reason is Reason.OVERLOADED
        assert await cluster.aggregate("from range(1)") == [(0,)]
        await results[0].aclose()
        await anext(results[4])
        for one in results:
            await one.aclose()

    cluster.run(play())
    cluster.close()
