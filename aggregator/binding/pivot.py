"""PIVOT and UNPIVOT, rewritten as SELECTs so that their values are coerced like any others.

A PIVOT first aggregates by its groups and pivot values, which leaves can do. A second SELECT
spreads the results over columns. As in DuckDB, pivot values are compared as strings.
"""

from collections.abc import Sequence
from itertools import product
from typing import Final

from aggregator.binding.columns import Columns
from aggregator.binding.expressions import Expressions
from aggregator.binding.query import BoundQuery, rename_columns
from aggregator.binding.scope import BoundColumn, Column, Scope, Table, bound_node
from aggregator.binding.select import SelectBinder
from aggregator.binding.select_list import default_name, expand
from aggregator.functions.allowed import AGGREGATE_MACROS
from aggregator.statement.evaluator import Evaluator
from aggregator.statement.open_pivots import NO_COLUMNS, NOTHING
from aggregator.statement.security import Catalog
from alder.common_errors import over_limit, unsupported
from alder.errors import AlderError, Reason
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    Cast,
    ColumnRef,
    Constant,
    Expression,
    Function,
    Node,
    Pivot,
    PivotColumn,
    PivotEntry,
    Star,
    TableRef,
    TypeName,
)

COLUMNS_MAX: Final = 10_000
_ZERO_IF_EMPTY: Final = frozenset(
    {"count", "count_star", "approx_count_distinct", "regr_count", "entropy"}
)
_Values = list[str | None]


def bind_pivot(expressions: Expressions, node: Pivot, source: TableRef, scope: Scope) -> BoundQuery:
    """Binds a PIVOT or UNPIVOT over a bound source, whose tables are in ``scope``."""
    rewrite = _unpivot if node.value_names else _pivot
    return rewrite(expressions, node, source, scope)


def _pivot(expressions: Expressions, node: Pivot, source: TableRef, scope: Scope) -> BoundQuery:
    evaluator = expressions.context.evaluator
    results = node.aggregates or [tree.function("count_star")]
    pivots = [one for pivot in node.columns for one in pivot.expressions]
    groups = [tree.column(name) for name in node.groups] or _others([*results, *pivots], scope)
    calls = list({id(call): call for one in results for call in _aggregates(one)}.values())
    items = [*groups, *(tree.named(tree.cast(one, "VARCHAR"), "pivot") for one in pivots)]
    first = tree.select([*items, *calls], source, groups=tree.positions(len(items)))
    table, columns = SelectBinder(expressions, first, scope, source, False).bind_select().as_table()
    nodes = [bound_node(column) for column in columns]
    seen = tree.function("list", tree.function("list_value", *nodes[len(groups) : len(items)]))
    lists = {
        id(call): tree.function("list", one)
        for call, one in zip(calls, nodes[len(items) :], strict=True)
    }

    def cell(part: Expression, values: _Values) -> Expression:
        if id(part) not in lists:
            return tree.map_operands(part, lambda child: cell(child, values))
        position = tree.function(
            "list_position", seen, tree.function("list_value", *map(_text, values))
        )
        found = tree.operation("INDEX", lists[id(part)], position)
        zero = [tree.integer(0)] * (tree.function_name(part) in _ZERO_IF_EMPTY)
        return tree.first_of([found, *zero])

    entries = [[_entry(one, pivot, evaluator) for one in pivot.entries] for pivot in node.columns]
    if not groups and any(values == [NOTHING] for own in entries for _, values in own):
        raise AlderError(Reason.UNKNOWN_COLUMN, NO_COLUMNS)
    spread = [
        tree.named(one, column.name)
        for one, column in zip(nodes, columns[: len(groups)], strict=False)
    ]
    for combination in product(*entries):
        values = [value for _, own in combination for value in own]
        for result in results:
            suffix = result.alias or (default_name(result) if len(results) > 1 else "")
            name = "_".join([*(label for label, _ in combination), *filter(None, [suffix])])
            spread.append(tree.named(cell(result, values), name or "_"))
        if len(spread) > COLUMNS_MAX:
            raise over_limit(
                f"PIVOT would create more than {COLUMNS_MAX} columns; list fewer values"
            )
    second = tree.select(spread, table, groups=tree.positions(len(groups)))
    return SelectBinder(expressions, second, _over(columns, scope), table, False).bind_select()


def _unpivot(expressions: Expressions, node: Pivot, source: TableRef, scope: Scope) -> BoundQuery:
    [pivot] = node.columns
    labels, rows = [], []
    for entry in pivot.entries:
        for name, row in _list_unpivot_rows(entry, scope, expressions):
            labels.append(entry.alias or name)
            rows.append(row)
    value_names = node.value_names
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
        for one, name in zip(lists, [pivot.names[0], *value_names], strict=True)
    ]
    select = tree.select([*_others(used, scope), *items], source)
    query = SelectBinder(expressions, select, scope, source, False).bind_select()
    if node.include_nulls:
        return query
    table, columns = query.as_table()
    values = [bound_node(column) for column in columns[-len(value_names) :]]
    present = tree.conjunction([tree.operation("IS NOT NULL", one) for one in values])
    select = tree.select([Star()], table, present)
    return SelectBinder(expressions, select, _over(columns, scope), table, False).bind_select()


def _list_unpivot_rows(
    entry: PivotEntry, scope: Scope, expressions: Expressions
) -> list[tuple[str, list[Expression]]]:
    """The name and the expressions of each row that an entry of UNPIVOT makes of a source row."""
    written = entry.expression
    if written is None:
        names = [*map(str, entry.values)]
        row = [tree.column(name) for name in names]
        return [(_label(row, scope), row)]
    if isinstance(written, Star) and not written.is_columns:
        return [(one.name, [one.node]) for one in expand(written, scope, expressions)]
    found = []
    for name, one in Columns(scope, expressions).repeat_for_columns(tree.named(written, "")):
        parts = tree.arguments(one) if tree.function_name(one) == "row" else [one]
        row = [tree.column(text[1]) if (text := tree.literal(part)) else part for part in parts]
        found.append((name or _label(row, scope), row))
    return found


def _label(row: Sequence[Expression], scope: Scope) -> str:
    """The names of the columns that an entry of UNPIVOT reads, as their table spells them."""
    written = [parts for node in row for parts in tree.column_names(node)[:1]]
    found = ((scope.find(parts), parts[-1]) for parts in written)
    return "_".join(one[0].name if one and not one[1] else last for one, last in found)


def _others(used: Sequence[Expression], scope: Scope) -> list[Expression]:
    """The columns of the source that these expressions don't read, in whole or in part."""
    read = set()
    for part in tree.walk(*used):
        if names := tree.names_of(part):
            found = scope.find(names[: 2 if len(names) > 1 and scope.named(names[0]) else 1])
            read |= {found[0].name} if found else set()
        elif isinstance(part, BoundColumn):
            read.add(part.column.name)
    return [bound_node(column) for _, column in scope.star() if column.name not in read]


def _over(columns: list[Column], scope: Scope) -> Scope:
    return Scope(scope.parent, scope.ctes, [Table("", rename_columns(columns, ()))])


def _aggregates(node: Node) -> list[Expression]:
    if (
        isinstance(node, Function)
        and node.name in Catalog.of_engine().aggregates | AGGREGATE_MACROS
    ):
        return [node]
    return [call for child in tree.children(node) for call in _aggregates(child)]


def _text(value: str | None) -> Expression:
    """A string that is never taken for a time."""
    kind = "NULL" if value is None else "STRING"
    return tree.cast(tree.constant(kind, value or ""), "VARCHAR")


def _entry(entry: PivotEntry, pivot: PivotColumn, evaluator: Evaluator) -> tuple[str, _Values]:
    """The name and the values of an entry in the IN list of a PIVOT."""
    written = entry.expression
    if written is None:
        values = [*entry.values]
    elif len(pivot.expressions) > 1 and tree.function_name(written) == "row":
        values = [_constant(one, evaluator) for one in tree.arguments(written)]
    else:
        values = [_constant(written, evaluator)]
    if len(values) != len(pivot.expressions):
        raise AlderError(
            Reason.WRONG_TYPE,
            f"this PIVOT is on {len(pivot.expressions)} expressions, so each entry after "
            f"IN needs as many values, not {len(values)}",
        )
    return entry.alias or "_".join("NULL" if one is None else one for one in values), values


def _constant(node: Expression, evaluator: Evaluator) -> str | None:
    found = tree.literal(node)
    if found is not None and found[0] == "STRING":
        return found[1]
    if isinstance(node, ColumnRef):
        return node.names[-1]
    # A function could take long, and planning can't be interrupted.
    if not all(
        isinstance(part, Constant | Cast | TypeName)
        or (isinstance(part, Function) and part.is_operator)
        for part in tree.find_all(Expression, node)
    ):
        raise unsupported("the values after IN of a PIVOT must be literals, or one subquery")
    return evaluator.constant_text(node)
