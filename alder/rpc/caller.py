"""Context variables for the client of the current call. The server sets them for each call."""

from collections.abc import Iterable
from contextvars import ContextVar
from typing import Final, Protocol

from alder.auth.model import NO_CREDENTIALS, UNRESTRICTED, Credentials, Identity

CALLER: Final[ContextVar[str]] = ContextVar("caller", default="this process")
"""The network address of the client, such as ``ipv4:127.0.0.1:40312``."""
CREDENTIALS: Final[ContextVar[Credentials]] = ContextVar("credentials", default=NO_CREDENTIALS)
IDENTITY: Final[ContextVar[Identity]] = ContextVar("identity", default=UNRESTRICTED)
"""The authenticated caller. The guard sets it before it admits the call."""
ON_BEHALF_KEY: Final = "alder-on-behalf-of-bin"


class GuardedCall(Protocol):
    """A user's call that the guard (the access control layer) has admitted."""

    names: set[str]

    @property
    def path(self) -> str:
        """The RPC's method path."""
        ...

    def on_behalf_of(self) -> bytes:
        """Encodes the calling user, for forwarding the call to another node."""
        ...


GUARDED_CALL: Final[ContextVar[GuardedCall | None]] = ContextVar("guarded_call", default=None)


def on_behalf_of(path: str) -> bytes:
    """Returns the header :data:`ON_BEHALF_KEY` for a call to another node; empty for no header.

    A node that calls the same RPC that it is serving is forwarding the call, and the next node
    authorizes it for the same user. Any other call is made with the node's own identity.
    """
    call = GUARDED_CALL.get()
    return call.on_behalf_of() if call is not None and call.path == path else b""


def note_names(names: Iterable[str]) -> None:
    """Records the names that a statement uses, for the audit log and for rechecking privileges."""
    if (call := GUARDED_CALL.get()) is not None:
        call.names.update(names)
