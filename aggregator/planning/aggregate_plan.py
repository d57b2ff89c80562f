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

from collections.abc import Iterable
from dataclasses import dataclass, replace
from functools import partial

from aggregator.binding.binder import Bound
from aggregator.planning.aggregate_splitter import GROUPS, Aggregate, NoSplitError, Splitter
from aggregator.reads import pushdown
from aggregator.reads.direct_finish import DirectFinish, direct_finish, final_select, top
from aggregator.reads.distribution import UNKNOWN, Distribution, searched
from aggregator.reads.leaf_aggregation import described
from aggregator.statement import tree
from aggregator.statement.aliases import explicit, unaliased
from aggregator.statement.scope import Reference
from aggregator.statement.security import is_volatile
from aggregator.statement.syntax import Parser
from alder.v1 import leaf_pb2


@dataclass(frozen=True, slots=True)
class Split:
    """An aggregate query, split into SQL for the leaves and SQL for the aggregator.

    Whether the split preserves the result's column types is checked later. ``sets`` and
    ``groupings``: see :class:`aggregator.planning.aggregate_splitter.Splitter`. ``marker``: with
    several DISTINCT arguments, leaves group the rows once per argument, so each row is aggregated
    several times. ``marker`` is then the name of a column that is 0 in the groups of the first
    argument; only the aggregate states of these groups are used. ``column_keys``: each column of
    the collection that is a key, with the key's name. ``having_sql``: a HAVING that can follow
    ``leaf_sql`` if that reads all rows at once. ``counts``: set only for a subscription; see
    :meth:`Splitter.add_counts`.
    """

    table: str
    leaf_sql: str
    probe_sql: str
    direct_sql: str
    outer_sql: str
    keys: tuple[str, ...]
    distinct_keys: tuple[str, ...]
    aggregates: tuple[Aggregate, ...]
    conditions: list[tree.Node]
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


def split(
    bound: Bound,
    reference: Reference,
    functions: Iterable[str],
    parser: Parser,
    distribution: Distribution = UNKNOWN,
) -> Split | None:
    """Splits an aggregate query. Returns None if it is not an aggregate or can't be split."""
    for known in dict.fromkeys((distribution, UNKNOWN)):
        try:
            return _split(bound, reference, frozenset(functions), parser, known)
        except NoSplitError:
            continue
    return None


def _split(
    bound: Bound,
    reference: Reference,
    functions: frozenset[str],
    parser: Parser,
    distribution: Distribution,
) -> Split | None:
    node = bound.node
    items = [
        tree.named(item, name)
        for item, name in zip(node["select_list"], bound.columns, strict=True)
    ]
    prefix = bound.bindings.prefix
    splitter = Splitter({reference.alias}, functions, prefix, distribution, items, parser)
    for key in _keys(node, items, splitter):
        splitter.add_key(tree.named(key, ""))
    conditions = _conditions(node, splitter)
    splitter.sets = _sets(node, splitter)
    if splitter.sets and not distribution.incremental:
        distribution = UNKNOWN
    distribution = splitter.distribution = distribution.over(splitter.keys.values(), conditions)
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
    probe = [*key_items, *probes] or [tree.constant("INTEGER", "1")]
    whole = {**node, "select_list": items, "from_table": tree.table("rows", reference.alias)}
    marker = f"{splitter.prefix}s" if len(splitter.distinct) > 1 else ""
    made = Split(
        table=reference.table,
        leaf_sql=parser.to_sql(_leaf(splitter, key_items, marker, conditions)),
        probe_sql=parser.to_sql(tree.select(probe, tree.table(pushdown.ROWS))),
        direct_sql=parser.to_sql(whole),
        outer_sql=parser.to_sql(outer),
        keys=tuple(name for name, _ in splitter.keys.values()),
        distinct_keys=tuple(name for name, _ in splitter.distinct.values()),
        aggregates=tuple(aggregate for aggregate, _ in calls),
        conditions=conditions,
        distribution=distribution,
        sets=splitter.sets,
        groupings=tuple(splitter.groupings.values()),
        marker=marker,
        counts=counts,
        column_keys=tuple(
            (key["column_names"][-1], name)
            for name, key in splitter.keys.values()
            if key["type"] == "COLUMN_REF"
        ),
    )
    if marker:
        return made
    having = node["having"] and unaliased(node["having"], items)
    is_final = having and distribution.sole and not splitter.distinct and not is_volatile(having)
    # DuckDB may evaluate a condition on a key before the WHERE, on rows that a view hides.
    if having and is_final and tree.last_names(splitter.outer(having)).isdisjoint(made.keys):
        made = replace(made, having_sql=parser.expression_text(pushdown.over_rows(having)))
    states = [(one.column, state) for one, state in calls if one.is_sent]
    aggregation = described(keys, states, conditions, parser, bound.bindings.field_of)
    made = replace(made, aggregation=aggregation)
    return made if splitter.sets else _with_ending(made, outer, bound, parser)


def _outer(node: tree.Node, items: list[tree.Node], splitter: Splitter) -> tree.Node:
    """Builds the aggregator's part of the statement, which runs over the final groups."""
    outer_items = [splitter.outer(item) for item in items]
    having = node["having"] and splitter.outer(node["having"])
    modifiers = [
        entry if _orders_by_all(entry) else splitter.outer(entry) for entry in node["modifiers"]
    ]
    outer = tree.select(outer_items, tree.table(GROUPS), having, modifiers=modifiers)
    outer["qualify"] = node["qualify"] and splitter.outer(node["qualify"])
    return outer


def _leaf(
    splitter: Splitter, key_items: list[tree.Node], marker: str, conditions: list[tree.Node]
) -> tree.Node:
    """Builds the leaves' SELECT, which returns the group keys and then the aggregate states.

    Grouping by several DISTINCT arguments together would give a group for each combination of
    values. So each argument gets its own grouping set; the column ``marker`` is 0 in the groups of
    the first set.
    """
    states = [
        tree.named(state, aggregate.column)
        for aggregate, state in splitter.states.values()
        if aggregate.is_sent
    ]
    rows, where = tree.table(pushdown.ROWS), tree.conjunction(conditions)
    if not marker:
        groups = [tree.constant("INTEGER", str(n)) for n in range(1, len(key_items) + 1)]
        return tree.select([*key_items, *states], rows, where, groups)
    read = sorted(tree.last_names(*states))
    # Compute keys in a subquery. Otherwise a key that is part of another key's expression would be
    # matched there too.
    inner = tree.select([*map(tree.column, read), *key_items], rows, where)
    keys = [tree.column(item["alias"]) for item in key_items]
    common = len(splitter.keys)
    first = tree.named(tree.grouping(keys[common]), marker)
    source = tree.subquery_table(inner, pushdown.ROWS)
    leaf = tree.select([*keys, first, *states], source, groups=keys)
    leaf["group_sets"] = [[*range(common), number] for number in range(common, len(keys))]
    return leaf


def _with_ending(made: Split, outer: tree.Node, bound: Bound, parser: Parser) -> Split:
    """Adds two optimizations to a split aggregate, where they are possible.

    In the first optimization, leaves send only their top-N groups. In the second, the aggregator
    builds the result without DuckDB.
    """
    end = final_select(outer, GROUPS)
    if end is None:
        return made
    functions = {one.column: one.function for one in made.aggregates if not one.key}
    ordering = ""
    if made.aggregation is not None and not (made.distinct_keys or made.counts):
        best = top(end, functions, parser, f"{bound.bindings.prefix}o")
        if best is not None and (made.distribution.groups_whole or searched(best, functions)):
            best.with_null_keys = (
                bool(made.distribution.whole_key) and not made.distribution.never_null
            )
            made.aggregation.top.CopyFrom(best)
            ordering = best.result
    results = {**dict.fromkeys(made.keys, ""), **functions}
    return replace(made, direct=direct_finish(end, bound.columns, results, ordering))


def _orders_by_all(entry: tree.Node) -> bool:
    orders = entry["orders"] if entry["type"] == "ORDER_MODIFIER" else []
    return len(orders) == 1 and orders[0]["expression"]["type"] == "STAR"


def _keys(node: tree.Node, items: list[tree.Node], splitter: Splitter) -> list[tree.Node]:
    groups = node["group_expressions"]
    distinct = tree.modifier(node, "DISTINCT_MODIFIER")
    if distinct is not None and distinct["distinct_on_targets"]:
        raise NoSplitError

    aggregates = partial(tree.calls, functions=splitter.functions)

    if groups:
        found = [explicit(group, items) for group in groups]
        known = [key for key in found if key is not None]
        if len(known) != len(found):
            raise NoSplitError
        return known
    if any(aggregates(item) for item in items) or (node["having"] and aggregates(node["having"])):
        return []
    if distinct is None:
        raise NoSplitError
    return items


def _sets(node: tree.Node, splitter: Splitter) -> tuple[tuple[str, ...], ...]:
    """Returns the key columns of each grouping set, or () for a plain GROUP BY."""
    groups = node["group_expressions"]
    if node["group_sets"] in ([], [list(range(len(groups)))]):
        return ()
    names = [splitter.key_name(explicit(group, splitter.items) or group) for group in groups]
    return tuple(tuple(names[place] for place in places) for places in node["group_sets"])


def _conditions(node: tree.Node, splitter: Splitter) -> list[tree.Node]:
    conditions = []
    for written in tree.conjuncts(node["where_clause"]):
        condition = unaliased(written, node["select_list"])
        if condition is None or pushdown.only_alias(condition, splitter.aliases) is None:
            raise NoSplitError
        if tree.calls(condition, splitter.functions):
            raise NoSplitError
        conditions.append(pushdown.over_rows(condition))
    return conditions
