"""Binds the operands of an expression that has rules in PostgreSQL's dialect, and applies them."""

from typing import Final

from aggregator.binding.functions import Arguments, argument_scope
from aggregator.binding.scope import Column, Scope, bound_node
from aggregator.postgres import rules
from aggregator.postgres.calls import Call
from aggregator.statement import memberships, tree
from aggregator.statement.postgres_text import RULE
from aggregator.values.value import Value

_OPERANDS: Final = {
    "CAST": ("child",),
    "COMPARISON": ("left", "right"),
    "BETWEEN": ("input", "lower", "upper"),
}


def bound(expressions: Arguments, marked: tree.Node, scope: Scope) -> Value:
    """The bound expression. Raises AlderError."""
    node = {key: value for key, value in marked.items() if key != RULE}

    def native(*operands: Value, name: str = "") -> Value:
        made = _with_operands(node, [bound_node(Column("", one)) for one in operands])
        return expressions.value(tree.renamed_function(made, name) if name else made, scope)

    inner = argument_scope(node, scope)
    operands = [expressions.value(one, inner) for one in _operands(node)]
    return rules.applied(Call(expressions.context, marked[RULE], node, native), operands)


def _operands(node: tree.Node) -> list[tree.Node]:
    if node["class"] in _OPERANDS:
        return [node[key] for key in _OPERANDS[node["class"]]]
    if node["class"] == "SUBQUERY":
        return [node["child"], memberships.unnested(node) or {}]
    return tree.arguments(node) if "arguments" in node else list(node["children"])


def _with_operands(node: tree.Node, operands: list[tree.Node]) -> tree.Node:
    if node["class"] in _OPERANDS:
        return node | dict(zip(_OPERANDS[node["class"]], operands, strict=True))
    if "arguments" in node:
        pairs = zip(node["arguments"], operands, strict=True)
        return {**node, "arguments": [{**entry, "expression": one} for entry, one in pairs]}
    return {**node, "children": operands}
