"""Builds the queries that DIFF needs to compare the results of a query at two cuts.

There are three strategies:

1. Without aggregates, only changed rows can change the result. So the query runs over the rows that
   are in one cut but not in the other, and each result row carries the log records that changed it.
2. A group changes only if one of its rows changes. So the changed rows identify the groups, and
   only those groups are computed at both cuts.
3. Any other query is computed in full at both cuts.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

import pyarrow as pa

from aggregator.functions.allowed import GAP_FILL, SCORE
from aggregator.statement import tables_read
from aggregator.statement.aliases import expand_aliases
from aggregator.statement.names import Names
from aggregator.statement.security import is_scan, is_volatile
from aggregator.statement.table_name import POSITION, AsOf, TableName
from alder.catalog.paths import CAUSES
from alder.conversion.arrow_ipc import SQL_TYPE_KEY
from alder_common.syntax import tree
from alder_common.syntax.nodes import BaseTable, Expression, Query, Select, Star, Subquery, Window

GROUPS_MAX: Final = 1_000
"""The maximum number of changed values of a group key that DIFF uses as a filter.

If more values have changed, the key is not filtered.
"""
_LITERALS: Final = {
    "VARCHAR": "STRING",
    "BIGINT": "INTEGER",
    "INTEGER": "INTEGER",
    "BOOLEAN": "BOOLEAN",
}
"""The kind of literal for a group key of each SQL type."""
_OF_OTHER_ROWS: Final = frozenset({SCORE, GAP_FILL})
"""Functions whose value for a row depends on other rows."""


@dataclass(frozen=True, slots=True)
class Difference:
    """A query whose results at two cuts are compared, and the facts that decide how DIFF runs it.

    ``collection``: the collection that the query reads; None if the query must be computed in full.
    ``keys``: the query's group keys; None if it has no groups. ``independent``: no group depends on
    another group, so the changed groups can be computed alone. ``where``: the query's WHERE
    condition, with aliases expanded.
    """

    node: Query
    collection: str | None = None
    keys: tuple[Expression, ...] | None = None
    independent: bool = False
    where: Expression | None = None

    def at(self, positions: str) -> Query:
        """Returns the query as of a cut, with its group keys appended to the select list."""
        moved = tables_read.read_at(self.node, AsOf(POSITION, positions))
        if not (self.keys and isinstance(moved, Select)):
            return moved
        return moved.replace(items=[*moved.items, *_name_keys(self.keys)])

    def changed(self, at: str, except_at: str) -> Query:
        """Returns the query over the rows that are in the cut ``at`` but not in ``except_at``.

        The returned query selects the original columns, or the group keys if there are groups,
        followed by the log records that changed each row.
        """
        name = TableName(str(self.collection), as_of=AsOf(POSITION, at, except_at))
        assert isinstance(self.node, Select)
        rows = tree.table(name.encode(), self.node.source.alias or name.name)
        causes = tree.named(tree.column(rows.alias, CAUSES), "__causes")
        items = self.node.items if self.keys is None else _name_keys(self.keys)
        return tree.select([*items, causes], rows, self.where)

    def of_groups(self, keys: pa.Table) -> Difference:
        """Adds a filter to the query, to skip groups other than those with the given keys.

        The filter is only an optimization: the result may still include other groups.
        """
        if not (self.independent and isinstance(self.node, Select)):
            return self
        terms = tree.conjuncts(self.node.where)
        if not keys.num_rows:
            terms = [*terms, tree.FALSE]
        else:
            named = zip(self.keys or (), keys.schema, keys.columns, strict=True)
            found = [_is_one_of(key, field, column) for key, field, column in named]
            terms = [*terms, *(term for term in found if term is not None)]
        return replace(self, node=self.node.replace(where=tree.conjunction(terms)))


def difference(node: Query, aggregates: frozenset[str], names: Names | None) -> Difference:
    """Chooses the strategy for comparing the results of a query at two cuts.

    ``names`` has the collection's columns if the query reads only one collection, and is None
    otherwise.
    """
    whole = Difference(node)
    collection = only_table(node)
    if names is None or not isinstance(node, Select) or is_volatile(node) or _reads_more(node):
        return whole
    aliased = [one for one in node.items if one.alias and not _is_column(one, names)]
    where = node.where and expand_aliases(node.where, aliased)
    if node.where is not None and where is None:
        return whole
    limited = node.limit is not None
    if is_scan(node):
        return whole if limited else Difference(node, collection, None, False, where)
    keys = _keys(node, aliased, aggregates)
    if keys is None:
        return whole
    return Difference(
        node, collection, keys, not limited and not tree.contains(node, Window), where
    )


def only_table(node: Query) -> str:
    """The name of the one table, without AS OF, that a SELECT reads; empty for other queries."""
    match node:
        case Select(source=BaseTable(name), ctes=()) if (
            table := TableName.decode(name)
        ) == TableName(table.name):
            return name
    return ""


def _reads_more(node: Select) -> bool:
    """True if a query's output for a row depends on other rows, as with sampling or subqueries."""
    if node.sample is not None or node.source.sample is not None:
        return True
    if node.source.column_aliases:
        return True
    return any(
        isinstance(part, Subquery) or tree.function_name(part) in _OF_OTHER_ROWS
        for part in tree.walk(node)
    )


def _is_column(item: Expression, names: Names) -> bool:
    """True if a select item's alias is also the name of a column, which takes precedence."""
    return names.resolve([item.alias]) is not None


def _keys(
    node: Select, aliased: list[Expression], aggregates: frozenset[str]
) -> tuple[Expression, ...] | None:
    """Returns the group keys of a SELECT, or None if it has no groups or they are ambiguous."""

    combines = partial(tree.calls, functions=aggregates)

    items, groups = node.items, node.groups
    distinct = node.distinct
    if node.has_grouping_sets:
        return None
    if any(isinstance(item, Star) for item in items):
        return None
    if distinct is not None and (groups or distinct):
        return None
    if node.groups_by_all:
        found = [item for item in items if not combines(item)]
    elif groups:
        found = [_of_ordinal(group, items) for group in groups]
    elif distinct is not None:
        found = items
    elif any(map(combines, items)) or (node.having and combines(node.having)):
        found = []
    else:
        return None
    keys = [expand_aliases(key, aliased) for key in found]
    known = [tree.named(key, "") for key in keys if key is not None]
    whole = len(known) < len(keys) or any(
        combines(key) or tree.contains(key, Window) for key in known
    )
    return None if whole else tuple(known)


def _of_ordinal(group: Expression, items: Sequence[Expression]) -> Expression:
    found = tree.literal(group)
    if found is not None and found[0] == "INTEGER" and 1 <= int(found[1]) <= len(items):
        return tree.named(items[int(found[1]) - 1], "")
    return group


def _name_keys(keys: Sequence[Expression]) -> list[Expression]:
    return [tree.named(key, f"__key{number}") for number, key in enumerate(keys)]


def _is_one_of(key: Expression, field: pa.Field, values: pa.ChunkedArray) -> Expression | None:
    """Builds the condition ``key IN (values)`` for a group key, which also matches NULL if needed.

    Returns None if there are too many values, or if they can't be written as literals.
    """
    kind = _LITERALS.get((field.metadata or {}).get(SQL_TYPE_KEY, b"").decode())
    if kind is None:
        return None
    distinct = values.unique().to_pylist()
    if len(distinct) > GROUPS_MAX:
        return None
    known = [tree.constant(kind, _text(value)) for value in distinct if value is not None]
    terms = [tree.one_of(key, known)] if known else []
    if None in distinct:
        terms.append(tree.operation("IS NULL", key))
    return tree.disjunction(terms)


def _text(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)
