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
from aggregator.statement import tree
from aggregator.statement.scope import Reference
from aggregator.statement.security import is_volatile
from alder.catalog.field_types import ROW_COLUMN


@dataclass(frozen=True, slots=True)
class Joined:
    """One way to run a join on the leaves of the collection ``big``.

    ``bound`` is the statement rewritten as if it read only ``big``, and ``join`` is the subquery
    that replaces that table. ``colocated`` is a second collection that the same leaves read
    locally.
    """

    big: Reference
    bound: Bound
    join: tree.Node
    colocated: Reference | None = None


def joins(
    bound: Bound,
    pushed: Pushed,
    reductions: Iterable[Reduction] = (),
    distributions: Mapping[str, Distribution] = NO_DISTRIBUTIONS,
) -> list[Joined]:
    """Lists the ways to run a statement's join on leaves. Empty if the statement allows none."""
    node, aliases = pushed.rest, {one.alias for one in bound.bindings.references}
    if node["type"] != "SELECT_NODE" or node["sample"] is not None or node["cte_map"]["map"]:
        return []
    tables = list(_tables(node["from_table"]))
    references = {one.table: one for one in bound.bindings.references}
    names = [table.get("table_name", "") for table in tables]
    if len(tables) < 2 or sorted(names) != sorted(references) or is_volatile(node):
        return []
    if any(part.get("type") == "SUBQUERY" for part in tree.walk(node)):
        return []
    decides = [node["from_table"], *tree.conjuncts(node["where_clause"])]
    if not all(_is_bound(part, aliases) for one in decides for part in tree.walk(one)):
        return []
    whole = kept_whole(node["from_table"], aliases)
    found = [_joined(bound, pushed, one) for one in references.values() if one.alias in whole]
    pairs: dict[tuple[str, str], Joined] = {}
    for one in reductions:
        big, colocated = references[one.source], references[one.target]
        own, others = (distributions.get(each.collection, UNKNOWN) for each in (big, colocated))
        is_new = big.alias in whole and (one.source, one.target) not in pairs
        if is_new and own.together(one.source_column, others, one.column):
            pairs[one.source, one.target] = _joined(bound, pushed, big, colocated)
    return [*found, *pairs.values()]


def over_join(leaf: tree.Node, join: tree.Node) -> tree.Node:
    """Rewrites a fragment to read the join instead of the table `rows`."""
    source = leaf["from_table"]
    if source["type"] == "SUBQUERY":
        inner = over_join(source["subquery"]["node"], join)
        return {**leaf, "from_table": tree.subquery_table(inner, source["alias"])}
    return {**leaf, "from_table": tree.subquery_table(join, ROWS)}


def _joined(
    bound: Bound, pushed: Pushed, big: Reference, colocated: Reference | None = None
) -> Joined:
    node = pushed.rest
    nothing = tree.empty_table()
    used = tree.last_names({**node, "from_table": nothing, "where_clause": None})
    columns = [
        tree.column(reference.alias, name)
        for reference in bound.bindings.references
        for name in reference.columns.values()
        if name in used
    ]
    conditions = [*tree.conjuncts(node["where_clause"]), *pushed.conditions[big.alias]]
    conditions += pushed.conditions[colocated.alias] if colocated else []

    def renamed(source: tree.Node) -> tree.Node:
        if source.get("table_name") == big.table:
            return tree.renamed_table(source, ROWS)
        return tree.mapped(source, renamed)

    join = tree.select(
        columns or [tree.named(tree.constant("BOOLEAN", "true"), ROW_COLUMN)],
        renamed(node["from_table"]),
        tree.conjunction(conditions),
    )

    def alone(part: tree.Node) -> tree.Node:
        if part.get("type") == "COLUMN_REF" and len(part["column_names"]) == 2:
            return {**part, "column_names": [big.alias, part["column_names"][1]]}
        return tree.mapped(part, alone)

    whole = {**node, "from_table": tree.table(big.table, big.alias), "where_clause": None}
    return Joined(big, replace(bound, node=alone(whole)), join, colocated)


def _tables(source: tree.Node) -> Iterable[tree.Node]:
    """Yields the tables that a FROM clause joins.

    Yields an empty node for a part that is not a plain table, such as a subquery or a sampled
    table.
    """
    if source["type"] == "JOIN" and not source["using_columns"]:
        yield from _tables(source["left"])
        yield from _tables(source["right"])
    else:
        yield source if source["type"] == "BASE_TABLE" and source["sample"] is None else {}


def _is_bound(part: tree.Node, aliases: set[str]) -> bool:
    """False only for a column reference that is not qualified by one of the table ``aliases``.

    Such a reference is a lambda parameter or a select-list alias, not a field of a collection.
    """
    if part.get("type") != "COLUMN_REF":
        return True
    names: Sequence[str] = part["column_names"]
    return len(names) == 2 and names[0] in aliases
