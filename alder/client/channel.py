"""Finds the addresses of the servers, and makes each call at one that answers.

Calls stay with one address until it fails. A call goes on to the next address if that can do no
harm: it was not sent, or it changes nothing.
"""

import math
import os
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any, Final, TypeVar

from google.protobuf.message import Message

from alder.client.credentials import Given, credentials_for
from alder.client.endpoint import Endpoint, NoAnswer, NotSent, ResponseStream, TlsFailed, nobody_at
from alder.client.errors import Error, OperationalError, ProgrammingError
from alder.config import DEFAULT_ADDRESS, SERVER_VARIABLE, is_address
from alder.errors import Reason
from alder.sql.tokens import tokens
from alder.v1 import query_pb2

__all__ = ["Channel", "Error", "ResponseStream", "deadline_of", "left_s", "resolve_target"]

_Result = TypeVar("_Result")
_SCHEME: Final = "alder://"
_READING_METHODS: Final = frozenset(
    {
        "Access.describe_access",
        "Access.who_am_i",
        "Catalog.watch",
        "Cluster.describe_cluster",
        "Cluster.list_jobs",
        "Cluster.plan_job",
        "Log.offsets",
        "Query.describe_collection",
        "Query.list_quarantine",
        "Query.list_queries",
        "Query.status",
    }
)
_CHANGING_VERBS: Final = frozenset({"ALTER", "CANCEL", "CREATE", "DROP"})


def resolve_target(target: str | None) -> str:
    """Returns ``host:port`` for ``host:port`` or ``alder://host:port``; commas separate several.

    For None, the addresses come from the environment variable, else it is the default one. Raises
    ProgrammingError for a malformed address.
    """
    given = target or os.environ.get(SERVER_VARIABLE) or DEFAULT_ADDRESS
    if "@" in given or "?" in given:
        raise ProgrammingError(
            Reason.INVALID_ARGUMENT,
            "a server's address is host:port alone; give a token as token= or in ALDER_TOKEN",
        )
    addresses = [part.strip().removeprefix(_SCHEME).removesuffix("/") for part in given.split(",")]
    if not all(map(is_address, addresses)):
        raise ProgrammingError(
            Reason.INVALID_ARGUMENT,
            f"{given!r} is not a server's address; write host:port, for example {DEFAULT_ADDRESS}, "
            "or several with commas between them",
        )
    return ",".join(dict.fromkeys(addresses))


def deadline_of(timeout_s: float | None) -> float:
    """When a timeout ends, by the monotonic clock; infinite for None."""
    return math.inf if timeout_s is None else time.monotonic() + timeout_s


def left_s(deadline_s: float) -> float | None:
    """The timeout that is left until a deadline."""
    return None if math.isinf(deadline_s) else max(deadline_s - time.monotonic(), 0.0)


class Channel:
    """The way to a server, or to several of one cluster. Thread-safe."""

    def __init__(self, address: str, **credentials: Given) -> None:
        """``address``: as :func:`resolve_target` returns it; the rest as ``connect`` takes it."""
        self.address = address
        self.closed = threading.Event()
        addresses = address.split(",")
        self._endpoints = [
            Endpoint(one, len(addresses) > 1, credentials_for(one, **credentials))
            for one in addresses
        ]
        self._current = 0

    @property
    def was_reached(self) -> bool:
        """False as long as no call has got through to any address."""
        return any(endpoint.was_reached for endpoint in self._endpoints)

    def unary(self, method: str, request: Message, timeout_s: float | None) -> Any:
        """Calls a method such as ``Query.status`` and returns its response."""
        deadline_s = deadline_of(timeout_s)
        return self.at_any(
            lambda endpoint: endpoint.unary(method, request, left_s(deadline_s)),
            lambda: _only_reads(method, request),
        )

    def stream(self, method: str, request: Message, timeout_s: float | None) -> ResponseStream:
        """Calls a method and waits for its first response; the others come from the same server."""
        deadline_s = deadline_of(timeout_s)
        return self.at_any(
            lambda endpoint: endpoint.stream(method, request, left_s(deadline_s)),
            lambda: _only_reads(method, request),
        )

    def upload(self, method: str, requests: Iterator[Message], timeout_s: float | None) -> Any:
        """Streams requests to the address in use, once. Programs of release 0.1.0 may call it."""
        return self._endpoints[self._current].upload(method, requests, timeout_s)

    def at_any(
        self, call: Callable[[Endpoint], _Result], may_repeat: Callable[[], bool]
    ) -> _Result:
        """Tries each address at most once; ``may_repeat`` decides after an answer was lost."""
        first = self._current
        lost: OperationalError | None = None
        for endpoint in self._endpoints[first:] + self._endpoints[:first]:
            try:
                return call(endpoint)
            except TlsFailed as error:
                self.leave(endpoint)
                lost = lost or error
            except NotSent:
                self.leave(endpoint)
            except NoAnswer as error:
                self.leave(endpoint)
                if not may_repeat():
                    raise
                lost = error
        raise lost or nobody_at(self.address)

    def leave(self, endpoint: Endpoint) -> None:
        """Lets later calls begin at the address after this one."""
        self._current = (self._endpoints.index(endpoint) + 1) % len(self._endpoints)

    def close(self) -> None:
        """Cancels running calls and closes the channel."""
        self.closed.set()
        for endpoint in self._endpoints:
            endpoint.close()


def _only_reads(method: str, request: Message) -> bool:
    if isinstance(request, query_pb2.ExecuteRequest):
        verb = next((token.word for token in tokens(request.sql) if token.text != ";"), "")
        return verb not in _CHANGING_VERBS
    return method in _READING_METHODS
