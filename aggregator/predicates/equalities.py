"""Finds the equalities in conditions that are not written as ``x = 1`` or ``x IN (1, 2)``.

Applications and query builders also write ``x = 1 OR x = 2``, ``(x, y) IN (...)`` and
``$1 IS NULL OR x = $1``. The terms for these only narrow the rows; the SQL still decides.
"""

from collections.abc import Sequence
from itertools import chain
from typing import Final

from aggregator.predicates import comparisons
from aggregator.predicates.model import Columns
from aggregator.statement import memberships
from aggregator.statement.placeholders import Placeholder
from alder.v1.leaf_pb2 import Term
from alder_common.sql import alternatives
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    And,
    Cast,
    Comparison,
    Constant,
    Expression,
    Function,
    Operator,
    Or,
    TypeName,
)

_EQUAL: Final = frozenset({"=", "in"})
_PLAIN_TYPES: Final = frozenset({"BIGINT", "INTEGER", "VARCHAR"})
"""Types whose values compare in lists and rows as they do alone."""
_CAST_TYPES: Final = _PLAIN_TYPES | {"DOUBLE", "BOOLEAN", "DATE", "TIMESTAMP"}
"""Types to which a literal is never cast as NULL."""
_BRANCHES_MAX: Final = 8
"""Branches on different fields are looked up one by one, in each segment."""
_Values = dict[str, list[str]]
"""By path, the JSON of the values of which a row has one."""


def find_hints(
    conditions: Sequence[Expression], known: Sequence[Term], columns: Columns
) -> list[Term]:
    """Terms that follow from the AND of some conditions, for paths without a ``known`` equality."""
    paths = {term.path for term in known if term.operator in _EQUAL and not term.is_hint}
    every = [_branches(one, columns) for one in conditions]
    found: _Values = dict(chain(*[_common(one).items() for one in every]))
    terms = _terms({path: values for path, values in found.items() if path not in paths})
    if not (paths or terms):
        usable = (one for one in every if 1 < len(one) <= _BRANCHES_MAX and all(one))
        terms = [alternatives.term(map(_terms, one)) for one in usable][:1]
    for term in terms:
        term.is_hint = True
    return terms


def _branches(node: Expression, columns: Columns) -> list[_Values]:
    """A row that meets a condition has the values of at least one branch."""
    match node:
        case Or(operands):
            return [branch for one in operands for branch in _branches(one, columns)]
        case And(operands):
            return [dict(chain(*[_common(_branches(one, columns)).items() for one in operands]))]
        case Operator("IS NULL", [value]) if _is_never_null(value):
            return []
        case Operator("IN", [Function("row") as row, *rows]):
            return [_of_rows(row, rows, columns)]
        case Comparison("=", Function("row") as row, other):
            return [_of_rows(row, [other], columns)]
        case Function(name, [listed, column], ()) if name in memberships.CONTAINS:
            values = tree.arguments(listed) if memberships.is_list(listed) else ()
            return [_of_plain(column, values, columns)]
    return [_of_test(node, columns)]


def _of_test(node: Expression, columns: Columns) -> _Values:
    found = comparisons.look_up(node, columns)
    terms = found.terms if found else ()
    return {one.path: [*one.values_json] for one in terms if one.operator in _EQUAL}


def _of_plain(column: Expression, values: Sequence[Expression], columns: Columns) -> _Values:
    field = columns.stored(column)
    is_plain = values and field and field.sql_type in _PLAIN_TYPES
    return _of_test(Operator("IN", (column, *values)), columns) if is_plain else {}


def _of_rows(row: Function, rows: Sequence[Expression], columns: Columns) -> _Values:
    items = [tree.arguments(one) if tree.function_name(one) == "row" else () for one in rows]
    if {*map(len, items)} != {len(own := tree.arguments(row))}:
        return {}
    each = (_of_plain(column, values, columns) for column, *values in zip(own, *items, strict=True))
    return dict(chain(*map(dict.items, each)))


def _is_never_null(node: Expression) -> bool:
    match node:
        case Cast(value, TypeName(name, ()), False) if name in _CAST_TYPES:
            node = value
    return node.kind != "NULL" if isinstance(node, Constant) else isinstance(node, Placeholder)


def _common(branches: Sequence[_Values]) -> _Values:
    """The paths on which all branches have an equality, with the values of any of them."""
    paths = [
        path for path in (branches[0] if branches else ()) if all(path in one for one in branches)
    ]
    return {path: [*dict.fromkeys(chain(*[one[path] for one in branches]))] for path in paths}


def _terms(values: _Values) -> list[Term]:
    return [
        Term(path=path, operator="in" if len(own) > 1 else "=", values_json=own)
        for path, own in values.items()
    ]
