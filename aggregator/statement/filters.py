"""Conditions that have a simpler form in a clause such as WHERE, which treats NULL as false."""

from alder_common.syntax import tree
from alder_common.syntax.nodes import Conjunction, Expression, Operator


class FalseForSomeNulls(Operator, frozen=True):
    """A COALESCE of a condition and an expression that is never true."""


def as_filter(condition: Expression) -> Expression:
    """A condition for a clause that treats NULL as false, in the form that indexes can serve."""
    if isinstance(condition, FalseForSomeNulls):
        return as_filter(condition.operands[0])
    return (
        tree.map_operands(condition, as_filter) if isinstance(condition, Conjunction) else condition
    )
