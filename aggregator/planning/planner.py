"""Builds query plans.

There are three plan classes (:class:`alder.rpc.plan_classes.PlanClass`). An aggregate over one
collection is `partials`, and any other SELECT over one collection is `rows`. All other statements
are `gather`: they run on the aggregator over the rows that leaves send. In such a statement, each
inner SELECT that reads a single collection still gets the first class that fits it.

Leaves apply the conditions that were pushed down, so the aggregator does not evaluate these
conditions again, and columns that only these conditions read are not sent. If the caller requests
`gather`, leaves send rows and the statement runs as it was written. That is always correct, so
tests compare the results of the other classes with that result.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from aggregator.binding.binder import Bound
from aggregator.binding.select_list import default_name
from aggregator.planning import aggregate_plan, broadcast_join, join_inputs
from aggregator.planning.any_groups import any_groups
from aggregator.planning.finishing_sql import Finished, TableShape, Types, build_partials_read
from aggregator.planning.local_plans import Finishing, LocalPlanner
from aggregator.planning.preaggregation import Candidates, plan_preaggregation
from aggregator.planning.prepared_sql import needs_no_optimizer
from aggregator.predicates.where import Where, analyze_where
from aggregator.reads import fragments, pushdown, scan
from aggregator.reads.distribution import NO_DISTRIBUTIONS, UNKNOWN, Distribution
from aggregator.reads.plan import Plan, Read
from aggregator.statement import security
from aggregator.statement.scope import Bindings, Reference
from alder.common_errors import invalid
from alder.rpc.plan_classes import CODES, PlanClass, label_of
from alder_common.engine.prepared_connection import PreparedSql
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    BaseTable,
    Comparison,
    Conjunction,
    Constant,
    Expression,
    Function,
    NoTable,
    Operator,
    Query,
    Select,
    Star,
)
from alder_common.syntax.printing import to_sql


class Planner:
    """Builds query plans. It is not thread-safe."""

    def __init__(self, catalog: security.Catalog) -> None:
        self._catalog = catalog
        self._types = Types()

    def close(self) -> None:
        """Closes the DuckDB connection that is used to infer types."""
        self._types.close()

    def plan(
        self,
        bound: Bound,
        wanted_class: str,
        distributions: Mapping[str, Distribution] = NO_DISTRIBUTIONS,
        joins_on_leaves: bool = True,
        accelerated: bool = False,
        large: Candidates | None = None,
    ) -> Plan:
        """Builds a plan for a statement.

        ``wanted_class`` is the letter of a plan class, or "" to use the first class that can run
        the statement.

        ``distributions``: how collections are distributed over leaves. ``joins_on_leaves``: also
        plan broadcast and colocated joins, and local steps. ``accelerated``: leaves may have stored
        the partials of the statement's aggregates. ``large``: the tables that may be aggregated
        before a join or a quantile. Raises AlderError(INVALID_ARGUMENT) if the wanted class can't
        run the statement.
        """
        if wanted_class and wanted_class not in CODES.values():
            raise invalid(
                f"unknown plan class {wanted_class!r}; use a (partials), b (rows) or e (gather)"
            )
        plan = None
        if wanted_class in {"", PlanClass.PARTIALS} and (
            found := self._plan_aggregate(bound, distributions, accelerated)
        ):
            plan, finished = found
            if joins_on_leaves and not wanted_class:
                shapes = {plan.reads[0].table: TableShape(finished.columns, finished.empty)}
                local = LocalPlanner(bound, finished.query, shapes, distributions, self._types)
                plan = replace(plan, local=local.plan_steps(plan.reads))
        if plan is None and wanted_class in {"", PlanClass.ROWS}:
            plan = self._plan_scan(bound)
        if plan is None and wanted_class == "":
            plan = self._gather_parts(bound, distributions, joins_on_leaves, accelerated)
        if plan is None and wanted_class == PlanClass.GATHER:
            plan = self._gather_rows(bound)
        if plan is None:
            raise invalid(
                f"this statement can't run as {label_of(wanted_class)}, the requested plan "
                "class; request no plan class, so that Alder chooses one"
            )
        if large and not (wanted_class or accelerated or any(one.any_groups for one in plan.reads)):
            plan = replace(plan, preaggregation=plan_preaggregation(bound, large, self._types))
        is_prepared = plan.reads and not wanted_class and needs_no_optimizer(bound.node)
        return replace(plan, prepared=PreparedSql()) if is_prepared else plan

    def _plan_aggregate(
        self, bound: Bound, distributions: Mapping[str, Distribution], accelerated: bool
    ) -> tuple[Plan, Finished] | None:
        """The plan of an aggregate over one collection, and its final query; else None."""
        bindings = bound.bindings
        reference = pushdown.lone_reference(bound.node, bindings)
        if reference is None:
            return None
        known = replace(
            distributions.get(reference.collection, UNKNOWN), field_of=bindings.field_of
        )
        split = aggregate_plan.split_aggregate(bound, reference, self._catalog.aggregates, known)
        if split is None:
            return None
        columns = [(name, entry.sql_type) for entry, name in reference.columns.items()]
        finished = self._types.finish_split(split, columns)
        if finished is None:
            return None
        read = build_partials_read(split, finished, bindings, reference)
        if not accelerated:
            read = replace(read, any_groups=any_groups(split, bindings, reference))
        direct = (
            (split.direct, finished.types) if split.direct and not split.distinct_keys else None
        )
        plan = _build_plan(PlanClass.PARTIALS, bindings, finished.query, [read])
        return replace(plan, direct=direct, whole_sql=to_sql(split.whole)), finished

    def _plan_scan(self, bound: Bound) -> Plan | None:
        bindings = bound.bindings
        reference = pushdown.lone_reference(bound.node, bindings)
        if reference is None:
            return None
        pushed = pushdown.push_down_conditions(bound.node, bindings)
        if not isinstance(rest := pushed.rest, Select) or not (
            ending := _leaf_order(rest, reference)
        ):
            return None
        where = analyze_where(pushed.conditions[reference.alias], bindings, reference)
        wanted = tree.last_names(rest, ending)
        read = fragments.build_row_read(PlanClass.ROWS, bindings, reference, where, ending, wanted)
        plan = _build_plan(PlanClass.ROWS, bindings, rest, [read])
        return replace(plan, direct=scan.finished_rows(rest, bound.columns, reference))

    def _gather_parts(
        self,
        bound: Bound,
        distributions: Mapping[str, Distribution],
        joins_on_leaves: bool,
        accelerated: bool,
    ) -> Plan:
        """Builds a `gather` plan, with the best plan class for each single-collection subquery."""
        bindings = bound.bindings
        made: dict[str, Read] = {}
        aggregates: dict[str, join_inputs.Aggregate] = {}
        shapes: dict[str, TableShape] = {}

        def split_inner(select: Select) -> Query:
            # The whole statement was tried before.
            is_new = select is not bound.node and isinstance(select.source, BaseTable)
            if is_new and not any(isinstance(item, Star) for item in select.items):
                names = [item.alias or default_name(item) for item in select.items]
                inner = Bound(select, bindings, names)
                if found := self._plan_aggregate(inner, distributions, accelerated):
                    [read], finishing = found[0].reads, found[1].query
                    shapes[read.table] = TableShape(read.columns, found[1].empty)
                    made[read.table], aggregates[read.table] = read, (select, finishing)
                    return Finishing(read.table, finishing)
            return tree.map_children(
                select, lambda child: tree.replace_outermost(child, Select, split_inner)
            )

        pushed = pushdown.push_down_conditions(
            tree.replace_outermost(bound.node, Select, split_inner), bindings
        )
        wheres = _analyze_pushed(pushed, bindings)
        endings = {
            reference.table: ending
            for select in tree.find_all(Select, pushed.rest)
            if (reference := pushdown.lone_reference(select, bindings))
            and (ending := _leaf_order(select, reference))
        }
        wanted = tree.last_names(pushed.rest, *endings.values())
        reads = [
            made.get(reference.table)
            or fragments.build_row_read(
                PlanClass.ROWS if reference.table in endings else PlanClass.GATHER,
                bindings,
                reference,
                wheres[reference.table],
                endings.get(reference.table),
                wanted,
            )
            for reference in bindings.references
        ]
        plan = _build_plan(PlanClass.GATHER, bindings, pushed.rest, reads)
        if aggregates and not joins_on_leaves:
            whole = tree.replace_outermost(
                pushed.rest, Finishing, lambda one: aggregates[one.table][0]
            )
            plan = replace(plan, whole_sql=to_sql(whole))
        plan = join_inputs.with_reductions(plan, bound, accelerated)
        if not joins_on_leaves:
            if plan.reductions:
                return join_inputs.describe_inputs(plan, bound, wheres, endings, aggregates)
            return plan
        shapes = {read.table: TableShape(read.columns) for read in reads} | shapes
        local = LocalPlanner(bound, pushed.rest, shapes, distributions, self._types)
        joins = broadcast_join.list_joins(bound, pushed, plan.reductions, local.distributions)
        if plan.reductions or joins or local.list_pairs(reads):
            plan = join_inputs.describe_inputs(plan, bound, wheres, endings, aggregates)
        plan = self._with_joins(plan, bound, wheres, joins)
        colocated = (*plan.colocated, *local.plan_joins(plan, wheres, aggregates))
        return replace(plan, colocated=colocated, local=local.plan_steps(reads))

    def _with_joins(
        self,
        plan: Plan,
        bound: Bound,
        wheres: Mapping[str, Where],
        joins: Sequence[broadcast_join.Joined],
    ) -> Plan:
        """Adds the alternative plans in which leaves join tables."""
        broadcasts: list[tuple[str, Plan]] = []
        colocated: list[tuple[str, Plan]] = []
        for one in joins:
            other = self._plan_join(bound, wheres, plan, one)
            if other is not None:
                found = colocated if one.colocated else broadcasts
                found.append((one.big.table, other))
        return replace(plan, broadcasts=tuple(broadcasts), colocated=tuple(colocated))

    def _plan_join(
        self, bound: Bound, wheres: Mapping[str, Where], plan: Plan, one: broadcast_join.Joined
    ) -> Plan | None:
        """Builds the plan in which one collection's leaves run the whole join; None if they
        can't.
        """
        split = aggregate_plan.split_aggregate(one.bound, one.big, self._catalog.aggregates)
        if split is None:
            return None
        leaf = broadcast_join.over_join(split.leaf, one.join)
        split = replace(split, aggregation=None, direct=None)
        columns = [
            (name, entry.sql_type)
            for reference in bound.bindings.references
            for entry, name in reference.columns.items()
        ]
        finished = self._types.finish_split(split, columns)
        if finished is None:
            return None
        where = wheres[one.big.table]
        fragment = fragments.build_fragment(bound.bindings, one.big, to_sql(leaf), where)
        fragments.describe_conditions(fragment, where)
        fragment.partial_aggregate = True
        reads = {read.table: read for read in plan.reads}
        colocated = "" if one.colocated is None else one.colocated.table
        away = {one.big.table, colocated}
        reads[one.big.table] = replace(
            reads[one.big.table],
            read_class=PlanClass.PARTIALS,
            fragment=fragment,
            columns=finished.columns,
            distinct_column=finished.distinct_column,
            inputs=tuple(table for table in reads if table not in away),
            joined=colocated,
            shown_sql=fragments.print_for_people(leaf, bound.bindings),
        )
        joined = _build_plan(PlanClass.PARTIALS, bound.bindings, finished.query, [*reads.values()])
        return replace(joined, reductions=plan.reductions)

    def _gather_rows(self, bound: Bound) -> Plan:
        """Builds the plain `gather` plan: leaves send rows, and the statement runs as written."""
        bindings = bound.bindings
        wheres = _analyze_pushed(
            pushdown.push_down_conditions(bound.node, bindings, only_where=True), bindings
        )
        reads = [
            fragments.build_row_read(PlanClass.GATHER, bindings, reference, wheres[reference.table])
            for reference in bindings.references
        ]
        return _build_plan(PlanClass.GATHER, bindings, bound.node, reads)


def _is_constant(node: Query) -> bool:
    """True for a SELECT of literals and operators."""
    return (
        isinstance(node, Select)
        and node.source == NoTable()
        and node.sample is None
        and all(
            isinstance(part, Constant | Comparison | Conjunction | Operator)
            or (isinstance(part, Function) and part.is_operator)
            for part in tree.find_all(Expression, node)
        )
    )


def _build_plan(
    plan_class: PlanClass, bindings: Bindings, final: Query, reads: Sequence[Read]
) -> Plan:
    """Builds a plan from the requests to leaves, and the query over their results."""
    return Plan(
        plan_class,
        tuple(reads),
        to_sql(final),
        bindings.user_names(),
        constant=not reads and _is_constant(final),
        shown_sql=fragments.print_for_people(final, bindings),
    )


def _analyze_pushed(pushed: pushdown.Pushed, bindings: Bindings) -> dict[str, Where]:
    """The predicate of each gathered table."""
    return {
        reference.table: analyze_where(pushed.conditions[reference.alias], bindings, reference)
        for reference in bindings.references
    }


def _leaf_order(rest: Select, reference: Reference) -> Select | None:
    """The DISTINCT ON, ORDER BY and LIMIT that leaves apply; None if they can't apply all."""
    return (
        None
        if rest.where or not scan.picks_rows(rest)
        else scan.build_ending(rest, reference.alias)
    )
