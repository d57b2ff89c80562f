"""gRPC clients for the services of other nodes.

A client's methods are made from the description of the service in its ``.proto`` file. Their types
are declared in ``alder.contract.interfaces``. Only methods that do more than one call are written
here.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Callable, Mapping
from types import MappingProxyType, SimpleNamespace
from typing import Any, Final, cast

import grpc.aio
from google.protobuf.descriptor import ServiceDescriptor

from alder.contract.checkpoints import CheckpointClient
from alder.contract.cluster import ClusterClient
from alder.contract.fragment_answer import FragmentAnswer, Take, joined
from alder.contract.interfaces import (
    CatalogClient,
    LeafClient,
    LogClient,
    ProofClient,
    QueryService,
    TailerClient,
)
from alder.contract.piece import parsed_response
from alder.contract.push import serialized
from alder.errors import DETAILS_KEY, AlderError, Reason, Silent, Unreachable, from_rpc_error
from alder.rpc.methods import methods
from alder.rpc.security import PLAIN, tls_mistake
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

Calls = dict[str, Callable[..., Any]]
_PEERS: Final = {
    "Access": "the controller",
    "Catalog": "the controller",
    "Cluster": "the controller",
    "Log": "the controller",
    "Leaf": "the leaf",
    "Tailer": "the tailer",
}
"""Who answers the calls of a service."""
_PREAMBLES: Final = re.compile(
    r"failed to connect to all addresses; last error: \w+: (ipv[46]:)?"
    r"|Failed to connect to remote host: "
)
"""What gRPC writes around the address and the cause."""
_TIMED_OUT: Final = re.compile("timeout|timed out", re.IGNORECASE)
_WRITE_FAILED: Final = "Internal error from Core"
"""What gRPC puts in the place of the true status if a call ends while a request is being sent."""


open_channel: Final = PLAIN.open_channel
"""A channel without a token and without TLS."""


def catalog_client(channel: grpc.aio.Channel) -> CatalogClient:
    """The controller at the other end."""
    calls = _calls(channel, catalog_pb2.DESCRIPTOR.services_by_name["Catalog"])
    return cast(CatalogClient, SimpleNamespace(**calls))


def access_client(channel: grpc.aio.Channel) -> object:
    """Users, roles and tokens at the other end. Nodes only pass these calls on."""
    return SimpleNamespace(**_calls(channel, access_pb2.DESCRIPTOR.services_by_name["Access"]))


def cluster_client(channel: grpc.aio.Channel) -> ClusterClient:
    """The placement of replicas, by the controller at the other end."""
    calls = _calls(channel, cluster_pb2.DESCRIPTOR.services_by_name["Cluster"])
    return cast(ClusterClient, SimpleNamespace(**calls))


def log_client(channel: grpc.aio.Channel) -> LogClient:
    """The embedded log at the other end."""
    calls = _calls(channel, log_pb2.DESCRIPTOR.services_by_name["Log"])
    calls["append"] = _raising_errors_of_requests(calls["append"])
    return cast(LogClient, SimpleNamespace(**calls))


def leaf_client(channel: grpc.aio.Channel) -> LeafClient:
    """The leaf at the other end."""
    service = leaf_pb2.DESCRIPTOR.services_by_name["Leaf"]
    calls = _calls(channel, service, {"apply": serialized})

    async def answer(
        request: leaf_pb2.FragmentRequest,
        take: Take,
        timeout_s: float | None = None,
        unfinished: bool = False,
    ) -> FragmentAnswer:
        """Ignores ``unfinished``: a leaf in another process always runs the whole fragment."""
        return await joined(calls["execute"](request, timeout_s), take)

    return cast(LeafClient, SimpleNamespace(**calls, answer=answer, shares_memory=False))


def proof_client(channel: grpc.aio.Channel) -> ProofClient:
    """The service for comparing shards, of the leaf or aggregator at the other end."""
    calls = _calls(channel, proof_pb2.DESCRIPTOR.services_by_name["Proof"])
    return cast(ProofClient, SimpleNamespace(**calls))


def checkpoint_client(channel: grpc.aio.Channel) -> CheckpointClient:
    """The checkpoints of the node at the other end, or of those that it passes calls on to."""
    service = backup_pb2.DESCRIPTOR.services_by_name["Checkpoints"]
    calls = _calls(channel, service, parsers={"hold": parsed_response})
    return cast(CheckpointClient, SimpleNamespace(**calls))


def tailer_client(channel: grpc.aio.Channel) -> TailerClient:
    """The tailer at the other end."""
    calls = _calls(channel, tailer_pb2.DESCRIPTOR.services_by_name["Tailer"])
    return cast(TailerClient, SimpleNamespace(**calls))


def query_client(channel: grpc.aio.Channel) -> QueryService:
    """The aggregator at the other end."""
    calls = _calls(channel, query_pb2.DESCRIPTOR.services_by_name["Query"])
    return cast(QueryService, SimpleNamespace(**calls))


def _calls(
    channel: grpc.aio.Channel,
    service: ServiceDescriptor,
    serializers: Mapping[str, Callable[[Any], bytes]] = MappingProxyType({}),
    parsers: Mapping[str, Callable[[bytes], Any]] = MappingProxyType({}),
) -> Calls:
    """The methods of a service by their Python names.

    ``serializers``: for methods whose requests are not protobuf messages; ``parsers``: responses.
    """
    return {
        method.name: (_stream if method.server_streaming else _unary)(
            method.on(channel, serializers.get(method.name), parsers.get(method.name)),
            _PEERS.get(service.name, "the node"),
        )
        for method in methods(service)
    }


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
            # Who stops reading half-way wants no more: without this the server would work on.
            running.cancel()

    return stream


def _error(failure: grpc.aio.AioRpcError, peer: str) -> AlderError:
    """What the peer sent. If it sent nothing, the advice is for an operator, not for a client."""
    error = from_rpc_error(failure)
    if any(key == DETAILS_KEY for key, _ in failure.trailing_metadata() or ()):
        return error
    if failure.details() == _WRITE_FAILED:
        return Unreachable(Reason.UNAVAILABLE, f"{peer} ended the call early; try again")
    if isinstance(error, Unreachable):
        why = _PREAMBLES.sub("", failure.details() or "")
        if mistake := tls_mistake(failure.details() or ""):
            return Unreachable(error.reason, f"{peer} can't be reached: {mistake} ({why})")
        kind = Silent if _TIMED_OUT.search(why) else Unreachable
        return kind(error.reason, f"{peer} can't be reached ({why}); check that it runs")
    if error.reason is Reason.DEADLINE:
        return AlderError(
            error.reason, f"{peer} did not answer before the deadline; it may hang or be overloaded"
        )
    return error


def _raising_errors_of_requests(append: Callable[..., Any]) -> Callable[..., Any]:
    """Makes an exception from the stream of requests end the call and reach the caller.

    gRPC alone would only report that the call was cancelled.
    """

    async def raising(requests: AsyncIterator[Any], timeout_s: float | None = None) -> Any:
        failures: list[Exception] = []

        async def noted() -> AsyncIterator[Any]:
            try:
                async for request in requests:
                    yield request
            except Exception as error:
                failures.append(error)
                raise

        try:
            return await append(noted(), timeout_s)
        except (AlderError, asyncio.CancelledError):
            task = asyncio.current_task()
            if failures and not (task and task.cancelling()):
                raise failures[0] from None
            raise

    return raising
