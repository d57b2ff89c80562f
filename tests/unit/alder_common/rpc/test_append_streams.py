"""Small appends share one open stream, and each has the outcome of a call of its own."""

import asyncio
import random
import socket
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial, wraps
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace

import pytest
from log_records import records_of
from waiting import WAIT_S_MAX, until

import alder
from alder.client.append_route import _log_process
from alder.client.append_sockets import AppendSockets
from alder.errors import AlderError, Reason, Unreachable
from alder.rpc.append_streams import APPEND_BYTES_MAX, ENTRIES_MAX, frame
from alder.rpc.security import PLAIN
from alder.v1 import common_pb2, log_pb2
from alder_common.rpc import append_server
from alder_common.rpc.append_forwarder import AppendForwarder
from alder_common.rpc.append_server import AppendServer
from alder_common.rpc.append_socket import AppendListener, stream_at
from alder_common.rpc.channels import open_channel
from alder_common.rpc.clients import log_client
from alder_common.rpc.server import Server
from alder_common.rpc.uploads import as_stream

LOG, APPENDS = (log_pb2.DESCRIPTOR.services_by_name[name] for name in ("Log", "Appends"))


class Log:
    """Holds the document ``held`` until ``gate`` is set, and refuses ``bad``."""

    def __init__(self):
        self.requests, self.gate = [], asyncio.Event()

    def __getattr__(self, name):
        """Stubs the methods that no test calls."""

    @property
    def documents(self):
        return [
            value
            for one in self.requests
            for value in one.documents or [record.value for record in records_of(one)]
        ]

    async def producer(self, request, timeout_s=None):
        return log_pb2.ProducerResponse()

    async def append(self, requests, timeout_s=None):
        [request] = [one async for one in requests]
        if b"bad" in request.documents:
            raise AlderError(Reason.LIMIT, "too bad", 2.0, why="test")
        self.requests.append(request)
        end = common_pb2.Position(source="log", next_offset=len(self.requests))
        if b"held" in request.documents:
            await self.gate.wait()
        return log_pb2.AppendResponse(token=common_pb2.PositionVector(positions=[end]))


class CountingServer(AppendServer):
    def __init__(self, log):
        super().__init__(log)
        self.messages = []

    def stream(self, messages, timeout_s=None):
        async def counted():
            async for message in messages:
                self.messages.append(len(message.entries))
                yield message

        return super().stream(counted())


@asynccontextmanager
async def serving(services=(LOG, APPENDS), has_route=True):
    log, server = Log(), Server()
    appends = CountingServer(log)
    for service in services:
        server.add(service, appends if has_route else log)
    address = f"127.0.0.1:{await server.start('127.0.0.1:0')}"
    async with AsyncExitStack() as stack, asyncio.timeout(WAIT_S_MAX):
        stack.push_async_callback(server.stop, 0)
        client = log_client(await stack.enter_async_context(open_channel(address)))

        def append(document, timeout_s=None):
            request = log_pb2.AppendRequest(topic="t", documents=[document])
            return asyncio.create_task(client.append(as_stream(request), timeout_s))

        await append(b"first")
        yield log, appends, append, address


def scenario(test):
    @wraps(test)
    def run(**fixtures):
        asyncio.run(test(**fixtures))

    return run


@scenario
async def test_appends_that_wait_share_a_message_and_get_their_own_results():
    async with serving() as (log, server, append, _):
        documents = [b"held", b"bad", *(b"%d" % number for number in range(50))]
        held, bad, *others = map(append, documents)
        ends = [one.token.positions[0].next_offset for one in await asyncio.gather(*others)]
        assert [log.documents[end - 1] for end in ends] == documents[2:]
        assert server.messages == [len(documents)]
        with pytest.raises(AlderError, match="too bad") as caught:
            await bad
        assert (caught.value.retry_s, caught.value.metadata) == (2.0, {"why": "test"})
        assert not held.done(), "the others did not wait for it"
        log.gate.set()
        await held


@scenario
async def test_a_log_without_a_route_gets_only_calls():
    async with serving([LOG], has_route=False) as (log, _, append, _):
        await asyncio.gather(append(b"a"), append(b"b"))
        assert sorted(log.documents) == [b"a", b"b", b"first"]


@scenario
async def test_a_large_append_gets_a_call_of_its_own():
    async with serving() as (log, server, append, _):
        await append(b"x" * APPEND_BYTES_MAX)
        assert (len(log.documents), server.messages) == (2, [])


@scenario
async def test_a_full_stream_is_not_read_and_its_appends_time_out(monkeypatch):
    monkeypatch.setattr(append_server, "RUNNING_BYTES_MAX", 1)
    async with serving() as (log, _, append, _):
        held, late = append(b"held"), append(b"late", 0.2)
        with pytest.raises(AlderError, match="may be in the log") as caught:
            await late
        assert caught.value.reason is Reason.DEADLINE
        assert log.documents == [b"first", b"held"]
        log.gate.set()
        await held


@scenario
async def test_a_stream_runs_a_limited_number_of_appends():
    async with serving() as (log, server, append, _):
        appends = [append(b"held") for _ in range(ENTRIES_MAX + 10)]
        await until(lambda: sum(server.messages) == len(appends))
        await until(lambda: len(log.requests) == 1 + ENTRIES_MAX)
        log.gate.set()
        await asyncio.gather(*appends)
        assert server.messages == [ENTRIES_MAX, 10]


@scenario
async def test_a_server_that_stops_answers_its_running_appends_and_ends_the_stream():
    async with serving() as (log, server, append, _):
        held = append(b"held")
        await until(lambda: b"held" in log.documents)
        server.close()
        await asyncio.sleep(0)
        unread = append(b"unread")
        log.gate.set()
        await held
        with pytest.raises(Unreachable):
            await unread
        await append(b"a call again")
        assert log.documents == [b"first", b"held", b"a call again"]


@scenario
async def test_the_python_client_keeps_one_stream_with_several_appends_in_flight():
    async with serving() as (log, server, _, address):
        with alder.connect(address) as connection:
            await asyncio.to_thread(connection.append, "t", [b"call"])
            held = asyncio.create_task(asyncio.to_thread(connection.append, "t", [b"held"]))
            await until(lambda: b"held" in log.documents)
            await asyncio.to_thread(connection.append, "other", [b"passes"])
            assert (len(server._streams), server.messages, held.done()) == (1, [1, 1], False)
            with pytest.raises(alder.Error, match="too bad"):
                await asyncio.to_thread(connection.append, "other", [b"bad"])
            log.gate.set()
            await held
        await until(lambda: not server._streams)


@scenario
async def test_the_python_client_returns_to_calls_if_the_stream_is_refused():
    async with serving([LOG]) as (log, _, _, address):
        with alder.connect(address) as connection:
            for document in (b"a", b"b", b"c"):
                await asyncio.to_thread(connection.producer("t").append, [document], 0)
                await asyncio.to_thread(connection.append, document.decode(), [document])
        assert log.documents == [b"first", b"a", b"a", b"b", b"b", b"c", b"c"]


@asynccontextmanager
async def listening():
    """Yields a log, its listener, and a function that appends as a local client."""
    with TemporaryDirectory() as folder:
        log, path = Log(), Path(folder) / "appends"
        listener = AppendListener(path, CountingServer(log), WAIT_S_MAX)
        await listener.start()
        client = AppendSockets(str(path), "")

        def append(document, timeout_s=None):
            request = log_pb2.AppendRequest(topic="t", documents=[document])
            return asyncio.create_task(asyncio.to_thread(client.send, request, timeout_s))

        try:
            async with asyncio.timeout(WAIT_S_MAX):
                yield log, listener, append
        finally:
            log.gate.set()
            await listener.close()


def end_of(response):
    return response.token.positions[0].next_offset


@scenario
async def test_a_result_that_comes_too_late_does_not_reach_the_next_append():
    async with listening() as (log, listener, append):
        assert [end_of(await append(b"a")) for _ in range(3)] == [1, 2, 3]
        assert len(listener._owed) == 1, "the stream stays open"
        with pytest.raises(alder.Error, match="timed out"):
            await append(b"held", 0.2)
        log.gate.set()
        assert end_of(await append(b"b")) == 5


@scenario
async def test_heartbeats_tell_a_slow_append_from_a_log_that_hangs(monkeypatch):
    monkeypatch.setattr("alder_common.rpc.append_socket.HEARTBEAT_S", 0.01)
    for module in ("alder.client.append_sockets", "alder_common.rpc.append_socket"):
        monkeypatch.setattr(f"{module}.SILENCE_S_MAX", 0.5)
    async with listening() as (_, listener, append):
        forwarder = AppendForwarder(None, partial(stream_at, listener._path, ""))
        forwarder._has_streams = True
        request = log_pb2.AppendRequest(topic="t", documents=[b"held"])
        local, forwarded = append(b"held"), asyncio.create_task(forwarder.send(request, None))
        assert not (await asyncio.wait([local, forwarded], timeout=1))[0]
        await listener._loops.close()
        with pytest.raises(alder.Error, match="log process hangs"):
            await local
        with pytest.raises(Unreachable):
            await forwarded


@scenario
async def test_a_socket_that_was_closed_is_noticed_before_anything_is_sent():
    async with listening() as (log, listener, append):
        await append(b"a")
        await listener.close()
        await asyncio.sleep(0)
        assert (await append(b"b"), log.documents) == (None, [b"a"])


@scenario
async def test_garbage_on_a_socket_ends_only_that_stream():
    rng = random.Random(1)
    async with listening() as (log, listener, append):
        for _ in range(200):
            reader, writer = await asyncio.open_unix_connection(listener._path)
            parts = [rng.randbytes(rng.randrange(12)) for _ in range(3)]
            writer.write(b"".join(rng.choice([frame, frame, bytes])(one) for one in parts))
            writer.write_eof()
            with suppress(ConnectionError):
                await reader.read()
            writer.close()
        await append(b"a")
        assert (log.documents, len(listener._owed)) == ([b"a"], 1)


def test_a_client_uses_only_its_own_users_sockets_and_none_behind_a_proxy(monkeypatch):
    with TemporaryDirectory() as folder, socket.socket(socket.AF_UNIX) as listener:
        listener.bind(path := f"{folder}/log")

        def address(target="host:7", socket=path):
            route = log_pb2.AppendRoute(socket=socket, stream_socket=path, port=7, append_port=8)
            return _log_process(route, SimpleNamespace(target=target, security=PLAIN)).address

        assert (address(), address("host:9")) == (f"unix:{path}", "")
        assert {address(socket=one) for one in ("", "\0", folder, f"{path}2")} == {"host:8"}
        monkeypatch.setattr("os.getuid", lambda: -1)
        assert address() == "host:8"
