"""The plan class `partials`: splits an aggregate over one collection between leaves and aggregator.

The leaves group their rows and send partial aggregate states. The aggregator combines and finalises
the states of equal keys, and then runs the select list, HAVING, QUALIFY, ORDER BY and LIMIT over
the final groups. The argument of a DISTINCT aggregate becomes an extra group key on the leaves, and
is aggregated on the aggregator. For GROUPING SETS, leaves group by all keys, and the aggregator
computes the smaller sets. If one leaf has all rows of a group, or of each value
(:mod:`aggregator.reads.distribution`), that leaf counts distinct values itself, and the aggregator
adds up the counts. If only the top-N groups by an aggregate are needed, leaves need not send the
other groups.

The statement is not split if an aggregate state can't be sent, or if a column would get another
type. It then runs as class `gather`.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from functools import partial

from aggregator.binding.binder import Bound
from aggregator.planning.aggregate_splitter import GROUPS, Aggregate, NoSplitError, Splitter
from aggregator.planning.shifted_sums import shifted_sums
from aggregator.predicates.where import Where, analyze_where
from aggregator.reads import pushdown
from aggregator.reads.direct_finish import DirectFinish, describe_top, direct_finish, final_select
from aggregator.reads.distribution import UNKNOWN, Distribution, can_search_top
from aggregator.reads.leaf_aggregation import build_aggregation
from aggregator.statement.aliases import expand_aliases, resolve_term
from aggregator.statement.scope import Reference
from aggregator.statement.security import is_volatile
from alder.v1 import leaf_pb2
from alder_common.syntax import tree
from alder_common.syntax.nodes import ColumnRef, Expression, Select
from alder_common.syntax.printing import to_sql


@dataclass(frozen=True, slots=True)
class Split:
    """An aggregate query, split into ``leaf`` for the leaves and ``outer`` for the aggregator.

    ``whole`` is the query in one step, and ``probes`` are its keys and arguments by name.
    Whether the split preserves the result's column types is checked later. ``sets`` and
    ``groupings``: see :class:`aggregator.planning.aggregate_splitter.Splitter`. ``marker``: with
    several DISTINCT arguments, leaves group the rows once per argument, so each row is aggregated
    several times. ``marker`` is then the name of a column that is 0 in the groups of the first
    argument; only the aggregate states of these groups are used. ``column_keys``: each column of
    the collection that is a key, with the key's name. ``having_sql``: a HAVING that can follow
    ``leaf`` if that reads all rows at once. ``counts``: set only for a subscription; see
    :meth:`Splitter.add_counts`.
    """

    table: str
    leaf: Select
    probes: Sequence[Expression]
    whole: Select
    outer: Select
    keys: tuple[str, ...]
    distinct_keys: tuple[str, ...]
    aggregates: tuple[Aggregate, ...]
    where: Where
    distribution: Distribution = UNKNOWN
    aggregation: leaf_pb2.Aggregation | None = None
    direct: DirectFinish | None = None
    sets: tuple[tuple[str, ...], ...] = ()
    groupings: tuple[tuple[str, tuple[str, ...]], ...] = ()
    marker: str = ""
    column_keys: tuple[tuple[str, str], ...] = ()
    having_sql: str = ""
    counts: tuple[tuple[str, str], ...] = ()

    @property
    def partial(self) -> bool:
        """True if the leaves' results for different subsets of the rows can be combined."""
        return not any(aggregate.final for aggregate in self.aggregates)


def split_aggregate(
    bound: Bound,
    reference: Reference,
    functions: Iterable[str],
    distribution: Distribution = UNKNOWN,
) -> Split | None:
    """Splits an aggregate query. Returns None if it is not an aggregate or can't be split."""
    for known in dict.fromkeys((distribution, UNKNOWN)):
        try:
            return _split_select(bound, reference, frozenset(functions), known)
        except NoSplitError:
            continue
    return None


def _split_select(
    bound: Bound,
    reference: Reference,
    functions: frozenset[str],
    distribution: Distribution,
) -> Split | None:
    node = bound.node
    assert isinstance(node, Select)
    items = [tree.named(item, name) for item, name in zip(node.items, bound.columns, strict=True)]
    prefix = bound.bindings.prefix
    shifted = shifted_sums(items, reference)
    splitter = Splitter({reference.alias}, functions, prefix, distribution, items, shifted)
    for key in _keys(node, items, splitter):
        splitter.add_key(tree.named(key, ""))
    conditions = _conditions(node, splitter)
    where = analyze_where(conditions, bound.bindings, reference)
    splitter.sets = _sets(node, splitter)
    if splitter.sets and not distribution.incremental:
        distribution = UNKNOWN
    distribution = splitter.distribution = distribution.over(splitter.keys.values(), where.terms)
    outer = _outer(node, items, splitter)
    if not splitter.states and not splitter.keys:
        return None
    counts = splitter.add_counts() if distribution.incremental else ()
    calls = list(splitter.states.values())
    if splitter.distinct and any(one.final for one, _ in calls):
        # Final counts can be added up across leaves, but not across the groups of a DISTINCT
        # argument.
        raise NoSplitError
    keys = [*splitter.keys.values(), *splitter.distinct.values()]
    key_items = [tree.named(expression, name) for name, expression in keys]
    probes = [tree.named(entry, name) for name, entry in splitter.arguments.items()]
    whole = node.replace(items=items, source=tree.table("rows", reference.alias))
    marker = f"{splitter.prefix}s" if len(splitter.distinct) > 1 else ""
    made = Split(
        table=reference.table,
        leaf=_leaf(splitter, key_items, marker, conditions),
        probes=[*key_items, *probes],
        whole=whole,
        outer=outer,
        keys=tuple(name for name, _ in splitter.keys.values()),
        distinct_keys=tuple(name for name, _ in splitter.distinct.values()),
        aggregates=tuple(aggregate for aggregate, _ in calls),
        where=where,
        distribution=distribution,
        sets=splitter.sets,
        groupings=tuple(splitter.groupings.values()),
        marker=marker,
        counts=counts,
        column_keys=tuple(
            (key.names[-1], name)
            for name, key in splitter.keys.values()
            if isinstance(key, ColumnRef)
        ),
    )
    if marker:
        return made
    having = node.having and expand_aliases(node.having, items)
    is_final = having and distribution.sole and not splitter.distinct and not is_volatile(having)
    # DuckDB may evaluate a condition on a key before the WHERE, on rows that a view hides.
    if having and is_final and tree.last_names(splitter.outer(having)).isdisjoint(made.keys):
        made = replace(made, having_sql=to_sql(pushdown.over_rows(having)))
    states = [(one.column, state) for one, state in calls if one.is_sent]
    aggregation = build_aggregation(keys, states, where)
    made = replace(made, aggregation=aggregation)
    return made if splitter.sets else _with_ending(made, bound)


def collect_groups(node: Select, splitter: Splitter) -> Select:
    """Passes a SELECT's keys and aggregates to ``splitter``, and returns the rest of the SELECT.

    Raises NoSplitError.
    """
    for key in _keys(node, splitter.items, splitter):
        splitter.add_key(tree.named(key, ""))
    splitter.sets = _sets(node, splitter)
    return _outer(node, splitter.items, splitter)


def _outer(node: Select, items: list[Expression], splitter: Splitter) -> Select:
    """Builds the aggregator's part of the statement, which runs over the final groups."""
    # The order in which aggregates are found decides their names, and so the keys of partials.
    outer_items = [*map(splitter.outer, items)]
    having = node.having and splitter.outer(node.having)
    ending = Select([], distinct=node.distinct, orders=node.orders, limit=node.limit)
    return tree.map_operands(ending, splitter.outer).replace(
        items=outer_items,
        source=tree.table(GROUPS),
        where=having,
        qualify=node.qualify and splitter.outer(node.qualify),
    )


def _leaf(
    splitter: Splitter, key_items: list[Expression], marker: str, conditions: list[Expression]
) -> Select:
    """Builds the leaves' SELECT, which returns the group keys and then the aggregate states.

    Grouping by several DISTINCT arguments together would give a group for each combination of
    values. So each argument gets its own grouping set; the column ``marker`` is 0 in the groups of
    the first set.
    """
    states: list[Expression] = [
        tree.named(state, aggregate.column)
        for aggregate, state in splitter.states.values()
        if aggregate.is_sent
    ]
    rows, where = tree.table(pushdown.ROWS), tree.conjunction(conditions)
    if not marker:
        return tree.select([*key_items, *states], rows, where, tree.positions(len(key_items)))
    read = sorted(tree.last_names(*states))
    # Compute keys in a subquery. Otherwise a key that is part of another key's expression would be
    # matched there too.
    inner = tree.select([*map(tree.column, read), *key_items], rows, where)
    keys = [tree.column(item.alias) for item in key_items]
    common = len(splitter.keys)
    first = tree.named(tree.operation("GROUPING", keys[common]), marker)
    source = tree.subquery_table(inner, pushdown.ROWS)
    sets = tuple((*range(common), number) for number in range(common, len(keys)))
    return Select([*keys, first, *states], source, groups=tuple(keys), group_sets=sets)


def _with_ending(made: Split, bound: Bound) -> Split:
    """Adds two optimizations to a split aggregate, where they are possible.

    In the first optimization, leaves send only their top-N groups. In the second, the aggregator
    builds the result without DuckDB.
    """
    end = final_select(made.outer, GROUPS)
    if end is None:
        return made
    functions = {one.column: one.function for one in made.aggregates if not one.key}
    ordering = ""
    if made.aggregation is not None and not (made.distinct_keys or made.counts):
        best = describe_top(end, functions, f"{bound.bindings.prefix}o")
        if best is not None and (made.distribution.groups_whole or can_search_top(best, functions)):
            best.with_null_keys = (
                bool(made.distribution.whole_key) and not made.distribution.never_null
            )
            made.aggregation.top.CopyFrom(best)
            ordering = best.result
    results = {**dict.fromkeys(made.keys, ""), **functions}
    return replace(made, direct=direct_finish(end, bound.columns, results, ordering))


def _keys(node: Select, items: list[Expression], splitter: Splitter) -> list[Expression]:
    groups = node.groups
    if node.distinct:
        raise NoSplitError

    aggregates = partial(tree.calls, functions=splitter.functions)

    if groups:
        found = [resolve_term(group, items) for group in groups]
        known = [key for key in found if key is not None]
        if len(known) != len(found):
            raise NoSplitError
        return known
    if any(aggregates(item) for item in items) or (node.having and aggregates(node.having)):
        return []
    if node.distinct is None:
        raise NoSplitError
    return items


def _sets(node: Select, splitter: Splitter) -> tuple[tuple[str, ...], ...]:
    """Returns the key columns of each grouping set, or () for a plain GROUP BY."""
    groups = node.groups
    if not node.has_grouping_sets:
        return ()
    names = [splitter.key_name(resolve_term(group, splitter.items) or group) for group in groups]
    return tuple(tuple(names[place] for place in places) for places in node.group_sets)


def _conditions(node: Select, splitter: Splitter) -> list[Expression]:
    conditions = []
    for written in tree.conjuncts(node.where):
        condition = expand_aliases(written, node.items)
        if condition is None or pushdown.only_alias(condition, splitter.aliases) is None:
            raise NoSplitError
        if tree.calls(condition, splitter.functions):
            raise NoSplitError
        conditions.append(pushdown.over_rows(condition))
    return conditions
