"""Stores the pipelined runs of one INSERT, as a driver's ``executemany`` sends them, in one append.

When an INSERT is executed, the runs that have already arrived behind it are offered to the
aggregator with it. Those that it stores are acknowledged afterwards. All others stay unread, and
are handled like any message, so an error is reported for the run that has caused it.
"""

from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import Final, NamedTuple

from pygwire import messages

from alder.conversion.parameters import Value, to_proto
from alder.errors import AlderError
from alder.v1.query_pb2 import Parameter
from alder_server.gateways.postgres.errors import PgError
from alder_server.gateways.postgres.session import parameters
from alder_server.gateways.postgres.session.execution import Executor
from alder_server.gateways.postgres.session.portals import Portal, Prepared
from alder_server.gateways.postgres.session.settings import Settings
from alder_server.gateways.postgres.session.statements import Query
from alder_server.gateways.postgres.wire import Wire, decoded

RUNS_MAX: Final = 500
"""The parameters of these runs are decoded on the event loop."""
_BIND_BYTES_MAX: Final = 16 << 10
_UNNAMED_PORTAL: Final = b"P\0"
_PARSED: Final = messages.ParseComplete().to_wire()
_BOUND: Final = messages.BindComplete().to_wire()
_NO_DATA: Final = messages.NoData().to_wire()


class _Run(NamedTuple):
    """One more run of a statement. ``responses`` answer its messages before Execute.

    ``end`` is where its messages end in the input; ``flushes`` is true if a Flush is among them.
    """

    values: list[Value]
    parameters: list[Parameter]
    responses: bytes
    end: int
    flushes: bool


def is_insert(prepared: Prepared) -> bool:
    """True if a prepared statement is an INSERT."""
    return isinstance(prepared.statement, Query) and prepared.statement.change == "INSERT"


class Pipeline:
    """Executes the INSERTs of one session's unnamed portal."""

    def __init__(self, wire: Wire, executor: Executor, settings: Settings) -> None:
        self._wire = wire
        self._executor = executor
        self._settings = settings
        self._runs_max = RUNS_MAX

    async def insert(self, portal: Portal) -> None:
        """Executes the portal, and as many of the following runs as one append can hold."""
        runs = list(islice(self._following(portal.prepared), self._runs_max))
        tags = await self._executor.insert(portal, [one.parameters for one in runs])
        used = len(tags)
        if runs:
            # Runs that were not used are decoded again, so the next offer is smaller.
            self._runs_max = 2 * used + 1 if used < len(runs) else 2 * self._runs_max
            self._runs_max = min(self._runs_max, RUNS_MAX)
        if not used:
            return
        portal.values = runs[used - 1].values
        self._wire.skip(runs[used - 1].end)
        encoded = {tag: messages.CommandComplete(tag).to_wire() for tag in set(tags)}
        answers = (run.responses + encoded[tag] for run, tag in zip(runs, tags, strict=False))
        await self._wire.send_encoded(b"".join(answers))
        if any(one.flushes for one in runs[:used]):
            await self._wire.flush()

    def _following(self, prepared: Prepared) -> Iterator[_Run]:
        """Yields the next runs of a statement: [Parse,] Bind, [Describe,] Execute."""
        responses, values, flushes = b"", None, False
        with suppress(PgError, AlderError):
            for kind, payload, end in self._wire.peek():
                if kind == b"H":
                    flushes = True
                elif kind == b"P" and not responses and self._is_unchanged(prepared, payload):
                    responses = _PARSED
                elif kind == b"B" and values is None:
                    if (values := self._values(prepared, payload)) is None:
                        return
                    responses += _BOUND
                elif kind == b"D" and values is not None and payload == _UNNAMED_PORTAL:
                    responses += _NO_DATA
                elif kind == b"E" and values is not None and len(payload) == 5 and not payload[0]:
                    yield _Run(values, to_proto(values), responses, end, flushes)
                    responses, values, flushes = b"", None, False
                else:
                    return

    def _is_unchanged(self, prepared: Prepared, request: bytes) -> bool:
        """True if a Parse message would replace the unnamed statement with an equal one."""
        is_unnamed = self._executor.statements.items.get("") is prepared
        return is_unnamed and bool(request) and request == prepared.request

    def _values(self, prepared: Prepared, payload: bytes) -> list[Value] | None:
        """The values of a Bind message, if it binds an equal statement to the unnamed portal.

        psycopg prepares a statement once for each combination of parameter types.
        """
        if len(payload) > _BIND_BYTES_MAX:
            return None
        bind = decoded(messages.Bind, payload)
        bound = self._executor.statements.get(bind.statement)
        is_same = not bind.portal and bound.statement == prepared.statement
        if not is_same or parameters.needs_types(bind, bound.oids):
            return None
        oids = bound.oids
        if self._settings.zone:
            oids = parameters.with_local_texts(bind, oids, bound.inferred)
        values = parameters.values_of(bind, oids)
        if self._settings.is_postgres:
            return parameters.with_local_times(values, bound.oids)
        return values
