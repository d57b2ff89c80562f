"""What the rules of PostgreSQL's dialect are written with: calls, signatures and SQL templates."""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

from aggregator.statement import templates
from aggregator.statement.placeholders import Placeholder
from aggregator.values import casts, types
from aggregator.values.context import Context
from aggregator.values.types import Kind
from aggregator.values.value import Value
from alder.catalog import sql_types
from alder.catalog.sql_types import SqlType
from alder.common_errors import unsupported
from alder_common.syntax import tree
from alder_common.syntax.nodes import Cast, ColumnRef, Comparison, Conjunction, Expression

NULL: Final = Value(tree.NULL, types.NULL)
_ARGUMENT: Final = re.compile(r"\ba\d\b")
_BY_KIND: Final = {
    Kind.TEXT: "text", Kind.TIME_OF_DAY: "time", Kind.INTERVAL: "interval", Kind.BOOLEAN: "bool",
    Kind.LIST: "array", Kind.NULL: "null", Kind.OBJECT: "jsonb", Kind.STRUCT: "record",
    Kind.NUMBER: "numeric", Kind.TIME: "timestamp",
}  # fmt: skip
_BY_SQL: Final = {
    "TINYINT": "int2", "UTINYINT": "int2", "SMALLINT": "int2", "USMALLINT": "int4",
    "INTEGER": "int4", "UINTEGER": "int8", "BIGINT": "int8", "FLOAT": "float4", "DOUBLE": "float8",
    "DATE": "date", "BLOB": "bytea",
    sql_types.TIMESTAMPTZ: "timestamptz", sql_types.TIMESTAMPTZ_NS: "timestamptz",
}  # fmt: skip


class Native(Protocol):
    """Binds the expression in Alder's dialect with other operands, or as another function."""

    def __call__(self, *operands: Value, name: str = "") -> Value: ...


@dataclass(frozen=True, slots=True)
class Call:
    """An expression that a rule binds. ``node`` is the expression as it was parsed."""

    context: Context
    name: str
    node: Expression
    native: Native

    def sql(self, template: str, *arguments: Value) -> Value:
        """Fills a template of DuckDB's SQL, in which ``a0``, ``a1`` and so on are the arguments.

        A user's text must be passed as an argument, never as a part of the template.
        """
        body = templates.parse(template)
        nodes, uses = [one.node for one in arguments], _ARGUMENT.findall(template)
        if len(set(uses)) < len(uses) or "lambda" in template:
            node = templates.fill_template(template, *nodes)
        else:
            # The planner can fold, limit and index only what it sees as plain nodes.
            node = tree.replace_outermost(body, ColumnRef, lambda one: nodes[int(one.names[0][1:])])
        if isinstance(body, Cast):
            known = casts.type_of(self.context, body.type)
        elif isinstance(body, Comparison | Conjunction):
            known = types.BOOLEAN
        else:
            known = self.context.engine_type(node)
        return Value(node, known)

    def cast(self, value: Value, sql_type: str) -> Value:
        """DuckDB's cast, unless the value is known to have that type."""
        is_needed = value.type.sql != sql_type or value.literal is not None
        return self.sql(f"a0::{sql_type}", value) if is_needed else value

    def constant(self, value: Value, what: str) -> str:
        """The text of an argument that must be a literal. Raises AlderError(UNSUPPORTED)."""
        text = constant_of(value)
        if text is None:
            raise unsupported(f"the {what} of {self.name} must be a literal or a parameter")
        return text

    def sql_type(self, value: Value) -> SqlType:
        """A value's type in DuckDB."""
        if isinstance(value.node, Placeholder) and value.node.kind == "INTEGER":
            return sql_types.BIGINT
        kind, text = tree.literal(value.node) or ("", "")
        is_short = kind == "INTEGER" and len(text) < 10
        return sql_types.INTEGER if is_short else self.context.sql_type(value)

    def type_of(self, value: Value) -> str:
        """PostgreSQL's name for a value's type.

        A string literal is ``unknown``. Stored values of several types are ``mixed``.
        """
        if value.is_string_literal:
            return "unknown"
        if value.kind is Kind.MIXED:
            return "jsonb" if value.type.made or value.type.is_list else "mixed"
        sql = self.sql_type(value) if value.kind in {Kind.NUMBER, Kind.TIME} else value.type.sql
        if not sql and value.kind is Kind.NUMBER:
            raise unsupported(f"an operand of {self.name} is invalid, or needs a cast to its type")
        return _BY_SQL.get(sql) or _BY_KIND.get(value.kind, "other")


Rule = Callable[..., Value]
"""Takes a :class:`Call` and its operands."""


class Rules(list[tuple[str, Sequence[str], Rule | str]]):
    """Names with their parameter types and their rules or SQL templates, in order of precedence.

    A signature is written as ``name other_name(type, type|other_type, ...)``. For the types, see
    :mod:`aggregator.postgres.rules`.
    """

    def add(self, rules: Mapping[str, Rule | str]) -> None:
        """Adds rules or templates by their signatures."""
        for signature, rule in rules.items():
            names, _, parameters = signature.removesuffix(")").partition("(")
            self.extend((name, parameters.replace(",", "").split(), rule) for name in names.split())

    def of(self, *signatures: str) -> Callable[[Rule], Rule]:
        """A decorator that adds a rule."""

        def add(rule: Rule) -> Rule:
            self.add(dict.fromkeys(signatures, rule))
            return rule

        return add


def string(text: str | None) -> Value:
    """A string literal, whose type its context decides."""
    return NULL if text is None else Value(tree.string(text), types.TEXT, literal=text)


def constant_of(value: Value) -> str | None:
    """The text of a string or number literal; None for any other value."""
    found = tree.literal(value.node)
    return found[1] if found and value.kind is not Kind.NULL else None


def unless(condition: str, message: str, template: str) -> str:
    """A template that fails with ``message`` where ``condition`` holds."""
    # A cast fails instead of error(), which is volatile and so not allowed in keys.
    fails = f"CAST(CASE WHEN {condition} THEN 'Alder: {message}' END AS BOOLEAN)"
    return f"CASE WHEN {fails} IS NULL THEN {template} END"


def concatenate_strings(parts: Sequence[Value]) -> Value:
    """The strings joined. NULL counts as an empty string."""
    return Value(tree.function("concat", *(one.node for one in [*parts, string("")])), types.TEXT)
