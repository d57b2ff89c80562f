"""Runs one sink: subscribes from where its target is, and writes each batch with a new mark.

The target's mark decides what has been sent, because it is stored with the rows. The catalog gets
a copy afterwards: for SHOW SINKS, for the holds on the history (:mod:`controller.alerts.holds`),
and for a target that has forgotten its mark.
"""

import asyncio
import hashlib
import logging
import time
from collections.abc import AsyncGenerator, Iterable, Iterator
from contextlib import aclosing, closing, contextmanager
from copy import deepcopy
from typing import Final

from aggregator.alerts.destinations import is_folder, is_topic
from aggregator.alerts.worker import STALLED_S, Services, Worker
from aggregator.commands.model import Server
from aggregator.commands.sinks import check_columns
from aggregator.sinks.collection import CollectionTarget
from aggregator.sinks.folder import FolderTarget
from aggregator.sinks.keys import UniqueKeys
from aggregator.sinks.target import Changes, Target
from aggregator.subscriptions.feed import TEMPORARY
from aggregator.subscriptions.service import Batch
from alder.auth.access_list import PROMOTE_ADVICE
from alder.auth.model import Right
from alder.catalog.positions import vectors_of_text
from alder.common_errors import conflict, invalid, unavailable
from alder.errors import AlderError, Reason
from alder.v1.alert_pb2 import AlertState, SinkMark, UpdateAlertRequest
from alder.v1.query_pb2 import SubscribeRequest
from alder_common.rpc.caller import IDENTITY

logger = logging.getLogger(__name__)
STORE_S: Final = 1.0
"""The least time between two copies of the mark in the catalog."""
FILE_PAUSE_S: Final = 5.0
"""A continuous sink waits this long after each file, so that a folder does not get tiny ones."""
_ALIVE_S: Final = 5.0
_OF_TARGET: Final = "of_target"
_OUTAGES: Final = frozenset({*TEMPORARY, Reason.UNKNOWN_COLLECTION})


class Sender(Worker):
    """Runs one generation of a sink."""

    kind = "sink"

    def __init__(
        self, services: Services, server: Server, logins: str | None, name: str, generation: int
    ) -> None:
        """``logins`` is the file with the credentials for Kafka."""
        super().__init__(services, name, generation)
        self._server, self._logins = server, logins
        self._stored_s = 0.0
        self._keys = UniqueKeys(server.queries)

    async def _follow(self) -> None:
        sink = self._alert.definition.sink
        await self._wait_until_due()
        await self._check()
        with closing(self._new_target()) as target:
            with _of_target():
                if self._services.follower.snapshot.identity.is_held:
                    raise unavailable(f"a restored server sends nothing; {PROMOTE_ADVICE}")
                stored = await target.open()
            mark = self._latest(stored)
            is_used = bool(mark.sequence)
            async with aclosing(self._batches(mark)) as batches:
                async for batch in batches:
                    found_us = time.time_ns() // 1_000
                    is_sent = await self._send(target, batch, mark, is_used)
                    is_used |= is_sent
                    self.evaluated_us, self._worked_s = found_us, time.monotonic()
                    await self._store(mark, found_us)
                    if sink.every_us:
                        return
                    if is_sent and is_folder(sink.target):
                        await asyncio.sleep(FILE_PAUSE_S)

    async def _wait_until_due(self) -> None:
        """Batches on a schedule are due at the multiples of its period since 1970."""
        if every_us := self._alert.definition.sink.every_us:
            due_us = (self._alert.state.current_us // every_us + 1) * every_us
            while (now_us := time.time_ns() // 1_000) < due_us and not self._alert.state.error:
                self.evaluated_us, self._worked_s = now_us, time.monotonic()
                await asyncio.sleep(min((due_us - now_us) / 1e6, _ALIVE_S))

    def _new_target(self) -> Target:
        server, definition = self._server, self._alert.definition
        target = definition.sink.target
        server.destinations.check(IDENTITY.get(), target, bool(definition.key))
        if is_topic(target):
            from aggregator.sinks.topic import TopicTarget  # The library is slow to import.

            return TopicTarget(server.queries, definition, self._logins)
        if is_folder(target):
            return FolderTarget(server.destinations.root, target)
        return CollectionTarget(server, definition)

    def _latest(self, stored: SinkMark | None) -> SinkMark:
        """The mark to continue from. It has no position if the sink has sent nothing there."""
        own, known = hashlib.sha256(self._alert.secret).digest()[:8], self._alert.state.mark
        if stored is None or (known.sink, known.sequence) == (stored.sink, stored.sequence):
            stored = known
        elif is_folder(self._alert.definition.sink.target) and known.sequence > stored.sequence:
            stored = known  # Its reader has deleted the newest files.
        if stored.sink == own:
            return deepcopy(stored)
        # The mark is an earlier sink's. The catalog may know that nothing was to be sent since.
        is_idle = known.sink == own and known.sequence == stored.sequence and not known.rows
        return deepcopy(known) if is_idle else SinkMark(sink=own, sequence=stored.sequence)

    async def _batches(self, mark: SinkMark) -> AsyncGenerator[Batch]:
        definition, position = self._alert.definition, mark.position
        if without_snapshot := definition.sink.without_snapshot:
            # A plain cut stays valid when the query is replaced or the collection is rebuilt.
            position = (position or definition.position).partition("#")[0]
            if mark.collections not in (b"", self._hash_of(vectors_of_text(position))):
                raise _gap("its collection was replaced or restored")
        request = SubscribeRequest(
            sql=definition.sql,
            time_zone=definition.time_zone,
            position=position,
            without_snapshot=without_snapshot,
        )
        is_first, subscriptions = True, self._services.subscriptions
        async with aclosing(subscriptions.batches(request, for_alert=True)) as batches:
            while True:
                async with asyncio.timeout(STALLED_S):
                    batch = await anext(batches)
                if batch.snapshot and without_snapshot:
                    if is_first:
                        raise _gap("the history no longer reaches back to its position")
                    return
                is_first = False
                yield batch

    async def _send(self, target: Target, batch: Batch, mark: SinkMark, is_used: bool) -> bool:
        """Writes a batch unless it changes nothing, and advances the mark."""
        if batch.snapshot:
            await self._check()  # A view may have been replaced.
        definition = self._alert.definition
        check_columns(batch.rows.column_names[:-1])
        cut = vectors_of_text(batch.position) if batch.position.partition("#")[0] else {}
        if definition.sink.target in cut:
            raise invalid("the sink would read its own rows")
        for name in cut:
            IDENTITY.get().require(Right.DEFINE, name)  # The sink holds its history.
        # A compacted topic keeps an earlier sink's rows longer than the brokers keep its mark.
        may_have_rows = is_used or bool(definition.key)
        changes = Changes.of(batch.rows, batch.snapshot and may_have_rows)
        if definition.key:
            changes = await self._keys.with_keys(changes, definition, mark.position, batch.position)
        mark.position, mark.collections = batch.position, self._hash_of(cut)
        if not (batch.rows.num_rows or changes.replaces):
            return False
        mark.sequence += 1
        mark.rows += batch.rows.num_rows
        with _of_target():
            await target.write(changes, mark)
        return True

    def _hash_of(self, names: Iterable[str]) -> bytes:
        found = map(self._services.follower.snapshot.collections.get, sorted(names))
        parts = [one and (one.topic_id, one.restore_id) for one in found]
        return hashlib.sha256(repr(parts).encode()).digest()[:8]

    async def _store(self, mark: SinkMark, current_us: int) -> None:
        before, is_scheduled = self._alert.state, bool(self._alert.definition.sink.every_us)
        is_due = mark != before.mark and time.monotonic() >= self._stored_s + STORE_S
        if is_due or is_scheduled or before.error:
            state = AlertState(mark=mark, current_us=current_us)
            await self._update(UpdateAlertRequest(state=state))
            self._stored_s = time.monotonic()

    def _is_failure(self, error: AlderError) -> bool:
        """A conflict means that another process was quicker, and the target has its mark."""
        if _OF_TARGET in error.metadata:
            return error.reason not in (Reason.CONFLICT, Reason.ALREADY_EXISTS)
        return super()._is_failure(error)

    async def _fail(self, error: AlderError) -> None:
        if error.message != self._alert.state.error:
            # The message stays out of the log, as it can quote a value.
            logger.warning("the sink %s waits after %s; see SHOW SINKS", self._name, error.reason)
            state = deepcopy(self._alert.state)
            is_down = _OF_TARGET in error.metadata and error.reason in _OUTAGES
            state.error, state.is_target_down = error.message, is_down
            await self._update(UpdateAlertRequest(state=state))


@contextmanager
def _of_target() -> Iterator[None]:
    try:
        yield
    except AlderError as error:
        raise AlderError(error.reason, error.message, None, **{_OF_TARGET: "true"}) from error


def _gap(why: str) -> AlderError:
    return conflict(f"changes may be missing, because {why}; drop the sink, and create it again")
