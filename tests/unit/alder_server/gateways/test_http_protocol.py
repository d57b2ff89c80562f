"""Requests are framed the same however their bytes arrive, and every client gets its response."""

import asyncio
import random
import re
import socket
from contextlib import asynccontextmanager

import pytest
import uvloop
from waiting import WAIT_S_MAX, until

from alder.errors import AlderError
from alder_server.gateways.http import connections, protocol
from alder_server.gateways.http.app import _headers_of
from alder_server.gateways.http.errors import error_response
from alder_server.gateways.http.exchange import CONTINUE
from alder_server.gateways.http.protocol import HEAD_BYTES_MAX

CHUNKED = "Transfer-Encoding: chunked"
CLOSE = "Connection: close"


async def echo(scope, receive, send):
    """Answers with the path and the body. ``/early`` reads no body, ``/stream`` has no length."""
    body, path, has_more = b"", scope["path"], scope["path"] != "/early"
    try:
        assert "trailer" not in _headers_of(scope)
        while has_more:
            message = await receive()
            if message["type"] == "http.disconnect":
                return
            body, has_more = body + message["body"], message["more_body"]
    except AlderError as error:
        await error_response(error)(scope, receive, send)
        return
    if path == "/bug":
        raise ValueError("a bug")
    body = path.encode() + b":" + body
    await send({"type": "http.response.start", "status": 200, "headers": []})
    await send({"type": "http.response.body", "body": body, "more_body": path == "/stream"})
    if path == "/stream":
        await send({"type": "http.response.body"})


@asynccontextmanager
async def connected(app=echo):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = connections.Connections(app, None, listener)
        reader, writer = await asyncio.open_connection(*listener.getsockname())
        try:
            async with asyncio.timeout(WAIT_S_MAX):
                yield reader, writer
        finally:
            writer.transport.abort()
            await port.close()


def answer_to(data, sizes=lambda: 1 << 18, half_closes=True):
    """Sends all data, and returns what the server sends until it closes the connection."""

    async def main():
        async with connected() as (reader, writer):
            reading, begin = asyncio.create_task(reader.read()), 0
            while begin < len(data):
                writer.write(data[begin : (begin := begin + sizes())])
                await writer.drain()
                await asyncio.sleep(0)
            if half_closes:
                writer.write_eof()
            return await reading

    return uvloop.run(main())


def responses(data):
    """The status and the body of each final response that has a length."""
    found = []
    while data := data.removeprefix(CONTINUE):
        head, data = data.split(b"\r\n\r\n", 1)
        length = int(re.search(rb"(?i)content-length: (\d+)", head)[1])
        found.append((int(head.split()[1]), data[:length]))
        data = data[length:]
    return found


def request(path, body=b"", *headers, version="1.1"):
    lines = [f"POST {path} HTTP/{version}", "Host: h", *headers]
    if not any(one.startswith("Transfer") for one in headers):
        lines.append(f"Content-Length: {len(body)}")
    return "\r\n".join([*lines, "", ""]).encode() + body


def test_pipelined_requests_of_every_kind_get_their_own_responses():
    rng = random.Random(1)
    for _ in range(60):
        sent, expected = b"", []
        for number in range(rng.randrange(1, 6)):
            body = rng.randbytes(rng.choice([0, 5, 9_000, 70_000]))
            path = rng.choice([f"/{number}", "/early"])
            sent += request(path, body)
            expected.append((200, path.encode() + b":" + body * (path != "/early")))
        assert responses(answer_to(sent, lambda: rng.choice([1, 30, 5_000, 1 << 18]))) == expected


def test_an_offer_to_upgrade_is_declined_and_keeps_the_body():
    """Java's client makes this offer by default."""
    offer = "Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c"

    async def main():
        async with connected() as (reader, writer):
            for body in [(b"xy",), (b"2\r\nxy\r\n0\r\n\r\n", CHUNKED)] * 2:
                writer.write(request("/a", *body, *offer))
                assert responses(await reader.readuntil(b"/a:xy")) == [(200, b"/a:xy")]

    uvloop.run(main())


def test_a_trailer_never_becomes_a_header_of_the_next_request():
    plain, trailed = (
        request("/a", b"1\r\nx\r\n0\r\n%b\r\n" % one, CHUNKED) for one in (b"", b"Trailer: 0\r\n")
    )

    async def main():
        async with connected() as (reader, writer):
            for sent, is_last in (plain, False), (plain, False), (trailed, True):
                writer.write(sent)
                assert (CLOSE.encode() in await reader.readuntil(b"/a:x")) == is_last

    uvloop.run(main())
    assert responses(answer_to(trailed + plain)) == [(200, b"/a:x")]


def test_a_response_without_a_length_is_chunked_except_for_http_1_0():
    assert answer_to(request("/stream", b"x")).endswith(b"\r\n\r\n9\r\n/stream:x\r\n0\r\n\r\n")
    old = request("/stream", b"x", "Connection: keep-alive", version="1.0")
    assert answer_to(old, half_closes=False).endswith(b"\r\n\r\n/stream:x")


def test_a_client_that_has_stopped_sending_gets_its_responses():
    assert responses(answer_to(request("/a", b"x") * 100)) == [(200, b"/a:x")] * 100
    whole, cut = responses(answer_to(request("/a", b"x") + request("/b", b"xy")[:-1]))
    assert (whole, cut[0], b"body was complete" in cut[1]) == ((200, b"/a:x"), 400, True)


@pytest.mark.parametrize("is_gone", [False, True])
def test_a_slow_request_is_cancelled_only_if_its_client_is_gone(monkeypatch, is_gone):
    monkeypatch.setattr(protocol, "PROBE_S", 0.01)

    async def main():
        gate, running = asyncio.Event(), []

        async def slow(scope, receive, send):
            running.append(scope["state"]["connection"].task)
            await gate.wait()
            await echo(scope, receive, send)

        async with connected(slow) as (reader, writer):
            writer.write(request("/a"))
            await until(lambda: running)
            if is_gone:
                writer.close()
                await until(running[0].done)
                gate.set()
            else:
                writer.write_eof()
                assert await reader.readexactly(len(CONTINUE)) == CONTINUE
                gate.set()
                assert responses(await reader.read()) == [(200, b"/a:")]

    uvloop.run(main())


def test_closing_ends_a_response_that_has_nothing_more_to_send(monkeypatch):
    monkeypatch.setattr(protocol, "PROBE_S", 0.01)

    async def main():
        running = []

        async def endless(scope, _, send):
            running.append(scope["state"]["connection"].task)
            await send({"type": "http.response.start", "status": 200, "headers": []})
            await send({"type": "http.response.body", "body": b"first", "more_body": True})
            await asyncio.wait(running)

        async with connected(endless) as (reader, writer):
            writer.write(request("/"))
            await reader.readuntil(b"first\r\n")
            writer.close()
            await until(running[0].done)

    uvloop.run(main())


def test_an_early_response_survives_a_large_body():
    sent = request("/early", bytes(20 << 20), CLOSE)
    assert responses(answer_to(sent, half_closes=False)) == [(200, b"/early:")]


def test_a_client_that_waits_is_told_to_continue_or_that_the_connection_ends():
    async def main():
        async with connected() as (reader, writer):
            writer.write(request("/", b"x", "Expect: 100-continue")[:-1])
            assert await reader.readexactly(len(CONTINUE)) == CONTINUE
            writer.write(b"x")
            assert b"close" not in await reader.readuntil(b"/:x")
            writer.write(request("/early", b"x", "Expect: 100-continue")[:-1])
            assert CLOSE.encode() in await reader.readuntil(b"/early:")

    uvloop.run(main())


def test_idle_connections_outlast_those_of_a_load_balancer():
    async def main():
        tasks = []

        async def app(scope, receive, send):
            tasks.append(scope["state"]["connection"])
            await echo(scope, receive, send)

        async with connected(app) as (reader, writer):
            writer.write(request("/"))
            await reader.readuntil(b"/:")
            [connection], now_s = tasks, asyncio.get_running_loop().time()
            assert connection.owner._idle[connection.task].when() - now_s > 65
            assert connection.transport.get_protocol().keepalive_timeout > connections.IDLE_S

    uvloop.run(main())


@pytest.mark.parametrize(
    "invalid",
    [
        b"GET / HTTP/1.1\r\n\r\n",
        b"GET /" + b"x" * 2 * HEAD_BYTES_MAX,
        b"GET / HTTP/1.1\r\nEndless: " + b"x" * 200 * HEAD_BYTES_MAX,
        b"GET / HTTP/1.1\r\n" + b"Many: %b\r\n" % (b"x" * 10_000) * 100,
        request("/", b"0\r\nEndless: " + b"x" * 2 * HEAD_BYTES_MAX, CHUNKED),
        request("/", b"1\r\nx\r\n" * 2_000 + b"no chunk", CHUNKED),
        request("/", b"0\r\n\r\n", "Transfer-Encoding: gzip, chunked", CLOSE),
        request("/", b"0\r\n\r\n", CHUNKED, "Content-Length: 5"),
        request("/", b"", "Host: other"),
        request("/é"),
    ],
    ids=lambda data: repr(data[:40]),
)
def test_invalid_input_is_refused_after_the_requests_before_it(invalid):
    async def main():
        async with connected() as (reader, writer):
            writer.write(request("/first"))
            await reader.readuntil(b"/first:")
            for begin in range(0, len(invalid), 5_000):
                writer.write(invalid[begin : begin + 5_000])
                await asyncio.sleep(0)
            return await reader.read()

    [(status, body)] = responses(uvloop.run(main()))
    assert (status, b'"reason"' in body) == (400, True)


def test_damaged_requests_raise_nothing(caplog):
    rng = random.Random(2)
    for _ in range(150):
        data = bytearray(request("/a", b"y") + request("/b", b"1\r\nx\r\n0\r\n\r\n", CHUNKED))
        for _ in range(rng.randrange(1, 4)):
            data[rng.randrange(len(data))] = rng.choice(b"\r\n :0\x00\xffA")
        assert b" 500 " not in answer_to(bytes(data), lambda: rng.randrange(1, 60))
    assert not caplog.records


def test_a_bug_in_the_application_is_an_internal_error():
    assert answer_to(request("/bug")).startswith(b"HTTP/1.1 500 ")


@pytest.mark.parametrize(
    "flood", [request("/") * 4_000, request("/", b"x" * 200_000)[:-1]], ids=len
)
def test_a_busy_application_stops_the_reading(flood):
    async def main():
        gate, seen = asyncio.Event(), []

        async def busy(scope, *_):
            seen.append(scope["state"]["connection"])
            await gate.wait()

        async with connected(busy) as (_, writer):
            writer.write(flood)
            await until(lambda: seen and not seen[0].transport.is_reading())
            assert len(seen[0].transport.get_protocol()._messages) < 500
            gate.set()
            await until(seen[0].task.done)

    uvloop.run(main())
