"""``INSERT INTO NAME [(COLUMNS) | BY NAME] VALUES ... | SELECT ...``."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import islice
from typing import ClassVar, Final

from aggregator.commands.model import Answer, Columns, Server
from aggregator.commands.parsing import blanked, plain_name, reader_after
from aggregator.commands.writes import columns
from aggregator.commands.writes.appending import WRITTEN, append_rows, converted
from aggregator.execution.model import Run
from aggregator.statement.names import Names
from alder.auth.model import Right
from alder.catalog.model import Collection
from alder.catalog.policy import Policy
from alder.common_errors import unsupported
from alder.errors import AlderError, Reason
from alder.sql.tokens import Token, tokens

_FORM: Final = "INSERT INTO NAME [(COLUMNS) | BY NAME] VALUES (...) or SELECT ..."
_QUERY_STARTS: Final = frozenset({"SELECT", "WITH", "VALUES", "FROM", "("})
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
        collection = await server.queries.collection(self.name)
        known = await field_types(run, server, collection)
        try:
            query = (await server.queries.statement(self.sql)).statement.node
        except AlderError as error:
            raise _explained(error, self.sql) from None
        if (values := columns.rows_of(query)) and not self.by_name:
            names = columns.target_names(self.listed, known, len(values[0]))
            types = [known.get(one, "") for one in names]
            run.node = await server.queries.with_parser(lambda _: columns.with_floats(query, types))
        source = await source_rows(run, server, self.sql)
        rows = source.rows
        listed = rows.column_names if self.by_name else self.listed
        names = columns.target_names(listed, known, rows.num_columns)
        rows = await converted(run, server, rows, names, {**known, "_doc": "JSON"})
        answer = await append_rows(run, server, collection, rows)
        return replace(answer, warnings=[*source.warnings, *answer.warnings])

    async def parameter_types(self, run: Run, server: Server) -> dict[str, str]:
        """The type of the field for each parameter that is a whole value of a VALUES list."""
        known = await field_types(run, server, await server.queries.collection(self.name))
        values = columns.rows_of((await server.queries.statement(self.sql)).statement.node)
        return columns.parameter_types(values, self.listed, known)


async def source_rows(run: Run, server: Server, sql: str) -> Answer:
    """Runs the query whose rows a statement writes."""
    if Policy.from_proto(run.request.policy).tolerant:
        raise unsupported("a result with missing shards can't be written; run RESET policy")
    run.sql = sql
    return Answer.of_query(await server.queries.answer(run))


async def field_types(run: Run, server: Server, collection: Collection) -> dict[str, str]:
    """The declared columns, then the other top-level fields, with the types that they keep."""
    settings = collection.settings
    known = {one.name: columns.plain_type(one.sql_type) for one in settings.columns}
    # The stored fields are not those of the records if these are transformed or unwrapped.
    is_stored_as_sent = not (settings.transform_sql or settings.envelope)
    if is_stored_as_sent and run.rights.may(Right.QUERY, collection.name):
        schema = await server.queries.schema(collection.name, server.queries.left_s(run))
        for name, field in Names(schema).top_level():
            is_integer = "int" in field.types and field.sql_type != "VARIANT"
            own = columns.ANY_NUMBER if is_integer else columns.plain_type(field.sql_type)
            known.setdefault(name, own)
    return known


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
