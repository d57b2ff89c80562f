"""PIVOT and UNPIVOT, rewritten as SELECTs so that their values are coerced like any others.

A PIVOT first aggregates by its groups and pivot values, which leaves can do. A second SELECT
spreads the results over columns. As in DuckDB, pivot values are compared as strings.
"""

from collections.abc import Sequence
from itertools import product
from typing import Final

from aggregator.binding.columns import Columns
from aggregator.binding.expressions import Expressions
from aggregator.binding.query import Query, renamed
from aggregator.binding.scope import BOUND, Column, Scope, Table, bound_node
from aggregator.binding.select import Select
from aggregator.binding.select_list import default_name, expand
from aggregator.functions.allowed import AGGREGATE_MACROS
from aggregator.statement import tree
from aggregator.statement.security import Catalog
from aggregator.statement.syntax import Parser
from alder.common_errors import over_limit, unsupported
from alder.errors import AlderError, Reason

COLUMNS_MAX: Final = 10_000
_ZERO_IF_EMPTY: Final = frozenset(
    {"count", "count_star", "approx_count_distinct", "regr_count", "entropy"}
)
Values = list[str | None]


def bound(expressions: Expressions, node: tree.Node, source: tree.Node, scope: Scope) -> Query:
    """Binds a PIVOT or UNPIVOT over a bound source, whose tables are in ``scope``."""
    rewrite = _unpivot if node["unpivot_names"] else _pivot
    return rewrite(expressions, node, source, scope)


def _pivot(expressions: Expressions, node: tree.Node, source: tree.Node, scope: Scope) -> Query:
    parser = expressions.context.parser
    results = node["aggregates"] or [tree.function("count_star")]
    pivots = [one for pivot in node["pivots"] for one in pivot["pivot_expressions"]]
    groups = [tree.column(name) for name in node["groups"]] or _others([*results, *pivots], scope)
    calls = list({id(call): call for one in results for call in _aggregates(one)}.values())
    items = [*groups, *(tree.named(tree.cast(one, "VARCHAR"), "pivot") for one in pivots)]
    first = tree.select([*items, *calls], source, groups=_positions(len(items)))
    table, columns = Select(expressions, first, scope, source, False).bound().as_table()
    nodes = [bound_node(column) for column in columns]
    seen = tree.function("list", tree.function("list_value", *nodes[len(groups) : len(items)]))
    lists = {
        id(call): tree.function("list", one)
        for call, one in zip(calls, nodes[len(items) :], strict=True)
    }

    def cell(part: tree.Node, values: Values) -> tree.Node:
        if id(part) not in lists:
            return tree.mapped(part, lambda child: cell(child, values))
        position = tree.function(
            "list_position", seen, tree.function("list_value", *map(_text, values))
        )
        found = tree.operation("ARRAY_EXTRACT", lists[id(part)], position)
        zero = [tree.constant("INTEGER", "0")] * (tree.function_name(part) in _ZERO_IF_EMPTY)
        return tree.first_of([found, *zero])

    entries = [[_entry(one, pivot, parser) for one in pivot["entries"]] for pivot in node["pivots"]]
    spread = [
        tree.named(one, column.name)
        for one, column in zip(nodes, columns[: len(groups)], strict=False)
    ]
    for combination in product(*entries):
        values = [value for _, own in combination for value in own]
        for result in results:
            suffix = result["alias"] or (default_name(result, parser) if len(results) > 1 else "")
            name = "_".join([*(label for label, _ in combination), *filter(None, [suffix])])
            spread.append(tree.named(cell(result, values), name or "_"))
        if len(spread) > COLUMNS_MAX:
            raise over_limit(
                f"PIVOT would create more than {COLUMNS_MAX} columns; list fewer values"
            )
    second = tree.select(spread, table, groups=_positions(len(groups)))
    return Select(expressions, second, _over(columns, scope), table, False).bound()


def _unpivot(expressions: Expressions, node: tree.Node, source: tree.Node, scope: Scope) -> Query:
    [pivot] = node["pivots"]
    labels, rows = [], []
    for entry in pivot["entries"]:
        for name, row in _unpivoted(entry, scope, expressions):
            labels.append(entry["alias"] or name)
            rows.append(row)
    value_names = node["unpivot_names"]
    if any(len(row) != len(value_names) for row in rows):
        raise AlderError(
            Reason.WRONG_TYPE,
            f"UNPIVOT has {len(value_names)} value columns, so each entry must have as many; "
            "name them all after VALUE",
        )
    used = [one for row in rows for one in row]
    lists = [[*map(_text, labels)], *zip(*rows, strict=True)]
    items = [
        tree.named(tree.function("unnest", tree.function("list_value", *one)), name)
        for one, name in zip(lists, [pivot["unpivot_names"][0], *value_names], strict=True)
    ]
    select = tree.select([*_others(used, scope), *items], source)
    query = Select(expressions, select, scope, source, False).bound()
    if node["include_nulls"]:
        return query
    table, columns = query.as_table()
    values = [bound_node(column) for column in columns[-len(value_names) :]]
    present = tree.conjunction([tree.operation("OPERATOR_IS_NOT_NULL", one) for one in values])
    select = tree.select([tree.star()], table, present)
    return Select(expressions, select, _over(columns, scope), table, False).bound()


def _unpivoted(
    entry: tree.Node, scope: Scope, expressions: Expressions
) -> list[tuple[str, list[tree.Node]]]:
    """The name and the expressions of each row that an entry of UNPIVOT makes of a source row."""
    written = entry["star_expr"]
    if written is None:
        names = [str(one["value"]) for one in entry["values"]]
        row = [tree.column(name) for name in names]
        return [(_label(row, scope), row)]
    if written["type"] == "STAR" and not written["columns"]:
        return [(one.name, [one.node]) for one in expand(written, scope, expressions)]
    found = []
    for name, one in Columns(scope, expressions).repeated(tree.named(written, "")):
        row = tree.arguments(one) if tree.function_name(one) == "row" else [one]
        row = [tree.column(text[1]) if (text := tree.literal(part)) else part for part in row]
        found.append((name or _label(row, scope), row))
    return found


def _label(row: Sequence[tree.Node], scope: Scope) -> str:
    """The names of the columns that an entry of UNPIVOT reads, as their table spells them."""
    written = [parts for node in row for parts in tree.column_names(node)[:1]]
    found = ((scope.find(parts), parts[-1]) for parts in written)
    return "_".join(one[0].name if one and not one[1] else last for one, last in found)


def _others(used: Sequence[tree.Node], scope: Scope) -> list[tree.Node]:
    """The columns of the source that these expressions don't read, in whole or in part."""
    read = set()
    for part in (part for node in used for part in tree.walk(node)):
        if names := part.get("column_names"):
            found = scope.find(names[: 2 if len(names) > 1 and scope.named(names[0]) else 1])
            read |= {found[0].name} if found else set()
        elif part.get("type") == BOUND:
            read.add(part["column"].name)
    return [bound_node(column) for _, column in scope.star() if column.name not in read]


def _over(columns: list[Column], scope: Scope) -> Scope:
    return Scope(scope.parent, scope.ctes, [Table("", renamed(columns, ()))])


def _positions(count: int) -> list[tree.Node]:
    return [tree.constant("INTEGER", str(position + 1)) for position in range(count)]


def _aggregates(node: tree.Node) -> list[tree.Node]:
    if tree.function_name(node) in Catalog.of_engine().aggregates | AGGREGATE_MACROS:
        return [node]
    return [call for child in tree.children(node) for call in _aggregates(child)]


def _text(value: str | None) -> tree.Node:
    """A string that is never taken for a time."""
    kind = "NULL_LITERAL" if value is None else "STRING"
    return tree.cast(tree.constant(kind, value or ""), "VARCHAR")


def _entry(entry: tree.Node, pivot: tree.Node, parser: Parser) -> tuple[str, Values]:
    """The name and the values of an entry in the IN list of a PIVOT."""
    written = entry["star_expr"]
    if written is None:
        values = [None if one["is_null"] else str(one["value"]) for one in entry["values"]]
    elif len(pivot["pivot_expressions"]) > 1 and tree.function_name(written) == "row":
        values = [_constant(one, parser) for one in tree.arguments(written)]
    else:
        values = [_constant(written, parser)]
    if len(values) != len(pivot["pivot_expressions"]):
        raise AlderError(
            Reason.WRONG_TYPE,
            f"this PIVOT is on {len(pivot['pivot_expressions'])} expressions, so each entry after "
            f"IN needs as many values, not {len(values)}",
        )
    return entry["alias"] or "_".join("NULL" if one is None else one for one in values), values


def _constant(node: tree.Node, parser: Parser) -> str | None:
    found = tree.literal(node)
    if found is not None and found[0] == "STRING":
        return found[1]
    if node["type"] == "COLUMN_REF":
        return str(node["column_names"][-1])
    # A function could take long, and planning can't be interrupted.
    parts = [part for part in tree.walk(node) if "class" in part]
    if not all(
        one["class"] in {"CONSTANT", "CAST", "TYPE"} or one.get("is_operator") for one in parts
    ):
        raise unsupported("the values after IN of a PIVOT must be literals; write them out")
    return parser.constant_text(node)
