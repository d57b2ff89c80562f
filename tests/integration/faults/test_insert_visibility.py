"""An INSERT returns before it is indexed, and every later request waits for its rows instead."""

import asyncio
from contextlib import contextmanager
from unittest.mock import patch

import pytest
from event_loops import on_a_loop
from small_server import patiently, running

from aggregator.execution import recent_inserts
from aggregator.execution.shared_offsets import SLOTS, SharedOffsets
from aggregator.transactions import committing
from alder.conversion.arrow_ipc import from_bytes
from alder.v1 import query_pb2

INSERT = "INSERT INTO t (n) VALUES (1)"


@contextmanager
def stalled_indexing(server, resumes=True):
    """Holds back all pushes, if ``resumes`` only until a request waits. Yields these waits."""
    resumed, waits = asyncio.Event(), []
    [leaf], scatter = server.parts.leaves.values(), server.aggregator._queries.scatter
    push, state = leaf.apply, scatter.state

    async def late_push(*arguments, **named):
        await resumed.wait()
        return await push(*arguments, **named)

    def noting_state(route, wanted, timeout_s, wait_s=0.0):
        if wait_s:
            waits.append(wanted)
            if resumes:
                resumed.set()
        return state(route, wanted, timeout_s, wait_s)

    with patch.object(leaf, "apply", late_push), patch.object(scatter, "state", noting_state):
        try:
            yield waits
        finally:
            resumed.set()


async def selected(server):
    return (await server.rows("SELECT count(*) FROM t"))[0] == [(1,)]


async def described(server):
    return (await server.rows("DESCRIBE t"))[0][0][0] == "n"


async def described_statement(server):
    request = query_pb2.DescribeStatementRequest(sql="FROM t")
    return (
        "n" in from_bytes((await server.aggregator.describe_statement(request)).arrow).schema.names
    )


async def described_collection(server):
    request = query_pb2.DescribeCollectionRequest(name="t")
    return len((await server.aggregator.describe_collection(request)).columns) == 1


async def subscribed(server):
    batches = server.aggregator.subscribe(query_pb2.SubscribeRequest(sql="SELECT _doc FROM t"))
    first = await anext(batches)
    await batches.aclose()
    return from_bytes(first.arrow).num_rows == 1


async def updated(server):
    return (await server.rows("UPDATE t SET n = n + 1"))[0][0][0] == 1


@pytest.mark.parametrize("sql", [INSERT, "INSERT INTO t (n) VALUES (2 - 1)"])
@on_a_loop
async def test_the_next_request_waits_in_place_of_the_insert(tmp_path, sql):
    async with running(tmp_path) as server:
        for sees_row in (
            selected, described, described_statement, described_collection, subscribed, updated,
        ):  # fmt: skip
            await server.rows("CREATE OR REPLACE TABLE t")
            await selected(server)  # Its cut is cached.
            with stalled_indexing(server) as waits:
                assert not (await server.rows(sql))[1].warnings
                assert not waits
                assert await sees_row(server), sees_row


@on_a_loop
async def test_queries_warn_and_stop_waiting_if_indexing_is_stalled(tmp_path, monkeypatch):
    monkeypatch.setattr(recent_inserts, "WAIT_S_MAX", 0.05)
    async with running(tmp_path) as server:
        await server.rows("CREATE TABLE t (n int)")
        with stalled_indexing(server, resumes=False) as waits:
            for sql in ("FROM t", "FROM t", "DESCRIBE t"):
                await server.rows(INSERT)
                assert "not indexed yet" in (await server.rows(sql))[1].warnings[0]
                await asyncio.sleep(0.05)
            assert len(waits) == 1

        async def is_complete():
            rows, trailer = await server.rows("FROM t")
            assert bool(trailer.warnings) == (len(rows) < 3)
            return len(rows) == 3

        await patiently(is_complete)


@on_a_loop
async def test_nothing_waits_for_the_rows_of_a_dropped_collection(tmp_path):
    async with running(tmp_path) as server:
        await server.rows("CREATE TABLE t")
        await server.rows(INSERT)
        await server.rows("DROP TABLE t")
        await server.rows("CREATE TABLE t")
        with stalled_indexing(server) as waits:
            rows, trailer = await server.rows("SELECT count(*) FROM t")
        assert (rows, list(trailer.warnings), waits) == ([(0,)], [], [])


@on_a_loop
async def test_a_new_aggregator_waits_for_the_inserts_before_its_start(tmp_path):
    async with running(tmp_path) as server:
        await server.rows("CREATE TABLE t")
        with stalled_indexing(server) as waits:
            await server.rows(INSERT)
            server.aggregator._queries.inserts._offsets = SharedOffsets(1)
            await server.aggregator.start()
            assert await selected(server)
            assert waits


@pytest.mark.parametrize("reason", ["many rows", "no free entry"])
@on_a_loop
async def test_an_insert_waits_if_queries_should_not(tmp_path, monkeypatch, reason):
    if reason == "many rows":
        monkeypatch.setattr(committing, "UNAWAITED_ROWS", 1)
    else:
        monkeypatch.setattr(SharedOffsets, "raise_to", lambda *_: False)
    async with running(tmp_path) as server:
        await server.rows("CREATE TABLE t")
        with stalled_indexing(server) as waits:
            assert (await server.rows(INSERT))[0][0][0] == 1
            assert len(waits) == 1


def test_only_the_entries_of_dropped_collections_are_reused():
    offsets, keys = SharedOffsets(2), [1 + n * (SLOTS - 16) for n in range(17)]
    assert [offsets.raise_to(1, key, 5, lambda: keys) for key in keys] == [True] * 16 + [False]
    assert offsets.raise_to(1, keys[16], 3, lambda: keys[1:])
    assert offsets.raise_to(0, keys[1], 7, set)
    assert offsets.raise_to(0, keys[1], 6, set)
    assert list(map(offsets.get, keys)) == [0, 7, *[5] * 14, 3]
