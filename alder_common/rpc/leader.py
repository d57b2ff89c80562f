"""Routes calls to the leading controller, and makes standby controllers reject them.

Nothing runs in the background. After a failed call, the next call first probes all controllers to
find the current leader. Heartbeats have a timeout, so they also detect an unresponsive leader.
Calls that are still waiting for the old leader are aborted when its successor is found.
"""

import asyncio
import enum
import math
import socket
import time
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from functools import lru_cache, partial
from types import SimpleNamespace
from typing import Any, Final, cast

import grpc.aio
from google.protobuf.descriptor import ServiceDescriptor
from grpc_health.v1 import health_pb2, health_pb2_grpc

from alder.common_errors import invalid
from alder.config import is_address
from alder.errors import AlderError, Reason, Unreachable
from alder.rpc.methods import LEADER_HEALTH, NODE_CHANNEL_OPTIONS, methods
from alder.rpc.security import EXPECTED_NAME, PLAIN, ChannelSecurity, tls_mistake
from alder_common.rpc.caller import IDENTITY
from alder_common.rpc.channels import open_channel

ELECTION_WAIT_S: Final = 10.0
"""How long a call waits for a leader to be elected while standby controllers are reachable."""
_ASK_TIMEOUT_S: Final = 1.0
_ASK_PAUSE_S: Final = 0.1
STANDBY: Final = "standby"
"""The metadata key that marks a standby's rejection. The call can safely be retried elsewhere."""
_REFUSED: Final = (
    "it does not accept this process as a node; give all nodes the same --secret-file, or use "
    "--tls-mutual with a certificate that matches its node_certificate"
)
_Method = Callable[[str], Callable[..., Any]]
"""Returns a method of the controller at the given address."""
_READY: Final = grpc.ChannelConnectivity.READY


class _Role(enum.Enum):
    LEADER = enum.auto()
    STANDBY = enum.auto()
    """A standby, or a controller that did not respond in time."""
    ALONE = enum.auto()
    """A single controller, which takes part in no election."""
    DOWN = enum.auto()


_ROLES_OF_CODES: Final = {
    grpc.StatusCode.NOT_FOUND: _Role.ALONE,
    grpc.StatusCode.UNAVAILABLE: _Role.DOWN,
    grpc.StatusCode.UNAUTHENTICATED: _Role.DOWN,
}


class _Limit:
    """The time limit of a call, shared by all its attempts."""

    def __init__(self, timeout_s: float | None) -> None:
        self._timeout_s = timeout_s
        self._begun_s = time.monotonic()

    def left_s(self) -> float | None:
        """The remaining time in seconds; None if the call has no limit."""
        if self._timeout_s is None:
            return None
        return max(0.0, self._begun_s + self._timeout_s - time.monotonic())

    async def pause_or_raise(self, error: AlderError) -> None:
        """Sleeps briefly before a retry if the call failed because no controller is the leader yet.

        Raises ``error`` if the call failed for another reason, or if no time is left for a retry.
        """
        wait_s = min(ELECTION_WAIT_S, math.inf if self._timeout_s is None else self._timeout_s)
        waited_s = time.monotonic() - self._begun_s
        if STANDBY not in error.metadata or waited_s + 2 * _ASK_PAUSE_S > wait_s:
            raise error
        await asyncio.sleep(_ASK_PAUSE_S)


def while_leading(
    service: ServiceDescriptor, implementation: Callable[[], object | None], node_id: str
) -> object:
    """Wraps a controller's service so that it rejects calls unless this controller is the leader.

    ``implementation()`` returns the real service on the leader, and None on a standby.
    """

    def call(name: str, request: Any, timeout_s: float | None = None) -> Any:
        leading = implementation()
        if leading is None:
            raise AlderError(
                Reason.UNAVAILABLE,
                f"controller {node_id} is not the leader; if no other controller takes over, see "
                "the controllers' logs, and check that each node's settings list all controllers",
                **{STANDBY: node_id},
            )
        return getattr(leading, name)(request, timeout_s=timeout_s)

    return SimpleNamespace(**{one.name: partial(call, one.name) for one in methods(service)})


class Controllers:
    """A node's connections to the controllers of its cluster. Call :meth:`close` when done."""

    def __init__(self, names: str, security: ChannelSecurity = PLAIN) -> None:
        """Sets up the connections. ``names`` is a comma-separated list of ``host:port``.

        A host name may resolve to the addresses of several controllers.
        """
        self._names = [name.strip() for name in names.split(",")]
        if not names or (len(self._names) > 1 and not all(map(is_address, self._names))):
            raise invalid(
                "the option controller must be set to a host:port address; for several "
                "controllers, separate the addresses with commas"
            )
        self._security = security
        self._hosts: dict[str, str] = {}
        """The host name that resolved to each address. The certificate must have that name."""
        self._refusal = ""
        self._leader = ""
        self._in_doubt = True
        self._search: asyncio.Task[AlderError | None] | None = None
        self._waits: set[asyncio.Timeout] = set()
        self._channels: dict[tuple[str, bool], grpc.aio.Channel] = {}

    def client[Client](
        self,
        service: ServiceDescriptor,
        make: Callable[[grpc.aio.Channel], Client],
        bulk: bool = False,
    ) -> Client:
        """Creates a client whose calls go to the leader.

        ``make`` creates the client for a single controller. If ``bulk`` is True, the client gets
        its own connection, so that its large transfers do not delay other calls.
        """
        client_on = lru_cache(maxsize=1)(make)

        def method(name: str, address: str) -> Any:
            return getattr(client_on(self.channel(address, bulk)), name)

        calls = {
            one.name: partial(
                self._stream if one.server_streaming else self._unary, partial(method, one.name)
            )
            for one in methods(service)
        }
        return cast(Client, SimpleNamespace(**calls))

    async def resolve(self) -> dict[str, str]:
        """Returns the current address of each controller, with the configured name behind it."""
        found = zip(self._names, await asyncio.gather(*map(_addresses, self._names)), strict=True)
        hosts = {address: name for name, several in found for address in several}
        self._hosts |= hosts
        return hosts

    def channel(self, address: str, bulk: bool = False) -> grpc.aio.Channel:
        """Returns the channel to one of the addresses that :meth:`resolve` returned."""
        if (address, bulk) not in self._channels:
            options = NODE_CHANNEL_OPTIONS
            if self._security.tls:
                options = (*options, (EXPECTED_NAME, self._hosts.get(address, address)))
            self._channels[address, bulk] = open_channel(address, options, security=self._security)
        return self._channels[address, bulk]

    async def close(self) -> None:
        """Closes every channel."""
        if self._search is not None:
            self._search.cancel()
            await asyncio.wait([self._search])
        for channel in self._channels.values():
            await channel.close()

    async def _unary(self, method: _Method, request: Any, timeout_s: float | None = None) -> Any:
        limit = _Limit(timeout_s)
        while True:
            leader = await self._find(limit)
            try:
                return await self._from(leader, partial(method(leader), request, limit.left_s()))
            except AlderError as error:
                if isinstance(request, AsyncIterable):
                    raise  # A retry would lack the requests that were already consumed.
                await limit.pause_or_raise(error)

    async def _stream(
        self, method: _Method, request: Any, timeout_s: float | None = None
    ) -> AsyncIterator[Any]:
        limit = _Limit(timeout_s)
        while True:
            leader = await self._find(limit)
            try:
                async with aclosing(method(leader)(request, limit.left_s())) as responses:
                    while True:
                        yield await self._from(leader, responses.__anext__)
            except StopAsyncIteration:
                return
            except AlderError as error:
                await limit.pause_or_raise(error)

    async def _from(self, leader: str, answer: Callable[[], Awaitable[Any]]) -> Any:
        """Waits for a response from ``leader``, but gives up if another controller takes over."""
        wait = asyncio.timeout(None if leader == self._leader else 0)
        try:
            async with wait:
                self._waits.add(wait)
                return await answer()
        except TimeoutError:
            raise Unreachable(
                Reason.UNAVAILABLE,
                f"the controller at {leader} was replaced before it answered; the change may or "
                "may not have been made, so check before you try again",
            ) from None
        except AlderError as error:
            self._in_doubt |= error.reason in (Reason.UNAVAILABLE, Reason.DEADLINE)
            if error.reason is Reason.UNAUTHENTICATED and IDENTITY.get().node:
                message = f"the controller at {leader} refuses the call: {_REFUSED}"
                raise AlderError(error.reason, message) from error
            raise
        finally:
            self._waits.discard(wait)

    async def _find(self, limit: _Limit) -> str:
        if not self._in_doubt and self._is_connected():
            return self._leader
        while True:
            if self._search is None or self._search.done():
                self._search = asyncio.create_task(self._ask_all())
            search = self._search
            await asyncio.wait([search], timeout=limit.left_s())
            error = search.result() if search.done() else self._no_leader()
            if error is None:
                return self._leader
            await limit.pause_or_raise(error)

    async def _ask_all(self) -> AlderError | None:
        """Probes all controllers to find the leader. Returns an error if there is no leader."""
        self._hosts = await self.resolve()
        addresses, self._refusal = set(self._hosts), ""
        # gRPC closes the channels to former addresses once no call uses them.
        self._channels = {key: one for key, one in self._channels.items() if key[0] in addresses}
        if len(addresses) == 1:
            self._follow(addresses.pop())
            return None
        asked = {address: asyncio.create_task(self._ask(address)) for address in addresses}
        roles = set()
        try:
            for answer in asyncio.as_completed(asked.values()):
                address, role = await answer
                if role is _Role.ALONE and len(self._names) > 1:
                    return _not_shared(address)
                if role in (_Role.LEADER, _Role.ALONE):
                    # A second address (IPv4 or IPv6) of the same controller is not a new leader.
                    known = asked.get(self._leader) if self._is_connected() else None
                    self._follow(self._leader if known and (await known)[1] is role else address)
                    return None
                roles.add(role)
        finally:
            for task in asked.values():
                task.cancel()
        if _Role.STANDBY in roles:
            return self._no_leader()
        remedy = self._refusal or "check that it runs"
        message = f"the controller can't be reached ({', '.join(self._names)}); {remedy}"
        return Unreachable(Reason.UNAVAILABLE, message)

    async def _ask(self, address: str) -> tuple[str, _Role]:
        health = health_pb2_grpc.HealthStub(self.channel(address))
        request = health_pb2.HealthCheckRequest(service=LEADER_HEALTH)
        try:
            answer = await health.Check(request, timeout=_ASK_TIMEOUT_S)
        except grpc.aio.AioRpcError as error:
            refused = error.code() is grpc.StatusCode.UNAUTHENTICATED
            if why := _REFUSED if refused else tls_mistake(error.details() or ""):
                self._refusal = why
            return address, _ROLES_OF_CODES.get(error.code(), _Role.STANDBY)
        return address, _Role.LEADER if answer.status == answer.SERVING else _Role.STANDBY

    def _is_connected(self) -> bool:
        return bool(self._leader) and self.channel(self._leader).get_state() is _READY

    def _follow(self, leader: str) -> None:
        if leader != self._leader:
            for wait in self._waits:
                if not wait.expired():
                    wait.reschedule(0)
        self._leader, self._in_doubt = leader, False

    def _no_leader(self) -> AlderError:
        return Unreachable(
            Reason.UNAVAILABLE,
            f"no controller at {', '.join(self._names)} is the leader; check that they are "
            "running and can reach their catalog store",
            **{STANDBY: "all"},
        )


async def _addresses(name: str) -> set[str]:
    """Resolves ``host:port`` to one address per IP address, if the host has several.

    Otherwise returns the name unchanged, and gRPC resolves it later.
    """
    if not is_address(name):
        return {name}
    host, _, port = name.rpartition(":")
    try:
        async with asyncio.timeout(_ASK_TIMEOUT_S):
            found = await asyncio.get_running_loop().getaddrinfo(
                host.strip("[]"), None, type=socket.SOCK_STREAM
            )
    except OSError, UnicodeError:
        return {name}
    hosts = {f"[{to[0]}]" if family == socket.AF_INET6 else to[0] for family, *_, to in found}
    return {f"{one}:{port}" for one in hosts} if len(hosts) > 1 else {name}


def _not_shared(address: str) -> AlderError:
    return invalid(
        f"several controllers are configured, but the one at {address} has a catalog of its own; "
        "configure only one, or give all the same catalog and a log on Kafka"
    )
