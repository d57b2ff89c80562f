"""The rule for conditions on list members (:mod:`alder_common.catalog.members`).

Such a term says that some element in the document meets it. Whether several terms hold for the same
element is left to the fragment's SQL.
"""

from dataclasses import dataclass, replace
from typing import Final

from aggregator.predicates import comparisons, substrings
from aggregator.predicates.model import Columns, FieldOf, Lookup, Rank
from aggregator.statement import memberships
from aggregator.statement.access import MemberRead
from aggregator.statement.names import Field
from aggregator.statement.placeholders import Placeholder
from alder.v1 import leaf_pb2
from alder_common.catalog import members
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    Case,
    Cast,
    ColumnRef,
    Comparison,
    Constant,
    Expression,
    Function,
    Lambda,
    Operator,
    Star,
    When,
)

_FILTERS: Final = frozenset({"list_filter", "array_filter", "filter"})
TRANSFORMS: Final = frozenset(
    {"list_transform", "array_transform", "list_apply", "array_apply", "apply"}
)
_LENGTHS: Final = frozenset({"len", "length", "array_length"})
_NUMBERS: Final = frozenset({"int", "float"})
_NOT_EMPTY: Final = frozenset({(">", 0), ("<>", 0), (">=", 1)})


@dataclass(frozen=True, slots=True)
class _Implied:
    """Terms that hold if a condition is true. ``exact``: the converse holds too."""

    terms: tuple[leaf_pb2.Term, ...] = ()
    exact: bool = False


def look_up(node: Expression, columns: Columns, element: str = "") -> Lookup | None:
    """Returns the terms on members. ``element`` names a column with a stored list's elements."""
    implied = _Search(columns.field_of, element).implied(node)
    is_exact = implied.exact and len(implied.terms) == 1
    return Lookup(implied.terms, is_exact, Rank.MEMBERS) if implied.terms else None


def field_read(node: Expression, field_of: FieldOf) -> Field | None:
    """The column or member whose values an expression gives; None for any other expression."""
    if len(operands := tree.operands(node, "COALESCE")) == 2:
        one, other = (field_read(_uncast(operand), field_of) for operand in operands)
        if one and other and one.path == other.path and {*one.types, *other.types} == _NUMBERS:
            return Field(one.path, "DOUBLE", one.types + other.types)
    return field_of(node.name if isinstance(node, MemberRead) else tree.last_name(node))


def whole_list(node: Expression) -> Expression | None:
    """The list of which a filter or slice gives a part; None for other nodes."""
    if operands := tree.operands(node, "SLICE"):
        return operands[0]
    return tree.arguments(node)[0] if lambda_call(node, _FILTERS) else None


def is_list(entry: Field | None) -> bool:
    """True for a field or member that is read as lists of structs."""
    return entry is not None and entry.types == (members.LIST,)


@dataclass(frozen=True, slots=True)
class _Search:
    """``parameter``: that of the innermost lambda, which stands for an element of a stored list."""

    field_of: FieldOf
    parameter: str = ""

    def implied(self, node: Expression) -> _Implied:
        parts = tree.conjuncts(_unwrap_test(node))
        if len(parts) > 1:
            return _Implied(tuple(term for one in parts for term in self.implied(one).terms))
        (node,) = parts
        return self._of_length(node) or self._of_search(node) or self._of_comparison(node)

    def _of_length(self, node: Expression) -> _Implied | None:
        """For a comparison of a list's length, or of a list with [], that no empty list meets."""
        if not isinstance(node, Comparison) or node.operator not in comparisons.MIRRORED:
            return None
        length, number, operator = node.left, node.right, node.operator
        if tree.literal(length):
            length, number, operator = number, length, comparisons.MIRRORED[operator]
        count = tree.row_count(number, 1 << 62)
        if tree.function_name(number) == memberships.LIST and not tree.arguments(number):
            listed, count = length, 0
        elif tree.function_name(length) in _LENGTHS and len(tree.arguments(length)) == 1:
            (listed,) = tree.arguments(length)
        else:
            return None
        while call := lambda_call(listed, TRANSFORMS):
            listed = call[0]
        found = self._not_empty(listed)
        if found is None or (operator, count) in _NOT_EMPTY:
            return found
        return _Implied(found.terms) if count and operator in {">", ">=", "="} else None

    def _of_search(self, node: Expression) -> _Implied | None:
        """For a search among the results of ``list_transform``."""
        name = tree.function_name(node)
        results, *wanted = tree.arguments(node) or [node]
        call = lambda_call(results, TRANSFORMS)
        if call is None:
            return None
        listed, parameter, body = call
        is_value = len(wanted) == 1 and isinstance(wanted[0], Constant | Placeholder)
        if name in memberships.CONTAINS and is_value:
            return self._any(listed, parameter, tree.comparison("=", body, wanted[0]))
        return self._any(listed, parameter, body) if name == "list_bool_or" else None

    def _any(self, listed: Expression, parameter: str, condition: Expression) -> _Implied | None:
        before = self._not_empty(listed)
        if before is None:
            return None
        own = replace(self, parameter=parameter).implied(condition)
        exact = own.exact and bool(own.terms) and before == _Implied((), True)
        return _Implied(before.terms + own.terms, exact)

    def _not_empty(self, listed: Expression) -> _Implied | None:
        """What holds if a list has an element; None unless it is (a part of) a stored list."""
        if call := lambda_call(listed, _FILTERS):
            return self._any(*call)
        if whole := whole_list(listed):
            return _inexact(self._not_empty(whole))
        entry, found = self._read(listed)
        return found if is_list(entry) else None

    def _read(self, node: Expression) -> tuple[Field | None, _Implied]:
        """The column or member that a node reads, and what holds if its value is not NULL."""
        match node:
            case ColumnRef(names):
                return self.field_of(names[-1]), _Implied((), not self.parameter)
            case MemberRead(ColumnRef([*_, self.parameter]), name):
                return self.field_of(name), _Implied((), True)
            case MemberRead(Operator("INDEX", [listed, _]), name) if found := self._not_empty(
                listed
            ):
                return self.field_of(name), _Implied(found.terms)
            case Operator("COALESCE", operands) if all(
                self._read(_uncast(one))[0] for one in operands
            ):
                return field_read(node, self.field_of), _Implied()
        return None, _Implied()

    def _of_comparison(self, node: Expression) -> _Implied:
        """Treats the member that a condition compares like a column."""
        read: list[tuple[Field, _Implied]] = []

        def as_column(operand: Expression) -> Expression:
            if isinstance(operand, ColumnRef):
                return Star()
            field, implied = self._read(operand)
            if field is None or not members.is_member(field.path):
                return operand
            read.append((field, implied))
            return tree.column("member")

        plain = tree.map_operands(node, as_column)
        if len(read) != 1 or tree.operands(node, "IS NULL"):
            return _Implied()
        [(field, before)] = read
        columns = Columns({"member": field}.get)
        own = comparisons.look_up(plain, columns) or substrings.look_up(plain, columns)
        if own is None:
            return _Implied()
        return _Implied(
            (*before.terms, *own.terms), before.exact and own.is_exact and len(own.terms) == 1
        )


def _inexact(found: _Implied | None) -> _Implied | None:
    return found and _Implied(found.terms)


def _unwrap_test(node: Expression) -> Expression:
    """``x`` for ``coalesce(x, false)`` and ``CASE WHEN x THEN true END``; else the node itself."""
    match node:
        case Operator("COALESCE", [inner, tree.FALSE]) | Case([When(inner, tree.TRUE)], tree.NULL):
            return _unwrap_test(inner)
    return node


def _uncast(node: Expression) -> Expression:
    return node.child if isinstance(node, Cast) and node.type.name == "DOUBLE" else node


def lambda_call(
    node: Expression, functions: frozenset[str]
) -> tuple[Expression, str, Expression] | None:
    """The list, the lambda's only parameter and its body, for a call of one of these functions."""
    match node:
        case Function(name, [listed, Lambda(ColumnRef([parameter]), body)]) if name in functions:
            return listed, parameter, body
    return None
