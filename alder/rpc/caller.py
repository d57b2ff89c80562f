"""The client of the present call. Whoever accepts the call sets the address and the credentials."""

from collections.abc import Iterable
from contextvars import ContextVar
from typing import Final, Protocol

from alder.auth.model import NO_CREDENTIALS, UNRESTRICTED, Credentials, Identity

CALLER: Final[ContextVar[str]] = ContextVar("caller", default="this process")
"""The network address of the client, such as ``ipv4:127.0.0.1:40312``."""
CREDENTIALS: Final[ContextVar[Credentials]] = ContextVar("credentials", default=NO_CREDENTIALS)
IDENTITY: Final[ContextVar[Identity]] = ContextVar("identity", default=UNRESTRICTED)
"""Set by the guard, before it lets the call through."""
ON_BEHALF_KEY: Final = "alder-on-behalf-of-bin"


class GuardedCall(Protocol):
    """A call of a user that the guard has let through."""

    names: set[str]

    @property
    def path(self) -> str:
        """Of its rpc."""
        ...

    def on_behalf_of(self) -> bytes:
        """Tells another node whose call it is."""
        ...


GUARDED_CALL: Final[ContextVar[GuardedCall | None]] = ContextVar("guarded_call", default=None)


def on_behalf_of(path: str) -> bytes:
    """The header :data:`ON_BEHALF_KEY` for a call to another node; empty for none.

    A node that calls the very rpc that it is answering passes the call on, and the next node checks
    it for the same user. Any other call is the node's own work.
    """
    call = GUARDED_CALL.get()
    return call.on_behalf_of() if call is not None and call.path == path else b""


def note_names(names: Iterable[str]) -> None:
    """Tells the guard what a statement is about: for the audit log, and in case a right is lost."""
    if (call := GUARDED_CALL.get()) is not None:
        call.names.update(names)
