"""Sends appends, and combines small appends that threads make at the same time.

An RPC costs client and server far more than a document does. So only one RPC with small appends is
in flight per collection and partition. Appends that arrive meanwhile are sent together in the next
RPC. An append that has no company is sent at once.
"""

import math
import os
import threading
from collections import defaultdict, deque
from collections.abc import Iterable
from concurrent.futures import Future
from dataclasses import dataclass, field
from itertools import accumulate, chain, islice
from typing import Final

from alder.catalog.positions import PositionVector
from alder.client import documents
from alder.client.channel import Channel, deadline_of, left_s
from alder.client.conversion.tables import Table
from alder.client.documents import Batch, Document, Target
from alder.client.errors import Error, OperationalError
from alder.client.producers import InDoubt, Limit, Producer
from alder.client.token import Token
from alder.errors import Reason

SMALL_BYTES_MAX: Final = 64 << 10
"""An append that is larger than this is never combined with others."""
_REFUSALS: Final = (Reason.INVALID_ARGUMENT, Reason.LIMIT)
"""Errors that a single record can cause. The log then stores nothing of the whole message."""


@dataclass(frozen=True, slots=True)
class _Waiting:
    """A queued append. Its ``token`` resolves to None if the append must be resent on its own."""

    batch: Batch
    deadline_s: float
    token: Future[Token | None] = field(default_factory=Future)


class Appends:
    """The appends of one connection in one process. Thread-safe."""

    def __init__(self, channel: Channel) -> None:
        self.pid = os.getpid()
        self._channel = channel
        self._lock = threading.Lock()
        self._queues: dict[Target, deque[_Waiting]] = {}
        """Queued appends by target. A queue exists while an RPC with small appends is in flight."""
        self._idle: defaultdict[str, list[tuple[Producer, int]]] = defaultdict(list)
        """The idle producers of each collection, with the number of records each has sent."""

    def append(
        self, target: Target, docs: Iterable[Document] | Table, timeout_s: float | None
    ) -> Token:
        """Returns once the documents are on the server's disk. Raises a subclass of Error."""
        batches = documents.batches(docs)
        head = list(islice(batches, 2))
        if not head:
            return Token()
        limit = Limit(deadline_of(timeout_s))
        if len(head) > 1:
            # Use a new producer: the log may have expired an old one, and a stream can't restart.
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
        """Sends queued appends from another thread, so that the caller returns by its deadline."""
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
        """Sends the appends as one message. Each gets a token that ends at its last document."""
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
        if others:  # the response to a retry may not identify the records' partition
            return [token] * len(group)
        counts = (len(waiting.batch.values) for waiting in group)
        begin = end - len(batch.values)
        return [
            Token({target.collection: PositionVector({partition: begin + count})})
            for count in accumulate(counts)
        ]

    def _send(self, target: Target, batch: Batch, limit: Limit) -> Token:
        """Sends one message through an idle producer.

        A producer that fails is not used again. If its records reached the log after all, its next
        records would have the same sequence numbers, and the log would skip them.
        """
        with self._lock:
            idle = self._idle[target.collection]
            producer, sent = idle.pop() if idle else (Producer(self._channel, target.collection), 0)
        try:
            token = producer.send([batch], sent, target.partition, limit)
        except Error as error:
            if error.reason is not Reason.CONFLICT or isinstance(error, InDoubt):
                raise
            # The log has expired this producer, and has stored nothing of this message.
            producer, sent = Producer(self._channel, target.collection), 0
            token = producer.send([batch], sent, target.partition, limit)
        idle.append((producer, sent + len(batch.values)))
        return token


def _awaited(waiting: _Waiting) -> Token | None:
    try:
        return waiting.token.result(left_s(waiting.deadline_s))
    except TimeoutError:
        raise OperationalError(
            Reason.DEADLINE,
            "the append timed out before it was acknowledged; the documents may be in the log",
        ) from None
    finally:
        # An append that timed out before it was sent must not reach the log later.
        waiting.token.cancel()
