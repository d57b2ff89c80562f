"""The internal API of grpcio still does what `alder.rpc.duplex_call` needs.

If this fails after an upgrade of grpcio, read its `_cygrpc/channel.pyx.pxi` and adapt that module.
"""

from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest
from waiting import eventually

from alder.rpc.duplex_call import DuplexCall


def echo(requests, context):
    for request in requests:
        if request == b"fail":
            context.set_trailing_metadata([("why-bin", b"\0")])
            context.abort(grpc.StatusCode.ABORTED, "no")
        if request == b"end":
            return
        yield request + dict(context.invocation_metadata())["suffix"].encode()
        if request == b"last":
            return


@pytest.fixture
def start():
    with ThreadPoolExecutor(1) as thread:
        server = grpc.server(thread)
        server.add_registered_method_handlers(
            "s", {"m": grpc.stream_stream_rpc_method_handler(echo)}
        )
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        with grpc.insecure_channel(f"127.0.0.1:{port}") as channel:
            yield lambda timeout_s=None: DuplexCall(channel, "/s/m", [("suffix", "!")], timeout_s)
        server.stop(0).wait()


def test_grpcio_exchanges_messages_until_the_status_ok(start):
    call = start()
    assert [call.receive(b"a"), call.is_open(), call.receive(b"")] == [b"a!", True, b"!"]
    assert [call.receive(b"end"), call.is_open(), call.receive(b"b")] == [None, False, None]


def test_grpcio_reports_the_end_of_an_idle_call(start):
    call = start()
    assert call.receive(b"last") == b"last!"
    eventually(lambda: not call.is_open(), "the status")
    assert call.receive(b"a") is None


def test_grpcio_reports_errors_deadlines_and_cancellation(start):
    with pytest.raises(grpc.RpcError) as caught:
        start().receive(b"fail")
    error = caught.value
    assert (error.code(), error.details()) == (grpc.StatusCode.ABORTED, "no")
    assert ("why-bin", b"\0") in list(error.trailing_metadata())
    with pytest.raises(grpc.RpcError, match="DEADLINE_EXCEEDED"):
        start(0.05).receive()
    call = start()
    with ThreadPoolExecutor(1) as thread:
        waiting = thread.submit(call.receive)
        call.close()
        assert waiting.exception().code() is grpc.StatusCode.CANCELLED
    call.close()
