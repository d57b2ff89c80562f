"""The client of the present call. Whoever accepts the call sets the address and the credentials."""

from contextvars import ContextVar
from typing import Final

from alder.auth.model import NO_CREDENTIALS, UNRESTRICTED, Credentials, Identity

CALLER: Final[ContextVar[str]] = ContextVar("caller", default="this process")
"""The network address of the client, such as ``ipv4:127.0.0.1:40312``."""
CREDENTIALS: Final[ContextVar[Credentials]] = ContextVar("credentials", default=NO_CREDENTIALS)
IDENTITY: Final[ContextVar[Identity]] = ContextVar("identity", default=UNRESTRICTED)
"""Set by the guard, before it lets the call through."""
