"""Commands for saved queries: CREATE QUERY, EXECUTE and SHOW SAVED QUERIES.

The arguments of EXECUTE are parsed and then passed as request parameters. So an argument is never
inserted into a statement as SQL text.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import ClassVar, Final

from aggregator.commands import ambiguous_names
from aggregator.commands.definitions import DEFINED, Creation, select_text
from aggregator.commands.model import Answer, Columns, Command, Server
from aggregator.commands.parsing import reader_after, table
from aggregator.execution.model import Run
from aggregator.statement import barriers, privileges
from aggregator.statement.evaluator import Evaluator
from aggregator.statement.names import did_you_mean, nearest_of
from aggregator.statement.reader_values import with_explicit_user
from aggregator.statement.table_name import TableName
from alder.auth.model import Right
from alder.catalog.definitions import Definition, Parameter, Version, no_version
from alder.catalog.model import Snapshot
from alder.common_errors import invalid
from alder.errors import AlderError, Reason
from alder.sql.tokens import Token
from alder.v1 import query_pb2
from alder_common.rpc.caller import IDENTITY, note_names
from alder_common.sql.text_times import without_offset
from alder_common.syntax import tree
from alder_common.syntax.nodes import Cast, Constant, Expression, Function, Select, TypeName
from alder_common.syntax.parsing import parse_expression, parse_statement
from alder_common.syntax.printing import to_sql

CATALOG_WAIT_S: Final = 0.3
"""How long to wait for a newer catalog if the name of a saved query is unknown.

Another server may have just created the saved query.
"""
_CREATE_FORM: Final = (
    "CREATE [OR REPLACE] QUERY [IF NOT EXISTS] NAME [(PARAMETER [:= LITERAL], ...)] AS SELECT ..."
)
_EXECUTE_FORM: Final = "EXECUTE NAME(VALUE, ...) or EXECUTE NAME(PARAMETER := VALUE, ...)"
_DAY_US: Final = 86_400_000_000
_PLAIN_ARGUMENT: Final = re.compile(
    r" *(?:([a-z_]\w*) *:= *)?(?:'((?:[^']|'')*+)'|(-?[1-9]\d{0,17}|0)) *(?:,(?= *\S)|\Z)", re.ASCII
)
_PLAIN_CHARACTERS_MAX: Final = 1_024


@dataclass(frozen=True, slots=True)
class CreateQuery:
    """Creates a version of a saved query. ``parameters`` is the SQL text of its parameter list.

    To check the SELECT, it is planned with the default value of each parameter, or with NULL if a
    parameter has no default.
    """

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = DEFINED
    creation: Creation
    parameters: str
    sql: str

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row with the name and the new version number."""
        parameters = await server.queries.with_evaluator(self._parameters)
        statement = await server.queries.statement(self.sql)
        self._check_parameters([one.name for one in parameters], statement.parameters)
        sql = await server.queries.in_planner(partial(with_explicit_user, self.sql))
        version = await self._checked(run, server, Version(0, sql, (), tuple(parameters)))
        return await self.creation.define(run, server, version)

    def _parameters(self, evaluator: Evaluator) -> list[Parameter]:
        parameters = []
        for name, expression in _arguments(self.parameters):
            if name:
                _value(evaluator, expression)  # Raises an error unless the default is a literal.
                parameters.append(Parameter(name, to_sql(expression)))
            else:
                parameters.append(Parameter(_parameter_name(expression)))
        return parameters

    def _check_parameters(self, names: Sequence[str], used: frozenset[str]) -> None:
        twice = sorted({name for name in names if names.count(name) > 1})
        unknown = sorted(used - set(names))
        unused = sorted(set(names) - used)
        if twice or unknown or unused:
            wrong = [f"the parameter {name} is declared twice" for name in twice]
            wrong += [f"${name} is not a parameter of {self.creation.name}" for name in unknown]
            wrong += [f"the SELECT does not use ${name}" for name in unused]
            raise invalid("; ".join(wrong))

    async def _checked(self, run: Run, server: Server, version: Version) -> Version:
        request = await server.queries.with_evaluator(
            lambda evaluator: example_request(evaluator, version)
        )
        run = replace(run, request=request)
        try:
            version, _ = await server.queries.bound(run, version)
        except AlderError as error:
            without = [f"${one.name}" for one in version.parameters if one.default_sql is None]
            if not without:
                raise
            raise AlderError(
                error.reason,
                f"{error.message} (the saved query was checked with NULL for "
                f"{', '.join(without)}; if NULL causes this error, declare a default value for "
                "the check to use instead)",
            ) from error
        return await ambiguous_names.checked(run, server, version, is_view=False)


@dataclass(frozen=True, slots=True)
class Execute:
    """Runs a saved query. If ``version`` is None, it runs the newest version.

    The values come from ``arguments``, the SQL text between the parentheses of EXECUTE, or from the
    ``parameters`` of a request. Unnamed values are assigned to the query's parameters in order.
    """

    always_runs: ClassVar[bool] = False
    result: ClassVar[Columns] = ()
    name: str
    version: int | None
    arguments: str = ""
    parameters: tuple[query_pb2.Parameter, ...] = ()

    async def run(self, run: Run, server: Server) -> Answer:
        """Runs the saved query and returns its rows."""
        await self.prepare(run, server)
        return Answer.of_query(await server.queries.answer(run))

    async def prepare(self, run: Run, server: Server) -> None:
        """Puts the saved query's SQL and parameter values into ``run``. Raises AlderError."""
        run.rights = IDENTITY.get()  # An earlier attempt may have set the publisher's.
        query = await _find(self.name, run, server)
        version = query.version(self.version)
        if version is None:
            raise no_version(query, self.version)
        run.saved_query = [(query.name, version)]
        parsed = await server.queries.statement(version.sql)
        tables = list(map(TableName.decode, parsed.tables))
        snapshot = server.follower.snapshot
        borrows = not privileges.may_query(run.rights, tables, snapshot)
        if borrows:
            run.rights = privileges.lender(query, version, tables, snapshot)
            if parsed.calls_search:
                await server.queries.in_planner(
                    lambda: barriers.check_searches(parsed.statement.node)
                )
            run.borrow_from(query.name)

        def read(evaluator: Evaluator) -> list[query_pb2.Parameter]:
            return [
                _value(evaluator, literal, name) for name, literal in _arguments(self.arguments)
            ]

        if (written := _read_plain_arguments(self.arguments)) is None:
            written = await server.queries.with_evaluator(read)
        values = await _fill_defaults(server, query, version, [*self.parameters, *written])
        request = query_pb2.ExecuteRequest()
        request.CopyFrom(run.request)
        if borrows:
            # The caller's zone would move the times in the conditions that hide rows.
            request.ClearField("time_zone")
        del request.parameters[:]
        request.parameters.extend(values)
        run.sql, run.request, run.version = version.sql, request, version
        run.unbound = [] if version.is_bound else [(query.name, version)]


@dataclass(frozen=True, slots=True)
class ShowSavedQueries:
    """Lists the newest version of each saved query."""

    always_runs: ClassVar[bool] = True
    result: ClassVar[Columns] = [
        ("name", "VARCHAR"), ("version", "INTEGER"), ("parameters", "VARCHAR[]"),
        ("sql", "VARCHAR"),
    ]  # fmt: skip

    async def run(self, run: Run, server: Server) -> Answer:
        """Returns one row per saved query."""
        rows = [
            (
                one.name,
                one.newest.number,
                list(map(_parameter_text, one.newest.parameters)),
                one.newest.sql
                if privileges.may_see_text(run.rights, one.name, one.newest)
                else None,
            )
            for _, one in sorted(server.follower.snapshot.definitions.items())
            if not one.is_view and run.rights.sees(one.name)
        ]
        return Answer.of_rows(self.result, rows)


def parse(sql: str, first: Sequence[Token]) -> Command | None:
    """Parses the commands of this module; returns None for other statements."""
    if [token.word for token in first[:3]] == ["SHOW", "SAVED", "QUERIES"]:
        reader_after(sql, "SHOW SAVED QUERIES").end()
        return ShowSavedQueries()
    if begun := Creation.parse(sql, first, "QUERY", _CREATE_FORM):
        creation, reader = begun
        parameters = reader.enclosed()
        return CreateQuery(creation, parameters, select_text(reader))
    return parse_execute(sql, first)


def parse_execute(sql: str, first: Sequence[Token]) -> Execute | None:
    """Parses EXECUTE; returns None for other statements."""
    if not first or first[0].word != "EXECUTE":
        return None
    reader = reader_after(sql, "EXECUTE", _EXECUTE_FORM)
    query = TableName.decode(table(reader))
    arguments = reader.enclosed()
    reader.end()
    return Execute(query.name, query.version, arguments)


def execute_request(request: query_pb2.ExecuteRequest) -> Execute:
    """Builds the Execute command for a request that contains the name of a saved query.

    Raises AlderError if the request also contains SQL text.
    """
    if request.sql:
        raise invalid(
            "a request must not have both SQL text and the name of a saved query; send only one"
        )
    wanted = request.saved_query
    return Execute(wanted.name, wanted.version or None, parameters=tuple(request.parameters))


def example_request(evaluator: Evaluator, version: Version) -> query_pb2.ExecuteRequest:
    """Builds a request for test-planning a saved query.

    Each parameter is set to its default value, or to NULL if it has no default.
    """
    values = [
        _default(evaluator, one.default_sql or "NULL", one.name) for one in version.parameters
    ]
    return query_pb2.ExecuteRequest(parameters=values)


async def _find(name: str, run: Run, server: Server) -> Definition:
    """Looks up a saved query, ignoring case. Raises AlderError: FORBIDDEN, UNKNOWN_COLLECTION."""
    note_names([privileges.resolved(name, server.follower.snapshot)])
    privileges.require(run.rights, Right.QUERY, name, server.follower.snapshot)
    await server.follower.wait_until(lambda known: _lookup(name, known) is not None, CATALOG_WAIT_S)
    snapshot = server.follower.snapshot
    found = _lookup(name, snapshot)
    if found is None:
        known = [one.name for one in snapshot.definitions.values() if not one.is_view]
        hint = did_you_mean(nearest_of(name, filter(run.rights.sees, known)))
        raise AlderError(Reason.UNKNOWN_COLLECTION, f"there is no saved query {name!r}{hint}")
    run.rights.require(Right.QUERY, found.name)
    return found


def _lookup(name: str, snapshot: Snapshot) -> Definition | None:
    for one in snapshot.definitions.values():
        if not one.is_view and one.name.lower() == name.lower():
            return one
    return None


def _parameter_text(parameter: Parameter) -> str:
    default = parameter.default_sql
    return parameter.name if default is None else f"{parameter.name} := {default}"


def _parameter_name(expression: Expression) -> str:
    parts = tree.names_of(expression)
    if len(parts) != 1:
        text = to_sql(expression)[:60]
        raise AlderError(Reason.SYNTAX, f"{text!r} is not a parameter name; write {_CREATE_FORM}")
    return parts[0]


def _read_plain_arguments(text: str) -> list[query_pb2.Parameter] | None:
    """Reads a list of strings and integers without DuckDB's parser; None for any other text."""
    if len(text) > _PLAIN_CHARACTERS_MAX or not text.isprintable():
        return None
    values, position = list[query_pb2.Parameter](), 0
    while match := _PLAIN_ARGUMENT.match(text, position):
        (name, string, integer), position = match.groups(""), match.end()
        if integer:
            values.append(query_pb2.Parameter(name=name, decimal_value=integer))
        else:
            values.append(query_pb2.Parameter(name=name, string_value=string.replace("''", "'")))
    mixes_names = len({bool(value.name) for value in values}) > 1
    return None if mixes_names or position < len(text) else values


def _arguments(text: str) -> list[tuple[str, Expression]]:
    """Parses an argument list into (name, expression) pairs. An unnamed argument has name "".

    Raises AlderError(SYNTAX) if the text is anything other than an argument list.
    """
    wrong = AlderError(
        Reason.SYNTAX,
        f"({text[:60]}) is not a valid argument list; separate values with commas, or write "
        "NAME := VALUE",
    )
    try:
        node = parse_statement(f"SELECT called({text})").node
    except AlderError as error:
        if error.reason is Reason.SYNTAX:
            raise wrong from error
        raise
    match node:
        case Select([Function(_, arguments, labels)]):
            if node == Select([Function("called", arguments, labels)]):
                names = labels or [""] * len(arguments)
                return [
                    (name, tree.named(value, ""))
                    for name, value in zip(names, arguments, strict=True)
                ]
    raise wrong


def _value(evaluator: Evaluator, literal: Expression, name: str = "") -> query_pb2.Parameter:
    """Converts a literal to a parameter. Raises AlderError(SYNTAX) for any other expression.

    Literals are numbers, strings in quotes, TRUE, FALSE, NULL, DATE '...' and TIMESTAMP '...'.
    """
    found = query_pb2.Parameter(name=name)
    match tree.literal(literal):
        case "INTEGER" | "NUMERIC", text:
            found.decimal_value = text.replace("_", "")
        case "STRING", text:
            found.string_value = text
        case "BOOLEAN", text:
            found.bool_value = text == "true"
        case "NULL", _:
            found.null_value = True
        case _:
            moment_us = _moment_us(evaluator, literal)
            if moment_us is None:
                raise AlderError(
                    Reason.SYNTAX,
                    f"{to_sql(literal)[:60]!r} is not a literal; write a number, "
                    "'text', TRUE, FALSE, NULL, DATE '2026-01-31' or TIMESTAMP '2026-01-31 "
                    "12:00:00'",
                )
            if isinstance(literal, Cast) and literal.type.name.upper() == "DATE":
                found.date_value = moment_us // _DAY_US
            else:
                found.timestamp_us_value = moment_us
    return found


def _default(evaluator: Evaluator, sql: str, name: str) -> query_pb2.Parameter:
    """Converts a parameter's default to its value. Raises AlderError(SYNTAX) for a non-literal."""
    return _value(evaluator, parse_expression(sql), name)


async def _fill_defaults(
    server: Server, query: Definition, version: Version, given: Sequence[query_pb2.Parameter]
) -> list[query_pb2.Parameter]:
    """Returns a value for each parameter of a saved query: the given value, or else the default.

    Raises AlderError(INVALID_ARGUMENT) for a value without a parameter or a parameter without a
    value.
    """
    names = [entry.name for entry in version.parameters]
    signature = f"{query.name}({', '.join(names)})"
    values: dict[str, query_pb2.Parameter] = {}
    unnamed = 0
    for one in given:
        name = one.name
        if not name:
            if unnamed == len(names):
                raise invalid(f"too many values are given for {signature}")
            name = names[unnamed]
            unnamed += 1
        if name not in names:
            raise invalid(f"there is no parameter {name!r} in {signature}")
        if name in values:
            raise invalid(f"two values are given for {name!r}")
        values[name] = query_pb2.Parameter()
        values[name].CopyFrom(one)
        values[name].name = name
    for entry in version.parameters:
        if entry.name not in values and entry.default_sql is not None:
            evaluate = partial(_default, sql=entry.default_sql, name=entry.name)
            [values[entry.name]] = _read_plain_arguments(entry.default_sql) or [
                await server.queries.with_evaluator(evaluate)
            ]
            values[entry.name].name = entry.name
    missing = [name for name in names if name not in values]
    if missing:
        raise invalid(
            f"no value is given for {', '.join(missing)}; pass a value for each parameter "
            f"that has no default in {signature}"
        )
    return [values[name] for name in names]


def _moment_us(evaluator: Evaluator, literal: Expression) -> int | None:
    """A DATE or TIMESTAMP literal in microseconds since 1970; None for any other expression."""
    match literal:
        case Cast(Constant(kind, text), TypeName(name), False) if name.upper() in {
            "DATE",
            "TIMESTAMP",
        }:
            in_utc = tree.constant(kind, without_offset(text))
            return evaluator.moment_us(literal.replace(child=in_utc))
    return None
