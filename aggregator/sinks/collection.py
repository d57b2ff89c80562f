"""A collection as a sink's target. A batch is one commit, and the log stores its mark with it."""

import time
from collections.abc import AsyncIterator
from typing import Final

import pyarrow as pa

from aggregator.alerts.destinations import ROW_KEY
from aggregator.commands.model import Server
from aggregator.commands.sinks import check_collection
from aggregator.commands.writes.appending import Records, log_messages
from aggregator.commands.writes.insert import with_json_types
from aggregator.execution.log_snapshot import LogSnapshot
from aggregator.execution.model import Run
from aggregator.sinks.target import Changes, typed_field, without
from aggregator.transactions import committing
from alder.catalog.field_types import quote
from alder.catalog.model import DEBEZIUM_DELETED
from alder.v1.alert_pb2 import AlertDefinition, SinkMark
from alder.v1.log_pb2 import AppendRequest, ProducerRequest
from alder.v1.query_pb2 import ExecuteRequest

_PRODUCER: Final = "#sink"
"""No source has this name."""
_TIMEOUT_S: Final = 300.0


class CollectionTarget:
    """Implements :class:`aggregator.sinks.target.Target`."""

    def __init__(self, server: Server, definition: AlertDefinition) -> None:
        self._server, self._name, self._key = server, definition.sink.target, definition.key
        self._commits = 0

    async def open(self) -> SinkMark | None:
        """A collection that no sink has written to is empty, whatever the catalog remembers."""
        self._collection = await self._server.queries.collection(self._name)
        check_collection(self._collection, bool(self._key))
        request = ProducerRequest(topic=self._name, producer=_PRODUCER, connector=True)
        stored = await self._server.log.producer(request, _TIMEOUT_S)
        self._commits = stored.next_sequence
        return SinkMark.FromString(stored.connector_state)

    async def write(self, changes: Changes, mark: SinkMark) -> None:
        """Commits the documents, after a tailer has checked that none would be quarantined."""
        run = Run("sink", ExecuteRequest(), "", time.monotonic() + _TIMEOUT_S)
        tables = await self._by_key(changes, run) if self._key else [changes.as_log(mark.sequence)]
        parts = [Records.of_rows(self._collection, with_json_types(one)) for one in tables if one]
        run.prepared = None
        for records in parts:
            await records.check(run, self._server, self._collection)

        async def messages() -> AsyncIterator[AppendRequest]:
            for records in parts:
                async for message in log_messages(self._collection, records):
                    message.partition = 0  # The changes of a key must stay in order.
                    yield message
            last = AppendRequest(producer=_PRODUCER, sequence=self._commits)
            last.connector_state = mark.SerializeToString()
            yield committing.addressed(last, self._collection)

        await committing.send_commit(self._server.log, messages(), _TIMEOUT_S)
        self._commits += 1

    def close(self) -> None:
        """A commit ends with the task that sends it."""

    async def _by_key(self, changes: Changes, run: Run) -> list[pa.Table]:
        """The documents that delete keys, and those that insert or replace them."""
        keys, gone = changes.keys, changes.gone
        if changes.replaces:
            run.sql, run.snapshot = f"SELECT _id FROM {quote(self._name)}", LogSnapshot()
            stored = (await self._server.queries.answer(run)).result
            gone = without(stored[0].combine_chunks(), keys)
        key_field = typed_field(ROW_KEY, pa.large_string(), "VARCHAR")
        schema = pa.schema([key_field, typed_field(DEBEZIUM_DELETED, pa.bool_(), "BOOLEAN")])
        deletions = pa.table([gone, pa.repeat(True, len(gone))], schema=schema)
        return [deletions, changes.added.append_column(key_field, keys)]
