"""``INSERT INTO NAME [(COLUMNS) | BY NAME] VALUES ... | SELECT ...``."""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import ClassVar, Final

import orjson
import pyarrow as pa
import pyarrow.compute as pc

from aggregator.commands.model import Answer, Columns, Server
from aggregator.commands.parsing import blanked, plain_name, reader_after
from aggregator.commands.writes import columns, literals
from aggregator.commands.writes.appending import (
    WRITTEN,
    Records,
    Stored,
    commit,
    inserted,
    read_end,
)
from aggregator.commands.writes.attempts import repeated, until_stored
from aggregator.commands.writes.json_types import MEMBER_TYPES, copied_types
from aggregator.engine.engine import Input
from aggregator.execution.model import Run
from aggregator.gather.own_changes import OWN_CHANGES
from aggregator.statement import parameters
from alder.auth.model import Right
from alder.catalog.model import Collection
from alder.catalog.policy import Policy
from alder.common_errors import unsupported
from alder.conversion import json_type
from alder.conversion.arrow_ipc import SQL_TYPE_KEY
from alder.errors import AlderError, Reason
from alder.sql.tokens import Token, tokens
from alder.v1.query_pb2 import ExecuteRequest
from alder_common.catalog.schema import Schema
from alder_common.engine.spill_files import batches_of, table_of
from alder_common.syntax import tree
from alder_common.syntax.nodes import Query, Row, Select, Values

_FORM: Final = "INSERT INTO NAME [(COLUMNS) | BY NAME] VALUES (...) or SELECT ..."
_QUERY_STARTS: Final = frozenset({"SELECT", "WITH", "VALUES", "FROM", "("})
_LOCAL_TIME: Final = re.compile(r"TIMESTAMP(_\w+)?([,)\[]|$)")
"""Finds a timestamp without a zone, where no conversion has reached it."""
NO_SCHEMA: Final = Schema()
_CLAUSES: Final = ("RETURNING", "ON CONFLICT", "DEFAULT")


@dataclass(frozen=True, slots=True)
class Insert:
    """Appends the rows of a query. With ``by_name``, its column names are the fields."""

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = WRITTEN
    name: str
    listed: tuple[str, ...]
    by_name: bool
    sql: str

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row with the number of rows and the position after them."""
        try:
            parsed = await server.queries.statement(self.sql)
        except AlderError as error:
            raise _explained(error, self.sql) from None
        attempt = partial(self._attempt, run, server, parsed.statement.node)
        if parsed.tables or not columns.rows_of(parsed.statement.node):
            return await until_stored(run, server, self.name, attempt, self.name in parsed.tables)
        collection = await server.queries.collection(self.name)

        async def on_newest() -> Stored:
            nonlocal collection
            collection = await server.queries.collection(collection.name)
            return await attempt(collection)

        stored = await repeated(run, server, collection.name, on_newest, takes_turns=False)
        return await inserted(run, server, collection, stored, adds_fields=True)

    async def _attempt(
        self, run: Run, server: Server, query: Query, collection: Collection
    ) -> Stored:
        fields, written = await fields_to_insert(run, server, collection, self.listed), None
        values = columns.rows_of(query)
        if values and not (self.by_name or query.has_modifiers):
            keys = fields.keys_of(self.listed, len(values[0]))
            given = values, fields.of_keys(keys), run.request.parameters
            written = await server.queries.in_planner(lambda: literals.as_written(*given))
            assert isinstance(query, Select)
            table = Values(tuple(Row(tuple(row)) for row in written.rows), alias=query.source.alias)
            run_instead(run, query, query.replace(source=table))
        elif not values:
            run_instead(run, query, query.replace(is_stored=True))
        source = await source_rows(run, server, self.sql)
        if written:
            keys, targets = [keys[place] for place in written.places], written.targets
        else:
            listed = source.rows.column_names if self.by_name else self.listed
            keys = fields.keys_of(listed, source.rows.num_columns)
            targets = fields.of_keys(keys)
        rows = await converted(run, server, source.rows, keys, targets)
        records = Records.of_rows(collection, rows, source.warnings)
        await records.check(run, server, collection, collection.keyed and bool(read_end(run)))
        return await commit(run, server, collection, records)

    async def parameter_types(self, run: Run, server: Server) -> dict[str, str]:
        """The type of the field for each parameter that is a whole value of a VALUES list."""
        collection = await server.queries.collection(self.name)
        fields = await fields_to_insert(run, server, collection, self.listed)
        values = columns.rows_of((await server.queries.statement(self.sql)).statement.node)
        keys = fields.keys_of(self.listed, len(values[0])) if values else []
        return columns.parameter_types(values, fields.of_keys(keys))


def run_instead(run: Run, query: Query, rewritten: Query) -> None:
    """Makes a statement run a rewritten query, which may have replaced some parameters."""
    run.node = rewritten
    if given := run.request.parameters:
        replaced = tree.parameters(query) - tree.parameters(rewritten)
        request = ExecuteRequest()
        request.CopyFrom(run.request)
        request.ClearField("parameters")
        request.parameters.extend(
            parameters.only(given, parameters.by_name(given).keys() - replaced)
        )
        run.request = request


async def source_rows(run: Run, server: Server, sql: str) -> Answer:
    """Runs the query whose rows a statement writes."""
    if Policy.from_proto(run.request.policy).tolerant:
        raise unsupported("a result with missing shards can't be written; run RESET policy")
    run.sql = sql
    return Answer.of_query(await server.queries.answer(run))


async def fields_of(run: Run, server: Server, collection: Collection) -> columns.Fields:
    """The declared columns, and the other fields if the caller may know them."""
    schema = NO_SCHEMA
    if _sees_fields(run, collection):
        schema = await server.queries.schema(collection.name, server.queries.left_s(run))
    return columns.Fields(declared_types(collection), schema)


async def fields_to_insert(
    run: Run, server: Server, collection: Collection, listed: Sequence[str]
) -> columns.Fields:
    """Like :func:`fields_of`, but members of objects may be missing, which saves waiting."""
    schema = NO_SCHEMA
    if _sees_fields(run, collection):
        # Indexing a transaction's earlier rows for each INSERT would make a load quadratic. Only
        # values without any column names depend on the fields that those rows have added.
        has_names = listed or collection.settings.columns
        with OWN_CHANGES.set({} if has_names else OWN_CHANGES.get()):
            schema = await server.queries.schema_to_insert(collection, server.queries.left_s(run))
    return columns.Fields(declared_types(collection), schema)


def _sees_fields(run: Run, collection: Collection) -> bool:
    return not collection.settings.converts_records and run.rights.may(Right.QUERY, collection.name)


def declared_types(collection: Collection) -> dict[str, str]:
    """The type of each declared column; empty if it takes any type."""
    return {one.name: columns.plain_type(one.sql_type) for one in collection.settings.columns}


async def converted(
    run: Run,
    server: Server,
    rows: pa.Table,
    names: Sequence[str],
    targets: Sequence[columns.Target],
) -> pa.Table:
    """The rows with the names and types of their fields. Raises AlderError(WRONG_TYPE)."""
    query = run.node or (await server.queries.statement(run.sql)).statement.node
    copied = copied_types(run, query, rows.schema)
    for at, (field, target) in enumerate(zip(rows.schema, targets, strict=True)):
        if target == columns.VALID_JSON:
            rows = rows.set_column(at, field.with_metadata({SQL_TYPE_KEY: b"JSON"}), rows[at])
    sources = {f"c{at}": columns.sql_type(one) for at, one in enumerate(rows.schema)}
    items, tests = [], []
    for (column, source), name, target in zip(sources.items(), names, targets, strict=True):
        items.append(columns.conversion(source, target).replace("a0", column))
        if run.zone and (test := columns.lacks_offset(source, target)):
            tests.append((test.replace("a0", column), name))
    if items != list(sources):
        table = Input("inserted", tuple(sources.items()), rows.rename_columns(list(sources)))
        sql = f"SELECT {', '.join([*items, *(test for test, _ in tests)])} FROM inserted"
        rows = await server.queries.combined(sql, [table], run.zone)
    for (_, name), lacks_offset in zip(tests, rows.columns[len(items) :], strict=True):
        if pc.any(lacks_offset).as_py():
            raise AlderError(
                Reason.WRONG_TYPE,
                f"nothing was written, because a string for {name} has no offset, so its time may "
                f"be in UTC or in {run.zone}; cast it to TIMESTAMPTZ for {run.zone}, or add "
                "|| '+00' for UTC",
            )
    for name, field in zip(names if run.zone else (), rows.schema, strict=False):
        if _LOCAL_TIME.search(columns.sql_type(field)):
            raise AlderError(
                Reason.WRONG_TYPE,
                f"nothing was written, because the timestamps in {name} would be read as UTC "
                f"instead of {run.zone}; cast them to TIMESTAMPTZ",
            )
    values = map(
        columns.as_seen_decimals,
        with_json_types(rows).columns,
        sources.values(),
        targets,
        strict=False,
    )
    arrays = list(values)
    schema = pa.schema(
        pa.field(name, array.type, metadata={MEMBER_TYPES: orjson.dumps(types)} if types else None)
        for name, array, types in zip(names, arrays, copied, strict=True)
    )
    return table_of(arrays, schema)


def with_json_types(rows: pa.Table) -> pa.Table:
    """Gives the JSON columns of a result Arrow's JSON type, so that they don't pass for strings."""
    schema = pa.schema(map(json_type.marked, rows.schema))
    batches = [json_type.with_schema(one, schema) for one in batches_of(rows)]
    return pa.Table.from_batches(batches, schema)


def _explained(error: AlderError, sql: str) -> AlderError:
    clause = next((one for one in _CLAUSES if one in sql.upper()), None)
    if error.reason is not Reason.SYNTAX or clause is None:
        return error
    return AlderError(error.reason, f"{error.message}; INSERT does not support {clause}")


def parse(sql: str, first: Sequence[Token]) -> Insert | None:
    """Parses INSERT; returns None for other statements."""
    if [token.word for token in first[:1]] != ["INSERT"]:
        return None
    reader = reader_after(sql, "INSERT INTO", _FORM)
    name, by_name = plain_name(reader), reader.accept_all("BY", "NAME")
    ahead = islice(tokens(sql[reader.next.end :] if reader.next else ""), 1)
    is_query = by_name or any(one.text.upper() in _QUERY_STARTS for one in ahead)
    listed = () if is_query else tuple(reader.names())
    return Insert(name, listed, by_name, blanked(sql, reader.take().begin))
