"""Subscriptions: iterates over the changes of a query's result, and resumes after an outage."""

import math
import secrets
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from typing import Final

import pyarrow as pa

from alder.client.channel import Channel
from alder.client.endpoint import NoAnswer, ResponseStream
from alder.conversion.json_type import marked, with_schema
from alder.conversion.values import Row, rows
from alder.dbapi_errors import Error
from alder.errors import Reason
from alder.v1 import query_pb2

_RETRY_S: Final = 0.2
_TEMPORARY: Final = frozenset({Reason.UNAVAILABLE, Reason.OVERLOADED, Reason.NOT_OWNER})


@dataclass(frozen=True, repr=False)
class Changes:
    """One batch of a subscription. To apply it, drop the ``removed`` rows and add the ``added``.

    If ``snapshot`` is true, first drop all rows. ``position`` resumes the subscription after this
    batch.
    """

    _arrow: bytes
    position: str
    snapshot: bool

    @cached_property
    def table(self) -> pa.Table:
        """The query's columns, then ``_change``, which is "removed" or "added"."""
        reader = pa.ipc.open_stream(self._arrow)
        schema = pa.schema([marked(field) for field in reader.schema])
        return pa.Table.from_batches([with_schema(batch, schema) for batch in reader], schema)

    @property
    def added(self) -> list[Row]:
        """The rows that have entered the result."""
        return [row[:-1] for row in self._rows if row[-1] == "added"]

    @property
    def removed(self) -> list[Row]:
        """The rows that have left the result."""
        return [row[:-1] for row in self._rows if row[-1] == "removed"]

    @cached_property
    def _rows(self) -> list[Row]:
        return [row for batch in self.table.to_batches() for row in rows(batch)]

    def __repr__(self) -> str:
        kind = "snapshot" if self.snapshot else "changes"
        return f"<{kind} of {self.table.num_rows} rows at {self.position!r}>"


class Subscription:
    """An endless iterator over :class:`Changes`. Another thread may call :meth:`close`."""

    def __init__(
        self, channel: Callable[[], Channel], request: query_pb2.SubscribeRequest, outage_s: float
    ) -> None:
        """Waits for the first batch. ``outage_s``: for how long to try to resume."""
        request.query_id = secrets.token_hex(16)
        self._channel = channel
        self._request = request
        self._outage_s = outage_s
        self._closed = threading.Event()
        self._responses: ResponseStream | None = self._opened()

    @property
    def query_id(self) -> str:
        """The subscription's id in SHOW QUERIES."""
        return self._request.query_id

    def __iter__(self) -> "Subscription":
        return self

    def __next__(self) -> Changes:
        give_up_s = math.inf
        while not self._closed.is_set():
            try:
                return self._read()
            except Error as error:
                if self._closed.is_set():
                    break
                give_up_s = min(give_up_s, time.monotonic() + self._outage_s)
                is_temporary = isinstance(error, NoAnswer) or error.reason in _TEMPORARY
                if not is_temporary or time.monotonic() >= give_up_s:
                    raise
                self._closed.wait(error.retry_s or _RETRY_S)
        self._disconnect()
        raise StopIteration

    def close(self) -> None:
        """Ends the subscription, and with it the iteration."""
        self._closed.set()
        self._disconnect()

    def __enter__(self) -> "Subscription":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _opened(self) -> ResponseStream:
        return self._channel().stream("Query.subscribe", self._request, None)

    def _disconnect(self) -> None:
        responses, self._responses = self._responses, None
        if responses is not None:
            responses.close()

    def _read(self) -> Changes:
        responses = self._responses = self._responses or self._opened()
        pieces = []
        try:
            for response in responses:
                pieces.append(response.arrow)
                if response.position:
                    self._request.position = response.position
                    return Changes(b"".join(pieces), response.position, response.snapshot)
            raise NoAnswer(Reason.UNAVAILABLE, "the server has ended the subscription")
        except BaseException:
            self._disconnect()  # A batch that was read in part must be requested again.
            raise
