"""Access control for one authenticated RPC call.

This module authorizes the call's requests, filters its responses, and aborts the call if the caller
loses a privilege.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from copy import deepcopy
from dataclasses import dataclass, field
from typing import Any, Final

from google.protobuf import text_format

from alder.auth.model import ALL, Identity, Principal, Right
from alder.catalog.model import Snapshot
from alder.common_errors import forbidden
from alder.errors import AlderError, Reason
from alder.v1 import access_pb2, alert_pb2, catalog_pb2, log_pb2
from alder_common.rpc.caller import GUARDED_CALL, IDENTITY, RECHECKS, Recheck
from alder_server.guard.audit import REFUSALS, TEXT_CHARACTERS_MAX, Event
from alder_server.guard.authenticator import header_of
from alder_server.guard.rules import Rule

_REQUEST_BYTES_MAX: Final = 4_096
"""The content of a larger request is not written to the audit log."""


@dataclass(frozen=True, slots=True)
class Rpc:
    """An RPC method and the access rule that applies to it.

    ``action`` is the method's name in the rule table and the audit log, such as ``Log.Append``.
    ``path`` is its gRPC method path.
    """

    action: str
    path: str
    rule: Rule


@dataclass(eq=False, slots=True)
class Call:
    """The state of one authenticated call. Implements :class:`alder_common.rpc.caller.GuardedCall`.

    ``is_audited`` is true if the call is already in the audit log or needs no entry.
    ``is_passed_on`` is true if another node has forwarded the call, and so has logged it.
    """

    rpc: Rpc
    principal: Principal
    identity: Identity
    client: str
    snapshot: Callable[[], Snapshot]
    is_audited: bool
    is_passed_on: bool = False
    is_change: bool = False
    names: set[str] = field(default_factory=set)
    _rechecks: list[Recheck] = field(
        default_factory=lambda: [] if (given := RECHECKS.get()) is None else given
    )
    _detail: str = ""
    _action: str = ""
    _target: str = ""
    _ended: AlderError | None = None
    _waiting: asyncio.Task[Any] | None = None

    @property
    def path(self) -> str:
        """The RPC's method path."""
        return self.rpc.path

    def on_behalf_of(self) -> bytes:
        """Returns the header that identifies the caller when this call is forwarded to a node."""
        return header_of(self.principal, self._claimed_roles(), self.client)

    def note_action(self, action: str, target: str, is_change: bool) -> None:
        """See :func:`alder_common.rpc.caller.note_action`."""
        if action != self._action and self.rpc.action != "Query.DescribeStatement":
            self._action, self._target, self.is_change = action, target, is_change
            self.is_audited = self.is_passed_on or (self.identity.node and not is_change)

    def admit(self, request: Any) -> None:
        """Raises AlderError(FORBIDDEN) unless the caller may send this request."""
        rule = self.rpc.rule
        if rule.is_change and not rule.field and request.ByteSize() <= _REQUEST_BYTES_MAX:
            self._detail = text_format.MessageToString(request, as_one_line=True, as_utf8=True)
        name = getattr(request, rule.field)[:TEXT_CHARACTERS_MAX] if rule.field else ALL
        # Later messages of a stream need not repeat the name, and it has no effect there. But each
        # message of a commit has its own topic, and the log refuses a call with both kinds.
        if not (isinstance(request, log_pb2.AppendRequest) and request.HasField("commit")):
            for earlier in self.names if rule.field and not self.identity.node else ():
                rule.check(self.identity, earlier, request)
            if not name and self.names:
                return
        elif not name:
            return  # It can only have edits, which the controller checks.
        # Aggregators read the part after "@" as a version or an AS OF.
        name = name.partition("@")[0]
        if rule.field:
            self.names.add(name)
        if self.identity.node:
            if isinstance(request, alert_pb2.CreateAlertRequest):
                request.definition.publisher.SetInParent()
            return
        rule.check(self.identity, name, request)
        if rule.field:
            for other in _other_matches(
                self.snapshot(), name, getattr(request, "collection_id", 0)
            ):
                try:
                    rule.check(self.identity, other, request)
                except AlderError:
                    message = (
                        f"{self.identity.user} lacks privileges on the collection that {name!r} "
                        "refers to"
                    )
                    raise forbidden(message) from None
        if isinstance(request, catalog_pb2.DefineRequest | alert_pb2.CreateAlertRequest):
            by = access_pb2.Publisher(user=self.identity.user, claimed_roles=self._claimed_roles())
            request.definition.publisher.CopyFrom(by)

    async def step[T](self, work: Callable[[], Awaitable[T]]) -> T:
        """Awaits the service's next response, ``work()``, with the caller's identity in effect.

        The context variables with the caller's identity are set only while ``work`` runs.
        """
        self._raise_if_ended()
        identity, call = IDENTITY.set(self.identity), GUARDED_CALL.set(self)
        rechecks = RECHECKS.set(self._rechecks)
        task = self._waiting = asyncio.current_task()
        try:
            return await work()
        finally:
            self._waiting = None
            IDENTITY.reset(identity)
            GUARDED_CALL.reset(call)
            RECHECKS.reset(rechecks)
            # review() cancelled the task. Unless it was also cancelled from elsewhere, raise the
            # review's error instead of CancelledError.
            if self._ended is not None and task is not None and not task.uncancel():
                self._raise_if_ended()

    def trimmed[T](self, answer: T) -> T:
        """Returns the response, after removing data that the caller is not allowed to see."""
        if (trim := self.rpc.rule.trim) is not None and not self.identity.node:
            self.review()
            self._raise_if_ended()
            answer = deepcopy(answer)  # All watchers share one message.
            trim(answer, self.identity)
        return answer

    def review(self) -> None:
        """Aborts the call if the caller's token is no longer valid or a privilege was revoked."""
        if self._ended is not None:
            return
        try:
            now = self.snapshot().access.identity_of(self.principal, time.time())
            if not self.identity.grants <= now.grants:
                self._check_kept(now)
            for recheck in self._rechecks:
                recheck(now)
            self.identity = now
        except AlderError as error:
            self._ended = error
            if self._waiting is not None:
                self._waiting.cancel()

    def event(self, refusal: str) -> Event:
        """Builds the audit log entry for this call."""
        names = sorted(self.names, key=lambda name: (name != self._target, name))
        about = (self._detail or ",".join(names))[:TEXT_CHARACTERS_MAX]
        who, action = self.principal, self._action or self.rpc.action
        return Event(who.user, who.proof, self.client, action, about, refusal)

    def refusal_in(self, error: AlderError) -> str:
        """Decides whether the audit log should record a failed call as refused access.

        Returns the error reason to log, or "" if access was not refused. If the caller is not
        allowed to see an object in the request, the service may report that the object does not
        exist. In that case, every error therefore counts as a refusal.
        """
        if error.reason in REFUSALS:
            return error.reason.value
        return "" if all(map(self.identity.sees, self.names)) else Reason.FORBIDDEN.value

    def _check_kept(self, now: Identity) -> None:
        for name in self.names or [ALL]:
            for right in Right:
                if self.identity.may(right, name):
                    now.require(right, name)

    def _claimed_roles(self) -> list[str]:
        return [role for role in self.identity.roles if role in self.principal.claimed_roles]

    def _raise_if_ended(self) -> None:
        if self._ended is not None:
            raise self._ended from None


def _other_matches(snapshot: Snapshot, name: str, collection_id: int) -> list[str]:
    """Returns all collections that a request could refer to, if it has no exact match by name.

    Some services match names case-insensitively, and some look up a collection by its id. The
    caller's privileges must therefore be checked on every collection that matches in either way.
    """
    named = snapshot.collections.get(name)
    if named is not None and collection_id in (0, named.collection_id):
        return []
    return [
        one.name
        for one in snapshot.collections.values()
        if one.name.lower() == name.lower() or one.collection_id == collection_id
    ]
