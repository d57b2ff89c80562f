"""The differences of PostgreSQL's dialect that need no types, and the marks for those that do."""

import re
from collections.abc import Sequence
from decimal import Decimal
from functools import partial
from typing import Final

from aggregator.postgres.rules import RULES
from aggregator.statement import memberships
from aggregator.statement.postgres_text import CALLED, OPERATORS
from aggregator.statement.scope import CLOCK_COLUMNS
from aggregator.statement.security import Catalog
from aggregator.values.coercions import spelled_number
from alder.common_errors import unsupported
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    And,
    Between,
    Call,
    Case,
    Cast,
    Collate,
    ColumnRef,
    Comparison,
    Conjunction,
    Constant,
    DerivedTable,
    Expression,
    Function,
    Node,
    Operator,
    Or,
    Order,
    Parameter,
    Pivot,
    Query,
    Select,
    Star,
    Subquery,
    TableFunction,
    TableRef,
    TypeName,
)

_WRITTEN: Final = {
    **{parsed: written for written, parsed in OPERATORS.items()},
    "date_part": "extract", "regexp_matches": "~", "regexp_full_match": "similar_to",
    "trim": "btrim", "count_star": "count", "quantile_cont": "percentile_cont",
    "quantile_disc": "percentile_disc",
}  # fmt: skip
"""What the user wrote, by the name that the parser gives it."""
_RENAMED: Final = {"every": "bool_and", "statement_timestamp": "now", "clock_timestamp": "now"}
_SETS: Final = re.compile(
    r"generate_series|(regexp_split|string)_to_table|jsonb?_(array_elements(_text)?|object_keys)"
)
"""Functions that return rows. Their rules return a list."""
_JSON_AGGREGATE: Final = re.compile(r"jsonb?(_object)?_agg")
_JSON_EACH: Final = re.compile(r"jsonb?_each(_text)?")
_NO_NAME: Final = re.compile(r"\W+|similar_to|(not_)?i?like_escape")
_INTERVAL_LITERAL: Final = re.compile(r"to_[a-z]+s")
_TYPE_NAMES: Final = {
    "smallint": "int2", "integer": "int4", "int": "int4", "bigint": "int8", "float": "float4",
    "double": "float8", "decimal": "numeric", "boolean": "bool", "timestamp_s": "timestamp",
    "timestamp_ms": "timestamp", "timestamp with time zone": "timestamptz",
}  # fmt: skip
_KEYWORDS: Final = {"COALESCE": "coalesce", "ARRAY": "array", "GROUPING": "grouping"}
_ROW_OPERATORS: Final = frozenset({"=", "<>", "!=", "<", "<=", ">", ">="})
_ROW_MEMBERS_MAX: Final = 32
"""As many as the key of an index may have."""
_NO_FUNCTIONS: Final = frozenset({"::", "=", "=any"})
_FLOAT4_BITS: Final = 24
_HINT: Final = re.compile(r"#>|@>|<@|'\s*\{|json|substring|to_timestamp|every|_timestamp")
_CALL: Final = re.compile(r"\b(\w+)\s*\(")


def in_postgres_dialect(query: Query) -> Query:
    """The query with PostgreSQL's meaning. Raises AlderError(UNSUPPORTED)."""
    return tree.replace_outermost(query, Node, _visit_node).replace(is_postgres=True)


def with_extensions(query: Query, sql: str) -> Query:
    """Gives PostgreSQL's meaning to those parts of a query that are errors in DuckDB."""
    known, sql = Catalog.of_engine().scalars, sql.lower()
    if not _HINT.search(sql) and known.issuperset(RULES.keys() & _CALL.findall(sql)):
        return query

    def visit(node: Node) -> Node:
        if isinstance(node, TableFunction) and _is_extension(node.call):
            return _table_function(node, tree.map_children(node.call, visit))
        made = tree.map_children(node, visit)
        if isinstance(made, Expression) and _is_extension(node):
            return _expression(made)
        if isinstance(made, Function) and made.name in {"@>", "<@"}:
            return made.replace(rule=f"duckdb{made.name}")
        return made

    return tree.replace_outermost(query, Node, visit)


def _is_extension(node: Node) -> bool:
    if not isinstance(node, Call):
        return _is_postgres_value(
            node if isinstance(node, Cast) else memberships.find_unnested_list(node)
        )
    name, texts = _name(node), list(map(tree.string_value, node.arguments))
    if name in {"@>", "<@", "&&"}:
        return any(map(_is_postgres_value, node.arguments))
    if name == "substring" and len(texts) == 2:
        return bool(texts[1] and spelled_number(texts[1]) is None)
    is_known = node.name in Catalog.of_engine().scalars
    return len(texts) == 2 if name == "to_timestamp" else not is_known and name != "json_each"


def _is_postgres_value(node: Expression | None) -> bool:
    """True for jsonb and for an array or object in a string."""
    if not isinstance(node, Cast):
        return (tree.string_value(node) or "").lstrip().startswith("{")
    name = node.type.name.lower()
    return name == "jsonb" or (name == "list" and _is_postgres_value(node.child))


def _visit_node(node: Node) -> Node:
    if isinstance(node, TableFunction):
        return _table_function(node, tree.map_children(node.call, _visit_node))
    if isinstance(node, Pivot):
        raise unsupported("PIVOT is not part of PostgreSQL's dialect; use the database alder")
    if isinstance(node, Select):
        items = [tree.named(item, _column_name(item)) for item in node.items]
        node = node.replace(items=items, where=node.where and _as_filter(node.where))
    node = tree.map_children(node, _visit_node)
    if isinstance(node, Order) and node.direction == "DESC" and not node.nulls:
        return node.replace(nulls="FIRST")
    return _expression(node) if isinstance(node, Expression) else node


def _as_filter(condition: Expression) -> Expression:
    """Marks the parts of a WHERE for which NULL and false are the same."""
    if isinstance(condition, Conjunction):
        return tree.map_operands(condition, _as_filter)
    has_rule = isinstance(condition, Subquery) or tree.function_name(condition) == "@>"
    return condition.replace(is_filter=True) if has_rule else condition


def _expression(node: Expression) -> Expression:
    made = node
    match node:
        case Call(qualifier=()):
            made = _function(tree.named(node, ""))
        case Cast():
            made = node.replace(type=tree.replace_all(node.type, TypeName, _type), rule="::")
        case Subquery() if memberships.find_unnested_list(node):
            made = node.replace(rule="=any")
        case ColumnRef(["current_timestamp"]):
            made = _call("now")
        case Constant("NUMERIC", text) if re.fullmatch(r"[-\d.]+[eE][-+]?(1[0-7]|\d)", text):
            text = f"{Decimal(text):f}"
            made = Constant("NUMERIC", text if "." in text else f"{text}.")
        case Operator("INDEX", [value, index]) if not tree.string_value(index):
            made = _call("[]", value, index)
        case Operator("GROUPING"):
            made = tree.cast(tree.named(node, ""), "INTEGER")
        case Collate(child, collation) if collation.lower() in {
            "c",
            "posix",
            "default",
            "ucs_basic",
        }:
            made = child
        case Comparison(operator, Function("row", left), Function("row", right)) if (
            operator in _ROW_OPERATORS and 0 < len(left) == len(right) <= _ROW_MEMBERS_MAX
        ):
            made = _row_comparison(operator, left, right)
        case Comparison() | Between() | Operator("IN" | "NOT IN"):
            made = node.replace(rule="=")
    return tree.named(made, node.alias)


def _row_comparison(
    operator: str, left: Sequence[Expression], right: Sequence[Expression]
) -> Expression:
    """Compares member by member. A NULL makes the result unknown, but DuckDB would sort it last."""

    def each(operator: str) -> list[Expression]:
        return [Comparison(operator, *pair, rule="=") for pair in zip(left, right, strict=True)]

    if operator == "=":
        return tree.conjunction(each("=")) or tree.TRUE
    if operator in {"<>", "!="}:
        return tree.disjunction(each(operator))
    found = each(operator)[-1]
    for decides, ties in reversed([*zip(each(operator[0]), each("="), strict=True)][:-1]):
        found = Or((decides, And((ties, found))))
    return found


def _type(node: TypeName) -> TypeName:
    name = {"jsonb": "json", "name": "text"}.get(node.name.lower())
    if node.name.lower() == "float8" and node.parameters:
        bits = tree.row_count(node.parameters[0], _FLOAT4_BITS + 1)
        name, node = "float8" if bits is None else "float4", node.replace(parameters=())
    return node.replace(name=name, qualifier=()) if name else node


def _name(call: Call) -> str:
    return _WRITTEN.get(call.name) or call.name.removeprefix(CALLED)


def _call(name: str, *arguments: Expression) -> Expression:
    return Function(name, arguments, rule=name)


def _function(node: Call) -> Expression:
    name, arguments = _name(node), tree.arguments(node)
    if name in _RENAMED or node.name.startswith(CALLED):
        name = _RENAMED.get(name, name)
        node = node.replace(name=name)
    if name == "date" and len(arguments) == 1:
        return _expression(tree.cast(arguments[0], "DATE"))
    if _JSON_AGGREGATE.fullmatch(name):
        # Other steps recognize aggregates by name, before any rule is applied.
        is_object = "object" in name
        if is_object:
            entry = _call("jsonb_build_object", *arguments)
            node = node.replace(arguments=(entry,), labels=())
        return _call("{}" if is_object else "to_jsonb", node.replace(name="array_agg"))
    quantifier = tree.function_name(arguments[-1]) if "~~" in name and arguments else ""
    if quantifier in {"any", "all"}:
        operator = tree.string(name)
        return _call(f"~~{quantifier}", operator, arguments[0], *tree.arguments(arguments[-1]))
    if name == "percentile_cont" and isinstance(node, Function):
        continuous = partial(_call, "<continuous>")
        return node.replace(orders=tuple(tree.map_operands(one, continuous) for one in node.orders))
    rule = re.sub(r"^json_|(?<=to_)json$", lambda found: found[0].replace("n", "nb"), name)
    node = node.replace(rule=rule) if rule in RULES and rule not in _NO_FUNCTIONS else node
    return tree.function("unnest", node) if _SETS.fullmatch(name) else node


def _table_function(table: TableFunction, call: Expression) -> TableRef:
    name = _name(call) if isinstance(call, Call) else ""
    alias = table.alias or name
    if each := _JSON_EACH.fullmatch(name):
        lists = {"key": "jsonb_object_keys", "value": f"jsonb_object_values{each[1] or ''}"}
        items = [
            tree.named(tree.function("unnest", _call(rule, *tree.arguments(call))), column)
            for column, rule in lists.items()
        ]
        return DerivedTable(Select(items), alias=alias, column_aliases=table.column_aliases)
    column = "value" if "array_elements" in name else ""
    return table.replace(alias=alias, call=_expression(call), column=column)


def _column_name(item: Expression) -> str:
    """The alias for an item of a select list; "" if the binder's own name is right."""
    is_column = isinstance(item, ColumnRef) and item.names[-1] not in CLOCK_COLUMNS
    if item.alias or is_column or isinstance(item, Star):
        return item.alias
    if name := _own_name(item):
        return name
    # The gateway writes the declared type of a parameter as a cast.
    if isinstance(item, Cast) and not isinstance(item.child, Parameter):
        target = item.type
        while target.name == "list" and isinstance(
            element := next(iter(target.parameters), None), TypeName
        ):
            target = element
        name = target.name.lower()
        return _TYPE_NAMES.get(name, name)
    if _INTERVAL_LITERAL.fullmatch(tree.function_name(item)):
        return "interval"
    return "case" if isinstance(item, Case) else "?column?"


def _own_name(node: Expression) -> str:
    """The name of a column or function, which a cast or a CASE around it passes on."""
    match node:
        case ColumnRef(names):
            return names[-1]
        case Call():
            name = _name(node)
            return "" if _NO_NAME.fullmatch(name) or _INTERVAL_LITERAL.fullmatch(name) else name
        case (
            Cast(inner) | Collate(inner) | Case(_, inner) | Operator("INDEX" | "SLICE", [inner, *_])
        ):
            return _own_name(inner)
        case Subquery("SCALAR", Select([first, *_])):
            is_array = isinstance(first, Case) and tree.calls(first, {memberships.LIST})
            return "array" if is_array else _column_name(first) or _own_name(first)
        case Subquery("EXISTS"):
            return "exists"
    return _KEYWORDS.get(node.kind, "") if isinstance(node, Operator) else ""
