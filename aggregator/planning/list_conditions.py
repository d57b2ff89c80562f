"""Turns tests of unnested elements into conditions on their lists, which can be pushed down.

DuckDB runs ``EXISTS (FROM unnest(items) ...)`` as a join on whole lists, which takes many times as
long as the same test with ``list_filter``.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from aggregator.predicates import list_members
from aggregator.predicates.model import Columns
from aggregator.reads import pushdown
from aggregator.statement.access import MemberRead
from aggregator.statement.scope import Bindings
from aggregator.statement.security import is_scan, is_volatile
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    ColumnRef,
    Expression,
    Join,
    Node,
    NoTable,
    Query,
    Select,
    Subquery,
    TableFunction,
    TableRef,
)


@dataclass(frozen=True, slots=True)
class Unnest:
    """``unnest(listed) AS alias(columns)`` in a FROM: the element, and perhaps its number."""

    listed: Expression
    alias: str
    columns: Sequence[str]

    @classmethod
    def of(cls, table: TableRef) -> Unnest | None:
        """None for any other table."""
        if not isinstance(table, TableFunction) or table.sample:
            return None
        listed = unnested_list(table.call)
        return None if listed is None else cls(listed, table.alias, table.column_aliases)

    def has_match(self, conditions: list[Expression]) -> Expression:
        """The condition that an element meets all the conditions. It is never NULL."""
        element = self.columns[0]

        def as_parameter(column: ColumnRef) -> Expression:
            is_element = column.names == (self.alias, element)
            return column.replace(names=(element,)) if is_element else column

        matches = self.listed
        if test := tree.conjunction(conditions):
            if len(conditions) > 1:  # Only in a WHEN does AND short-circuit as in a WHERE.
                test = tree.when(test, tree.TRUE)
            body = tree.replace_outermost(test, ColumnRef, as_parameter)
            matches = tree.function("list_filter", matches, tree.lambda_of(element, body))
        count, zero = tree.function("len", matches), tree.integer(0)
        some = tree.comparison(">", count, zero)
        return tree.first_of([some, tree.FALSE])


def unnested_list(call: Node) -> Expression | None:
    """The argument of ``unnest`` without options; None for other nodes."""
    is_plain = tree.function_name(call) == "unnest" and len(tree.arguments(call)) == 1
    return tree.arguments(call)[0] if is_plain else None


def without_subqueries(statement: Query, bindings: Bindings) -> Query:
    """Replaces simple EXISTS and IN subqueries over the elements of stored lists."""
    items = (item for select in tree.find_all(Select, statement) for item in select.items)
    outputs = {item.alias: item for item in items if item.alias.startswith(bindings.prefix)}

    def is_list(node: Expression) -> bool:
        if whole := list_members.whole_list(node):
            return is_list(whole)
        name = node.name if isinstance(node, MemberRead) else tree.last_name(node)
        if name in outputs and outputs[name] is not node:
            return is_list(outputs[name])
        return list_members.is_list(bindings.field_of(name))

    def replaced(node: Expression, kind: str) -> Expression:
        if not isinstance(node, Subquery) or node.kind != kind:
            return node
        query = node.query
        if not isinstance(query, Select) or not _only_filters(node, query):
            return node
        conditions = tree.conjuncts(query.where)
        if node.operand:
            item, *others = query.items
            if others:
                return node
            item = tree.named(item, "")
            conditions.append(tree.comparison(node.operator, node.operand, item))
        for table in reversed(_tables(query.source, only_cross=True)):
            unnest = Unnest.of(table)
            if unnest is None or len(unnest.columns) > 1 or not is_list(unnest.listed):
                return node
            conditions = [unnest.has_match(conditions)]
        return tree.named(conditions[0], node.alias)

    def change(node: Node) -> Node:
        if isinstance(node, Select) and node.where:
            # IN may be NULL where EXISTS is false, which makes no difference only here.
            conditions = [replaced(condition, "ANY") for condition in tree.conjuncts(node.where)]
            return node.replace(where=tree.conjunction(conditions))
        return replaced(node, "EXISTS") if isinstance(node, Subquery) else node

    return tree.replace_all(statement, Node, change)


def with_implied(statement: Query, bindings: Bindings) -> Query:
    """Adds to each WHERE on unnested elements that their list has a match, if indexes can tell."""
    return tree.replace_all(statement, Select, partial(_add_implied, bindings))


def _add_implied(bindings: Bindings, node: Select) -> Select:
    conditions = tree.conjuncts(node.where)
    for unnest in filter(None, map(Unnest.of, reversed(_tables(node.source)))):
        # A condition with a term is not true for NULL, so this holds for outer joins too.
        own = [
            one
            for one in conditions
            if pushdown.only_alias(one, {unnest.alias})
            and tree.last_names(one).isdisjoint(unnest.columns[1:])
            and list_members.look_up(one, Columns(bindings.field_of), unnest.columns[0])
        ]
        if own and not is_volatile(implied := unnest.has_match(own)):
            conditions.append(implied)
    return node.replace(where=tree.conjunction(conditions))


def _only_filters(subquery: Subquery, query: Select) -> bool:
    """True if a subquery only filters the rows of its FROM, in a way that a lambda can too."""
    if query.has_modifiers or query.sample or query.ctes or is_volatile(subquery):
        return False
    return len(tree.find_all(Select, subquery)) == 1 and is_scan(query.replace(source=NoTable()))


def _tables(source: TableRef, only_cross: bool = False) -> list[TableRef]:
    if not isinstance(source, Join) or (only_cross and source.form != "CROSS"):
        return [source]
    return [*_tables(source.left, only_cross), *_tables(source.right, only_cross)]
