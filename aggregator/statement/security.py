"""Checks which functions a statement calls, before it is planned.

All functions in DuckDB's catalog are allowed, except those that read files, the environment,
settings or catalogs, or that have side effects (:mod:`alder.sql.refused_functions`). So a function
that a new DuckDB version adds is allowed unless its name matches a refused pattern. DuckDB also
runs with external access disabled.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from functools import cache
from typing import Final

from aggregator.functions.allowed import CHANGING_ROWS, FUNNEL, OWN, VOLATILE
from aggregator.functions.engine_functions import engine_functions
from aggregator.statement.parameters import as_instant, timestamp_literal
from aggregator.statement.scope import CLOCK_COLUMNS
from aggregator.statement.table_name import is_default_schema
from alder.common_errors import forbidden, unsupported
from alder.errors import AlderError
from alder.sql.refused_functions import is_refused
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    BaseTable,
    Call,
    ColumnRef,
    Expression,
    Function,
    Node,
    Query,
    Select,
    TableFunction,
    Window,
)

TABLE_FUNCTIONS: Final = frozenset({"unnest", "range", "generate_series", "json_each", "json_tree"})
CLOCK: Final[Mapping[str, str]] = {
    "now": "TIMESTAMP",
    "get_current_timestamp": "TIMESTAMP",
    "current_timestamp": "TIMESTAMP",
    "transaction_timestamp": "TIMESTAMP",
    "current_localtimestamp": "TIMESTAMP",
    "localtimestamp": "TIMESTAMP",
    "today": "DATE",
    "current_date": "DATE",
    "get_current_time": "TIME",
    "current_time": "TIME",
    "current_localtime": "TIME",
    "localtime": "TIME",
}
UTC_NOW: Final = tree.function("timezone", tree.string("UTC"), tree.function("now"))
"""The current time as a TIMESTAMP in UTC, in a statement that has a time zone."""
_SCHEMAS: Final = frozenset(
    {"information_schema", "main", "memory", "pg_catalog", "system", "temp"}
)


@dataclass(frozen=True, slots=True)
class Catalog:
    """The names of the functions that a statement may call, in lower case."""

    scalars: frozenset[str]
    aggregates: frozenset[str]

    @classmethod
    @cache
    def of_engine(cls) -> Catalog:
        """The catalog of DuckDB's functions, without the refused ones."""
        known = {(one.name, one.kind) for one in engine_functions()}
        allowed = [(name, kind) for name, kind in known if not is_refused(name)]
        aggregates = frozenset(name for name, kind in allowed if kind == "aggregate")
        scalars = frozenset(
            name for name, kind in allowed if kind in {"scalar", "macro", "window", "aggregate"}
        )
        return cls(scalars | {"unnest", "count_star"} | OWN, aggregates | {FUNNEL})

    def check(self, nodes: Iterable[Node]) -> None:
        """Raises AlderError(FORBIDDEN) for a function or table that is not allowed."""
        for node in nodes:
            if isinstance(node, Call):
                self._check_function(node)
            elif isinstance(node, TableFunction):
                _check_table_function(node.call)
            elif isinstance(node, BaseTable) and not is_default_schema(node.qualifier):
                path = ".".join([*node.qualifier, node.name])
                raise forbidden(
                    f"{path} is not a collection; the only schema is main, and may be left out"
                )

    def _check_function(self, call: Call) -> None:
        name, is_operator = call.name, isinstance(call, Function) and call.is_operator
        if call.qualifier and call.qualifier[0].lower() in _SCHEMAS:
            path = ".".join([*call.qualifier, name])
            raise forbidden(f"call {name} by its plain name, not by {path}")
        if is_operator and "." in name:
            raise forbidden("an operator can't be qualified with a schema; remove the schema name")
        if not (name in self.scalars or is_operator or name in TABLE_FUNCTIONS):
            if is_refused(name):
                raise _forbidden(name)
            if not call.rule:
                raise unsupported(f"there is no function {name} here; check the spelling")
        if isinstance(call, Function) and call.export_state:
            raise forbidden("EXPORT_STATE is not available to queries; remove it")


def with_fixed_clock(node: Query, now_us: int, zoned: bool = False) -> Query:
    """Replaces now(), today() and similar calls with literals, so that all leaves use one time.

    Like the timestamps in a collection, now() is a TIMESTAMP in UTC, or a TIMESTAMPTZ if the
    statement is ``zoned``.
    """

    def clock(name: str) -> Expression:
        if not zoned:
            return timestamp_literal(now_us, CLOCK[name])
        now = as_instant(timestamp_literal(now_us))
        if CLOCK[name] == "TIMESTAMP" and "local" not in name:
            return now
        return tree.cast(tree.cast(now, "TIMESTAMP"), CLOCK[name])

    return tree.replace_all(node, Expression, lambda part: _replace_clock(part, clock))


def with_utc_clock(node: Expression) -> Expression:
    """Makes a call such as today() ignore the statement's time zone. Other nodes are unchanged."""

    def clock(name: str) -> Expression:
        return UTC_NOW if CLOCK[name] == "TIMESTAMP" else tree.cast(UTC_NOW, CLOCK[name])

    return _replace_clock(node, clock)


def _replace_clock(node: Expression, clock: Callable[[str], Expression]) -> Expression:
    """Rewrites a node that reads the current time. ``clock`` gives the value of each in CLOCK."""
    match clock_call(node), tree.arguments(node):
        case "", _:
            return node
        case "age", [since]:
            found = tree.function("age", tree.cast(clock("today"), "TIMESTAMP"), since)
        case "ago", [length]:
            found = tree.operator("-", clock("now"), tree.cast(length, "INTERVAL"))
        case name, _:
            found = clock(name)
    return tree.named(found, node.alias)


def reads_clock(nodes: Iterable[Node]) -> bool:
    """True if one of these nodes reads the current time."""
    return any(map(clock_call, nodes))


def clock_call(node: Node) -> str:
    """The name of the function if a node itself reads the current time; else ""."""
    match node:
        case ColumnRef([name]) if name.lower() in CLOCK_COLUMNS:
            return name.lower()
        case Function(name, []) if name in CLOCK:
            return name
        case Function("age" | "ago" as name, [_]):
            return name
    return ""


def is_volatile(node: Node) -> bool:
    """True if an expression calls random() or similar, so only the aggregator may evaluate it."""
    return tree.calls(node, VOLATILE)


def is_scan(node: Select) -> bool:
    """True if each row of a SELECT's result comes from one row of its FROM clause."""
    if node.groups or node.group_sets or node.groups_by_all or node.having or node.qualify:
        return False
    aggregates = Catalog.of_engine().aggregates
    return node.distinct is None and not any(
        isinstance(call, Window) or call.name in CHANGING_ROWS or call.name in aggregates
        for call in tree.find_all(Call, node)
    )


def _check_table_function(call: Expression) -> None:
    if not isinstance(call, Function) or call.name not in TABLE_FUNCTIONS or call.qualifier:
        raise _forbidden(tree.function_name(call))


def _forbidden(name: str) -> AlderError:
    return forbidden(
        f"{name} is not allowed: queries can read only collections, not files, settings or catalogs"
    )
