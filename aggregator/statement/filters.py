"""Conditions that have a simpler form in a clause such as WHERE, which treats NULL as false."""

from aggregator.statement.checked import Checked
from alder_common.syntax import tree
from alder_common.syntax.nodes import Conjunction, Expression, Operator, Or


class FalseForSomeNulls(Operator, frozen=True):
    """A COALESCE of a condition and an expression that is never true."""


class NullForSomeFalse(Or, frozen=True):
    """An OR of a condition and an expression that is never true."""


def as_filter(condition: Expression) -> Expression:
    """A condition for a clause that treats NULL as false, in the form that indexes can serve."""
    if isinstance(condition, FalseForSomeNulls | NullForSomeFalse):
        return as_filter(condition.operands[0])
    if isinstance(condition, Checked):
        return condition.replace(value=as_filter(condition.value))
    return (
        tree.map_operands(condition, as_filter) if isinstance(condition, Conjunction) else condition
    )
