"""``CREATE COLLECTION``, also written ``CREATE TABLE``."""

import re
from collections.abc import Sequence
from copy import deepcopy
from dataclasses import dataclass, replace
from functools import partial
from itertools import takewhile
from typing import ClassVar, Final

from aggregator.commands.definitions import wait_for_revision
from aggregator.commands.model import Answer, Columns, Server
from aggregator.commands.parsing import blanked, plain_name, reader_after
from aggregator.commands.writes import columns
from aggregator.commands.writes.appending import (
    WRITTEN,
    Records,
    Stored,
    log_messages,
    read_end,
)
from aggregator.commands.writes.attempts import repeated
from aggregator.commands.writes.insert import converted, source_rows
from aggregator.commands.writes.outdated_rows import current_rows
from aggregator.execution.model import Run
from aggregator.execution.session_catalog import check_not_hidden
from aggregator.statement.dialect import check_precisions
from aggregator.statement.privileges import resolved
from aggregator.transactions.catalog_client import check_free_for_temporary, rename
from aggregator.transactions.pending_catalog import TemporaryTable
from aggregator.transactions.session import SESSION
from aggregator.transactions.transaction import TRANSACTION, Transaction
from alder.catalog import paths
from alder.catalog.index_settings import IndexSetting
from alder.catalog.model import COLUMNS_MAX, Collection
from alder.catalog.periods import parse_period
from alder.catalog.positions import PositionVector, vectors_text
from alder.catalog.source_kinds import kind_of
from alder.common_errors import conflict, invalid, over_limit, unsupported
from alder.errors import AlderError, Reason
from alder.sql.tokens import Token
from alder.v1.catalog_pb2 import Collection as CollectionMessage
from alder.v1.catalog_pb2 import CreateCollectionRequest, DropCollectionRequest
from alder.v1.catalog_pb2 import IndexSetting as IndexMessage
from alder_common.catalog.sharding import Sharding
from alder_common.sql.token_reader import TokenReader
from alder_common.sql.zone_names import checked_zone

_FORM: Final = (
    "CREATE [OR REPLACE] [TEMPORARY] TABLE [IF NOT EXISTS] NAME [(COLUMN TYPE [NOT NULL] "
    "[PRIMARY KEY], ...)] [WITH (OPTION = VALUE, ...)] [AS SELECT ...]"
)
OPTIONS: Final = {
    "KEY": "key_path", "TIME": "time_path", "SHARD_BY": "shard_by_path", "SHARDS": "shards",
    "REPLICAS": "replicas", "PARTITIONS": "log_partitions", "SOURCE": "source_urls",
    "VERSION": "version_path", "DELETED": "deleted_path", "MERGE": "merge", "ENVELOPE": "envelope",
    "RETAIN": "retain_us", "HISTORY": "history_us", "TRANSFORM": "transform_sql",
    "CLUSTER_BY": "cluster_by_paths", "TIME_ZONE": "time_zone",
    "COLOCATE_WITH": "colocate_with", "INDEX": "indexes",
}  # fmt: skip
"""The field of the request or of its settings for each option."""
_REFUSED: Final = (
    "DEFAULT", "UNIQUE", "CHECK", "REFERENCES", "FOREIGN", "GENERATED", "COLLATE", "LIKE", "SERIAL",
    "BIGSERIAL", "SMALLSERIAL",
)  # fmt: skip
CONSTRAINTS: Final = ("NOT", "PRIMARY", "CONSTRAINT", *_REFUSED)
_AFTER_TYPE: Final = frozenset({",", ")", ";", "NULL", *CONSTRAINTS})
_LENGTH: Final = re.compile(r"[a-z ]*char[a-z ]*\(\s*(\d{1,9})\s*\)", re.IGNORECASE)
"""DuckDB would keep more digits than such a type says."""
_ONE_COLUMN: Final = "a key must be one column, or one and the shard key; combine several into one"
_TEMPORARY: Final = frozenset({"TEMP", "TEMPORARY"})
_MODIFIERS: Final = frozenset({"OR", "REPLACE", "LOCAL", "UNLOGGED", *_TEMPORARY})


@dataclass(frozen=True, slots=True)
class CreateCollection:
    """Creates a collection. ``sql``, if any, is a query with the types of its columns.

    With ``fills``, that query also has their names, and the collection's first rows.
    """

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = WRITTEN
    request: CreateCollectionRequest
    if_not_exists: bool
    sql: str
    fills: bool
    or_replace: bool = False
    is_temporary: bool = False
    drops_on_commit: bool = False

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row with the number of rows and their position; none if the name exists."""
        self.request.owner_proof = run.request.owner_proof
        name, snapshot = self.request.name, server.follower.snapshot
        if self.or_replace and (known := resolved(name, snapshot)) != name:
            raise invalid(f"{known} exists; to replace it, write its name in the exact letter case")
        if self.is_temporary and SESSION.get() is None:
            raise unsupported(
                "CREATE TEMPORARY TABLE needs a session; use the PostgreSQL port, or `with "
                "connection.transaction():` in Python"
            )
        if self.is_temporary and any(kind_of(url).is_database for url in self.request.source_urls):
            raise unsupported("a temporary table can't follow a table of PostgreSQL")
        if not self.is_temporary:
            check_not_hidden([name], "CREATE TABLE")
        if self.if_not_exists and name in snapshot.collections and not self.is_temporary:
            return Answer.of_rows(WRITTEN, [])
        try:
            attempt = partial(self._attempt, run, server)
            stored = await repeated(run, server, name, attempt, self.fills)
        except AlderError as error:
            if error.reason is not Reason.ALREADY_EXISTS or not self.if_not_exists:
                raise
            return Answer.of_rows(WRITTEN, [])
        rows, at, warnings, _ = stored
        position = vectors_text({name: at}) if at.offsets else None
        return replace(Answer.of_rows(WRITTEN, [(rows, position)]), warnings=warnings)

    async def _attempt(self, run: Run, server: Server) -> Stored:
        request, records = deepcopy(self.request), None
        if self.fills:
            records = await self._first_rows(run, server, request)
        else:
            types = await declared_types(run, server, self.sql)
            for column, sql_type in zip(request.settings.columns, types, strict=True):
                column.sql_type = sql_type
            _check_columns(request)
        if records or self.or_replace or self.is_temporary or TRANSACTION.get():
            return await self._create_privately(run, server, request, records)
        created = await server.catalog.create_collection(request, server.queries.left_s(run))
        await wait_for_revision(server, run, created.revision)
        return Stored(0, PositionVector())

    async def _first_rows(
        self, run: Run, server: Server, request: CreateCollectionRequest
    ) -> Records:
        """Runs the query, and declares its columns in the request."""
        source = await source_rows(run, server, self.sql)
        rows = source.rows
        keys = ["" if name == paths.escape("") else name for name in rows.column_names]
        for key, field in zip(keys, rows.schema, strict=True) if keys != ["_doc"] else ():
            sql_type = columns.plain_type(columns.sql_type(field))
            request.settings.columns.add(name=key, sql_type=sql_type)
        rows = await converted(run, server, rows, keys, [columns.Target()] * len(keys))
        planned = _planned(request)
        records = Records.of_rows(planned, rows, source.warnings)
        # What the query has read is not the new table.
        await records.check(replace(run, prepared=None), server, planned)
        _check_columns(request)
        return records

    async def _create_privately(
        self, run: Run, server: Server, request: CreateCollectionRequest, records: Records | None
    ) -> Stored:
        """Creates and fills a table that only the commit shows to others."""
        left_s, at = partial(server.queries.left_s, run), PositionVector()
        rows, warnings = (sum(records.rows), [*records.warnings]) if records else (0, [])
        if other := server.follower.snapshot.collections.get(request.colocate_with):
            request.colocate_with = other.log_topic
        try:
            async with server.sessions.atomic(run.deadline_s, warnings) as transaction:
                private = await transaction.create_private(request, left_s())
                await self._name(run, server, transaction, private)
                if records and records.rows:
                    at = await transaction.fill(private, log_messages(private, records), left_s())
                if rows and request.settings.version_path:
                    [rows], outdated = await current_rows(run, server, request.name, at, rows)
                    warnings += outdated
        except AlderError as error:
            if error.reason is Reason.ALREADY_EXISTS and self._has_lost_race(server):
                raise conflict(f"another statement has created {request.name}") from error
            raise
        return Stored(rows, at if transaction.is_implicit else PositionVector(), warnings)

    async def _name(
        self, run: Run, server: Server, transaction: Transaction, private: Collection
    ) -> None:
        name, or_replace = self.request.name, self.or_replace
        if self.is_temporary:
            if not or_replace:
                check_free_for_temporary(transaction, name)
            transaction.name_temporary(name, TemporaryTable(private.name, self.drops_on_commit))
            return
        if or_replace and run.prepared and (read := read_end(run)):
            # The new table is made from the old one, so it would lack any write in between.
            tables = run.prepared.at.collections.values()
            source = next(table for table in tables if table.name == name)
            if not source.is_private:
                transaction.require_unchanged(source, read)
        if or_replace and name in server.follower.snapshot.collections:
            drop = DropCollectionRequest(name=name, keep_readers=True)
            await server.catalog.drop_collection(drop, server.queries.left_s(run))
        await rename(transaction, private.name, name, server.queries.left_s(run))

    def _has_lost_race(self, server: Server) -> bool:
        """True if a name that is taken can be replaced in another attempt."""
        taken = resolved(self.request.name, server.follower.snapshot)
        return self.or_replace and taken not in server.follower.snapshot.definitions


def _check_columns(request: CreateCollectionRequest) -> None:
    if len(request.settings.columns) > COLUMNS_MAX:
        raise over_limit(f"a table may declare at most {COLUMNS_MAX} columns")
    columns.check_distinct([one.name for one in request.settings.columns])


def _planned(request: CreateCollectionRequest) -> Collection:
    """The collection that a request will create, without its id, sources and shards."""
    message = CollectionMessage(
        name=request.name,
        key_path=request.key_path,
        time_path=request.time_path,
        shard_by_path=request.shard_by_path,
        settings=request.settings,
    )
    return Collection.from_proto(message)


def select_types(types: Sequence[str]) -> str:
    """Builds a query that has one column of each type; "" without types."""
    items = ", ".join(f"CAST(NULL AS {one})" for one in types)
    return items and f"SELECT {items}"


async def declared_types(run: Run, server: Server, sql: str) -> list[str]:
    """The types to store in the catalog for a query from :func:`select_types`."""
    fields = await server.queries.columns(replace(run, sql=sql)) if sql else []
    return [columns.plain_type(columns.sql_type(one)) for one in fields]


@dataclass(frozen=True, slots=True)
class CreateIndex:
    """``CREATE INDEX``, which tools such as pandas send. Every field has an index already."""

    always_runs: ClassVar[bool] = True
    result: ClassVar[Columns] = [("name", "VARCHAR")]
    name: str

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row with the collection's name, and a warning."""
        answer = Answer.of_rows(self.result, [((await server.queries.collection(self.name)).name,)])
        return replace(answer, warnings=["CREATE INDEX has no effect: Alder indexes every field"])


def _create_index(sql: str) -> CreateIndex:
    reader = reader_after(sql, "CREATE INDEX", "CREATE INDEX [NAME] ON TABLE (COLUMNS)")
    reader.accept_all("IF", "NOT", "EXISTS")
    if not reader.accept("ON"):
        reader.name()
        reader.expect("ON")
    name = plain_name(reader)
    reader.names()
    reader.end()
    return CreateIndex(name)


def parse(sql: str, first: Sequence[Token]) -> CreateCollection | CreateIndex | None:
    """Parses CREATE COLLECTION, TABLE and INDEX; returns None for other statements."""
    or_replace = [token.word for token in first[1:3]] == ["OR", "REPLACE"]
    modifiers = list(takewhile(_MODIFIERS.__contains__, (token.word for token in first[1:])))
    words = [token.word for token in first[: 2 + len(modifiers)]]
    if words == ["CREATE", "INDEX"]:
        return _create_index(sql)
    if words[:1] != ["CREATE"] or words[-1] not in {"TABLE", "COLLECTION"}:
        return None
    reader = reader_after(sql, " ".join(words), _FORM)
    if_not_exists = not or_replace and reader.accept_all("IF", "NOT", "EXISTS")
    request = CreateCollectionRequest(name=plain_name(reader))
    types: list[str] = []
    primary_key: list[str] = []
    more = reader.accept("(")
    while more not in {"", ")"}:
        types += _column_or_key(reader, request, primary_key)
        more = reader.expect(",", ")")
    more, given = reader.accept("WITH") and reader.expect("("), set[str]()
    while more not in {"", ")"}:
        _option(reader, request, given)
        more = reader.expect(",", ")")
    if primary_key:
        _set_key(request, primary_key)
    is_temporary, drops_on_commit = not _TEMPORARY.isdisjoint(modifiers), False
    if is_temporary and reader.accept_all("ON", "COMMIT"):
        drops_on_commit = reader.expect("DROP", "PRESERVE") == "DROP"
        reader.accept("ROWS")
    if fills := not types and bool(reader.accept("AS")):
        query = blanked(sql, reader.take().begin)
    else:
        query = select_types(types)
        reader.end()
    return CreateCollection(
        request, if_not_exists, query, fills, or_replace, is_temporary, drops_on_commit
    )


def _column_or_key(
    reader: TokenReader, request: CreateCollectionRequest, primary_key: list[str]
) -> list[str]:
    """Adds a column to the request, or names to the primary key. Returns the type as written."""
    if reader.accept("CONSTRAINT"):
        reader.name()
    _refuse_constraint(reader)
    if reader.accept_all("PRIMARY", "KEY"):
        _add_primary_key(primary_key, reader.names())
        return []
    column = request.settings.columns.add(name=reader.name())
    sql_type = read_type(reader)
    column.length_max = length_of(sql_type)
    while word := reader.accept("NOT", "NULL", "PRIMARY"):
        column.required |= word != "NULL"
        if word != "NULL" and reader.expect("NULL" if word == "NOT" else "KEY") == "KEY":
            _add_primary_key(primary_key, [column.name])
    _refuse_constraint(reader)
    if not sql_type:
        raise reader.unexpected("a type")
    return [sql_type]


def read_type(reader: TokenReader) -> str:
    """Consumes the type of a column, and returns it as it is written; "" if there is none."""
    words = []
    while reader.next is not None and reader.next.text.upper() not in _AFTER_TYPE:
        words.append(f"({reader.enclosed()})" if reader.next.text == "(" else reader.take().text)
    sql_type = " ".join(words)
    check_precisions(sql_type)
    return sql_type


def length_of(sql_type: str) -> int:
    """The length in a type from :func:`read_type`, such as ``varchar (9)``; 0 if it has none."""
    found = _LENGTH.match(sql_type)
    return int(found[1]) if found else 0


def _refuse_constraint(reader: TokenReader) -> None:
    if word := reader.accept(*_REFUSED):
        raise unsupported(f"CREATE TABLE does not support {word}; remove it")


def _add_primary_key(primary_key: list[str], names: Sequence[str]) -> None:
    if primary_key:
        raise unsupported(_ONE_COLUMN)
    primary_key += (paths.join([name]) for name in names)


def _set_key(request: CreateCollectionRequest, primary_key: Sequence[str]) -> None:
    """A shard key is a part of the key, so the PRIMARY KEY must have it."""
    shard_key = request.shard_by_path
    others = [path for path in primary_key if path != shard_key]
    if len(others) > 1:
        raise unsupported(_ONE_COLUMN)
    key = others[0] if others else shard_key
    if request.key_path not in ("", key):
        raise invalid("the option key differs from the PRIMARY KEY; give only one of them")
    if Sharding(key, shard_key).is_paired and shard_key not in primary_key:
        raise invalid(
            f"the PRIMARY KEY lacks the shard key {shard_key}, so one {key} could have a row for "
            f"each {shard_key}; write PRIMARY KEY ({key}, {shard_key}), or leave shard_by out"
        )
    request.key_path = key


def read_index(reader: TokenReader) -> IndexMessage:
    """Consumes the value of the option ``index``. Raises AlderError."""
    setting = IndexSetting.parse(reader.text())
    return IndexMessage(path=setting.path, kind=setting.kind)


def _option(reader: TokenReader, request: CreateCollectionRequest, given: set[str]) -> None:
    """Adds an option to the request, and its name to those ``given``."""
    option = reader.expect(*OPTIONS)
    if option in given and option not in {"SOURCE", "CLUSTER_BY", "INDEX"}:
        raise invalid(f"the option {option.lower()} is given twice; give it once")
    given.add(option)
    reader.expect("=")
    name = OPTIONS[option]
    owner = request if hasattr(request, name) else request.settings
    try:
        match getattr(owner, name):
            case bool():
                setattr(owner, name, reader.expect("TRUE", "FALSE") == "TRUE")
            case int() if name.endswith("_us"):
                setattr(owner, name, parse_period(reader.text()))
            case int():
                if not (digits := reader.take().text).replace("_", "").isdecimal():
                    raise ValueError("write a whole number without a sign or quotes")
                setattr(owner, name, int(digits))
            case str() if name == "time_zone":
                setattr(owner, name, checked_zone(reader.text()))
            case str():
                setattr(owner, name, reader.text())
            case several if name == "indexes":
                several.append(read_index(reader))
            case several:
                several.append(reader.text())
    except ValueError as error:
        raise invalid(f"the option {option.lower()} is invalid: {error}") from None
