"""Moves the checks of values out of conditions, so that excluded rows don't fail a query.

DuckDB and the leaves evaluate the terms of a WHERE in any order. In ``price > 5 AND shop = 'a'``,
the unreadable price of another shop could fail the query, or an index could skip one of this shop
unnoticed. The condition therefore becomes::

    (price > 5 OR unreadable(price)) AND shop = 'a'
    AND CASE WHEN unreadable(price) AND shop = 'a' THEN fail() ELSE true END

A row then fails the query exactly if the condition's result depends on the unreadable value.

A comparison with a subquery keeps its check, and so does one that a join needs for its hash table.
Both see only the rows that the conditions on each table have kept.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from aggregator.binding.binder import Bound
from aggregator.statement.barriers import Guard
from aggregator.statement.checked import Checked, fail_on, without_checks
from aggregator.statement.filters import FalseForSomeNulls, as_filter
from aggregator.statement.security import is_volatile
from aggregator.values.coercions import can_repeat
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    And,
    Call,
    Case,
    Cast,
    Comparison,
    Conjunction,
    Expression,
    Function,
    Join,
    Lambda,
    Node,
    Operator,
    Or,
    Select,
    TableRef,
    When,
)

_REDUCTIONS: Final = frozenset({"list_reduce", "array_reduce", "reduce"})
"""Unlike other lambdas, theirs can't be evaluated for each element by itself."""


def place_checks(bound: Bound) -> Bound:
    """The statement in which the checks in WHERE and ON spare the rows that these exclude."""
    if not bound.bindings.has_checks:
        return bound

    def rewrite(node: Node) -> Node:
        match node:
            case Checked() if node.spellings and node.spellings <= bound.bindings.spellings_named:
                return tree.named(node.value, node.alias)
            case Comparison("=") | Operator("IN"):
                return _spare_unequal(node)
            case Operator("TRY") | Cast(is_try=True, child=Checked()):
                return without_checks(node)
            case Call() if node.filter:
                return _check_only_filtered(node, node.filter)
            case Select() if node.where:
                return node.replace(
                    where=_place(as_filter(node.where), _join_conditions(node.source))
                )
            case Join() if node.condition and node.form == "REGULAR":
                return node.replace(condition=_place(as_filter(node.condition), []))
        return node

    return replace(bound, node=tree.replace_all(bound.node, Node, rewrite))


def _spare_unequal(equality: Expression) -> Expression:
    """Makes ``id = 5`` false for the word in a declared integer, so that indexes can serve it."""
    sides = [one for one in tree.children(equality) if tree.column_names(one)]
    match sides:
        case [Checked(_, problem, equals_nothing=True)]:
            if_misfit = tree.when(tree.operation("IS NOT NULL", problem), tree.FALSE)
            plain = tree.named(without_checks(equality), "")
            return FalseForSomeNulls("COALESCE", (plain, if_misfit), alias=equality.alias)
    return equality


def _check_only_filtered(call: Call, condition: Expression) -> Call:
    """DuckDB computes the arguments of an aggregate even for the rows that its FILTER drops."""

    def restrict(node: Checked) -> Checked:
        return node.replace(problem=tree.when(without_checks(condition), node.problem))

    return tree.replace_all(call.replace(filter=None), Checked, restrict).replace(filter=condition)


def _join_conditions(source: TableRef) -> list[Expression]:
    """The conditions of joins that all rows of a FROM clause meet."""
    if not isinstance(source, Join):
        return []
    if source.kind in {"LEFT", "SEMI", "ANTI"}:
        return _join_conditions(source.left)
    if source.kind != "INNER":
        return []
    own = tree.conjuncts(source.condition) if source.form == "REGULAR" else []
    return [*_join_conditions(source.left), *_join_conditions(source.right), *own]


def _place(condition: Expression, premises: Sequence[Expression]) -> Expression:
    """``premises`` hold for all rows that reach the condition."""
    if not tree.contains(condition, Checked):
        return condition
    mover = _Mover([*premises, *tree.conjuncts(condition)])
    if (problem := mover.find_problem(condition)) is None:
        return condition
    possible = tree.conjuncts(mover.assume(condition, True))
    is_uncertain = tree.comparison("IS DISTINCT FROM", mover.assume(condition, False), tree.TRUE)
    # With the premises in it, the check can't be pushed below the joins.
    tests = [
        without_checks(one) for one in (*premises, *possible, is_uncertain) if not is_volatile(one)
    ]
    branches = (
        When(tree.operation("IS NULL", problem), tree.TRUE),
        When(tree.conjunction(tests) or tree.TRUE, fail_on(problem, tree.TRUE)),
    )
    return And((*possible, Case(branches, tree.TRUE)))


class _Mover:
    """Separates a condition from its checks. ``terms`` are all that the rows must meet."""

    def __init__(self, terms: Sequence[Expression]) -> None:
        equalities = (one for one in terms if isinstance(one, Comparison) and one.operator == "=")
        self._joined = {_tables(one) for one in equalities if not tree.contains(one, Checked)}

    def assume(self, condition: Expression, outcome: bool) -> Expression:
        """The condition if each unreadable value turns out in favour of this outcome."""
        match condition:
            case Conjunction() | Guard():
                return tree.map_operands(condition, lambda part: self.assume(part, outcome))
            case Operator("NOT", [operand]):
                return condition.replace(operands=(self.assume(operand, not outcome),))
        if (problem := self.find_problem(condition)) is None:
            return condition
        if outcome:
            return Or((without_checks(condition), tree.operation("IS NOT NULL", problem)))
        return And((without_checks(condition), tree.operation("IS NULL", problem)))

    def find_problem(self, condition: Expression) -> Expression | None:
        """The message of the checks that are moved out of a condition; None if none is."""
        match condition:
            case Guard(visible, guarded):
                inner = self.find_problem(guarded)
                inner = inner and tree.when(self.assume(visible, True), inner)
                return _first([self.find_problem(visible), inner])
            case Conjunction() | Operator("NOT"):
                return _first([*map(self.find_problem, condition.operands)])
        tables = _tables(condition)
        is_join_key = len(tables) > 1 and tables not in self._joined
        if is_join_key or not can_repeat(condition) or tree.calls(condition, _REDUCTIONS):
            return None
        return _problem(condition)


def _tables(node: Expression) -> frozenset[str]:
    return frozenset(names[0] for names in tree.column_names(node) if len(names) == 2)


def _problem(node: Node) -> Expression | None:
    """The message of the checks that evaluating an expression would reach."""
    match node:
        case Checked(value, problem):
            return _first([_problem(problem), without_checks(problem), _problem(value)])
        case Case(branches, otherwise):
            found = _problem(otherwise)
            for branch in reversed(branches):
                result = _problem(branch.result)
                if result or found:
                    taken = When(without_checks(branch.condition), result or tree.NULL)
                    found = Case((taken,), found or tree.NULL)
                found = _first([_problem(branch.condition), found])
            return found
        case Operator("COALESCE", [first, *others]) if others:
            later = _problem(tree.first_of(others))
            is_reached = tree.operation("IS NULL", without_checks(first))
            return _first([_problem(first), later and tree.when(is_reached, later)])
        case Function(_, [listed, Lambda() as function]):
            if not (each := _problem(function.body)):
                return _problem(listed)
            messages = tree.function(
                "list_transform", without_checks(listed), function.replace(body=each)
            )
            return _first([_problem(listed), tree.function("list_min", messages)])
    return _first([*map(_problem, tree.children(node))])


def _first(problems: Sequence[Expression | None]) -> Expression | None:
    distinct = [*dict.fromkeys(filter(None, problems))]
    return tree.first_of(distinct) if distinct else None
