"""Processes with different protocol numbers refuse each other, but older clients are served."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import grpc
import pytest

import alder
from alder.errors import AlderError, Reason, from_rpc_error
from alder.protocol import PROTOCOL
from alder.rpc.methods import methods
from alder.v1 import backup_pb2, catalog_pb2, leaf_pb2, log_pb2, proof_pb2, query_pb2, tailer_pb2
from alder_common.rpc.channels import open_channel
from alder_common.rpc.clients import catalog_client, leaf_client
from alder_common.rpc.server import Server

SERVICES = [
    service
    for module in (backup_pb2, catalog_pb2, leaf_pb2, log_pb2, proof_pb2, query_pb2, tailer_pb2)
    for service in module.DESCRIPTOR.services_by_name.values()
]
METHODS = {
    method.path.removeprefix("/alder.v1."): method
    for service in SERVICES
    for method in methods(service)
}
OF_NODES = [
    *(name for name in METHODS if name.startswith(("Leaf/", "Tailer/", "Proof/", "Checkpoints/"))),
    "Catalog/RegisterPartitions",
    "Catalog/NewGeneration",
    "Catalog/Define",
    "Log/Read",
]
OF_CLIENTS = ["Query/Execute", "Log/Append", "Catalog/CreateCollection", "Catalog/Watch"]
ADVICE = "stop all nodes, upgrade them all to the same release, and start them"


@asynccontextmanager
async def serving():
    """Yields a channel to a server whose methods do nothing, and the paths of those that ran."""
    server, ran = Server(), []

    async def unary(method, request, timeout_s=None):
        ran.append(method.path)
        return method.response()

    async def stream(method, request, timeout_s=None):
        yield await unary(method, request)

    for service in SERVICES:
        calls = {
            method.name: partial(stream if method.server_streaming else unary, method)
            for method in methods(service)
        }
        server.add(service, SimpleNamespace(**calls))
    port = await server.start("127.0.0.1:0")
    try:
        async with open_channel(f"127.0.0.1:{port}") as channel:
            yield channel, ran
    finally:
        await server.stop(0)


async def refusal(channel, name, suffix, timeout_s=30):
    """Calls a method under its path plus a suffix. Returns the error, or None."""
    method = METHODS[name]
    as_stream = replace(
        method, path=method.path + suffix, client_streaming=False, server_streaming=True
    )
    try:
        async for _ in as_stream.on(channel)(method.request(), timeout=timeout_s):
            pass
    except grpc.aio.AioRpcError as error:
        return from_rpc_error(error)
    return None


@pytest.mark.parametrize(
    ("suffix", "theirs", "refused"),
    [
        ("", "5 or lower", OF_NODES),
        (f".{PROTOCOL - 1}", PROTOCOL - 1, OF_NODES),
        (f".{PROTOCOL + 1}", PROTOCOL + 1, OF_NODES + OF_CLIENTS),
    ],
)
def test_a_node_with_another_number_runs_no_method(suffix, theirs, refused):
    async def main():
        async with serving() as (channel, ran):
            for name in refused:
                error = await refusal(channel, name, suffix)
                assert error.reason is Reason.UNAVAILABLE, name
                for part in (f"uses protocol {theirs},", f"uses protocol {PROTOCOL};", ADVICE):
                    assert part in error.message
            assert not ran
            assert await refusal(channel, "Catalog/Heartbeat", suffix) is None

    asyncio.run(main())


@pytest.mark.parametrize("suffix", ["", f".{PROTOCOL - 1}"])
def test_an_older_client_is_served_but_an_older_node_does_not_follow_the_catalog(suffix):
    async def main():
        async with serving() as (channel, ran):
            for name in OF_CLIENTS:
                assert await refusal(channel, name, suffix) is None, name
            error = await refusal(channel, "Catalog/Watch", suffix, timeout_s=None)
            assert ADVICE in error.message
            assert len(ran) == len(OF_CLIENTS)

    asyncio.run(main())


def test_a_node_with_the_same_number_runs_every_method():
    async def main():
        async with serving() as (channel, ran):
            for name in METHODS:
                assert await refusal(channel, name, f".{PROTOCOL}", timeout_s=None) is None, name
            assert len(ran) == len(METHODS)

    asyncio.run(main())


def test_nodes_and_clients_use_no_server_without_a_number():
    ran = []

    async def respond(request, context):
        ran.append(request)
        return b""

    async def main():
        server = grpc.aio.server()
        for service in SERVICES:
            handler = grpc.unary_unary_rpc_method_handler(respond)
            handlers = {method.name: handler for method in service.methods}
            generic = grpc.method_handlers_generic_handler(service.full_name, handlers)
            server.add_generic_rpc_handlers([generic])
        address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        await server.start()
        numbers = f"uses protocol 5 or lower, but .* protocol {PROTOCOL}; "
        async with open_channel(address) as channel:
            with pytest.raises(AlderError, match=f"the controller {numbers}{ADVICE}"):
                await catalog_client(channel).heartbeat(catalog_pb2.HeartbeatRequest())
            leaf = leaf_client(channel)
            for _ in range(3):  # Frequent fragments use an open stream.
                with pytest.raises(AlderError, match=f"the leaf {numbers}{ADVICE}"):
                    await anext(leaf.execute(leaf_pb2.FragmentRequest()))
        with alder.connect(address) as client:
            for call in (partial(client.execute, "SELECT 1"), partial(client.append, "t", [{}])):
                with pytest.raises(alder.NotSupportedError, match=f"{numbers}upgrade the server"):
                    await asyncio.to_thread(call)
        await server.stop(0)

    asyncio.run(main())
    assert not ran
