"""Describes a statement without running it: its parameter types and its result columns.

Planning turns parameters into literals. So each parameter without a value is replaced by an example
value of its type.
"""

from collections.abc import Mapping, Set
from dataclasses import replace
from functools import partial
from typing import Final

import pyarrow as pa

from aggregator.commands.diff import Diff
from aggregator.commands.erasure.statements import Erase
from aggregator.commands.explain import Explain
from aggregator.commands.explain_change import ExplainChange
from aggregator.commands.model import Answer, Command, Server
from aggregator.commands.registry import command_of
from aggregator.commands.saved_queries import Execute
from aggregator.commands.writes.create import CreateCollection
from aggregator.commands.writes.delete import Delete
from aggregator.commands.writes.insert import Insert
from aggregator.commands.writes.update import Update
from aggregator.execution.model import Run
from aggregator.execution.queries import Queries
from aggregator.statement import memberships, parameters
from aggregator.values.parameter_places import POLYGON, Place, places
from alder.catalog.field_types import NULL_TYPE
from alder.conversion.arrow_ipc import SQL_TYPE_KEY, to_bytes
from alder.errors import AlderError, Reason
from alder.v1 import query_pb2
from alder.v1.query_pb2 import Parameter
from alder_common.sql.postgres_dialect import without_prefix
from alder_common.syntax import tree
from alder_common.syntax.nodes import Select
from alder_common.syntax.printing import to_sql

PROBES_MAX: Final = 64
"""The maximum number of type lookups per statement. Each lookup has to plan an expression."""
_NULL: Final = Parameter(null_value=True)
_TEXT: Final = Parameter(string_value="day")
"""An example string that is also valid as a date part, a format, a pattern and a text query."""
_EXAMPLES: Final = {
    "": _TEXT,
    "VARCHAR": _TEXT,
    "BIGINT": Parameter(int_value=1 << 31),
    "INTEGER": Parameter(int_value=1),
    "DOUBLE": Parameter(float_value=0.5),
    "BOOLEAN": Parameter(bool_value=True),
    "TIMESTAMP": Parameter(timestamp_us_value=0),
    "TIMESTAMP WITH TIME ZONE": Parameter(timestamp_us_value=0),
    "DATE": Parameter(date_value=0),
    POLYGON: Parameter(string_value="POLYGON((0 0, 1 0, 1 1, 0 0))"),
}
_WIDER: Final = {"INTEGER": "BIGINT", "DECIMAL": "DOUBLE", "JSON": "", NULL_TYPE: ""}
"""Maps an expression's type to the type that is inferred for a parameter used with that expression.

"" means that the parameter's type is unknown. Such a parameter is sent as text, because text can be
compared with values of mixed types.
"""
_EXAMPLE_ERRORS: Final = frozenset(
    {
        Reason.WRONG_TYPE, Reason.INVALID_ARGUMENT, Reason.OUT_OF_RANGE, Reason.LIMIT,
        Reason.UNSUPPORTED, Reason.UNKNOWN_COLUMN, Reason.UNKNOWN_COLLECTION, Reason.SYNTAX,
    }
)  # fmt: skip
"""Errors that may be caused by an example value, or by planning an expression on its own."""


async def describe_statement(
    run: Run, command: Command | None, server: Server
) -> query_pb2.DescribeStatementResponse:
    """Returns the parameter types and result columns of a SELECT or command, without running it.

    Raises AlderError if the statement can't be planned.
    """
    run, queries = replace(run), server.queries
    types: Mapping[str, str] = {}
    fields: list[pa.Field] = []
    planned = command.change if isinstance(command, ExplainChange) else command
    match planned:
        case None:
            types, fields = await _Select(run, queries).described()
        case Diff(sql):
            types, fields = await _Select(replace(run, sql=sql), queries).described()
        case Explain(sql) if command_of(sql) is None:
            types, _ = await _Select(replace(run, sql=sql), queries).described()
        case (
            Insert(sql=sql)
            | Update(sql=sql)
            | Delete(sql=sql)
            | Erase(sql=sql)
            | CreateCollection(sql=sql, fills=True)
        ) if "$" in sql or "?" in sql:
            types, _ = await _Select(replace(run, sql=sql), queries).described()
            if isinstance(planned, Insert | Update):
                types = {**types, **await planned.parameter_types(run, server)}
        case Execute():
            await planned.prepare(run, server)
            fields = list(await queries.columns(run))
    if command is not None:
        fields += Answer.of_rows(command.result, []).rows.schema
    return query_pb2.DescribeStatementResponse(
        arrow=to_bytes(pa.Table.from_batches([], pa.schema(fields))),
        parameters=[
            query_pb2.ParameterType(name=name, sql_type="VARCHAR" if one == POLYGON else one)
            for name, one in types.items()
        ],
    )


class _Select:
    """Describes one SELECT."""

    def __init__(self, run: Run, queries: Queries) -> None:
        self._run = run
        self._queries = queries
        self._types: dict[str, str] = {}
        self._given: dict[str, Parameter] = {}
        self._probed: dict[str, str] = {}

    async def described(self) -> tuple[dict[str, str], list[pa.Field]]:
        """Returns the parameter types by name, and the result columns."""
        statement = (await self._queries.statement(self._run.sql)).statement
        given = parameters.only(self._run.request.parameters, statement.parameters)
        self._given = {one.name: one for one in given}
        self._types = dict.fromkeys(parameters.in_order(statement.parameters), "")
        if statement.parameters - self._given.keys():
            for place in await self._queries.in_planner(lambda: places(statement.node)):
                if place.name not in self._given and not self._types.get(place.name):
                    self._types[place.name] = await self._type(place)
        return self._types, list(
            await self._columns(self._run, statement.parameters, self._run.zone)
        )

    async def _type(self, place: Place) -> str:
        if isinstance(place.hint, str):
            return place.hint
        found = await self._probe(place.hint)
        if place.exact:
            return found
        element = found.removesuffix("[]")
        wider = _WIDER.get(element.partition("(")[0], element)
        # A list of mixed values is returned as JSON.
        is_list = element != found or memberships.is_list(place.hint.items[0])
        return f"{wider or 'VARCHAR'}[]" if is_list else wider

    async def _probe(self, query: Select) -> str:
        """The type of a query's only column; "" if the query can't be planned on its own."""
        if len(self._probed) >= PROBES_MAX:
            return ""
        sql = await self._queries.in_planner(partial(to_sql, query))
        if sql not in self._probed:
            is_postgres = without_prefix(self._run.sql) is not None
            run = replace(self._run, sql=sql, node=query.replace(is_postgres=is_postgres))
            try:
                # In UTC, so that a driver encodes a parameter in the same way in every zone.
                columns = await self._columns(run, tree.parameters(query), zone="")
                self._probed[sql] = columns[0].metadata[SQL_TYPE_KEY].decode()
            except AlderError as error:
                if error.reason not in _EXAMPLE_ERRORS:
                    raise
                self._probed[sql] = ""
        return self._probed[sql]

    async def _columns(self, run: Run, names: Set[str], zone: str) -> pa.Schema:
        async def with_examples(examples: Mapping[str, Parameter]) -> pa.Schema:
            request = query_pb2.ExecuteRequest(time_zone=zone)
            for name in names:
                value = self._given.get(name, examples.get(self._types[name], _NULL))
                request.parameters.add(name=name).MergeFrom(value)
            return await self._queries.columns(replace(run, request=request))

        try:
            return await with_examples(_EXAMPLES)
        except AlderError as error:
            if error.reason not in _EXAMPLE_ERRORS or names <= self._given.keys():
                raise
            return await with_examples({**_EXAMPLES, "": _NULL, "BIGINT": _EXAMPLES["INTEGER"]})
