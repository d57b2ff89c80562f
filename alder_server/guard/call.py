"""One call whose caller is known: checks its requests, trims its answers, ends it if need be."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from copy import deepcopy
from dataclasses import dataclass, field
from typing import Any, Final, TypeVar

from google.protobuf import text_format

from alder.auth.model import ALL, Identity, Principal, Right
from alder.catalog.model import Snapshot
from alder.errors import AlderError, Reason
from alder.rpc.caller import GUARDED_CALL, IDENTITY
from alder.v1 import access_pb2, catalog_pb2
from alder_server.guard.audit import REFUSALS, TEXT_CHARACTERS_MAX, Event
from alder_server.guard.authenticator import header_of
from alder_server.guard.rules import Rule

T = TypeVar("T")
_REQUEST_BYTES_MAX: Final = 4_096
"""A larger request is not spelled out for the audit log."""


@dataclass(frozen=True, slots=True)
class Rpc:
    """``action``: its name in rules and in the audit log. ``path``: on the wire."""

    action: str
    path: str
    rule: Rule


@dataclass(eq=False, slots=True)
class Call:
    """Implements :class:`alder.rpc.caller.GuardedCall`.

    ``is_audited``: the audit log has it as allowed, or need not.
    """

    rpc: Rpc
    principal: Principal
    identity: Identity
    client: str
    snapshot: Callable[[], Snapshot]
    is_audited: bool
    names: set[str] = field(default_factory=set)
    _detail: str = ""
    _ended: AlderError | None = None
    _waiting: asyncio.Task[Any] | None = None

    @property
    def path(self) -> str:
        """Of the rpc."""
        return self.rpc.path

    def on_behalf_of(self) -> bytes:
        """Tells another node whose call it is."""
        return header_of(self.principal, self._claimed_roles(), self.client)

    def admit(self, request: Any) -> None:
        """Raises AlderError(FORBIDDEN) unless the caller may send this request."""
        rule = self.rpc.rule
        if rule.is_change and not rule.field and request.ByteSize() <= _REQUEST_BYTES_MAX:
            self._detail = text_format.MessageToString(request, as_one_line=True, as_utf8=True)
        name = getattr(request, rule.field)[:TEXT_CHARACTERS_MAX] if rule.field else ALL
        if not name and self.names:
            return  # Later messages of a stream need not repeat the name.
        name = name.partition("@")[0]  # An aggregator takes the rest for a version or an AS OF.
        if rule.field:
            self.names.add(name)
        if self.identity.node:
            return
        rule.check(self.identity, name, request)
        if rule.field:
            for other in _also_meant(self.snapshot(), name, getattr(request, "collection_id", 0)):
                try:
                    rule.check(self.identity, other, request)
                except AlderError:
                    message = f"{self.identity.user} has no right on what {name!r} stands for"
                    raise AlderError(Reason.FORBIDDEN, message) from None
        if isinstance(request, catalog_pb2.DefineRequest):
            by = access_pb2.Publisher(user=self.identity.user, claimed_roles=self._claimed_roles())
            request.definition.publisher.CopyFrom(by)

    async def step(self, work: Callable[[], Awaitable[T]]) -> T:
        """The next answer of the service, which works for the caller only meanwhile."""
        self._raise_if_ended()
        identity, call = IDENTITY.set(self.identity), GUARDED_CALL.set(self)
        task = self._waiting = asyncio.current_task()
        try:
            return await work()
        finally:
            self._waiting = None
            IDENTITY.reset(identity)
            GUARDED_CALL.reset(call)
            # A review has cancelled the task. If nobody else has, it goes on with the reason.
            if self._ended is not None and task is not None and not task.uncancel():
                self._raise_if_ended()

    def trimmed(self, answer: T) -> T:
        """What the caller may see of an answer, by its present rights."""
        if (trim := self.rpc.rule.trim) is not None and not self.identity.node:
            self.review()
            self._raise_if_ended()
            answer = deepcopy(answer)  # All watchers get the same message.
            trim(answer, self.identity)
        return answer

    def review(self) -> None:
        """Ends the call if its token is no longer valid, or a right on its names is gone."""
        if self._ended is not None:
            return
        try:
            now = self.snapshot().access.identity_of(self.principal, time.time())
            if not self.identity.grants <= now.grants:
                self._check_kept(now)
            self.identity = now
        except AlderError as error:
            self._ended = error
            if self._waiting is not None:
                self._waiting.cancel()

    def event(self, refusal: str) -> Event:
        """For the audit log."""
        about = (self._detail or ",".join(sorted(self.names)))[:TEXT_CHARACTERS_MAX]
        who = self.principal
        return Event(who.user, who.proof, self.client, self.rpc.action, about, refusal)

    def refusal_in(self, error: AlderError) -> str:
        """Empty if it is none. A caller may be told that what it can't see does not exist."""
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


def _also_meant(snapshot: Snapshot, name: str, collection_id: int) -> list[str]:
    """What else a service may take a request to be about: some ignore case, some go by the id."""
    named = snapshot.collections.get(name)
    if named is not None and collection_id in (0, named.collection_id):
        return []
    return [
        one.name
        for one in snapshot.collections.values()
        if one.name.lower() == name.lower() or one.collection_id == collection_id
    ]
