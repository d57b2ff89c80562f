"""Statement shapes, which let statements that differ only in WHERE values share one plan.

A value is taken out of the WHERE if it is directly compared with a name. Whether the plan really is
the same for all values shows only once that name is bound (:func:`find_misfits`).
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from hashlib import blake2b
from typing import Final

from aggregator.predicates import list_members
from aggregator.predicates.comparisons import MIRRORED
from aggregator.predicates.model import FieldOf
from aggregator.statement import memberships
from aggregator.statement.placeholders import COLUMN_TYPES, Placeholder
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    Between,
    Cast,
    ColumnRef,
    Comparison,
    Conjunction,
    Constant,
    Expression,
    Function,
    Join,
    Lambda,
    Node,
    Operator,
    Parameter,
    Query,
    Select,
    Star,
    Subquery,
    TableFunction,
    TypeName,
)

VALUES_MAX: Final = 10_000
_NAMING_FIELDS: Final = "name", "names", "operator", "kind"


@dataclass(frozen=True, slots=True)
class Shape:
    """A statement with a placeholder for each of its ``values``: literals or parameters.

    Equal shapes have the same ``key``. ``id`` also ignores the literals that remain in the tree, so
    it only predicts costs. ``size``: roughly the bytes that the tree needs.
    """

    key: bytes
    id: int
    node: Query
    values: tuple[Expression, ...]
    size: int

    def fill(self, values: Sequence[Expression]) -> Query:
        """The tree with these nodes in place of its placeholders."""
        if not (values and isinstance(self.node, Select) and self.node.where):
            return self.node
        where = tree.replace_outermost(self.node.where, Placeholder, lambda old: values[old.number])
        return self.node.replace(where=where)


def build_shape(query: Query) -> Shape:
    """Takes the values out of a statement's WHERE."""
    values: list[Expression] = []
    node = _take_from_where(query, values) if isinstance(query, Select) else query
    if len(values) > VALUES_MAX:
        node, values = query, []
    # Unlike its SQL, this has all that the tree says, such as barriers and name bindings.
    text = repr(node).encode()
    key = blake2b(text, digest_size=32).digest()
    return Shape(key, _compute_id(node), node, tuple(values), len(text))


def _compute_id(query: Query) -> int:
    outline = [
        (type(node).__name__, *[getattr(node, name, "") for name in _NAMING_FIELDS])
        for node in tree.walk(query)
        if not isinstance(node, Constant | Parameter | Placeholder)
    ]
    return int.from_bytes(blake2b(repr(outline).encode(), digest_size=8).digest())


def find_misfits(nodes: Sequence[Node], field_of: FieldOf) -> frozenset[int]:
    """The placeholders among the nodes of a bound statement on whose values its plan may depend.

    The others occur only in comparisons with a column that treats all their values alike.
    """
    uses = Counter([node.number for node in nodes if isinstance(node, Placeholder)])
    for node in nodes if uses else ():
        for column, value in _list_comparisons(node):
            if isinstance(value, Placeholder) and (
                field := list_members.field_read(column, field_of)
            ):
                # An IN list of times in strings is bound as an OR.
                is_plain = isinstance(node, Comparison) or value.kind != "TIME_STRING"
                uses[value.number] -= is_plain and field.sql_type in COLUMN_TYPES[value.kind]
    return frozenset(+uses)


def _list_comparisons(node: Node) -> Sequence[tuple[Expression, Expression]]:
    """Each pair of operands that could be a column and a value."""
    match node:
        case Comparison(_, left, right):
            return [(left, right), (right, left)]
        case Operator("IN", [column, *values]):
            return [(column, value) for value in values]
        case Between(column, low, high):
            return [(column, low), (column, high)]
        case Function(name, [listed, value]) if name in memberships.CONTAINS:
            call = list_members.lambda_call(listed, list_members.TRANSFORMS)
            return [(call[2], value)] if call else []
    return []


def _take_from_where(query: Select, values: list[Expression]) -> Select:
    return query.replace(where=_take_values(query.where, values)) if query.where else query


def _take_values(node: Expression, values: list[Expression]) -> Expression:
    """Replaces a condition's values by placeholders, and appends them to ``values``."""

    def take(operand: Expression) -> Expression:
        match operand:
            case Constant() | Parameter() | Cast(Constant(), TypeName("TIMESTAMP")):
                values.append(operand)
                return Placeholder(len(values) - 1)
        return operand

    if isinstance(node, Function | Comparison):
        node = _take_in_lambdas(node, values)
    match node:
        case Conjunction() | Operator("NOT"):
            return tree.map_operands(node, lambda operand: _take_values(operand, values))
        case Function("struct_pack", [test, result]):  # A list comprehension's condition is first.
            return node.replace(arguments=(_take_values(test, values), result))
        case Operator("IN", [column, *_]) | Between(column) if _is_name(column):
            return tree.map_operands(node, take)
        case Comparison(operator, left, right) if operator in MIRRORED:
            return tree.map_operands(node, take) if _is_name(left) or _is_name(right) else node
        case Subquery(
            _, Select(source=TableFunction(call) | Join(right=TableFunction(call))) as query
        ):
            if tree.function_name(call) == "unnest":
                query = _take_from_where(query, values)
                return node.replace(query=query, operand=node.operand and take(node.operand))
        case Function(name) if name in memberships.CONTAINS and tree.contains(node, Lambda):
            return node.replace(arguments=tuple(map(take, node.arguments)))
    return node


def _take_in_lambdas(node: Expression, values: list[Expression]) -> Expression:
    """Like :func:`_take_values`, for the conditions in lambdas over the lists of a column."""
    match node:
        case Star() | Subquery() | ColumnRef() | Constant():
            return node
        case Function(_, [listed, Lambda(_, body) as test]) if _is_name(listed):
            return node.replace(arguments=(listed, test.replace(body=_take_values(body, values))))
    return tree.map_operands(node, lambda operand: _take_in_lambdas(operand, values))


def _is_name(node: Expression) -> bool:
    """True for a column, or a member, element or slice of one."""
    while operands := tree.operands(node, "MEMBER", "INDEX", "SLICE"):
        node = operands[0]
    return isinstance(node, ColumnRef)
