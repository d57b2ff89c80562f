"""Stores the pipelined runs of one INSERT, as a driver's ``executemany`` sends them, in one append.

When an INSERT is executed, the runs that have already arrived behind it are offered to the
aggregator with it. Those that it stores are acknowledged afterwards. All others stay unread, and
are handled like any message, so an error is reported for the run that has caused it.
"""

import re
import struct
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from pygwire import messages

from alder.conversion.parameters import Value, to_sets
from alder.errors import AlderError
from alder.v1.query_pb2 import ParameterSets
from alder_server.gateways.postgres.errors import PgError
from alder_server.gateways.postgres.session import parameters
from alder_server.gateways.postgres.session.execution import Executor
from alder_server.gateways.postgres.session.portals import Portal, Prepared
from alder_server.gateways.postgres.session.settings import Settings
from alder_server.gateways.postgres.session.statements import Query
from alder_server.gateways.postgres.values.reading import MALFORMED, Reader
from alder_server.gateways.postgres.wire import Wire, decoded

RUNS_MAX: Final = 2_000
_RUNS_BYTES_MAX: Final = 256 << 10
"""The parameters of these runs are decoded on the event loop."""
_LENGTH: Final = struct.Struct("!i").unpack_from
_HEADER_BYTES: Final = 5
_FLUSH: Final = messages.Flush().to_wire()
_EXECUTE: Final = re.compile(rb"(D\0\0\0\x06P\0)?E\0\0\0\x09\0....", re.DOTALL)
"""Execute for the unnamed portal, with any limit of rows, and perhaps a Describe before it."""
_PARSED: Final = messages.ParseComplete().to_wire()
_BOUND: Final = messages.BindComplete().to_wire()
_DESCRIBED: Final = _BOUND + messages.NoData().to_wire()


class _Layout(NamedTuple):
    """What the Bind messages of a statement have around their values, and how to read these."""

    head: bytes
    readers: list[Reader]
    tail: bytes


@dataclass(slots=True)
class _Runs:
    """Further runs of a statement. Each list has an item for each run.

    ``responses`` answer its messages before Execute. ``ends`` are where they end in the input.
    """

    values: list[list[Value]] = field(default_factory=list)
    responses: list[bytes] = field(default_factory=list)
    ends: list[int] = field(default_factory=list)
    has_flush: bool = False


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
        runs, more = _Runs(), ParameterSets()
        with suppress(PgError, AlderError, *MALFORMED):  # The run is then handled like any message.
            self._read_runs(portal.prepared, runs)
        offered = runs.values
        while offered and not more.count:
            try:
                more = to_sets(offered)
            except AlderError:
                offered = offered[: len(offered) // 2]
        tags = await self._executor.insert(portal, more)
        used = len(tags)
        if runs.values:
            # Runs that were not used are decoded again, so the next offer is smaller.
            self._runs_max = 2 * used + 1 if used < len(runs.values) else 2 * self._runs_max
            self._runs_max = min(self._runs_max, RUNS_MAX)
        if not used:
            return
        portal.values = runs.values[used - 1]
        self._wire.skip(runs.ends[used - 1])
        encoded = {tag: messages.CommandComplete(tag).to_wire() for tag in set(tags)}
        answers = [before + encoded[tag] for before, tag in zip(runs.responses, tags, strict=False)]
        await self._wire.send_encoded(b"".join(answers))
        if runs.has_flush:
            await self._wire.flush()

    def _read_runs(self, prepared: Prepared, runs: _Runs) -> None:
        """Reads the next runs of a statement: [Flush,] [Parse,] Bind, [Describe,] Execute.

        This loop is most of what a row costs here, so it reads the bytes itself.
        """
        data, at = self._wire.peek(_RUNS_BYTES_MAX), 0
        parse = self._unchanged_parse(prepared)
        layouts: dict[bytes, _Layout] = {}
        while len(runs.ends) < self._runs_max:
            response = b""
            if data.startswith(_FLUSH, at):
                runs.has_flush, at = True, at + len(_FLUSH)
            if parse and data.startswith(parse, at):
                response, at = _PARSED, at + len(parse)
            if not data.startswith(b"B", at):
                return
            end = at + 1 + _LENGTH(data, at + 1)[0]
            at += _HEADER_BYTES
            if end < at or (execute := _EXECUTE.match(data, end)) is None:
                return
            names = data[at : data.index(0, at + 1)]
            layout = layouts.get(names)
            if layout is None or not data.startswith(layout.head, at):
                layout = layouts[names] = self._layout(prepared, data[at:end])
            at += len(layout.head)
            values: list[Value] = []
            for read in layout.readers:
                (size,) = _LENGTH(data, at)
                begin = at + 4
                at = begin if size == -1 else begin + size
                if at < begin:
                    return
                values.append(None if size == -1 else read(data[begin:at]))
            if data[at:end] != layout.tail:
                return
            at = execute.end()
            runs.values.append(values)
            runs.responses.append(response + (_DESCRIBED if execute[1] else _BOUND))
            runs.ends.append(at)

    def _unchanged_parse(self, prepared: Prepared) -> bytes:
        """The Parse message that would replace the unnamed statement with an equal one, if any."""
        if not prepared.request or self._executor.statements.items.get("") is not prepared:
            return b""
        return b"P" + struct.pack("!i", 4 + len(prepared.request)) + prepared.request

    def _layout(self, prepared: Prepared, payload: bytes) -> _Layout:
        """The layout of a Bind message. Raises ValueError unless it is a run of that statement.

        psycopg prepares a statement once for each combination of parameter types.
        """
        bind = decoded(messages.Bind, payload)
        bound = self._executor.statements.get(bind.statement)
        has_all_values = len(bind.param_values) == len(bound.oids) == len(prepared.oids)
        if bind.portal or bound.statement != prepared.statement or not has_all_values:
            raise ValueError("the message begins something else")
        head_bytes = payload.index(0, 1) + 1 + 2 * (2 + len(bind.param_formats))
        tail_bytes = 2 * (1 + len(bind.result_formats))
        readers = parameters.readers_of(bind, bound, self._settings)
        return _Layout(payload[:head_bytes], readers, payload[-tail_bytes:])
