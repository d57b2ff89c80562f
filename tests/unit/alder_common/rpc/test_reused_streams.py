"""Fragment requests that follow each other share a stream, and behave as calls of their own do."""

import asyncio
from contextlib import asynccontextmanager

import grpc.aio
import pytest

from alder.errors import AlderError, Reason, Unreachable
from alder.v1 import leaf_pb2
from alder_common.rpc import reused_streams, server
from alder_common.rpc.channels import open_channel
from alder_common.rpc.clients import leaf_client


class FakeLeaf:
    """What it does depends on the name of the collection."""

    def __init__(self):
        self.tasks, self.timeouts = [], []
        self.started, self.ended = asyncio.Event(), asyncio.Event()

    def __getattr__(self, name):
        return None

    async def execute(self, request, timeout_s=None):
        self.tasks.append(asyncio.current_task())
        self.timeouts.append(timeout_s)
        yield leaf_pb2.FragmentResponse(arrow=request.collection.encode())
        if request.collection == "fails":
            raise AlderError(Reason.UNSUPPORTED, "no", key="value")
        if request.collection == "hangs":
            try:
                self.started.set()
                await asyncio.Event().wait()
            finally:
                self.ended.set()
        yield leaf_pb2.FragmentResponse(trailer=leaf_pb2.FragmentTrailer(elapsed_us=1))


@asynccontextmanager
async def connected(authenticate=None):
    leaf, served = FakeLeaf(), server.Server(authenticate=authenticate)
    served.add(leaf_pb2.DESCRIPTOR.services_by_name["Leaf"], leaf)
    async with open_channel(f"127.0.0.1:{await served.start('127.0.0.1:0')}") as channel:
        client = leaf_client(channel)

        async def call(name, timeout_s=60):
            responses = client.execute(leaf_pb2.FragmentRequest(collection=name), timeout_s)
            return b"".join([one.arrow async for one in responses]).decode()

        try:
            assert await call("first") == "first"
            yield leaf, call, served
        finally:
            await served.stop(0)


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    monkeypatch.setattr(reused_streams, "IDLE_S", 100)
    monkeypatch.setattr(reused_streams, "AGE_S_MAX", 100)


def test_calls_share_a_stream_unless_they_overlap():
    async def main():
        async with connected() as (leaf, call, _):
            assert [await call(name, 7) for name in "abc"] == [*"abc"]
            assert len({*leaf.tasks[1:]}) == 1
            assert leaf.timeouts[1:] == [7] * 3
            assert await asyncio.gather(*map(call, "defg")) == [*"defg"]
            assert len({*leaf.tasks[1:]}) == 4

    asyncio.run(main())


def test_an_error_a_timeout_or_a_cancellation_ends_only_its_call():
    async def main():
        async with connected() as (leaf, call, _):
            with pytest.raises(AlderError) as caught:
                await call("fails")
            assert (caught.value.reason, caught.value.metadata["key"]) == ("UNSUPPORTED", "value")
            assert len(leaf.tasks) == 2, "the request was not repeated"
            running = asyncio.create_task(call("hangs"))
            await leaf.started.wait()
            running.cancel()
            await leaf.ended.wait()
            with pytest.raises(AlderError, match="did not answer before the deadline"):
                await call("hangs", 0.05)
            assert await call("a") == "a"

    asyncio.run(main())


def test_a_stopping_leaf_starts_no_fragment():
    async def main():
        async with connected() as (leaf, call, served):
            await call("a")
            stopping = asyncio.create_task(served.stop(30))
            await asyncio.sleep(0.1)
            with pytest.raises(Unreachable):
                await call("b")
            await stopping
            assert len(leaf.tasks) == 2

    asyncio.run(main())


def test_each_request_on_a_stream_is_authenticated():
    refusals = []

    async def authenticate(path):
        assert path == "/alder.v1.Leaf/Execute"
        if refusals:
            raise refusals[0]

    async def main():
        async with connected(authenticate) as (leaf, call, _):
            await call("a")
            refusals.append(AlderError(Reason.UNAUTHENTICATED, "revoked"))
            for _ in range(2):
                with pytest.raises(AlderError, match="revoked"):
                    await call("b")
            assert len(leaf.tasks) == 2

    asyncio.run(main())


def test_a_refusal_during_the_write_keeps_its_reason(monkeypatch):
    refusals = []

    async def authenticate(path):
        if refusals:
            raise refusals[0]

    async def failed_write(call, request):
        # What gRPC does if the server's status arrives while the request is being sent.
        call._cython_call.set_internal_error("the batch failed")
        await call._raise_for_status()

    async def main():
        async with connected(authenticate) as (leaf, call, _):
            monkeypatch.setattr(grpc.aio._call.StreamStreamCall, "write", failed_write)
            assert await call("a") == "a"
            refusals.append(AlderError(Reason.UNAUTHENTICATED, "revoked"))
            with pytest.raises(AlderError, match="revoked"):
                await call("b")
            assert len(leaf.tasks) == 2

    asyncio.run(main())
