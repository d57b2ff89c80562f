"""Moves the checks of values out of conditions, so that excluded rows don't fail a query.

DuckDB and the leaves evaluate the terms of a WHERE in any order. In ``price > 5 AND shop = 'a'``,
the unreadable price of another shop could fail the query, or an index could skip one of this shop
unnoticed. The condition therefore becomes::

    (price > 5 OR unreadable(price)) AND shop = 'a'
    AND CASE WHEN unreadable(price) AND shop = 'a' THEN fail() ELSE true END

A row then fails the query exactly if the condition's result depends on the unreadable value. A
comparison between tables, or with a subquery, keeps its check: an OR would prevent a hash join, and
a join sees only the rows that the conditions on each table have kept.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from aggregator.binding.binder import Bound
from aggregator.statement.barriers import Guard
from aggregator.statement.checked import Checked, fail_on, without_checks
from aggregator.statement.security import is_volatile
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    And,
    Case,
    Conjunction,
    Expression,
    Function,
    Join,
    Lambda,
    Node,
    Operator,
    Or,
    Select,
    Subquery,
    TableRef,
    When,
)

_PER_ELEMENT: Final = frozenset({"list_transform", "list_filter"})


def place_checks(bound: Bound) -> Bound:
    """The statement in which the checks in WHERE and ON spare the rows that these exclude."""
    if not bound.bindings.has_checks:
        return bound

    def rewrite(node: Node) -> Node:
        match node:
            case Checked() if node.spellings and node.spellings <= bound.bindings.spellings_named:
                return tree.named(node.value, node.alias)
            case Operator("TRY"):
                return without_checks(node)
            case Select() if node.where:
                return node.replace(where=_place(node.where, _join_conditions(node.source)))
            case Join() if node.condition and node.form == "REGULAR":
                return node.replace(condition=_place(node.condition, []))
        return node

    return replace(bound, node=tree.replace_all(bound.node, Node, rewrite))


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
    problem = _condition_problem(condition)
    if problem is None:
        return condition
    possible = tree.conjuncts(_assume(condition, True))
    # Both tests say that a row is not excluded. With the joins among them, the check stays above.
    tests = [
        *premises,
        *possible,
        tree.comparison("IS DISTINCT FROM", _assume(condition, False), tree.TRUE),
    ]
    is_undecided = And(
        tuple(without_checks(one) for one in tests if not is_volatile(one)) or (tree.TRUE,)
    )
    is_fine = When(tree.operation("IS NULL", problem), tree.TRUE)
    check = Case((is_fine, When(is_undecided, fail_on(problem, tree.TRUE))), tree.TRUE)
    return And((*possible, check))


def _assume(condition: Expression, outcome: bool) -> Expression:
    """The condition if each unreadable value turns out in favour of this outcome."""
    match condition:
        case Conjunction() | Guard():
            return tree.map_operands(condition, lambda part: _assume(part, outcome))
        case Operator("NOT", [operand]):
            return condition.replace(operands=(_assume(operand, not outcome),))
    if (problem := _condition_problem(condition)) is None:
        return condition
    if outcome:
        return Or((without_checks(condition), tree.operation("IS NOT NULL", problem)))
    return And((without_checks(condition), tree.operation("IS NULL", problem)))


def _condition_problem(condition: Expression) -> Expression | None:
    """The message of the checks that are moved out of a condition; None if none is."""
    if not tree.contains(condition, Checked):
        return None
    if isinstance(condition, Guard):
        inner = _condition_problem(condition.condition)
        visible = inner and tree.when(_assume(condition.visible, True), inner)
        return _first([_condition_problem(condition.visible), visible])
    if isinstance(condition, Conjunction) or tree.operands(condition, "NOT"):
        parts = (one for one in tree.children(condition) if isinstance(one, Expression))
        return _first([*map(_condition_problem, parts)])
    tables = {names[0] for names in tree.column_names(condition) if len(names) == 2}
    is_join = len(tables) > 1 or tree.contains(condition, Subquery)
    stays = is_join or is_volatile(condition) or tree.calls(condition, {"list_reduce"})
    return None if stays else _problem(condition)


def _problem(node: Node) -> Expression | None:
    """The message of the checks that evaluating an expression would reach."""
    match node:
        case Checked(value, problem):
            return _first([_problem(value), _problem(problem), without_checks(problem)])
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
        case Function(name, [listed, Lambda() as function]) if name in _PER_ELEMENT:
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
