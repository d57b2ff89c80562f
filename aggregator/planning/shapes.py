"""Statement shapes, which let statements that differ only in their values share one plan.

A value is taken out of a WHERE or ON if it is directly compared with a name. Whether the plan
really is the same for all values shows only once that name is bound (:func:`find_misfits`). The
text query of `match`, and the outermost LIMIT and OFFSET, are values too.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum, auto
from hashlib import blake2b
from typing import Final

from aggregator.functions.allowed import MATCH
from aggregator.predicates import list_members
from aggregator.predicates.comparisons import MIRRORED
from aggregator.predicates.model import FieldOf
from aggregator.statement import memberships
from aggregator.statement.barriers import Barrier
from aggregator.statement.instants import TextTime
from aggregator.statement.merged_columns import MergedColumns
from aggregator.statement.names import Field
from aggregator.statement.placeholders import COLUMN_TYPES, Placeholder
from alder.catalog import sql_types
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    Between,
    Cast,
    ColumnRef,
    Comparison,
    Conjunction,
    Constant,
    Cte,
    DerivedTable,
    Expression,
    Function,
    Join,
    Lambda,
    Limit,
    Node,
    Operator,
    Parameter,
    Query,
    Select,
    SetOperation,
    Star,
    Subquery,
    TableFunction,
    TypeName,
)

VALUES_MAX: Final = 10_000
_NAMING_FIELDS: Final = "name", "names", "operator", "kind"


class Role(Enum):
    """What a statement does with a value."""

    COMPARED = auto()
    SEARCH = auto()
    """The text query of `match`."""
    LIMIT = auto()
    OFFSET = auto()
    OTHER = auto()
    """Anything else, so each value needs a plan of its own."""


class Argument(Expression, frozen=True):
    """Stands for a value while a statement is rewritten once for all values."""

    number: int


@dataclass(frozen=True, slots=True)
class Shape:
    """A statement with a placeholder for each of its values, whose ``roles`` it lists.

    Equal shapes have the same ``key``. ``id`` also ignores the literals that remain in the tree, so
    it only predicts costs. ``size``: roughly the bytes that the tree needs.
    """

    key: bytes
    id: int
    node: Query
    roles: tuple[Role, ...]
    size: int

    def fill(self, values: Sequence[Expression]) -> Query:
        """The tree with these nodes in place of its placeholders."""

        def fill(old: Placeholder) -> Expression:
            return tree.named(values[old.number], old.alias)

        return tree.replace_outermost(self.node, Placeholder, fill) if values else self.node


def build_shape(query: Query, is_rewritten: bool = False) -> tuple[Shape, tuple[Expression, ...]]:
    """Splits a statement into its shape and its values: literals, parameters and arguments.

    If it ``is_rewritten`` from a shape, its literals are those of views. These never vary, so they
    stay in the tree.
    """
    taken = _Values(takes_literals=not is_rewritten)
    node = taken.take_from_limit(taken.take_from_query(query))
    if len(taken.values) > VALUES_MAX:
        node, taken = query, _Values(takes_literals=False)
    if is_rewritten:
        node = tree.replace_outermost(node, Argument, lambda one: taken.take(one, Role.OTHER))
    # Unlike its SQL, this has all that the tree says, such as barriers and name bindings.
    text = repr((node, [role.value for role in taken.roles])).encode()
    key = blake2b(text, digest_size=32).digest()
    return Shape(key, _compute_id(node), node, tuple(taken.roles), len(text)), tuple(taken.values)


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
            if not isinstance(value, Placeholder) or value.kind == "NANOSECOND_STRING":
                continue
            if isinstance(column, TextTime):
                uses[value.number] -= isinstance(node, Comparison) and value.is_typed_time
            elif field := _compared_field(column, field_of):
                # An IN list of times in strings is bound as an OR.
                is_plain = isinstance(node, Comparison) or value.kind != "TIME_STRING"
                uses[value.number] -= is_plain and field.sql_type in COLUMN_TYPES[value.kind]
    return frozenset(+uses)


def _compared_field(node: Expression, field_of: FieldOf) -> Field | None:
    # Only a declared type is compared like a column; mixed values depend on the literal.
    if isinstance(node, MergedColumns) and (node.is_declared or node.sql_type == sql_types.DOUBLE):
        return Field("", node.sql_type)
    return list_members.field_read(node, field_of)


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


class _Values:
    """Replaces the values of one statement by placeholders, and collects them."""

    def __init__(self, takes_literals: bool) -> None:
        self._takes_literals = takes_literals
        self.values: list[Expression] = []
        self.roles: list[Role] = []

    def take(self, node: Expression, role: Role = Role.COMPARED) -> Expression:
        """The placeholder for a value; any other node as it is."""
        if not _is_value(node):
            return node
        self.values.append(tree.named(node, ""))
        self.roles.append(role)
        return Placeholder(len(self.values) - 1, alias=node.alias)

    def take_from_query[N: Node](self, node: N) -> N:
        """Leaves out select lists, because the text of an item is the name of its column."""

        def visit(child: Node) -> Node:
            return child if isinstance(child, Expression) else self.take_from_query(child)

        if not isinstance(node, Select | SetOperation | Barrier | Cte | DerivedTable | Join):
            return node
        node = tree.map_children(node, visit)
        if isinstance(node, Select) and node.where:
            return node.replace(where=self._take_from_condition(node.where))
        if isinstance(node, Join) and node.condition:
            return node.replace(condition=self._take_from_condition(node.condition))
        return node

    def take_from_limit(self, query: Query) -> Query:
        """Takes both numbers of the statement's own LIMIT and OFFSET, or neither."""
        if not isinstance(query, Select) or not query.limit or query.limit.is_percentage:
            return query
        # For a few groups in any order, the planner has a plan of its own.
        is_grouped = query.groups or query.groups_by_all or query.distinct is not None
        count, offset = query.limit.count, query.limit.offset
        if not count or (is_grouped and not query.orders):
            return query
        if not _is_value(count) or (offset and not _is_value(offset)):
            return query
        limit = Limit(self.take(count, Role.LIMIT), offset and self.take(offset, Role.OFFSET))
        return query.replace(limit=limit)

    def _take_operands(self, node: Expression) -> Expression:
        # The binder needs either all values of an IN list, or none.
        varies = self._takes_literals or tree.contains(node, Argument)
        return tree.map_operands(node, self.take) if varies else node

    def _take_from_condition(self, node: Expression) -> Expression:
        if isinstance(node, Function | Comparison):
            node = self._take_in_lambdas(node)
        match node:
            case Conjunction() | Operator("NOT"):
                return tree.map_operands(node, self._take_from_condition)
            case Function("struct_pack", [test, result]):  # A list comprehension.
                return node.replace(arguments=(self._take_from_condition(test), result))
            case Operator("IN", [column, *_]) | Between(column) if _is_name(column):
                return self._take_operands(node)
            case Comparison(operator, left, right) if operator in MIRRORED:
                return self._take_operands(node) if _is_name(left) or _is_name(right) else node
            case Function(name, [column, text], ()) if name == MATCH and _is_name(column):
                return node.replace(arguments=(column, self.take(text, Role.SEARCH)))
            case Subquery(_, query, operand):
                if operand and _unnests(query):
                    operand = self.take(operand)
                return node.replace(query=self.take_from_query(query), operand=operand)
            case Function(name) if name in memberships.CONTAINS and tree.contains(node, Lambda):
                return node.replace(arguments=tuple(map(self.take, node.arguments)))
        return node

    def _take_in_lambdas(self, node: Expression) -> Expression:
        """Takes the values of the conditions in lambdas over the lists of a column."""
        match node:
            case Star() | Subquery() | ColumnRef() | Constant():
                return node
            case Function(_, [listed, Lambda(_, body) as test]) if _is_name(listed):
                test = test.replace(body=self._take_from_condition(body))
                return node.replace(arguments=(listed, test))
        return tree.map_operands(node, self._take_in_lambdas)


def _unnests(query: Query) -> bool:
    match query:
        case Select(source=TableFunction(call) | Join(right=TableFunction(call))):
            return tree.function_name(call) == "unnest"
    return False


def _is_value(node: Expression) -> bool:
    match node:
        case Constant() | Parameter() | Argument() | Cast(Parameter()):
            return True
        case Cast(Constant(), TypeName("TIMESTAMP")):
            return True
    return False


def _is_name(node: Expression) -> bool:
    """True for a column, or a member, element or slice of one."""
    while operands := tree.operands(node, "MEMBER", "INDEX", "SLICE"):
        node = operands[0]
    return isinstance(node, ColumnRef)
