"""gRPC clients for the services of other nodes.

A client's methods are made from the description of the service in its ``.proto`` file. Their types
are declared in ``alder_common.interfaces.tiers``. A method is written by hand here only if it needs
more than a plain gRPC call.
"""

import re
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import replace
from functools import partial
from types import MappingProxyType, ModuleType, SimpleNamespace
from typing import Any, Final, cast

import grpc.aio

from alder.errors import DETAILS_KEY, AlderError, Reason, Silent, Unreachable, from_rpc_error
from alder.protocol import protocol_mismatch
from alder.rpc.methods import methods
from alder.rpc.repeated_calls import REUSABLE, repeated
from alder.rpc.security import tls_mistake
from alder.v1 import (
    access_pb2,
    backup_pb2,
    catalog_pb2,
    cluster_pb2,
    leaf_pb2,
    log_pb2,
    proof_pb2,
    query_pb2,
    tailer_pb2,
)
from alder_common.fragments.fragment_answer import FragmentAnswer, Take, joined
from alder_common.interfaces.checkpoints import CheckpointClient
from alder_common.interfaces.cluster import ClusterClient
from alder_common.interfaces.tiers import (
    CatalogClient,
    LeafClient,
    LogClient,
    QueryService,
    TailerClient,
    VerifyClient,
)
from alder_common.messages.log_read import parsed_read
from alder_common.messages.piece import parsed_response
from alder_common.messages.push import serialized
from alder_common.rpc.append_forwarder import AppendForwarder, OpenStream
from alder_common.rpc.reused_streams import WRITE_FAILED, ReusedStreams
from alder_common.rpc.uploads import Upload

_PEERS: Final = {
    "Access": "the controller",
    "Appends": "the controller",
    "Catalog": "the controller",
    "Cluster": "the controller",
    "Log": "the controller",
    "Leaf": "the leaf",
    "Tailer": "the tailer",
}
"""The kind of node that serves each service, for error messages."""
_PREAMBLES: Final = re.compile(
    r"failed to connect to all addresses; last error: \w+: (ipv[46]:)?"
    r"|Failed to connect to remote host: "
)
"""The boilerplate that gRPC writes around the address and the cause of a connection failure."""
_APPEND: Final = next(
    one for one in methods(log_pb2.DESCRIPTOR.services_by_name["Log"]) if one.name == "append"
)
_TIMED_OUT: Final = re.compile("timeout|timed out", re.IGNORECASE)


def catalog_client(channel: grpc.aio.Channel) -> CatalogClient:
    """A client for the controller's catalog."""
    return cast(CatalogClient, _client(channel, catalog_pb2, "Catalog"))


def access_client(channel: grpc.aio.Channel) -> object:
    """A client for managing users, roles and tokens. Nodes use it only to forward users' calls."""
    return _client(channel, access_pb2, "Access")


def cluster_client(channel: grpc.aio.Channel) -> ClusterClient:
    """A client for the controller's replica placement service."""
    return cast(ClusterClient, _client(channel, cluster_pb2, "Cluster"))


def log_client(channel: grpc.aio.Channel, open_stream: OpenStream | None = None) -> LogClient:
    """A client for the embedded log. Small appends use ``open_stream``, or else the channel."""
    client = _client(channel, log_pb2, "Log", parsers={"read": parsed_read})
    single = replace(_APPEND, client_streaming=False).numbered().on(channel)
    open_stream = open_stream or _client(channel, log_pb2, "Appends").stream
    forwarder = AppendForwarder(_unary(single, _PEERS["Log"]), open_stream)
    client.append = Upload(forwarder.send, client.append).send
    return cast(LogClient, client)


def leaf_client(channel: grpc.aio.Channel) -> LeafClient:
    """A client for a leaf."""
    client = _client(channel, leaf_pb2, "Leaf", {"apply": serialized})

    async def answer(
        request: leaf_pb2.FragmentRequest,
        take: Take,
        timeout_s: float | None = None,
        unfinished: bool = False,
    ) -> FragmentAnswer:
        """Runs a fragment on a leaf in another process, and returns the whole result.

        ``unfinished`` is ignored, because a remote leaf always runs the fragment's SQL itself.
        """
        return await joined(client.execute(request, timeout_s), take)

    own = {"answer": answer, "shares_memory": False}
    own |= dict.fromkeys(("stamp", "look_up"), lambda *_: None)
    return cast(LeafClient, SimpleNamespace(**vars(client), **own))


def verify_client(channel: grpc.aio.Channel) -> VerifyClient:
    """A client for the verification service of a leaf or an aggregator."""
    return cast(VerifyClient, _client(channel, proof_pb2, "Proof"))


def checkpoint_client(channel: grpc.aio.Channel) -> CheckpointClient:
    """A client for a node's checkpoint service, which may forward calls to other nodes."""
    client = _client(channel, backup_pb2, "Checkpoints", parsers={"hold": parsed_response})
    return cast(CheckpointClient, client)


def tailer_client(channel: grpc.aio.Channel) -> TailerClient:
    """A client for a tailer."""
    return cast(TailerClient, _client(channel, tailer_pb2, "Tailer"))


def query_client(channel: grpc.aio.Channel) -> QueryService:
    """A client for an aggregator."""
    return cast(QueryService, _client(channel, query_pb2, "Query"))


def _client(
    channel: grpc.aio.Channel,
    module: ModuleType,
    service: str,
    serializers: Mapping[str, Callable[[Any], bytes]] = MappingProxyType({}),
    parsers: Mapping[str, Callable[[bytes], Any]] = MappingProxyType({}),
) -> SimpleNamespace:
    """Builds a gRPC client with one method for each RPC of a service.

    ``module`` is the generated protobuf module that defines the service. ``serializers`` and
    ``parsers`` replace the default encoding for methods whose requests or responses are not
    protobuf messages.
    """
    peer, calls = _PEERS.get(service, "the node"), {}
    for method in methods(module.DESCRIPTOR.services_by_name[service]):
        codecs = serializers.get(method.name), parsers.get(method.name)
        wrap = _stream if method.server_streaming else _unary
        calls[method.name] = call = wrap(method.numbered().on(channel, *codecs), peer)
        if method.path in REUSABLE and service == "Leaf":  # Nodes rarely send queries.
            open_stream = partial(repeated(method).numbered().on(channel, bytes), None)
            convert = partial(_error, peer=peer)
            calls[method.name] = ReusedStreams(call, open_stream, convert, _late(peer)).call
    return SimpleNamespace(**calls)


def _unary(call: Callable[..., Any], peer: str) -> Callable[..., Any]:
    async def unary(request: Any, timeout_s: float | None = None) -> Any:
        try:
            return await call(request, timeout=timeout_s)
        except grpc.aio.AioRpcError as error:
            raise _error(error, peer) from error

    return unary


def _stream(call: Callable[..., Any], peer: str) -> Callable[..., Any]:
    async def stream(request: Any, timeout_s: float | None = None) -> AsyncIterator[Any]:
        running = call(request, timeout=timeout_s)
        try:
            async for response in running:
                yield response
        except grpc.aio.AioRpcError as error:
            raise _error(error, peer) from error
        finally:
            # If the caller stops reading early, cancel the call so that the server stops working.
            running.cancel()

    return stream


def _error(failure: grpc.aio.AioRpcError, peer: str) -> AlderError:
    """Converts a failed gRPC call to an AlderError.

    Returns the error that the peer sent. If the peer sent none, builds an error with advice for the
    operator.
    """
    error = from_rpc_error(failure)
    if any(key == DETAILS_KEY for key, _ in failure.trailing_metadata() or ()):
        return error
    if failure.code() is grpc.StatusCode.UNIMPLEMENTED:
        return protocol_mismatch(peer, None, "its caller")
    if failure.details() == WRITE_FAILED:
        return Unreachable(Reason.UNAVAILABLE, f"{peer} ended the call early; try again")
    if isinstance(error, Unreachable):
        why = _PREAMBLES.sub("", failure.details() or "")
        if mistake := tls_mistake(failure.details() or ""):
            return Unreachable(error.reason, f"{peer} can't be reached: {mistake} ({why})")
        kind = Silent if _TIMED_OUT.search(why) else Unreachable
        return kind(error.reason, f"{peer} can't be reached ({why}); check that it runs")
    if error.reason is Reason.DEADLINE:
        return AlderError(error.reason, _late(peer))
    return error


def _late(peer: str) -> str:
    return f"{peer} did not answer before the deadline; it may be stuck or overloaded"
