"""Resolves server addresses, and fails over between them.

All calls go to one address until that address fails. A failed call is retried at the next address
only if a retry is safe: if the call was never sent, or is read-only. A read also waits for a server
process that is restarting.
"""

import math
import os
import threading
import time
from collections.abc import Callable
from typing import Any, Final, NamedTuple, TypeVar

from google.protobuf.message import Message

from alder.client.append_route import AppendRoute
from alder.client.credentials import Given, credentials_for
from alder.client.endpoint import Endpoint, NoAnswer, NotSent, ResponseStream, TlsFailed, nobody_at
from alder.client.new_sources import proving_sources
from alder.client.query_streams import QueryResponses, QueryStreams
from alder.config import is_address
from alder.dbapi_errors import NotSupportedError, OperationalError, invalid_argument
from alder.defaults import DEFAULT_ADDRESS, SERVER_VARIABLE
from alder.errors import Reason
from alder.sql.tokens import CHANGING_VERBS, verb_of
from alder.v1 import query_pb2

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
        "Query.subscribe",
    }
)
RESTART_S: Final = 10.0
"""For how long reads are retried after a server that had responded became unreachable."""
LOST_RESPONSES_MAX: Final = 3
"""A read fails after its connection broke this often, because the read may be the cause."""
_RETRY_EVERY_S: Final = 0.05


def resolve_target(target: str | None) -> str:
    """Normalizes a server address, or a comma-separated list of addresses, to ``host:port``.

    An address may also be given as ``alder://host:port``. If ``target`` is None, the addresses come
    from ALDER_SERVER. If that variable is not set, the default address is used. Raises
    ProgrammingError for a malformed address.
    """
    given = target or os.environ.get(SERVER_VARIABLE) or DEFAULT_ADDRESS
    if "@" in given or "?" in given:
        raise invalid_argument(
            "a server address must be only host:port; put an access token in the token argument or "
            "ALDER_TOKEN"
        )
    addresses = [part.strip().removeprefix(_SCHEME).removesuffix("/") for part in given.split(",")]
    if not all(map(is_address, addresses)):
        raise invalid_argument(
            f"{given!r} is not a valid server address; write host:port, such as {DEFAULT_ADDRESS}, "
            "or several addresses separated by commas"
        )
    return ",".join(dict.fromkeys(addresses))


def deadline_of(timeout_s: float | None) -> float:
    """Converts a timeout to a deadline on the monotonic clock. None means no deadline."""
    return math.inf if timeout_s is None else time.monotonic() + timeout_s


def left_s(deadline_s: float) -> float | None:
    """The seconds left until a deadline; None if the deadline is infinite."""
    return None if math.isinf(deadline_s) else max(deadline_s - time.monotonic(), 0.0)


class _Routes(NamedTuple):
    appends: AppendRoute
    queries: QueryStreams


class Channel:
    """Sends calls to one server, or to any of several servers of a cluster. Thread-safe."""

    def __init__(self, address: str, **credentials: Given) -> None:
        """Creates a channel to the addresses that :func:`resolve_target` returned.

        ``credentials`` are the access token and TLS arguments of ``connect``.
        """
        self.address = address
        self.closed = threading.Event()
        self._credentials = [
            (one, credentials_for(one, **credentials)) for one in address.split(",")
        ]
        self._routes_by_pid = {os.getpid(): self._connect()}
        self.is_in_transaction: Callable[[], bool] = lambda: False
        self._current = 0
        self._down_since_s = math.inf

    def _connect(self) -> dict[Endpoint, _Routes]:
        has_spare = len(self._credentials) > 1
        endpoints = [Endpoint(one, has_spare, security) for one, security in self._credentials]
        return {one: _Routes(AppendRoute(one), QueryStreams(one)) for one in endpoints}

    @property
    def _routes(self) -> dict[Endpoint, _Routes]:
        """A forked child connects again. It keeps its parent's channels, as closing could hang."""
        if (pid := os.getpid()) not in self._routes_by_pid:
            self._routes_by_pid.setdefault(pid, self._connect())
        return self._routes_by_pid[pid]

    @property
    def _endpoints(self) -> list[Endpoint]:
        return list(self._routes)

    @property
    def was_reached(self) -> bool:
        """True once a call has reached any of the addresses."""
        return any(endpoint.was_reached for endpoint in self._endpoints)

    def unary(self, method: str, request: Message, timeout_s: float | None) -> Any:
        """Calls a method such as ``Query.status`` and returns its response."""
        if self.is_in_transaction() and method not in {*_READING_METHODS, "Query.cancel_query"}:
            raise outside_transaction("this call")
        deadline_s = deadline_of(timeout_s)
        with proving_sources(request):
            return self._retried(
                lambda endpoint: endpoint.unary(method, request, left_s(deadline_s)),
                lambda: _only_reads(method, request),
                deadline_s,
            )

    def stream(self, method: str, request: Message, timeout_s: float | None) -> ResponseStream:
        """Starts a call with a streamed response, and waits for the first message.

        The call can be retried only until that message arrives.
        """
        deadline_s = deadline_of(timeout_s)
        return self._retried(
            lambda endpoint: endpoint.stream(method, request, left_s(deadline_s)),
            lambda: _only_reads(method, request),
            deadline_s,
        )

    def query(self, request: query_pb2.ExecuteRequest, timeout_s: float | None) -> QueryResponses:
        """Like :meth:`stream` for ``Query.execute``, but on a stream that stays open."""
        deadline_s, routes = deadline_of(timeout_s), self._routes
        is_read = _only_reads("Query.execute", request)
        with proving_sources(request):
            return self._retried(
                lambda endpoint: routes[endpoint].queries.run(request, left_s(deadline_s), is_read),
                lambda: is_read,
                deadline_s,
            )

    def repeating(self, call: Callable[[Endpoint], _Result]) -> _Result:
        """Makes a call that is safe to repeat, also while the server is restarting."""
        return self._retried(call, lambda: True, math.inf)

    def at_any(
        self, call: Callable[[Endpoint], _Result], may_repeat: Callable[[], bool]
    ) -> _Result:
        """Tries a call at one address after another, until the call succeeds.

        Each address is tried at most once. If the call was sent but its response was lost, the next
        address is tried only if ``may_repeat()`` is true.
        """
        first, endpoints = self._current, self._endpoints
        lost: OperationalError | None = None
        for endpoint in endpoints[first:] + endpoints[:first]:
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

    def _retried(
        self, call: Callable[[Endpoint], _Result], is_read: Callable[[], bool], deadline_s: float
    ) -> _Result:
        """Like :meth:`at_any`, but repeats a read while the server may be restarting."""
        lost = 0
        while True:
            down_since_s = math.inf
            try:
                return self.at_any(call, is_read)
            except (NotSent, NoAnswer) as error:
                down_since_s = now_s = time.monotonic()
                if isinstance(error, NoAnswer):
                    lost += 1
                else:
                    down_since_s = min(now_s, self._down_since_s)
                # An error with a retry delay comes from an overloaded server, which is running.
                if isinstance(error, TlsFailed) or error.retry_s or not is_read():
                    raise
                late = now_s + 2 * _RETRY_EVERY_S > min(deadline_s, down_since_s + RESTART_S)
                if late or lost >= LOST_RESPONSES_MAX or not self.was_reached:
                    raise
            finally:
                self._down_since_s = down_since_s
            self.closed.wait(_RETRY_EVERY_S)

    def append_route(self, endpoint: Endpoint) -> AppendRoute:
        """Returns the sender of the appends for one of the addresses."""
        return self._routes[endpoint].appends

    def leave(self, endpoint: Endpoint) -> None:
        """Switches away from a failed endpoint, so that later calls try the next address first."""
        self._current = (self._endpoints.index(endpoint) + 1) % len(self._endpoints)

    def close(self) -> None:
        """Cancels running calls and closes the channel."""
        self.closed.set()
        for endpoint, routes in self._routes.items():
            routes.queries.close_idle()
            endpoint.close()
            routes.appends.close()


def outside_transaction(what: str) -> NotSupportedError:
    """The error for a change that a rollback could not undo."""
    return NotSupportedError(
        Reason.UNSUPPORTED,
        f"{what} can't be part of a transaction; use SQL or append, or move it out of the block",
    )


def _only_reads(method: str, request: Message) -> bool:
    if isinstance(request, query_pb2.ExecuteRequest):
        return verb_of(request.sql) not in CHANGING_VERBS
    return method in _READING_METHODS
