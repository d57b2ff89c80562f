"""Runs ``INSERT ... VALUES`` as an append: without the planner, DuckDB, a tailer or a thread.

It stores exactly the records of the general path in :mod:`aggregator.commands.writes.insert`, and
leaves every statement to that path whose outcome it can't be sure of.
"""

import asyncio
from bisect import bisect_left
from collections.abc import Callable, Hashable
from contextlib import suppress
from dataclasses import replace
from typing import Final, NamedTuple

from aggregator.commands.model import Answer, Server
from aggregator.commands.registry import command_of
from aggregator.commands.writes import plain_rows, plain_values
from aggregator.commands.writes.appending import Stored, commit_batch, inserted
from aggregator.commands.writes.attempts import RACES
from aggregator.commands.writes.columns import Fields
from aggregator.commands.writes.insert import NO_SCHEMA, Insert, declared_types, fields_to_insert
from aggregator.commands.writes.plain_columns import read_parameters
from aggregator.commands.writes.plain_json import NotPlain
from aggregator.commands.writes.plain_rows import Documents, RowFormat
from aggregator.commands.writes.plain_values import PlainValues
from aggregator.execution.model import Run
from alder.catalog.model import Collection
from alder.conversion import documents, log_records
from alder.errors import AlderError
from alder.v1 import catalog_pb2, query_pb2, tailer_pb2
from alder_common.catalog.schema import Schema
from alder_common.lru import LruCache
from alder_common.telemetry.metrics import Cache, count_lookup

VALUES_MAX: Final = 10_000
"""The most values of one call. They are converted on the event loop."""
_ENTRIES_MAX: Final = 256
_ENTRY_CHARACTERS: Final = 4 << 10
"""A text counts as one more cache entry for each such part."""


class PlainInsert(NamedTuple):
    """An INSERT whose values are all literals or parameters. ``command`` lacks its query."""

    command: Insert
    values: PlainValues


class _Format(NamedTuple):
    """A cached format, and what it was made from. It is None if such rows are never plain."""

    collection: Collection
    schema: Schema
    format: RowFormat | None


class QuickInserts:
    """Recognizes and runs plain inserts. Use it on one event loop only."""

    def __init__(self, server: Server, wall_clock_us: Callable[[], int]) -> None:
        self._server = server
        self._wall_clock_us = wall_clock_us
        self._statements: LruCache[str, PlainInsert] = LruCache(_ENTRIES_MAX)
        self._commands: LruCache[str, Insert] = LruCache(_ENTRIES_MAX, Cache.INSERTS)
        self._formats: LruCache[Hashable, _Format] = LruCache(_ENTRIES_MAX, Cache.INSERTS)
        self._limits: tuple[int, bool] | None = None
        """An assignment of tailers, and whether they accept the largest plain document."""
        self._asking = asyncio.Lock()

    def recognize(self, request: query_pb2.ExecuteRequest) -> PlainInsert | None:
        """The request's statement, if it is a plain INSERT and no option could affect it."""
        sql = request.sql
        if not plain_values.may_be_plain(sql) or _has_read_options(request):
            return None
        if known := self._statements.get(sql):
            return known
        values = plain_values.read_values(sql)
        command = values and self._command(values.head)
        if not (values and command) or sum(map(len, values.rows)) > VALUES_MAX:
            return None
        found = PlainInsert(command, values)
        if values.parameters:  # A text with only literals is rarely repeated.
            self._statements.put(sql, found, 1 + len(sql) // _ENTRY_CHARACTERS)
        return found

    async def run(self, run: Run, insert: PlainInsert) -> Answer | None:
        """Appends the rows. Returns None, with nothing stored, if the general path must do that.

        The caller must have checked the privileges. Of the request's ``more_parameters``, as many
        sets are included as are plain and fit into one append.
        """
        server = self._server
        collection = await server.queries.collection(insert.command.name)
        row_format = await self._format(run, collection, insert)
        if row_format is None or not await self._tailers_accept(run):
            return None
        if (converted := self._documents(run, row_format, insert.values)) is None:
            return None
        made, sets = converted
        sizes = [0] * len(made.values)
        batch = documents.Batch(made.values, sizes, made.types, sum(map(len, made.values)))
        try:
            at = await commit_batch(run, server, collection, batch)
        except AlderError as error:
            if error.reason in RACES:
                return None
            raise
        stored = Stored(len(sizes), at)
        return await inserted(run, server, collection, stored, made.adds_fields, sets)

    def _command(self, head: str) -> Insert | None:
        if (command := self._commands.get(head)) is None:
            try:
                parsed = command_of(f"{head}NULL)")
            except AlderError:
                return None
            # A name such as `by` can make the text mean something else.
            if not isinstance(parsed, Insert) or parsed.by_name or _query_of(parsed) != "VALUES":
                return None
            command = replace(parsed, sql="")
            self._commands.put(head, command, 1 + len(head) // _ENTRY_CHARACTERS)
        return command

    async def _format(
        self, run: Run, collection: Collection, insert: PlainInsert
    ) -> RowFormat | None:
        listed, count = insert.command.listed, len(insert.values.rows[0])
        declared = declared_types(collection)
        names = listed or list(declared)[:count]
        if len(names) == count and all(declared.get(name) for name in names):
            fields = Fields(declared, NO_SCHEMA)  # The stored fields make no difference.
        else:
            fields = await fields_to_insert(run, self._server, collection, listed)
        key = insert.values.head, count, fields.schema is NO_SCHEMA
        known = self._formats.get(key)
        if known is None or known.collection is not collection or known.schema is not fields.schema:
            row_format = None
            with suppress(NotPlain, AlderError):
                row_format = RowFormat(collection, fields, fields.keys_of(listed, count))
            known = _Format(collection, fields.schema, row_format)
            self._formats.put(key, known, 1 + len(key[0]) // _ENTRY_CHARACTERS)
        return known.format

    def _documents(
        self, run: Run, row_format: RowFormat, values: PlainValues
    ) -> tuple[Documents, int] | None:
        """The documents of the leading sets of parameters that are plain, and their number."""
        sets_max = VALUES_MAX // sum(map(len, values.rows))
        now_us = run.now_us or self._wall_clock_us()
        try:
            zone, (given, sets) = run.zone, read_parameters(run.request, sets_max)
        except AlderError:
            return None
        if given.keys() != values.parameters:
            return None

        def convert(count: int) -> Documents | None:
            try:
                made = row_format.documents(values.rows, given, count, zone, now_us)
            except NotPlain:
                return None
            size_bytes = sum(map(len, made.values)) + sum(map(len, filter(None, made.types)))
            return made if size_bytes <= documents.MESSAGE_BYTES_MAX else None

        if (made := convert(sets)) is None:
            sets = bisect_left(range(1, sets), True, key=lambda count: convert(count) is None)
            made = convert(sets) if sets else None
        return made and (made, sets)

    async def _tailers_accept(self, run: Run) -> bool:
        """True if the limits in the tailers' settings are no lower than those of plain rows."""
        snapshot = self._server.follower.snapshot
        if self._limits is not None and self._limits[0] == snapshot.assignment:
            count_lookup(Cache.TAILER_LIMITS, True)
            return self._limits[1]
        count_lookup(Cache.TAILER_LIMITS, False)
        async with self._asking:
            if self._limits is None or self._limits[0] != snapshot.assignment:
                try:
                    self._limits = snapshot.assignment, await self._ask_tailers(run)
                except AlderError:
                    return False
        return self._limits[1]

    async def _ask_tailers(self, run: Run) -> bool:
        server = self._server
        request = tailer_pb2.CheckRecordsRequest(
            collection=Collection("limits", 0).to_proto(),
            records=log_records.encode([plain_rows.largest_document()]),
        )
        nodes = server.follower.snapshot.live_nodes(catalog_pb2.NODE_ROLE_TAILER)
        for node in nodes:
            tailer = server.directory.tailer(node.node_id)
            if (await tailer.check_records(request, server.queries.left_s(run) / 2)).refusal:
                return False
        return bool(nodes)


def _query_of(command: Insert) -> str:
    """The text between the list of columns and the first row."""
    return command.sql.removesuffix("(NULL)").upper().removeprefix("POSTGRES").strip()


def _has_read_options(request: query_pb2.ExecuteRequest) -> bool:
    """True for options that the general path may refuse."""
    return bool(
        request.as_of
        or request.min_lsn
        or request.plan_class
        or request.join_strategy
        or request.policy.ByteSize()
        or request.HasField("saved_query")
    )
