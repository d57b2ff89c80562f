"""Simplifies expressions in which some columns have been replaced by NULL.

Each result has the value and the SQL type of the original. DuckDB evaluates the parts that have
become constant, so only the operators that choose between their operands need rules here.
"""

from collections.abc import Callable, Sequence
from typing import Final, cast

from aggregator.statement import templates
from aggregator.statement.checked import Checked
from aggregator.statement.evaluator import Evaluator
from aggregator.statement.guards import GuardedComparison
from aggregator.statement.merged_columns import TestsByType, merge_tests
from aggregator.statement.security import is_volatile
from aggregator.statement.templates import Template
from alder.errors import AlderError
from alder_common.syntax import masking, tree
from alder_common.syntax.nodes import (
    And,
    Between,
    Case,
    Cast,
    ColumnRef,
    Comparison,
    Conjunction,
    Expression,
    Lambda,
    Node,
    Operator,
    OperatorKind,
)
from alder_common.syntax.printing import to_sql

EVALUATIONS_MAX: Final = 128
"""Each is a call to DuckDB, so the further parts of a statement stay as they are."""
_TRUTH: Final = {"true": tree.TRUE, "false": tree.FALSE}
_PRESENCE: Final[tuple[OperatorKind, ...]] = "IS NULL", "IS NOT NULL"


class Null(Expression, frozen=True):
    """NULL in an SQL type."""

    sql_type: str

    def lower(self) -> Node:
        return templates.cast(tree.NULL, self.sql_type)


_UNKNOWN: Final = Null("BOOLEAN")


class NullFolding:
    """``column_type`` gives the SQL type of a table's column, and "" for any other name."""

    def __init__(self, evaluator: Evaluator, column_type: Callable[[str], str]) -> None:
        self._evaluator, self._column_type = evaluator, column_type
        self._folded: dict[Expression, Expression] = {}
        self._evaluations = 0

    def fold(self, node: Expression) -> Expression:
        """The simplified expression, without an alias."""
        if (node := tree.named(node, "")) not in self._folded:
            self._folded[node] = self._fold(node)
        return self._folded[node]

    def fold_filter(self, condition: Expression) -> Expression:
        """Like :meth:`fold`, for a clause that treats NULL as false."""
        folded = self.fold(condition)
        if isinstance(folded, Conjunction):
            return _fold_conjunction(folded, [*map(self.fold_filter, folded.operands)])
        return tree.FALSE if isinstance(folded, Null) else folded

    def _fold(self, node: Expression) -> Expression:
        if isinstance(node, Null | Lambda):
            return node
        if tree.contains(node, Null) and (constant := self._evaluate(node)):
            return constant
        folded = tree.map_operands(node, lambda one: tree.named(self.fold(one), one.alias))
        if isinstance(folded, Checked | GuardedComparison) and folded != node:
            return self.fold(cast(Expression, folded.lower()))
        if isinstance(folded, Template) and any(map(_is_known, folded.arguments)):
            return self.fold(templates.expand(folded))
        return (folded != node and self._evaluate(folded)) or self._apply_rules(folded)

    def _apply_rules(self, node: Expression) -> Expression:
        match node:
            case Conjunction(operands):
                simpler = _fold_conjunction(node, operands)
                return node if simpler == node else self._in_type_of(node, simpler)
            case Comparison(operator, left, right) if not operator.startswith("IS"):
                return _UNKNOWN if Null in {type(left), type(right)} else node
            case Between(Null()) | Operator("IN" | "NOT IN", [Null(), *_]):
                return _UNKNOWN
            case Operator("COALESCE", operands) if Null in map(type, operands):
                return self._in_type_of(node, _without_nulls(node))
            case Case(branches) if any(_is_known(one.condition) for one in branches):
                return self._in_type_of(node, _fold_case(node))
            case Cast(ColumnRef(names), name) if to_sql(name) == self._column_type(names[-1]):
                return node.child
        return node

    def _in_type_of(self, original: Expression, simpler: Expression) -> Expression:
        """The operands that were dropped may have decided the type."""
        wanted, own = self._type_of(original), self._type_of(simpler)
        if not wanted or wanted == own:
            return simpler if wanted else original
        return Null(wanted) if simpler == tree.NULL else templates.cast(simpler, wanted)

    def _type_of(self, node: Expression) -> str:
        """Empty if it is unknown."""
        if (count := self._evaluations + 1) > EVALUATIONS_MAX:
            return ""
        self._evaluations = count
        typed = tree.replace_outermost(
            node,
            ColumnRef,
            lambda one: Null(own) if (own := self._column_type(one.names[-1])) else one,
        )
        return str(self._evaluator.type_of(f"SELECT {to_sql(typed)}") or "")

    def _evaluate(self, node: Expression) -> Expression | None:
        """The value of an expression without columns, if that is NULL, true or false."""
        if any(map(self._column_type, tree.last_names(node))) or is_volatile(node):
            return None
        if masking.SECRET in to_sql(node) or not (sql_type := self._type_of(node)):
            return None
        try:
            text = self._evaluator.constant_text(node)
        except AlderError:
            return None  # The query fails only if it evaluates the expression.
        if text is None:
            return Null(sql_type)
        return _TRUTH[text] if sql_type == "BOOLEAN" else None


def _is_known(node: Expression) -> bool:
    return isinstance(node, Null) or node in {tree.TRUE, tree.FALSE}


def _fold_conjunction(node: Conjunction, operands: Sequence[Expression]) -> Expression:
    is_and = isinstance(node, And)
    neutral, decisive = (tree.TRUE, tree.FALSE) if is_and else (tree.FALSE, tree.TRUE)
    left = tuple(one for one in operands if one != neutral)
    tested = [{*(own for one in left for own in tree.operands(one, kind))} for kind in _PRESENCE]
    if decisive in left or not tested[0].isdisjoint(tested[1]):
        return decisive
    return node.replace(operands=left) if left[1:] else left[0] if left else neutral


def _without_nulls(node: Operator) -> Expression:
    """A COALESCE with only its other operands."""
    left = tuple(one for one in node.operands if not isinstance(one, Null))
    if len(left) < 2:
        return left[0] if left else tree.NULL
    if not isinstance(node, TestsByType):
        return node.replace(operands=left)
    widest = node.operands[node.widest]
    return merge_tests(left, left.index(widest)) if widest in left else tree.first_of(left)


def _fold_case(node: Case) -> Expression:
    branches, otherwise = [], node.otherwise
    for branch in node.branches:
        if branch.condition == tree.TRUE:
            otherwise = branch.result
            break
        if not _is_known(branch.condition):
            branches.append(branch)
    return Case(tuple(branches), otherwise) if branches else otherwise
