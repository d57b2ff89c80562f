"""Runs the last step of a query over few rows without DuckDB (:mod:`alder_common.evaluator`)."""

import asyncio
import re
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

import pyarrow as pa

from alder.errors import AlderError
from alder_common.evaluator.select import ROWS_MAX, CompiledSelect
from alder_common.lru import LruCache
from alder_common.syntax import tree
from alder_common.syntax.nodes import Constant, Expression, Function
from alder_common.syntax.parsing import parse_statement
from alder_common.tasks.at_once import will_wait
from alder_common.telemetry.metrics import Cache

_STATEMENTS_MAX: Final = 256
_SQL_LENGTH_MAX: Final = 1 << 14
_SUM_TYPES: Final = {"INTEGER": "HUGEINT", "BIGINT": "HUGEINT", "DOUBLE": "DOUBLE"}
_LITERAL: Final = re.compile(r"(?:CAST\()+(?:'((?:[^']|'')*+)'|([-\d.]+))(?: AS \w+\))+")


class SmallStatement(NamedTuple):
    """A SELECT that is the same for all values, its tables, and the SQL of each parameter."""

    sql: str
    tables: Mapping[str, pa.Table]
    arguments: Sequence[tuple[str, str]]


class Evaluator:
    """Compiles statements, and caches them with the schemas of their tables."""

    def __init__(self) -> None:
        self._compiled: LruCache[str, tuple[Mapping[str, pa.Schema], CompiledSelect | None]] = (
            LruCache(_STATEMENTS_MAX, Cache.COMPILED_SELECTS)
        )

    async def run(self, statement: SmallStatement) -> pa.Table | None:
        """The result; None if DuckDB must run the statement. Only compiling needs a thread."""
        sql, tables = statement.sql, [*statement.tables.values()]
        if len(sql) > _SQL_LENGTH_MAX or max(map(len, tables)) > ROWS_MAX:
            return None
        schemas = {name: table.schema for name, table in statement.tables.items()}
        known_schemas, compiled = self._compiled.get(sql) or (None, None)
        if known_schemas != schemas:
            will_wait()
            compiled = await asyncio.to_thread(_compile, sql, schemas)
            self._compiled.put(sql, (schemas, compiled))
        if compiled is None:
            return None
        arguments = {
            name: literal[2] or literal[1].replace("''", "'")
            for name, value in statement.arguments
            if (literal := _LITERAL.fullmatch(value))
        }
        return compiled.run(tables, arguments)


def _compile(sql: str, schemas: Mapping[str, pa.Schema]) -> CompiledSelect | None:
    try:
        query = parse_statement(sql).node
        return CompiledSelect(tree.replace_all(query, Function, _as_plain_sum), schemas)
    except ValueError, AlderError:
        return None


def _as_plain_sum(call: Function) -> Expression:
    """Rewrites the merging of partial counts and sums, whose states are just numbers."""
    match call:
        case Function("finalize", (Function("combine_aggr", (restored,), filter=None),)):
            match tree.arguments(restored):
                case (state, Constant("STRING", "count" | "count_star"), _):
                    total = tree.cast(tree.function("sum", state), "BIGINT")
                    return tree.named(tree.first_of([total, tree.integer(0)]), call.alias)
                case (state, Constant("STRING", "sum"), Function(_, (Constant(_, kind),))):
                    if kind in _SUM_TYPES:
                        total = tree.function("sum", tree.cast(state, _SUM_TYPES[kind]))
                        return tree.named(total, call.alias)
    return call
