"""Requests are framed the same however their bytes arrive, and odd ones use bounded memory."""

import asyncio
import random
from contextlib import asynccontextmanager

import pytest
from waiting import WAIT_S_MAX, until

from alder_server.gateways.http.protocol import HEAD_BYTES_MAX, HttpProtocol


async def echo(scope, receive, send):
    """Answers with the path and the body. ``/early`` reads no body, ``/stream`` has no length."""
    body, path = b"", scope["path"]
    while path != "/early":
        message = await receive()
        if message["type"] == "http.disconnect":
            return
        body += message["body"]
        if not message["more_body"]:
            break
    if path == "/bug":
        raise ValueError("a bug")
    assert b"trailer" not in dict(scope["headers"])
    body = path.encode() + b":" + body
    headers = [] if path == "/stream" else [(b"content-length", b"%d" % len(body))]
    await send({"type": "http.response.start", "status": 200, "headers": headers})
    await send({"type": "http.response.body", "body": body, "more_body": True})
    await send({"type": "http.response.body"})


class Transport:
    def __init__(self, protocol):
        self.protocol, self.sent, self.is_paused, self.is_closed = protocol, b"", False, False

    def get_extra_info(self, name):
        return None

    def write(self, data):
        assert not self.is_closed
        self.sent += data

    def is_closing(self):
        return self.is_closed

    def close(self):
        if not self.is_closed:
            self.is_closed = True
            asyncio.get_running_loop().call_soon(self.protocol.connection_lost, None)

    def pause_reading(self):
        self.is_paused = True

    def resume_reading(self):
        self.is_paused = False


@asynccontextmanager
async def connected(app=echo):
    tasks = set()
    transport = Transport(HttpProtocol(app, {}, tasks))
    transport.protocol.connection_made(transport)
    async with asyncio.timeout(WAIT_S_MAX):
        yield transport
        transport.close()
        if tasks:
            await asyncio.wait(tasks)


def answer_to(data, sizes=lambda: 1 << 18):
    """Returns what the server sends, and whether it closes the connection."""

    async def main():
        async with connected() as transport:
            begin = 0
            while begin < len(data) and not transport.is_closed:
                if not transport.is_paused:
                    transport.protocol.data_received(data[begin : (begin := begin + sizes())])
                await asyncio.sleep(0)
            for _ in range(100):
                await asyncio.sleep(0)
            return transport.sent, transport.is_closed

    return asyncio.run(main())


def request(path, body=b"", *headers, version="1.1"):
    lines = [f"POST {path} HTTP/{version}", "Host: h", *headers]
    if not any(one.startswith("Transfer") for one in headers):
        lines.append(f"Content-Length: {len(body)}")
    return "\r\n".join([*lines, "", ""]).encode() + body


def response(text):
    return b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%b" % (len(text), text)


CHUNKED = "Transfer-Encoding: chunked"


def test_pipelined_requests_of_every_kind_get_their_own_responses():
    rng = random.Random(1)
    for _ in range(100):
        sent = expected = b""
        for number in range(rng.randrange(1, 6)):
            body = rng.randbytes(rng.choice([0, 5, 9_000, 70_000]))
            chunks = b"%x\r\n%b\r\n" % (len(body), body) * bool(body) + b"0\r\nTrailer: t\r\n\r\n"
            path = rng.choice([f"/{number}", "/early"])
            offer = rng.choice([(), ("Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c")])
            sent += request(path, *rng.choice([(body,), (chunks, CHUNKED)]), *offer)
            expected += response(path.encode() + b":" + body * (path != "/early"))
        assert answer_to(sent, lambda: rng.choice([1, 30, 5_000, 1 << 18])) == (expected, False)


def test_a_response_without_a_length_is_chunked_except_for_http_1_0():
    chunked = b"transfer-encoding: chunked\r\n\r\n9\r\n/stream:x\r\n0\r\n\r\n"
    assert answer_to(request("/stream", b"x")) == (b"HTTP/1.1 200 OK\r\n" + chunked, False)
    whole = b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n/stream:x"
    assert answer_to(request("/stream", b"x", version="1.0")) == (whole, True)


def test_a_client_that_waits_is_told_to_continue():
    head = request("/", b"x", "Expect: 100-continue")[:-1]
    assert answer_to(head) == (b"HTTP/1.1 100 Continue\r\n\r\n", False)


@pytest.mark.parametrize(
    "invalid",
    [
        b"GET / HTTP/1.1\r\n\r\n",
        b"CONNECT h:1 HTTP/1.1\r\nHost: h\r\n\r\n",
        b"GET /" + b"x" * 2 * HEAD_BYTES_MAX,
        b"GET / HTTP/1.1\r\nEndless: " + b"x" * 2 * HEAD_BYTES_MAX,
        request("/", b"0\r\nEndless: " + b"x" * 2 * HEAD_BYTES_MAX, CHUNKED),
        request("/", b"no chunk", CHUNKED),
        request("/", b"0\r\n\r\n", "Transfer-Encoding: gzip, chunked"),
        request("/", b"0\r\n\r\n", CHUNKED, "Content-Length: 5"),
        request("/", b"", "Host: other"),
        request("/é"),
    ],
    ids=lambda data: repr(data[:40]),
)
def test_invalid_input_is_refused_after_the_requests_before_it(invalid):
    sent, is_closed = answer_to(request("/first") + invalid)
    assert (sent.startswith(response(b"/first:") + b"HTTP/1.1 400 "), is_closed) == (True, True)


def test_damaged_requests_raise_nothing():
    rng = random.Random(2)
    for _ in range(300):
        data = bytearray(request("/a", b"1\r\nx\r\n0\r\n\r\n", CHUNKED) + request("/b", b"y"))
        for _ in range(rng.randrange(1, 4)):
            data[rng.randrange(len(data))] = rng.choice(b"\r\n :0\x00\xffA")
        assert b" 500 " not in answer_to(bytes(data), lambda: rng.randrange(1, 60))[0]


def test_a_bug_in_the_application_is_an_internal_error():
    assert answer_to(request("/bug"))[0].startswith(b"HTTP/1.1 500 ")


@pytest.mark.parametrize(
    "flood", [request("/") * 4_000, request("/", b"x" * 200_000)[:-1]], ids=len
)
def test_a_busy_application_stops_the_reading(flood):
    async def main():
        gate = asyncio.Event()
        async with connected(lambda *_: gate.wait()) as transport:
            transport.protocol.data_received(flood)
            assert transport.is_paused
            assert len(transport.protocol._waiting) < 500
            gate.set()
            await until(transport.is_closing)

    asyncio.run(main())
