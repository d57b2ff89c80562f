"""The guard of one process: wraps its services with authentication, authorization and audit.

It also implements :class:`alder_server.gateways.backend.Login`.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import aclosing
from functools import partial
from types import SimpleNamespace
from typing import Any, Final, TypeVar, cast

from google.protobuf.descriptor import ServiceDescriptor

from alder.auth.model import Identity, Principal, ScramVerifier
from alder.auth.settings import AuthSettings
from alder.catalog.model import Snapshot
from alder.cluster.membership import CatalogFollower
from alder.errors import AlderError
from alder.rpc.caller import CALLER, CREDENTIALS
from alder.rpc.methods import methods
from alder.v1 import access_pb2
from alder_server.guard.audit import TEXT_CHARACTERS_MAX, AuditLog, Event
from alder_server.guard.authenticator import A_NODE, Authenticator, from_header
from alder_server.guard.call import Call, Rpc
from alder_server.guard.rules import NODES_ONLY, RULES

T = TypeVar("T")
Serve = Callable[..., Any]
OthersHave = Callable[[int], bool]
"""Returns true if all other user-facing processes have reached the given catalog revision."""
REVIEW_S: Final = 0.5
"""How often open streams are checked for revoked privileges and expired access tokens."""
_SPREAD_S_MAX: Final = 2.0
_SPREAD_POLL_S: Final = 0.005
_NO_CATALOG: Final = Snapshot()
_UNAUTHENTICATED: Final = Principal("", "")


class Guard:
    """Checks and audits calls.

    Use it on one event loop, between :meth:`start` and :meth:`close`.
    """

    def __init__(self, settings: AuthSettings, secrets: Sequence[str]) -> None:
        """``secrets`` are the accepted node secrets. Raises AlderError for invalid JWT keys."""
        self._authenticator = Authenticator(settings, secrets)
        self._audit = AuditLog(settings.audit_file)
        self._follower: CatalogFollower | None = None
        self._others_have: OthersHave | None = None
        self._streams: set[Call] = set()
        self._next_review: asyncio.TimerHandle | None = None

    async def start(self) -> None:
        """Raises AlderError if the audit log can't be written."""
        await self._audit.start()

    async def close(self) -> None:
        """Stops checking open streams and flushes the audit log."""
        if self._next_review is not None:
            self._next_review.cancel()
        await self._audit.close()

    def follow(self, follower: CatalogFollower, others_have: OthersHave | None = None) -> None:
        """Sets the catalog that provides users, roles and access tokens.

        Before this there are none.
        """
        self._follower, self._others_have = follower, others_have

    def services(
        self, services: Mapping[ServiceDescriptor, object]
    ) -> dict[ServiceDescriptor, object]:
        """Wraps each of the services as :meth:`service` does."""
        return {service: self.service(service, one) for service, one in services.items()}

    def service(self, service: ServiceDescriptor, implementation: T) -> T:
        """Returns a wrapper that exposes only the service's RPCs, each checked by its rule."""
        calls = {}
        for method in methods(service):
            action = _action_of(method.path)
            rpc = Rpc(action, method.path, RULES.get(action, NODES_ONLY))
            kinds: dict[str, Serve] = {
                "unary_unary": self._unary,
                "stream_unary": self._upload,
                "unary_stream": self._stream,
            }
            serve = getattr(implementation, method.name)
            calls[method.name] = partial(kinds[method.kind], rpc, serve)
        return cast(T, SimpleNamespace(**calls))

    async def authenticate(self, action: str) -> Identity:
        """Returns the caller's identity, or audits ``action`` and raises
        AlderError(UNAUTHENTICATED).

        For a forwarded call this is the forwarding node, not the user. A controller that is not the
        leader has no user list, but must still be able to respond that it is not the leader.
        """
        return (await self._caller(action, b""))[1]

    def scram_verifier(self, user: str) -> ScramVerifier:
        """Returns the user's SCRAM verifier. An unknown user gets a verifier without keys."""
        return self._snapshot().access.scram_verifier(user)

    async def _unary(
        self, rpc: Rpc, serve: Serve, request: Any, timeout_s: float | None = None
    ) -> Any:
        call = await self._begin(rpc)
        try:
            call.admit(request)
            if rpc.rule.is_change:
                self._allowed(call)
            response = await call.step(partial(serve, request, timeout_s=timeout_s))
        except AlderError as error:
            self._failed(call, error)
            raise
        finally:
            self._allowed(call)
        if isinstance(response, access_pb2.AccessChanged | access_pb2.CreateTokenResponse):
            await self._wait_for_revision(response.revision)
        return call.trimmed(response)

    async def _upload(
        self, rpc: Rpc, serve: Serve, requests: AsyncIterator[Any], timeout_s: float | None = None
    ) -> Any:
        call = await self._begin(rpc)

        async def admitted() -> AsyncIterator[Any]:
            async for request in requests:
                call.admit(request)
                self._allowed(call)
                yield request

        self._watch(call)
        try:
            return await call.step(partial(serve, admitted(), timeout_s=timeout_s))
        except AlderError as error:
            self._failed(call, error)
            raise
        finally:
            self._streams.discard(call)

    async def _stream(
        self, rpc: Rpc, serve: Serve, request: Any, timeout_s: float | None = None
    ) -> AsyncIterator[Any]:
        call = await self._begin(rpc)

        async def begin() -> Any:
            return serve(request, timeout_s=timeout_s)

        self._watch(call)
        try:
            call.admit(request)
            async with aclosing(await call.step(begin)) as responses:
                while (response := await call.step(lambda: anext(responses, None))) is not None:
                    self._allowed(call)
                    yield call.trimmed(response)
        except AlderError as error:
            self._failed(call, error)
            raise
        finally:
            self._streams.discard(call)
            self._allowed(call)

    async def _begin(self, rpc: Rpc) -> Call:
        on_behalf_of = CREDENTIALS.get().on_behalf_of
        principal, identity, client, is_passed_on = await self._caller(rpc.action, on_behalf_of)
        is_routine = identity.node and not rpc.rule.is_change
        return Call(rpc, principal, identity, client, self._snapshot, is_passed_on or is_routine)

    async def _caller(
        self, action: str, on_behalf_of: bytes
    ) -> tuple[Principal, Identity, str, bool]:
        """Returns the caller's principal, privileges and host, and whether the call is
        forwarded.
        """
        shown, client, principal = CREDENTIALS.get(), _host_of(CALLER.get()), _UNAUTHENTICATED
        try:
            principal = await self._authenticator.principal_of(shown, self._snapshot().access)
            is_passed_on = principal is A_NODE and bool(on_behalf_of)
            if is_passed_on:
                principal, client = from_header(on_behalf_of)
            identity = self._snapshot().access.identity_of(principal, time.time())
        except AlderError as error:
            what, why = _action_of(action)[:TEXT_CHARACTERS_MAX], error.reason.value
            self._audit.record(Event(principal.user, principal.proof, client, what, "", why))
            raise
        return principal, identity, client, is_passed_on

    def _allowed(self, call: Call) -> None:
        if not call.is_audited:
            call.is_audited = True
            self._audit.record(call.event(""), call.rpc.rule.is_change)

    def _failed(self, call: Call, error: AlderError) -> None:
        if refusal := call.refusal_in(error):
            call.is_audited = True
            self._audit.record(call.event(refusal))

    def _watch(self, call: Call) -> None:
        if not call.identity.node:
            self._streams.add(call)
            if self._next_review is None:
                self._next_review = asyncio.get_running_loop().call_later(REVIEW_S, self._review)

    def _review(self) -> None:
        self._next_review = None
        for call in list(self._streams):
            call.review()
            self._watch(call)

    async def _wait_for_revision(self, revision: int) -> None:
        """Waits briefly until all processes have the catalog revision with a privilege change.

        The change then applies to the next call, whichever process receives it.
        """
        for _ in range(round(_SPREAD_S_MAX / _SPREAD_POLL_S)):
            is_here = self._snapshot().revision >= revision
            if is_here and (self._others_have is None or self._others_have(revision)):
                return
            await asyncio.sleep(_SPREAD_POLL_S)

    def _snapshot(self) -> Snapshot:
        return _NO_CATALOG if self._follower is None else self._follower.snapshot


def _action_of(path: str) -> str:
    """Converts an RPC path to an action name such as ``Log.Append``.

    Other strings are unchanged.
    """
    rest = path.removeprefix("/alder.v1.")
    return path if rest == path else rest.replace("/", ".")


def _host_of(address: str) -> str:
    """Strips the port from a client address, because it differs for each connection."""
    host, _, port = address.rpartition(":")
    return host if port.isdigit() else address
