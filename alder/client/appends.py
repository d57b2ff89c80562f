"""Sends append requests, and combines small concurrent appends from several threads.

The overhead of an RPC is far higher than the cost of one document, for both client and server. So
only one RPC with small appends is in flight per collection and partition. Appends that arrive
meanwhile are queued, and sent together in the next RPC. If no RPC is in flight, an append is sent
at once.
"""

import logging
import math
import os
import threading
import time
from collections import defaultdict, deque
from collections.abc import Iterable
from concurrent.futures import Future
from dataclasses import dataclass, field
from itertools import accumulate, chain, islice, pairwise
from typing import Final

from alder.catalog.positions import PositionVector
from alder.client.append_stream import timed_out
from alder.client.channel import Channel, deadline_of, left_s
from alder.client.producers import InDoubt, Limit, Producer
from alder.client.token import Token, for_documents
from alder.conversion import documents
from alder.conversion.documents import SMALL_BYTES_MAX, Batch, Document, Target
from alder.conversion.tables import Table
from alder.dbapi_errors import Error
from alder.errors import Reason

logger = logging.getLogger(__name__)
WARNING_INTERVAL_S: Final = 60.0
"""The shortest time between two log messages about the rejections of one collection."""
_REFUSALS: Final = (Reason.INVALID_ARGUMENT, Reason.LIMIT)
"""The error reasons with which the log rejects a whole message because of one bad record.

If a message of combined appends fails for such a reason, each append is resent separately.
"""


@dataclass(frozen=True, slots=True)
class _Waiting:
    """An append that waits in a queue to be combined with other appends.

    ``token`` is a future that resolves to the append's position token. The future resolves to None
    if the combined message was rejected; the append must then be resent separately.
    """

    batch: Batch
    deadline_s: float
    token: Future[Token | None] = field(default_factory=Future)


class Appends:
    """Sends the appends of one connection, and combines small concurrent appends. Thread-safe.

    A forked process needs its own instance.
    """

    def __init__(self, channel: Channel) -> None:
        self.pid = os.getpid()
        self._channel = channel
        self._lock = threading.Lock()
        self._queues: dict[Target, deque[_Waiting]] = {}
        """The queued appends for each collection and partition.

        A queue exists only while an RPC with small appends to that partition is in flight.
        """
        self._idle: defaultdict[str, list[tuple[Producer, int]]] = defaultdict(list)
        """For each collection: the producers not in use, and how many records each has sent."""
        self._next_warning_s: dict[str, float] = {}

    def append(
        self, target: Target, docs: Iterable[Document] | Table, timeout_s: float | None
    ) -> Token:
        """Appends documents and waits until they are on the server's disk. Raises Error."""
        token = self._append(target, docs, timeout_s)
        if token.quarantined:
            self._warn(target.collection, token)
        return token

    def _warn(self, collection: str, token: Token) -> None:
        """Logs rejections now and then, because many programs never look at a token."""
        now_s = time.monotonic()
        if now_s >= self._next_warning_s.get(collection, now_s):
            self._next_warning_s[collection] = now_s + WARNING_INTERVAL_S
            logger.warning(
                "%s of the documents appended to %s will go to quarantine (%s); see `alder "
                "quarantine %s list`",
                f"{token.quarantined:,}",
                collection,
                token.rejections[0].reason,
                collection,
            )

    def _append(
        self, target: Target, docs: Iterable[Document] | Table, timeout_s: float | None
    ) -> Token:
        batches = documents.batches(docs)
        head = list(islice(batches, 2))
        if not head:
            return Token()
        limit = Limit(deadline_of(timeout_s))
        if len(head) > 1:
            # Use a new producer: the log may have expired an idle one, and the documents can't be
            # read a second time to resend them.
            producer = Producer(self._channel, target.collection)
            return producer.send(chain(head, batches), 0, target.partition, limit)
        [batch] = head
        if batch.size_bytes > SMALL_BYTES_MAX:
            return self._send(target, batch, limit)
        waiting = _Waiting(batch, limit.deadline_s)
        with self._lock:
            queue = self._queues.get(target)
            if queue is not None:
                queue.append(waiting)
            else:
                self._queues[target] = deque()
        if queue is not None:
            return _awaited(waiting) or self._send(target, batch, limit)
        try:
            return self._send(target, batch, limit)
        finally:
            self._hand_over(target)

    def _hand_over(self, target: Target) -> None:
        """Starts a thread that sends the queued appends of other callers.

        The calling thread does not send those appends, because it could then miss its own deadline.
        """
        group = self._next_group(target)
        if not group:
            return
        sender = threading.Thread(
            target=self._send_groups, args=(target, group), name="alder-append", daemon=True
        )
        try:
            sender.start()
        except RuntimeError:  # the interpreter is ending, or out of threads
            self._send_groups(target, group)

    def _next_group(self, target: Target) -> list[_Waiting]:
        """Dequeues as many appends as fit into one message. Removes the queue if it is empty."""
        group: list[_Waiting] = []
        room = documents.MESSAGE_BYTES_MAX
        with self._lock:
            queue = self._queues[target]
            while queue and queue[0].batch.size_bytes <= room:
                waiting = queue.popleft()
                if waiting.token.set_running_or_notify_cancel():
                    group.append(waiting)
                    room -= waiting.batch.size_bytes
            if not group:
                del self._queues[target]
        return group

    def _send_groups(self, target: Target, group: list[_Waiting]) -> None:
        while group:
            try:
                for waiting, token in zip(group, self._send_joined(target, group), strict=True):
                    waiting.token.set_result(token)
            except Exception as error:  # noqa: BLE001 - the callers raise it
                for waiting in group:
                    waiting.token.set_exception(error)
            group = self._next_group(target)

    def _send_joined(self, target: Target, group: list[_Waiting]) -> list[Token | None]:
        """Sends several queued appends as one message, and returns a position token for each.

        If the log rejects the message, returns None for each append. Each append must then be
        resent separately.
        """
        batch = documents.joined([waiting.batch for waiting in group])
        deadlines_s = [waiting.deadline_s for waiting in group]
        limit = Limit(max(deadlines_s), max(filter(math.isfinite, deadlines_s), default=0.0))
        try:
            token = self._send(target, batch, limit)
        except Error as error:
            if error.reason not in _REFUSALS or isinstance(error, InDoubt):
                raise
            return [None] * len(group)
        (partition, end), *others = token.positions[target.collection].offsets.items()
        bounds = list(accumulate((len(waiting.batch.values) for waiting in group), initial=0))
        tokens = [for_documents(token, *own) for own in pairwise(bounds)]
        if others:  # the response to a retry may not identify the records' partition
            return [*tokens]
        begin = end - len(batch.values)
        return [
            Token(
                {target.collection: PositionVector({partition: begin + count})},
                quarantined=own.quarantined,
                rejections=own.rejections,
            )
            for own, count in zip(tokens, bounds[1:], strict=True)
        ]

    def _send(self, target: Target, batch: Batch, limit: Limit) -> Token:
        """Sends one message through an idle producer, or through a new producer if none is idle.

        If sending fails, the producer is discarded, because the message may have reached the log
        anyway. If the producer were kept, its next message would reuse the same sequence numbers,
        and the log would skip the new records as duplicates.
        """
        with self._lock:
            idle = self._idle[target.collection]
            producer, sent = idle.pop() if idle else (Producer(self._channel, target.collection), 0)
        try:
            token = producer.send([batch], sent, target.partition, limit)
        except Error as error:
            if error.reason is not Reason.CONFLICT or isinstance(error, InDoubt):
                raise
            # The log has expired this producer, and has stored no part of this message.
            producer, sent = Producer(self._channel, target.collection), 0
            token = producer.send([batch], sent, target.partition, limit)
        idle.append((producer, sent + len(batch.values)))
        return token


def _awaited(waiting: _Waiting) -> Token | None:
    try:
        return waiting.token.result(left_s(waiting.deadline_s))
    except TimeoutError:
        raise timed_out() from None
    finally:
        # An append that timed out before it was sent must not reach the log later.
        waiting.token.cancel()
