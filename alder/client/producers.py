"""Makes appends idempotent by numbering their documents, and retries failed appends.

A producer is a named sender of documents. The log counts the records that it has stored from each
producer, and skips a record if its sequence number was already stored. So if a response is lost,
the append can safely be retried, even at another server address.
"""

import logging
import math
import random
import time
import uuid
from collections.abc import Callable, Iterable, Iterator
from typing import Final, NamedTuple, TypeVar

from alder.auth.quotas import QUOTA_KEY
from alder.catalog.positions import PositionVector
from alder.client.channel import Channel, deadline_of, left_s
from alder.client.endpoint import Endpoint, NotSent, closed_error
from alder.client.token import Token
from alder.conversion import documents
from alder.conversion.documents import Batch, Document, Target
from alder.conversion.log_records import request_bytes
from alder.conversion.rejections import Rejections
from alder.conversion.tables import Table
from alder.dbapi_errors import Error, OperationalError
from alder.errors import Reason
from alder.v1 import log_pb2

logger = logging.getLogger(__name__)
_Result = TypeVar("_Result")

RETRY_S: Final = 30.0
"""How long an append without a timeout is retried after its first failure."""
WINDOW_BYTES: Final = 32 << 20
"""The maximum number of bytes that one append RPC sends.

This limits memory use: the RPC's messages are kept for retries until the server responds.
"""
_PAUSE_S_MIN: Final = 0.05
_PAUSE_S_MAX: Final = 1.0
_TRANSIENT: Final = (Reason.UNAVAILABLE, Reason.OVERLOADED)


class InDoubt(OperationalError):
    """An append failed, but some of its documents may be in the log."""


class Limit(NamedTuple):
    """The time limits of a call that may be retried, on the monotonic clock.

    Retries end at ``deadline_s``. If that deadline is infinite, retries end :data:`RETRY_S` seconds
    after the first failure or at ``retry_until_s``, whichever is later.
    """

    deadline_s: float
    retry_until_s: float = 0.0


class Progress(NamedTuple):
    """The number of documents stored from a producer, and a position token that covers them."""

    documents: int
    token: Token
    topic_id: str


class Producer:
    """Appends documents with sequence numbers to one collection, so the log can skip duplicates.

    The log identifies a producer by its name. A producer allows only one call at a time.
    ``repeated`` is the number of documents of the last append that the log already had.
    """

    def __init__(self, channel: Channel, collection: str, name: str | None = None) -> None:
        self._channel = channel
        self._collection = collection
        self._name = name or uuid.uuid4().hex
        self.repeated = 0

    def progress(self, timeout_s: float | None = None) -> Progress:
        """Returns how many documents the log has stored from this producer."""
        limit = Limit(deadline_of(timeout_s))
        return _retried(
            self._channel, limit, lambda endpoint: self._fetch_progress(endpoint, limit)
        )

    def forget(self, timeout_s: float | None = None) -> None:
        """Resets this producer's sequence number in the log to 0. No documents are deleted."""
        limit = Limit(deadline_of(timeout_s))
        _retried(
            self._channel,
            limit,
            lambda endpoint: self._fetch_progress(endpoint, limit, forget=True),
        )

    def append(
        self, docs: Iterable[Document] | Table, first: int, timeout_s: float | None = None
    ) -> Token:
        """Appends documents. The argument ``first`` is the sequence number of the first document.

        The log skips a document that it has already stored with the same sequence number. Raises
        OperationalError(CONFLICT) if it has stored another document with that number, or if
        ``first`` is greater than the number of documents stored from this producer.
        """
        return self.send(documents.batches(docs), first, None, Limit(deadline_of(timeout_s)))

    def send(
        self, batches: Iterable[Batch], first: int, partition: int | None, limit: Limit
    ) -> Token:
        """Like :meth:`append`, but takes documents that are already packed into batches."""
        messages = self._numbered(batches, first, Target(self._collection, partition))
        ends: PositionVector | None = None
        rejections = Rejections()
        self.repeated = 0
        for message in messages:
            window = _Window(message, messages)
            response = self._deliver(window, limit)
            if window.failure is not None:
                raise window.failure
            self.repeated += response.repeated
            rejections.add_response(window.first - first, response)
            reached = PositionVector.from_proto(response.token)
            ends = reached if ends is None else ends.merged(reached)
        if ends is None:
            return Token()
        return Token({self._collection: ends}, (), rejections.count, tuple(rejections.listed))

    def _numbered(
        self, batches: Iterable[Batch], sequence: int, target: Target
    ) -> Iterator[log_pb2.AppendRequest]:
        for batch in batches:
            message = documents.small_message(target, batch)
            message.producer, message.sequence = self._name, sequence
            sequence += len(batch.values)
            yield message

    def _deliver(self, window: "_Window", limit: Limit) -> log_pb2.AppendResponse:
        doubt: Error | None = None

        def attempt(endpoint: Endpoint) -> log_pb2.AppendResponse:
            nonlocal doubt
            if doubt is not None and not self._has_counted(endpoint, window.first, limit):
                raise _in_doubt(doubt)
            route = self._channel.append_route(endpoint)
            try:
                return route.append(window.messages(), left_s(limit.deadline_s))
            except Error as error:
                if error.reason in _TRANSIENT and not isinstance(error, NotSent):
                    doubt = error
                raise

        try:
            return _retried(self._channel, limit, attempt)
        except Error as error:
            if doubt is None or isinstance(error, InDoubt):
                raise
            # The failure that caused the retries is more informative than the timeout.
            raise _in_doubt(doubt if error.reason is Reason.DEADLINE else error) from error

    def _has_counted(self, endpoint: Endpoint, records: int, limit: Limit) -> bool:
        """True if the log's record count for this producer is at least the given number.

        False means that the log has lost the producer's sequence numbers. A retry could then store
        duplicates.
        """
        return self._fetch_progress(endpoint, limit).documents >= records

    def _fetch_progress(self, endpoint: Endpoint, limit: Limit, forget: bool = False) -> Progress:
        request = log_pb2.ProducerRequest(
            topic=self._collection, producer=self._name, forget=forget
        )
        response = endpoint.unary("Log.producer", request, left_s(limit.deadline_s))
        self._channel.append_route(endpoint).note(response)
        token = Token({self._collection: PositionVector.from_proto(response.token)})
        return Progress(response.next_sequence, token, response.topic_id)


class _Window:
    """The messages of one append RPC, kept in memory so that a retry can resend them.

    ``failure`` holds an error that was raised while reading the documents, for example from a
    cursor. Such an error must not cause a retry. A retry would resend only the messages that were
    already read. The retry would succeed, and the caller would not notice that documents are
    missing.
    """

    def __init__(self, head: log_pb2.AppendRequest, rest: Iterator[log_pb2.AppendRequest]) -> None:
        self.first = head.sequence
        self.failure: Error | None = None
        self._kept = [head]
        self._rest = rest

    def messages(self) -> Iterator[log_pb2.AppendRequest]:
        """Yields the messages for the next attempt."""
        rest, self._rest = self._rest, iter(())
        yield from self._kept
        size_bytes = 0
        try:
            for message in rest:
                self._kept.append(message)
                yield message
                size_bytes += request_bytes(message)
                if size_bytes >= WINDOW_BYTES:
                    return
        except Error as error:
            self.failure = error


def _retried(channel: Channel, limit: Limit, call: Callable[[Endpoint], _Result]) -> _Result:
    """Retries an idempotent call until it succeeds, fails permanently or runs out of time."""

    def attempt(endpoint: Endpoint) -> _Result:
        try:
            return call(endpoint)
        except Error as error:
            if error.reason in _TRANSIENT:
                # Another aggregator may be able to reach the log, even if this aggregator can't.
                channel.leave(endpoint)
            raise

    until_s: float | None = None
    pause_s = _PAUSE_S_MIN
    while True:
        try:
            return channel.at_any(attempt, may_repeat=lambda: True)
        except Error as error:
            if error.reason not in _TRANSIENT or isinstance(error, InDoubt):
                raise
            if channel.closed.is_set():
                raise closed_error() from error
            is_first, now_s = until_s is None, time.monotonic()
            until_s = until_s or _retry_until_s(limit, now_s, channel.was_reached)
            wait_s = max(error.retry_s or 0.0, random.uniform(pause_s / 2, pause_s))
            if QUOTA_KEY in error.metadata:
                # The server is healthy, so only the caller's own timeout ends these retries.
                until_s = _retry_until_s(limit, now_s + wait_s, was_reached=True)
            if now_s + wait_s >= until_s:
                raise
            if is_first:
                logger.warning("trying again for up to %.0f s: %s", until_s - now_s, error.message)
        channel.closed.wait(wait_s)
        pause_s = min(2 * pause_s, _PAUSE_S_MAX)


def _retry_until_s(limit: Limit, failed_s: float, was_reached: bool) -> float:
    if math.isfinite(limit.deadline_s):
        return limit.deadline_s
    # An address that has never responded is probably wrong, so fail at once.
    return max(limit.retry_until_s, failed_s + (RETRY_S if was_reached else 0.0))


def _in_doubt(error: Error) -> InDoubt:
    message = f"{error.message}; the last documents may be in the log"
    return InDoubt(error.reason, message, error.retry_s, **error.metadata)
