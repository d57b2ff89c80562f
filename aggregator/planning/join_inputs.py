"""Adds to a plan what is needed to order the stages of its joins at run time.

These are the possible semi-join reductions, and for each table a fragment that estimates its size
and a description of what its subquery keeps.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from aggregator.binding.binder import Bound
from aggregator.planning.aggregate_splitter import GROUPS
from aggregator.predicates.where import Where, analyze_where
from aggregator.reads import fragments, pushdown
from aggregator.reads.join_reduction import reductions, tables_in
from aggregator.reads.plan import Plan, Read
from aggregator.statement.barriers import Barrier
from alder.rpc.plan_classes import PlanClass
from alder_common.syntax import tree
from alder_common.syntax.nodes import Select, Window
from alder_common.syntax.printing import to_sql

Aggregate = tuple[Select, Select]
"""A subquery that runs as class `partials`: as it was bound, and as it reads its partials."""
_ROWS_MAX: Final = 1 << 62


def with_reductions(plan: Plan, bound: Bound, accelerated: bool) -> Plan:
    """Adds the reductions for which leaves have the target's column and send the source's.

    If ``accelerated`` is true, aggregates are not reduced, so that their stored partials are used.
    """
    if len(plan.reads) < 2:
        return plan
    read_on_leaves, sent = set[str](), set[str]()
    for read in plan.reads:
        is_aggregate = read.read_class is PlanClass.PARTIALS
        sent |= dict(read.join.group_keys if is_aggregate else read.columns).keys()
        if not (is_aggregate and accelerated):
            read_on_leaves |= {binding.name for binding in read.fragment.columns}
    found = reductions(bound.node, bound.bindings)
    usable = (one for one in found if one.column in read_on_leaves and one.source_column in sent)
    return replace(plan, reductions=tuple(usable))


def describe_inputs(
    plan: Plan,
    bound: Bound,
    wheres: Mapping[str, Where],
    endings: Mapping[str, Select],
    aggregates: Mapping[str, Aggregate],
) -> Plan:
    """Fills in ``count`` and ``join`` of each read. ``endings`` has the LIMITs of leaves.

    A table inside a security barrier gets no estimate, since indexes also count the hidden rows.
    """
    bindings = bound.bindings
    marked = tree.find_all(Barrier, bound.node)
    hidden = {table for barrier in marked for table in tables_in(barrier)}
    reads = []
    for read, reference in zip(plan.reads, bindings.references, strict=True):
        where, ending, kept = wheres[read.table], endings.get(read.table), ""
        if read.table in aggregates:
            query, finishing = aggregates[read.table]
            conditions = [*map(pushdown.over_rows, tree.conjuncts(query.where))]
            where = analyze_where(conditions, bindings, reference)
            kept = _kept_groups_sql(plan, read, query, finishing)
            ending = query if kept else None
        count = None
        if read.table not in hidden:
            count = fragments.build_count(bindings, reference, where)
            targets = {one.column for one in plan.reductions if one.target == read.table}
            count.estimate.SetInParent()
            count.estimate.columns.extend(sorted(targets))
        limit = tree.row_count(ending.limit.count, _ROWS_MAX) if ending and ending.limit else None
        join = replace(
            read.join, is_filtered=bool(where.conditions), limit=limit, kept_groups_sql=kept
        )
        reads.append(replace(read, count=count, join=join))
    return replace(plan, reads=tuple(reads))


def _kept_groups_sql(plan: Plan, read: Read, query: Select, finishing: Select) -> str:
    """Builds a SELECT of the join keys that an aggregate keeps after its HAVING and LIMIT.

    Returns "" if it keeps all groups, or if its result depends on the groups that it drops.
    """
    limit = query.limit
    if not (query.having or limit) or tree.contains(query, Window):
        return ""
    if limit and (limit.offset or limit.is_percentage):
        return ""
    if len(query.group_sets) > 1 or query.distinct is not None:
        return ""
    sources, types = {one.source_column for one in plan.reductions}, dict(read.columns)
    # Arrow, which drops the partials of the other groups, compares floats in another way.
    keys = [key for one, key in read.join.group_keys if one in sources and types[key] != "DOUBLE"]
    if not keys:
        return ""
    items = [
        *finishing.items,
        *(tree.named(tree.column(GROUPS, one), one) for one in keys),
    ]
    inner = tree.subquery_table(finishing.replace(items=items), "")
    return to_sql(tree.select([*map(tree.column, keys)], inner))
