"""Parts of a result, which other processes read in parallel at one cut."""

import random
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, field
from typing import Final

import pyarrow as pa

from alder.client.results import ResultStream
from alder.conversion.arrow_ipc import SQL_TYPE_KEY
from alder.dbapi_errors import Error, as_client_error
from alder.errors import AlderError, Reason
from alder.v1 import query_pb2

RunQuery = Callable[[query_pb2.ExecuteRequest, float | None], ResultStream]
BUSY_S_MAX: Final = 300.0
"""For how long a part without a timeout is retried while the server is overloaded."""


@dataclass(frozen=True, slots=True)
class Part:
    """One of the disjoint parts of a result. It can be pickled, and has no address or credential.

    ``schema`` has the columns, which are the same in all parts. ``warnings`` are those of the
    statement, for example that a collection lacks rows.
    """

    number: int
    schema: pa.Schema = field(repr=False)
    warnings: tuple[str, ...] = field(repr=False)
    _request: bytes = field(repr=False)
    """An ExecuteRequest that lacks only the text of the part. All parts share this object."""
    _text: str = field(repr=False)

    @property
    def cut(self) -> str:
        """The cut, at which other statements over the same tables can be read too."""
        return query_pb2.ExecuteRequest.FromString(self._request).parts.cut


def plan_parts(
    run: RunQuery, request: query_pb2.ExecuteRequest, timeout_s: float | None
) -> list[Part]:
    """Has the server divide the statement in ``request.parts``. Raises a subclass of Error."""
    with closing(_start(run, request, timeout_s)) as result:
        planned, warnings = result.planned_parts()
    for name in ("as_of", "min_positions", "min_lsn", "query_id", "traceparent"):
        request.ClearField(name)
    request.parts.cut = planned.cut
    shared = request.SerializeToString()
    return [Part(n, result.schema, warnings, shared, text) for n, text in enumerate(planned.parts)]


def start_part(run: RunQuery, part: Part, timeout_s: float | None) -> ResultStream:
    """Starts the query of a part. Raises a subclass of Error."""
    request = query_pb2.ExecuteRequest.FromString(part._request)
    request.parts.part = part._text
    result = _start(run, request, timeout_s)
    if _sql_types(result.schema) != _sql_types(part.schema):
        result.close()
        message = (
            "later rows have changed the types of the columns since the cut was taken; read all "
            "parts again at a new cut, and cast or declare the fields whose types vary"
        )
        raise as_client_error(AlderError(Reason.CONFLICT, message))
    return result


def _start(
    run: RunQuery, request: query_pb2.ExecuteRequest, timeout_s: float | None
) -> ResultStream:
    """Waits while the server is overloaded, because a job starts many tasks at the same time."""
    deadline_s = time.monotonic() + (timeout_s or BUSY_S_MAX)
    while True:
        try:
            return run(request, timeout_s)
        except Error as error:
            pause_s = (error.retry_s or 0.5) * random.uniform(1, 2)
            if error.reason is not Reason.OVERLOADED or time.monotonic() + pause_s > deadline_s:
                raise
        time.sleep(pause_s)


def _sql_types(schema: pa.Schema) -> list[tuple[str, bytes | None]]:
    return [(one.name, (one.metadata or {}).get(SQL_TYPE_KEY)) for one in schema]
