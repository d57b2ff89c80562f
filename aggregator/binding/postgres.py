"""Binds the operands of an expression that has rules in PostgreSQL's dialect, and applies them."""

from collections.abc import Sequence

from aggregator.binding.functions import Arguments, argument_scope
from aggregator.binding.scope import Column, Scope, bound_node
from aggregator.postgres import rules
from aggregator.postgres.calls import Call
from aggregator.statement import memberships
from aggregator.values.value import Value
from alder_common.syntax import nodes, tree
from alder_common.syntax.nodes import Between, Cast, Comparison, Expression, Operator, Subquery


def bind_postgres(expressions: Arguments, marked: Expression, scope: Scope) -> Value:
    """The bound expression. Raises AlderError."""
    node = marked.replace(rule="")

    def native(*operands: Value, name: str = "") -> Value:
        made = _with_operands(node, tuple(bound_node(Column("", one)) for one in operands))
        return expressions.value(
            made.replace(name=name) if name and isinstance(made, nodes.Call) else made, scope
        )

    inner = argument_scope(node, scope)
    operands = [expressions.value(one, inner) for one in _operands(node)]
    return rules.apply_rules(Call(expressions.context, marked.rule, node, native), operands)


def _operands(node: Expression) -> Sequence[Expression]:
    match node:
        case Cast(child):
            return [child]
        case Subquery(operand=Expression() as operand) if listed := memberships.find_unnested_list(
            node
        ):
            return [operand, listed]
        case nodes.Call(_, arguments):
            return arguments
    return [child for child in tree.children(node) if isinstance(child, Expression)]


def _with_operands(node: Expression, operands: tuple[Expression, ...]) -> Expression:
    match node:
        case Cast():
            return node.replace(child=operands[0])
        case Comparison():
            return Comparison(node.operator, *operands)
        case Between():
            return Between(*operands)
        case nodes.Call():
            return node.replace(arguments=operands)
        case Operator():
            return node.replace(operands=operands)
    raise AssertionError(f"no rule binds a {type(node).__name__} natively")
