"""Wraps the services of one process with authentication, authorization and audit logging.

:class:`Guard` also implements :class:`alder_server.gateways.backend.Login` for the gateways.
"""

import asyncio
import math
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import aclosing
from contextvars import Context
from functools import partial
from types import SimpleNamespace
from typing import Any, Final, cast

from google.protobuf.descriptor import ServiceDescriptor

from alder.auth.model import Identity, Principal, ScramVerifier
from alder.auth.settings import AuthSettings
from alder.catalog.model import Snapshot
from alder.conversion.log_records import request_bytes
from alder.errors import AlderError
from alder.rpc.methods import methods
from alder.v1 import access_pb2, cluster_pb2, log_pb2
from alder_common.cluster.membership import CatalogFollower
from alder_common.interfaces.cluster import ClusterClient
from alder_common.rpc.caller import CALLER, CREDENTIALS
from alder_common.rpc.uploads import Single
from alder_common.tasks.supervisor import Supervisor
from alder_log.commits.writer import unstored
from alder_server.guard.append_quotas import AppendQuotas
from alder_server.guard.audit import TEXT_CHARACTERS_MAX, AuditLog, Event
from alder_server.guard.authenticator import A_NODE, Authenticator, from_header
from alder_server.guard.call import Call, Rpc
from alder_server.guard.rules import NODES_ONLY, RULES
from alder_server.guard.storage_quotas import StorageQuotas

Serve = Callable[..., Any]
OthersHave = Callable[[int], bool]
"""Returns true if all other user-facing processes have reached the given catalog revision."""
REVIEW_S: Final = 0.5
"""How often streaming calls are checked for revoked privileges and expired access tokens."""
_SPREAD_S_MAX: Final = 2.0
_SPREAD_POLL_S: Final = 0.005
_NO_CATALOG: Final = Snapshot()
_UNAUTHENTICATED: Final = Principal("", "")


class Guard:
    """Wraps services so that each call is authenticated, authorized and audited.

    Use it on one event loop, between :meth:`start` and :meth:`close`.
    """

    def __init__(self, settings: AuthSettings, secrets: Sequence[str]) -> None:
        """``secrets`` are the shared secrets with which other nodes may authenticate.

        Raises AlderError if the configured JWT keys are invalid.
        """
        self._authenticator = Authenticator(settings, secrets)
        self._audit = AuditLog(settings.audit_file)
        self._append_quotas = AppendQuotas()
        self._storage_quotas = StorageQuotas()
        self._follower: CatalogFollower | None = None
        self._others_have: OthersHave | None = None
        self._streams: set[Call] = set()
        self._loops = Supervisor()
        self._reviewing: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Checks that the audit log is writable. Raises AlderError if not."""
        await self._audit.start()

    async def close(self) -> None:
        """Stops the periodic privilege checks of streaming calls, and flushes the audit log."""
        await self._loops.close()
        await self._audit.close()

    def follow(self, follower: CatalogFollower, others_have: OthersHave | None = None) -> None:
        """Sets the catalog follower from which users, roles and access tokens are read.

        Until this is called, no users, roles or access tokens are known.
        """
        self._follower, self._others_have = follower, others_have

    def service[T](self, service: ServiceDescriptor, implementation: T) -> T:
        """Wraps a service so that every call is checked against the access rule of its RPC.

        The wrapper exposes only the service's RPC methods. The Cluster service is also where the
        guard learns how much the collections store.
        """
        if service is cluster_pb2.DESCRIPTOR.services_by_name["Cluster"]:
            self._storage_quotas.cluster = cast(ClusterClient, implementation)
        calls = {}
        for method in methods(service):
            action = _action_of(method.path)
            rpc = Rpc(action, method.path, RULES.get(action, NODES_ONLY))
            kinds: dict[str, Serve] = {
                "unary_unary": self._unary,
                "stream_unary": self._upload,
                "unary_stream": self._stream,
                # Only nodes make such calls, so no rule looks at the requests.
                "stream_stream": self._stream,
            }
            serve = getattr(implementation, method.name)
            calls[method.name] = partial(kinds[method.kind], rpc, serve)
        return cast(T, SimpleNamespace(**calls))

    async def authenticate(self, action: str) -> Identity:
        """Authenticates the current caller and returns the caller's identity.

        On failure, it writes the attempted ``action`` to the audit log and raises
        AlderError(UNAUTHENTICATED).

        If a node forwards a call on behalf of a user, this method authenticates the node, not the
        user. The reason is that a standby controller has no list of users. It would reject every
        user, instead of responding that it is not the leader.
        """
        return (await self._caller(action, b""))[1]

    def scram_verifier(self, user: str) -> ScramVerifier:
        """Returns the salt and keys for checking a SCRAM login. An unknown user has no keys."""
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
            for stream in self._streams:
                stream.review()
        return call.trimmed(response)

    async def _upload(
        self, rpc: Rpc, serve: Serve, requests: AsyncIterator[Any], timeout_s: float | None = None
    ) -> Any:
        call = await self._begin(rpc)
        deadline_s = math.inf if timeout_s is None else time.monotonic() + timeout_s

        async def admit(request: Any) -> Any:
            quotas, is_append = call.identity.quotas, isinstance(request, log_pb2.AppendRequest)
            try:
                call.admit(request)
                self._allowed(call)
                if quotas.stored_bytes and is_append:
                    await self._storage_quotas.check(call.identity, self._snapshot())
                if quotas.append_bytes_per_s and is_append:
                    await self._append_quotas.take(call, request_bytes(request), deadline_s)
            except AlderError as error:
                if is_append and request.HasField("commit"):
                    raise unstored(error) from error
                raise
            return request

        async def serve_admitted() -> Any:
            if not isinstance(requests, Single):
                return await serve(
                    (await admit(one) async for one in requests), timeout_s=timeout_s
                )
            await admit(requests.request)
            left_s = None if timeout_s is None else max(0.0, deadline_s - time.monotonic())
            return await serve(requests, timeout_s=left_s)

        self._watch(call)
        try:
            return await call.step(serve_admitted)
        except AlderError as error:
            self._failed(call, error)
            raise
        finally:
            self._streams.discard(call)
            self._append_quotas.ended(call)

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
        is_audited = is_passed_on or is_routine
        return Call(rpc, principal, identity, client, self._snapshot, is_audited, is_passed_on)

    async def _caller(
        self, action: str, on_behalf_of: bytes
    ) -> tuple[Principal, Identity, str, bool]:
        """Authenticates the current caller. If that fails, the failure goes to the audit log.

        Returns four values: the caller's principal, the caller's identity with its privileges, the
        caller's host, and whether another node forwarded the call.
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
            self._audit.record(call.event(""), call.is_change or call.rpc.rule.is_change)

    def _failed(self, call: Call, error: AlderError) -> None:
        if refusal := call.refusal_in(error):
            call.is_audited = True
            self._audit.record(call.event(refusal))

    def _watch(self, call: Call) -> None:
        if not call.identity.node:
            self._streams.add(call)
            if self._reviewing is None:
                self._reviewing = self._loops.supervise(
                    "privilege review", self._review, context=Context()
                )

    async def _review(self) -> None:
        while self._streams:
            await asyncio.sleep(REVIEW_S)
            for call in list(self._streams):
                call.review()
        self._reviewing = None

    async def _wait_for_revision(self, revision: int) -> None:
        """Waits, for a limited time, until all processes have seen a change of privileges.

        ``revision`` is the catalog revision that contains the change. After the wait, the change
        applies to the next call, whichever process receives that call.
        """
        for _ in range(round(_SPREAD_S_MAX / _SPREAD_POLL_S)):
            is_here = self._snapshot().revision >= revision
            if is_here and (self._others_have is None or self._others_have(revision)):
                return
            await asyncio.sleep(_SPREAD_POLL_S)

    def _snapshot(self) -> Snapshot:
        return _NO_CATALOG if self._follower is None else self._follower.snapshot


def _action_of(path: str) -> str:
    """Converts a gRPC method path to an action name for the audit log, such as ``Log.Append``.

    A string that is not such a path is returned unchanged.
    """
    rest = path.removeprefix("/alder.v1.")
    return path if rest == path else rest.replace("/", ".")


def _host_of(address: str) -> str:
    """Returns the host of a client address. The port is dropped, as it varies by connection."""
    host, _, port = address.rpartition(":")
    return host if port.isdigit() else address
