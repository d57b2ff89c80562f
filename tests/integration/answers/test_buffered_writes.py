"""The buffered writer and the asyncio client, on a real server."""

import asyncio
from collections.abc import Iterator

import pytest
from deployment import Deployment, standalone
from waiting import until

import alder


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployment]:
    deployment = standalone(tmp_path_factory.mktemp("writer"), {})
    deployment.start()
    try:
        yield deployment
    finally:
        deployment.stop()


def test_a_writer_keeps_its_order_in_a_log_with_several_partitions(server: Deployment) -> None:
    with server.connect() as connection:
        connection.create_collection("ordered", log_partitions=4)
        with connection.writer("ordered", buffer_bytes=1 << 20) as writer:
            for number in range(20_000):
                writer.write({"n": number, "text": "x" * 300})
            token = writer.flush()
        sql = "SELECT count(*), count(DISTINCT _partition), bool_and(n = _offset) FROM ordered"
        assert connection.execute(sql, min_positions=token).fetchall() == [(20_000, 1, True)]


def test_tasks_append_query_and_cancel(server: Deployment) -> None:
    async def test() -> None:
        async with alder.connect_async(server.target) as connection:
            await connection.execute("CREATE TABLE tasks (n BIGINT)")
            appends = (connection.append("tasks", [{"n": n}]) for n in range(1000))
            tokens = await asyncio.gather(*appends)
            sql = "SELECT count(*), count(DISTINCT n) FROM tasks"
            cursor = await connection.execute(sql, min_positions=tokens)
            assert await cursor.fetchall() == [(1000, 1000)]

            never = alder.client.Token.from_text("tasks=log/0:1000000")
            waiting = asyncio.create_task(connection.execute(sql, min_positions=never))
            await until(lambda: asyncio.to_thread(connection.blocking.queries), "the query")
            assert waiting.cancel()
            await until(lambda: not connection.blocking.queries(), "the end of the query")

    asyncio.run(test())


def test_the_token_of_a_writer_fits_a_collection_that_was_created_again(server: Deployment) -> None:
    with server.connect() as connection, connection.writer("again") as writer:
        for count in (100, 1):
            connection.execute("CREATE OR REPLACE TABLE again (n int)")
            for number in range(count):
                writer.write({"n": number})
            token = writer.flush()
            assert sum(token.positions["again"].offsets.values()) == count
