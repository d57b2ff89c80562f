"""Plans aggregates over joins that the leaves of one collection can compute.

This is possible if each row of the join contains one row of that collection. The other tables are
broadcast to the collection's leaves. Each leaf joins its rows with these tables and returns partial
aggregates. The join becomes a subquery of the fragment. The aggregate is then split as if it read
one table, which works because name resolution has given all columns unique names.

If two collections are sharded the same way by their join key, matching rows are already on the same
leaf, and the second collection need not be sent (a colocated join).
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from aggregator.binding.binder import Bound
from aggregator.reads.distribution import NO_DISTRIBUTIONS, UNKNOWN, Distribution
from aggregator.reads.join_reduction import Reduction
from aggregator.reads.pushdown import ROWS, Pushed, kept_whole
from aggregator.statement.scope import Reference
from aggregator.statement.security import is_volatile
from alder.catalog.field_types import ROW_COLUMN
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    BaseTable,
    ColumnRef,
    DerivedTable,
    Expression,
    Join,
    NoTable,
    Select,
    Star,
    Subquery,
    TableRef,
)


@dataclass(frozen=True, slots=True)
class Joined:
    """One way to run a join on the leaves of the collection ``big``.

    ``bound`` is the statement rewritten as if it read only ``big``, and ``join`` is the subquery
    that replaces that table. ``colocated`` is a second collection that the same leaves read
    locally.
    """

    big: Reference
    bound: Bound
    join: Select
    colocated: Reference | None = None


def list_joins(
    bound: Bound,
    pushed: Pushed,
    reductions: Iterable[Reduction] = (),
    distributions: Mapping[str, Distribution] = NO_DISTRIBUTIONS,
) -> list[Joined]:
    """Lists the ways to run a statement's join on leaves. Empty if the statement allows none."""
    node, aliases = pushed.rest, {one.alias for one in bound.bindings.references}
    if not isinstance(node, Select) or node.sample is not None or node.ctes:
        return []
    tables = _tables(node.source)
    references = {one.table: one for one in bound.bindings.references}
    names = [
        table.name if isinstance(table, BaseTable) and not table.sample else "" for table in tables
    ]
    if len(tables) < 2 or sorted(names) != sorted(references) or is_volatile(node):
        return []
    if tree.contains(node, Subquery, DerivedTable):
        return []
    # Any other name is a lambda's parameter or an alias of the select list.
    deciding = tree.find_all(ColumnRef, node.source, *tree.conjuncts(node.where))
    if not all(len(column.names) == 2 and column.names[0] in aliases for column in deciding):
        return []
    whole = kept_whole(node.source, aliases)
    found = [
        _build_join(bound, node, pushed, one) for one in references.values() if one.alias in whole
    ]
    pairs: dict[tuple[str, str], Joined] = {}
    for one in reductions:
        big, colocated = references[one.source], references[one.target]
        own, others = (distributions.get(each.collection, UNKNOWN) for each in (big, colocated))
        is_new = big.alias in whole and (one.source, one.target) not in pairs
        if is_new and own.together(one.source_column, others, one.column):
            pairs[one.source, one.target] = _build_join(bound, node, pushed, big, colocated)
    return [*found, *pairs.values()]


def over_join(leaf: Select, join: Select) -> Select:
    """Rewrites a fragment to read the join instead of the table `rows`."""
    return tree.replace_outermost(leaf, BaseTable, lambda _: DerivedTable(join, alias=ROWS))


def filtered_table(table: BaseTable, name: str, conditions: Sequence[Expression]) -> TableRef:
    """What a leaf reads in place of a gathered table: the rows of ``name`` that meet conditions."""
    rows = tree.select([Star()], tree.table(name), tree.conjunction(conditions))
    return DerivedTable(rows, alias=table.alias)


def _build_join(
    bound: Bound, node: Select, pushed: Pushed, big: Reference, colocated: Reference | None = None
) -> Joined:
    used = tree.last_names(node.replace(source=NoTable(), where=None))
    columns = [
        tree.column(reference.alias, name)
        for reference in bound.bindings.references
        for name in reference.columns.values()
        if name in used
    ]
    conditions = [*tree.conjuncts(node.where), *pushed.conditions[big.alias]]

    def rename(table: BaseTable) -> TableRef:
        if colocated and table.name == colocated.table:
            # In the WHERE, a condition from the ON of an outer join would drop the unmatched rows.
            return filtered_table(table, table.name, pushed.conditions[colocated.alias])
        return table.replace(name=ROWS) if table.name == big.table else table

    join = tree.select(
        columns or [tree.named(tree.TRUE, ROW_COLUMN)],
        tree.replace_outermost(node.source, BaseTable, rename),
        tree.conjunction(conditions),
    )

    def requalify(column: ColumnRef) -> Expression:
        return (
            column.replace(names=(big.alias, column.names[1])) if len(column.names) == 2 else column
        )

    whole = node.replace(source=tree.table(big.table, big.alias), where=None)
    return Joined(
        big,
        replace(bound, node=tree.replace_outermost(whole, ColumnRef, requalify)),
        join,
        colocated,
    )


def _tables(source: TableRef) -> list[TableRef]:
    """The tables that a FROM clause joins."""
    return [*_tables(source.left), *_tables(source.right)] if isinstance(source, Join) else [source]
