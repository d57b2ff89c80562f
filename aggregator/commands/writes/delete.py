"""``DELETE`` and ``TRUNCATE``, and how they, UPDATE and ERASE find their rows."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import ClassVar, Final

import pyarrow as pa
import pyarrow.compute as pc

from aggregator.commands.model import Answer, Columns, Server
from aggregator.commands.parsing import plain_name, reader_after
from aggregator.commands.writes.appending import (
    WRITTEN,
    Part,
    Records,
    Stored,
    allow_deletions,
    commit,
)
from aggregator.commands.writes.attempts import until_stored
from aggregator.commands.writes.insert import source_rows
from aggregator.commands.writes.truncate import append_truncation
from aggregator.execution.model import Run
from aggregator.functions.allowed import CHANGING_ROWS
from aggregator.statement.names import SYSTEM
from aggregator.statement.table_name import STORED, AsOf, TableName
from aggregator.transactions.transaction import TRANSACTION
from alder.catalog.field_types import quote
from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PartitionKey
from alder.catalog.source_kinds import is_file_url
from alder.common_errors import invalid, over_limit, unsupported
from alder.conversion import log_records
from alder.conversion.arrow_ipc import to_bytes
from alder.conversion.documents import MESSAGE_RECORDS_MAX
from alder.errors import AlderError, Reason
from alder.sql.tokens import Token
from alder.v1.log_pb2 import RowLocations
from alder_common.records.row_deletions import OFFSETS_MAX, UNCOMMITTED, RowDeletion
from alder_common.sql.token_reader import TokenReader
from alder_common.syntax import tree
from alder_common.syntax.nodes import Node, Select, Star, Subquery

ROWS_MAX: Final = 10_000_000
"""Leaves hold 32 bytes in memory for each deleted row."""
_LOCATION: Final = ("_source", "_partition", "_offset")
_STAGED_IN: Final = "staged in"
"""The column with the log partition of each row that the transaction itself has written."""
_AFTER_TABLE: Final = frozenset({";", "WHERE", "SET", "USING", "RETURNING", "ORDER", "LIMIT"})
_Maker = Callable[[pa.Table], Iterator[Part]]


@dataclass(frozen=True, slots=True)
class Delete:
    """Deletes the rows that ``sql`` selects."""

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = WRITTEN
    name: str
    sql: str
    truncates: bool = False
    """The statement has no WHERE."""
    forgets_versions: bool = False
    """The statement is TRUNCATE."""

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row with the number of rows and the position after their deletion."""
        return await until_stored(run, server, self.name, partial(self._attempt, run, server))

    async def count(self, run: Run, server: Server, collection: Collection) -> int:
        """The number of rows that the statement would delete."""
        return len(await self._rows(run, server, collection))

    async def _rows(self, run: Run, server: Server, collection: Collection) -> pa.Table:
        with_keys = _needs_keys(collection) or _guards_keys(collection)
        run.node = await query_of(run, server, collection, self.sql, with_keys)
        return await matching_rows(run, server, collection, self.sql)

    async def _attempt(self, run: Run, server: Server, collection: Collection) -> Stored:
        rows, is_patched = await self._rows(run, server, collection), collection.settings.merge
        if self.forgets_versions and collection.settings.version_path:
            return await append_truncation(run, server, collection, rows.num_rows)
        if rows.num_rows and not is_patched:
            await allow_deletions(run, server, collection)
        makers: list[_Maker] = [] if is_patched else [_by_location]
        if _needs_keys(collection):
            makers.append(_by_key)
        records = Records(
            partial(_parts, makers, rows), are_valid=not is_patched, truncates=self.truncates
        )
        if rows.num_rows and any(one.kind.is_database for one in collection.sources):
            records.warnings.append(
                f"{collection.name} now differs from its PostgreSQL table; to undo that, run "
                f"`alder source {collection.name} copy`"
            )
        elif rows.num_rows and collection.has_lake_sources and not _needs_keys(collection):
            records.warnings.append(
                f"{collection.name} now differs from its table, whose changes can bring the rows "
                f"back; to get them back now, run `alder source {collection.name} copy`"
            )
        if rows.num_rows and self.truncates and collection.settings.version_path:
            records.warnings.append(
                f"the keys of {collection.name} keep their versions, so documents with lower "
                "versions will be ignored; to load older data, use TRUNCATE"
            )
        await records.check(run, server, collection, with_keys=is_patched)
        records.removed = removed_rows(rows)
        if _guards_keys(collection) and not is_patched:
            keys = rows["_id"].cast(pa.binary())
            records.keys = [
                log_records.encode(keys.slice(begin, MESSAGE_RECORDS_MAX).combine_chunks())
                for begin in range(0, len(keys), MESSAGE_RECORDS_MAX)
            ]
        return await commit(run, server, collection, records)


def _needs_keys(collection: Collection) -> bool:
    """True if DELETE must also delete by key.

    Otherwise a later patch would build on the deleted document, or a rewritten file bring it back.
    """
    has_files = any(
        one.is_history or one.kind.is_in_place or (one.kind.is_lake and is_file_url(one.url))
        for one in collection.sources
    )
    return collection.settings.merge or (collection.keyed and has_files)


def _guards_keys(collection: Collection) -> bool:
    """True if a transaction's DELETE must conflict with another's UPDATE, which writes the key."""
    may_be_updated = collection.keyed and not collection.settings.converts_records
    return may_be_updated and TRANSACTION.get() is not None


def removed_rows(rows: pa.Table) -> list[RowLocations]:
    """The committed rows that a transaction replaces or deletes, which no other may delete too."""
    return [
        RowLocations(
            source=key[0],
            partition=key[1],
            offsets=own["_offset"].slice(begin, OFFSETS_MAX).to_numpy().astype("<i8").tobytes(),
        )
        for key, _, own in (by_partition(rows.select(_LOCATION)) if TRANSACTION.get() else ())
        if key != UNCOMMITTED
        for begin in range(0, own.num_rows, OFFSETS_MAX)
    ]


def _parts(makers: Sequence[_Maker], rows: pa.Table) -> Iterator[Part]:
    """The rows count once, also if they are deleted in two ways."""
    yield from makers[0](rows)
    for make in makers[1:]:
        yield from (part._replace(rows=0) for part in make(rows))


def _by_location(rows: pa.Table) -> Iterator[Part]:
    for key, partition, own in by_partition(rows):
        for begin in range(0, own.num_rows, OFFSETS_MAX):
            offsets = own["_offset"].slice(begin, OFFSETS_MAX).to_numpy()
            yield Part(
                partition, log_records.encode([RowDeletion(key, offsets).encode()]), len(offsets)
            )


def _by_key(rows: pa.Table) -> Iterator[Part]:
    for _, partition, own in by_partition(rows):
        for batch in own.to_batches(MESSAGE_RECORDS_MAX):
            keys = batch["_id"].cast(pa.binary())
            keys = pc.if_else(pc.equal(keys, b""), log_records.EMPTY_KEY, keys)
            records = pa.table(
                {log_records.VALUE: pa.repeat(b"", len(keys)), log_records.KEY: keys}
            )
            yield Part(partition, to_bytes(records), len(keys))


def by_partition(rows: pa.Table) -> Iterator[tuple[PartitionKey, int, pa.Table]]:
    """Yields each source partition, the log partition for its changes, and its rows in order.

    A change goes to its row's own partition if it can, which is then never trimmed out of order.
    """
    rows = rows.sort_by([(name, "ascending") for name in _LOCATION])
    groups = rows.group_by(_LOCATION[:2]).aggregate([([], "count_all")])
    begin = 0
    for source, partition, count in sorted(zip(*groups.to_pydict().values(), strict=True)):
        own, begin = rows.slice(begin, count), begin + count
        if (source, partition) == UNCOMMITTED and _STAGED_IN in rows.column_names:
            for target in sorted(own[_STAGED_IN].unique().to_pylist()):
                yield UNCOMMITTED, target, own.filter(pc.equal(own[_STAGED_IN], target))
        else:
            yield (source, partition), partition if source == LOG_SOURCE else 0, own


async def query_of(
    run: Run, server: Server, collection: Collection, sql: str, with_keys: bool
) -> Select:
    """Checks a query from :func:`selection`, and may add the column ``_id`` at its end."""
    if collection.settings.ordinal_bits:
        raise unsupported(
            f"the rows of {collection.name} can't be changed, because its transformation makes "
            "several from one record; filter them in the transformation, and rebuild"
        )
    if run.request.as_of:
        raise unsupported("only current rows can be changed; run RESET as_of")
    query = (await server.queries.statement(sql)).statement.node
    assert isinstance(query, Select)
    if any(map(_multiplies_rows, query.items)):
        raise unsupported(
            "a new value can't be *, COLUMNS or a function that returns rows; use a subquery"
        )
    if run.may_read_stored:
        stored = TableName(collection.name, as_of=AsOf(STORED, "")).encode()
        query = query.replace(source=tree.table(stored, query.source.alias))
    items = [*query.items, *[tree.column(SYSTEM, "_id")] * with_keys]
    limit = tree.limit(ROWS_MAX + 1)
    return query.replace(items=items, distinct=None, orders=(), limit=limit, is_write=True)


async def matching_rows(run: Run, server: Server, collection: Collection, sql: str) -> pa.Table:
    """Runs the statement's query from :func:`query_of`."""
    try:
        found = await source_rows(run, server, sql)
    except AlderError as error:
        if error.reason not in {Reason.WRONG_TYPE, Reason.UNKNOWN_COLUMN}:
            raise
        raise AlderError(error.reason, f"nothing was changed, because {error.message}") from error
    if found.warnings:
        # The warning may name fields that a view hides from the caller.
        why = f"{run.lent_by} may lack rows" if run.lent_by else found.warnings[0]
        raise invalid(f"nothing was changed, because the statement could miss rows: {why}")
    if found.rows.num_rows > ROWS_MAX:
        raise over_limit(f"a statement may change at most {ROWS_MAX:,} rows; narrow its condition")
    appends_patches = collection.settings.merge and not run.may_read_stored
    rows, sources = found.rows, set(found.rows["_source"].unique().to_pylist())
    if appends_patches and sources - {LOG_SOURCE, UNCOMMITTED[0]}:
        raise unsupported("all patches of a key must be in one source; change the row there")
    if (transaction := TRANSACTION.get()) and UNCOMMITTED[0] in sources:
        staged = transaction.staging.by_id[collection.collection_id]
        return rows.append_column(_STAGED_IN, [staged.partitions_of(rows["_offset"].to_numpy())])
    return rows


def _multiplies_rows(node: Node) -> bool:
    if isinstance(node, Subquery):
        return False
    is_set = tree.function_name(node) in CHANGING_ROWS or isinstance(node, Star)
    return is_set or any(map(_multiplies_rows, tree.children(node)))


def table_of(reader: TokenReader) -> tuple[str, str]:
    """Consumes a name and its alias. Returns the name, and both as SQL."""
    name = alias = plain_name(reader)
    follows = reader.next.text.upper() if reader.next else ";"
    if reader.accept("AS") or follows not in _AFTER_TABLE:
        alias = reader.name()
    return name, f"{quote(name)} AS {quote(alias)}"


def expression(reader: TokenReader, *ends: str) -> str:
    """Consumes an expression, and returns it in parentheses so that it can't add clauses."""
    taken: list[Token] = []
    depth = 0
    while reader.next and (depth or reader.next.text.upper() not in {";", ")", "RETURNING", *ends}):
        taken.append(reader.take())
        depth += (taken[-1].text in {"(", "[", "{"}) - (taken[-1].text in {")", "]", "}"})
    if not taken:
        raise reader.unexpected("an expression")
    return f"({reader.sql[taken[0].begin : taken[-1].end]})"


def selection(reader: TokenReader, table: str, items: Sequence[str] = ()) -> str:
    """Consumes the WHERE, if any. Returns the query for ``items`` and the rows' locations."""
    where = f" WHERE {expression(reader)}" if reader.accept("WHERE") else ""
    reader.end()
    location = (f"{quote(SYSTEM)}.{name}" for name in _LOCATION)
    return f"SELECT {', '.join([*items, *location])} FROM {table}{where}"


def parse(sql: str, first: Sequence[Token]) -> Delete | None:
    """Parses DELETE and TRUNCATE; returns None for other statements."""
    verb = first[0].word if first else ""
    if verb == "TRUNCATE":
        reader = reader_after(sql, verb, "TRUNCATE [TABLE] NAME")
        reader.accept("TABLE", "COLLECTION")
        reader.accept("ONLY")
        name = plain_name(reader)
        # There are neither sequences nor foreign keys, so these options make no difference.
        if reader.accept("RESTART", "CONTINUE"):
            reader.expect("IDENTITY")
        reader.accept("CASCADE", "RESTRICT")
        reader.end()
        return Delete(name, selection(reader, quote(name)), truncates=True, forgets_versions=True)
    if verb != "DELETE":
        return None
    reader = reader_after(sql, "DELETE FROM", "DELETE FROM NAME [ALIAS] [WHERE ...]")
    name, table = table_of(reader)
    has_where = reader.next is not None and reader.next.word == "WHERE"
    return Delete(name, selection(reader, table), truncates=not has_where)
