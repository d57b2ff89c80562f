"""Appends, writers and queries can be awaited, combined and cancelled."""

import asyncio
import threading
from collections.abc import Awaitable, Callable

import pyarrow as pa
import pytest
from client_fakes import FakeQuery, Model, documents_of, fake_server
from waiting import until

import alder
from alder.client import AsyncConnection, Token
from alder.errors import AlderError, Reason
from alder.v1 import query_pb2

Test = Callable[[AsyncConnection, Model], Awaitable[None]]


@pytest.fixture
def run() -> Callable[[Test], None]:
    """Runs a coroutine function with a connection to a fake server."""

    async def connected(test: Test) -> None:
        with fake_server() as (address, model):
            model.create("events")
            async with alder.connect_async(address) as connection:
                try:
                    await test(connection, model)
                finally:
                    model.append_goes_on.set()

    return lambda test: asyncio.run(connected(test))


def test_a_thousand_appends_share_one_message_and_one_thread(run) -> None:
    async def test(connection: AsyncConnection, model: Model) -> None:
        before = set(threading.enumerate())
        tokens = await asyncio.gather(
            *(connection.append("events", [{"n": n}]) for n in range(1000))
        )
        assert documents_of(model, "events") == [{"n": n} for n in range(1000)]
        assert len(model.appends) == 1
        assert set(map(str, tokens)) == {"events=log/0:1000"}
        started = set(threading.enumerate()) - before
        assert sum(thread.name.startswith("alder-append_") for thread in started) == 1

    run(test)


def test_tables_generators_and_empty_lists_can_be_appended(run) -> None:
    async def test(connection: AsyncConnection, model: Model) -> None:
        assert await connection.append("events", []) == Token()
        await connection.append("events", pa.table({"n": [0]}))
        await connection.append("events", ({"n": n} for n in (1, 2)))
        assert documents_of(model, "events") == [{"n": n} for n in range(3)]

    run(test)


def test_a_refused_document_fails_only_its_own_append(run) -> None:
    async def test(connection: AsyncConnection, model: Model) -> None:
        append = connection.blocking.append

        def refusing(name: str, docs: list[bytes], *rest: object) -> Token:
            if b"bad" in docs:
                raise alder.OperationalError(Reason.LIMIT, "too long")
            return append(name, docs, *rest)

        connection.blocking.append = refusing
        appends = [connection.append("events", [text]) for text in ("1", "bad", 7, "2")]
        outcomes = await asyncio.gather(*appends, return_exceptions=True)
        kinds = [Token, alder.OperationalError, alder.ProgrammingError, Token]
        assert list(map(type, outcomes)) == kinds
        assert sorted(model.documents("events")) == [b"1", b"2"]

    run(test)


def test_a_cancelled_append_is_dropped_unless_it_was_sent(run) -> None:
    async def test(connection: AsyncConnection, model: Model) -> None:
        append, sending = connection.blocking.append, threading.Event()
        connection.blocking.append = lambda *arguments: sending.set() or append(*arguments)
        model.append_goes_on.clear()
        sent = asyncio.create_task(connection.append("events", ["1"]))
        await until(sending.is_set)
        queued, kept = (asyncio.create_task(connection.append("events", [one])) for one in "23")
        await asyncio.sleep(0)
        sent.cancel()
        queued.cancel()
        with pytest.raises(alder.OperationalError) as raised:
            await connection.append("events", ["4"], timeout_s=0.01)
        assert raised.value.reason is Reason.DEADLINE
        model.append_goes_on.set()
        await kept
        # The append that timed out has its own queue, so it was sent, and may be in the log.
        assert [one for one in model.documents("events") if one != b"4"] == [b"1", b"3"]

    run(test)


def test_a_full_writer_leaves_the_loop_running_and_a_cancelled_write_is_dropped(run) -> None:
    async def test(connection: AsyncConnection, model: Model) -> None:
        model.append_goes_on.clear()
        async with connection.writer("events", buffer_bytes=1) as writer:
            await writer.write("1")
            cancelled, kept = (asyncio.create_task(writer.write(text)) for text in "23")
            with pytest.raises(alder.OperationalError, match="flush timed out"):
                await writer.flush(0.01)
            assert cancelled.cancel()
            model.append_goes_on.set()
            await kept
        assert model.documents("events") == [b"1", b"3"]

    run(test)


def test_a_writer_raises_its_failure(run) -> None:
    async def test(connection: AsyncConnection, model: Model) -> None:
        with pytest.raises(alder.ProgrammingError, match="last 1 of its 1 documents"):
            async with connection.writer("missing") as writer:
                await writer.write({})

    run(test)


def test_rows_can_be_fetched_and_iterated(run) -> None:
    async def test(connection: AsyncConnection, model: Model) -> None:
        cursor = await connection.execute("SELECT * FROM range(2500)", timeout_s=200)
        assert cursor.description[0][0] == "range"
        assert await cursor.fetchone() == (0,)
        assert [row async for row in cursor] == [(n,) for n in range(1, 2500)]
        assert cursor.trailer.rows == 2500
        with pytest.raises(alder.ProgrammingError):
            await connection.execute("SELEC")

    run(test)


def test_cancelling_a_fetch_ends_the_call(run) -> None:
    async def test(connection: AsyncConnection, model: Model) -> None:
        model.hang = True
        cursor = await connection.execute("SELECT 1")
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(cursor.fetchall(), 0.05)
        await until(model.cancelled.is_set)

    run(test)


def test_cancelling_a_query_before_its_first_response_cancels_it_by_id(
    run, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def execute(self: FakeQuery, request: query_pb2.ExecuteRequest, timeout_s=None):
        self.model.running.append(query_pb2.RunningQuery(query_id=request.query_id))
        await until(lambda: self.model.requests)
        raise AlderError(Reason.CANCELLED, "cancelled")
        yield

    async def test(connection: AsyncConnection, model: Model) -> None:
        query = asyncio.create_task(connection.execute("SELECT 1"))
        await until(lambda: model.running)
        query.cancel()
        await until(lambda: model.requests)
        assert model.requests[0].query_id == model.running[0].query_id

    monkeypatch.setattr(FakeQuery, "execute", execute)
    run(test)
