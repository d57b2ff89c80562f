"""Checks which functions a statement calls, before it is planned.

All functions in DuckDB's catalog are allowed, except those that read files, the environment,
settings or catalogs, or that have side effects (:mod:`alder.sql.refused_functions`). So a function
that a new DuckDB version adds is allowed unless its name matches a refused pattern. DuckDB also
runs with external access disabled.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from typing import Final

from aggregator.functions.allowed import CHANGING_ROWS, FUNNEL, OWN, VOLATILE
from aggregator.functions.engine_functions import engine_functions
from aggregator.statement import tree
from aggregator.statement.parameters import as_instant, timestamp_literal
from aggregator.statement.postgres_text import RULE
from aggregator.statement.scope import CLOCK_COLUMNS
from aggregator.statement.table_name import is_default_schema
from alder.common_errors import forbidden, unsupported
from alder.errors import AlderError
from alder.sql.refused_functions import is_refused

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
    def of_engine(cls) -> "Catalog":
        """The catalog of DuckDB's functions, without the refused ones."""
        known = {(one.name, one.kind) for one in engine_functions()}
        allowed = [(name, kind) for name, kind in known if not is_refused(name)]
        aggregates = frozenset(name for name, kind in allowed if kind == "aggregate")
        scalars = frozenset(
            name for name, kind in allowed if kind in {"scalar", "macro", "window", "aggregate"}
        )
        return cls(scalars | {"unnest", "count_star"} | OWN, aggregates | {FUNNEL})

    def check(self, node: tree.Node) -> None:
        """Raises AlderError(FORBIDDEN) for a function or table that is not allowed."""
        for part in tree.walk(node):
            match part.get("type"):
                case "TABLE_FUNCTION":
                    _check_table_function(part["function"])
                case "BASE_TABLE":
                    _check_table(part)
                case "FUNCTION" | "MACRO":
                    self._check_function(part)
            if part.get("class") == "WINDOW":
                self._check_function(part)
            if part.get("export_state"):
                raise forbidden("EXPORT_STATE is not available to queries; remove it")

    def _check_function(self, part: tree.Node) -> None:
        name = str(part["function_name"]).lower()
        path = part.get("qualified_name", {}).get("path", [name])
        if len(path) > 1 and path[0].lower() in _SCHEMAS:
            raise forbidden(f"call {name} by its plain name, not by {'.'.join(path)}")
        if part.get("is_operator") and "." in name:
            # DuckDB prints the schema of OPERATOR("...".+) without quotes, which would allow SQL
            # injection.
            raise forbidden("an operator can't be qualified with a schema; remove the schema name")
        if name in self.scalars or part.get("is_operator") or name in TABLE_FUNCTIONS:
            return
        if is_refused(name):
            raise _forbidden(name)
        if RULE not in part:
            raise unsupported(f"there is no function {name} here; check the spelling")


def with_fixed_clock(node: tree.Node, now_us: int, zoned: bool = False) -> tree.Node:
    """Replaces now(), today() and similar calls with literals, so that all leaves use one time.

    Like the timestamps in a collection, now() is a TIMESTAMP in UTC, or a TIMESTAMPTZ if the
    statement is ``zoned``.
    """

    def clock(name: str) -> tree.Node:
        if not zoned:
            return timestamp_literal(now_us, CLOCK[name])
        now = as_instant(timestamp_literal(now_us))
        if CLOCK[name] == "TIMESTAMP" and "local" not in name:
            return now
        return tree.cast(tree.cast(now, "TIMESTAMP"), CLOCK[name])

    def replace(part: tree.Node) -> tree.Node:
        name, part = _clock_call(part), tree.mapped(part, replace)
        if not name:
            return part
        if name == "age":
            found = tree.function(
                name, tree.cast(clock("today"), "TIMESTAMP"), *tree.arguments(part)
            )
        elif name == "ago":
            found = tree.operator("-", clock("now"), tree.cast(tree.arguments(part)[0], "INTERVAL"))
        else:
            found = clock(name)
        return tree.named(found, part["alias"])

    return replace(node) if reads_clock(node) else node


def reads_clock(node: tree.Node) -> bool:
    """True if the result depends on the current time."""
    return any(map(_clock_call, tree.walk(node)))


def _clock_call(node: tree.Node) -> str:
    """The name of the function if a node itself reads the current time; else ""."""
    if node.get("type") == "COLUMN_REF" and len(node["column_names"]) == 1:
        name = str(node["column_names"][0]).lower()
        return name if name in CLOCK_COLUMNS else ""
    name = tree.function_name(node)
    if name in CLOCK:
        return "" if node["arguments"] else name
    return name if name in {"age", "ago"} and len(node["arguments"]) == 1 else ""


def is_volatile(node: tree.Node) -> bool:
    """True if an expression calls random() or similar, so only the aggregator may evaluate it."""
    return tree.calls(node, VOLATILE)


def is_scan(node: tree.Node) -> bool:
    """True if each row of a SELECT's result comes from one row of its FROM clause."""
    if node["group_expressions"] or node["group_sets"] or node["having"] or node["qualify"]:
        return False
    if node["aggregate_handling"] != "STANDARD_HANDLING":
        return False
    if tree.modifier(node, "DISTINCT_MODIFIER") is not None:
        return False
    aggregates = Catalog.of_engine().aggregates
    for part in tree.walk(node):
        name = tree.function_name(part)
        if part.get("class") == "WINDOW" or name in CHANGING_ROWS or name in aggregates:
            return False
    return True


def _check_table_function(call: tree.Node) -> None:
    name = str(call["function_name"]).lower()
    path = call.get("qualified_name", {}).get("path", [name])
    if name not in TABLE_FUNCTIONS or len(path) > 1:
        raise _forbidden(name)


def _check_table(part: tree.Node) -> None:
    path = part["qualified_name"]["path"]
    if not is_default_schema(path[:-1]):
        raise forbidden(
            f"{'.'.join(path)} is not a collection; the only schema is main, and may be left out"
        )
    if part["at_clause"] is not None:
        raise unsupported(
            "AT (…) after a collection is not supported; use AS OF to read an earlier state"
        )


def _forbidden(name: str) -> AlderError:
    return forbidden(
        f"{name} is not allowed: queries can read only collections, not files, settings or catalogs"
    )
