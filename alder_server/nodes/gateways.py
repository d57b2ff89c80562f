"""Serves client requests over gRPC, the PostgreSQL protocol and HTTP.

Every process that runs an aggregator uses this module.
"""

import asyncio
import logging
import os
import socket
from collections.abc import Iterator, Sequence
from contextlib import AsyncExitStack, ExitStack, contextmanager
from dataclasses import dataclass
from importlib import import_module
from typing import Any, Final, cast

from aggregator.execution.model import AggregatorSettings
from alder.common_errors import invalid
from alder.config import TlsSettings, is_address
from alder.errors import AlderError
from alder.rpc.ports import listening_socket
from alder.v1 import log_pb2, query_pb2
from alder_common.cluster.membership import CatalogFollower
from alder_common.interfaces.tiers import QueryService
from alder_common.sql.postgres_dialect import DATABASE
from alder_server.gateways.backend import Backend, StartSibling
from alder_server.gateways.grpc_json.lazy_service import JSON, LazyJsonService
from alder_server.gateways.grpc_sessions import SESSIONS, SessionService
from alder_server.gateways.otlp import export as otlp
from alder_server.index_rules import IndexRules, daily_index_hints
from alder_server.nodes.controller_states import ControllerStates
from alder_server.nodes.parts import CATALOG, CLUSTER, LOG, QUERY, serve
from alder_server.nodes.security import UNPROTECTED, Security, Services

logger = logging.getLogger(__name__)
PG_PORT_DEFAULT: Final = 5433
PG_PORT_VARIABLE: Final = "ALDER_PG_PORT"
RECONNECT_MS: Final = 3_000
"""The age at which half of the gRPC connections reconnect. A sibling starts in less time."""


@dataclass(frozen=True, slots=True)
class Listeners:
    """The listening sockets of the enabled gateways. Query processes inherit them."""

    postgres: socket.socket | None = None
    http: socket.socket | None = None

    def described(self, tls: TlsSettings) -> str:
        """Formats the gateway addresses for the message that the server prints when it is ready."""
        scheme = "https" if tls.cert else "http"
        lines = {
            f"PostgreSQL on {{}}, database {DATABASE}": self.postgres,
            f"HTTP on {scheme}://{{}}": self.http,
        }
        named = [text.format(_address(one)) for text, one in lines.items() if one]
        return f" ({', '.join(named)})" if named else ""


@contextmanager
def listening(
    listen: str, pg_port: int | str, http_port: int | str, metrics_port: int = 0
) -> Iterator[Listeners]:
    """Opens the listening sockets of the PostgreSQL and HTTP gateways.

    The sockets bind to the same host as the gRPC address, ``listen``. Each port is a number, "off",
    or empty for the default. By default HTTP is off, and PostgreSQL uses the port in ALDER_PG_PORT,
    or else 127.0.0.1:5433 if that is free.
    """
    host, _, grpc_port = listen.rpartition(":")
    promised = {int(grpc_port), metrics_port} - {0}

    def opened(host: str, port: str) -> socket.socket | None:
        if port == "off":
            return None
        if not is_address(f"host:{port}", port_min=0):
            raise invalid(
                f"invalid port {port!r}; give a number up to 65535, 0 for any free port, or off"
            )
        if int(port) in promised:
            raise invalid(f"port {port} is configured twice; each protocol needs its own port")
        return sockets.enter_context(listening_socket(host, int(port)))

    with ExitStack() as sockets:
        http = opened(host, str(http_port) or "off")
        if named := str(pg_port) or os.environ.get(PG_PORT_VARIABLE):
            postgres = opened(host, named)
        else:
            try:
                postgres = opened("127.0.0.1", str(PG_PORT_DEFAULT))
            except AlderError as error:
                postgres = None
                logger.info("the PostgreSQL gateway is off; enable it with --pg-port: %s", error)
        yield Listeners(postgres, http)


async def serve_users(
    stack: AsyncExitStack,
    listen: str,
    listeners: Listeners,
    services: Services,
    security: Security,
    follower: CatalogFollower,
    settings: AggregatorSettings,
    shared_port: bool = False,
    route: log_pb2.AppendRoute | None = None,
    start_sibling: StartSibling | None = None,
) -> str:
    """Serves ``services`` over gRPC and the enabled gateways, with access control if configured.

    Returns the gRPC address. ``route`` says where local clients can reach the log directly.
    ``start_sibling`` is given if the second query process starts on demand.
    """
    guarded: Any = security.services(services)
    tls = security.channels.tls
    backend = Backend(
        query=guarded[QUERY],
        log=guarded[LOG],
        catalog=guarded[CATALOG],
        cluster=guarded[CLUSTER],
        follower=follower,
        allowed_hosts=security.allowed_hosts,
        index_rules=IndexRules(settings.index_rules),
        unguarded_query=cast(QueryService, services[QUERY]),
        login=security.guard,
        tls=tls.server_context if tls else None,
        start_sibling=start_sibling,
    )
    for name, listener in (("postgres", listeners.postgres), ("http", listeners.http)):
        if listener:  # Import only enabled gateways, to save startup time and memory.
            await import_module(f"alder_server.gateways.{name}.server").serve(
                stack, backend, listener
            )
    # These two call only the guarded services.
    guarded = {**guarded, JSON: LazyJsonService(backend), SESSIONS: SessionService(backend.query)}
    # The connections whose load starts a sibling must be able to move there. Stopping a gRPC server
    # would cancel the calls on their way to it, and an age limit can't be set later. So a second
    # server with an age limit shares the port. A client reconnects until it gets one without.
    for reconnect_ms in (0, RECONNECT_MS) if start_sibling else (0,):
        server = security.server(shared_port, reconnect_ms)
        otlp.add_services(server, backend)
        address = await serve(stack, listen, guarded, server, route)
    # Subscriptions end first, or the servers would wait for them in vain.
    stack.push_async_callback(cast(Any, services[QUERY]).subscriptions.close)
    return address


@dataclass(frozen=True, slots=True)
class WithWarnings:
    """Wraps an aggregator so that its status responses include warnings.

    They are about insecure settings of this node, other nodes that run without authentication, and
    daily collections. In a cluster, the responses also include the state of the ``controllers``.
    """

    aggregator: Any
    own: Sequence[str]
    follower: CatalogFollower
    node_id: str = ""
    controllers: ControllerStates | None = None

    def __getattr__(self, method: str) -> Any:
        return getattr(self.aggregator, method)

    async def status(
        self, request: query_pb2.StatusRequest, timeout_s: float | None = None
    ) -> query_pb2.StatusResponse:
        """Returns :meth:`Aggregator.status` with the warnings added."""
        asked = [self.controllers.ask(timeout_s)] if self.controllers else []
        response = query_pb2.StatusResponse()
        for part in await asyncio.gather(*asked, self.aggregator.status(request, timeout_s)):
            response.MergeFrom(part)
        response.warnings.extend(self.own)
        response.warnings.extend(daily_index_hints(response.catalog.collections))
        nodes = self.follower.snapshot.nodes.values()
        if others := {one.node_id for one in nodes if one.live and one.unprotected} - {
            self.node_id
        }:
            response.warnings.append(UNPROTECTED.format(" or ".join(sorted(others))))
        return response


def _address(listener: socket.socket) -> str:
    host, port, *_ = listener.getsockname()
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
