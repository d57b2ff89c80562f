"""Keeps two different claims, or user names, from being one tenant.

A string that is compared with a number is read as a number, so ``'042'`` and ``'42'`` would both
equal 42. The same holds for booleans, UUIDs and times. Only the usual spelling of such a value is
compared as any string is. Every other spelling is *ambiguous*, and must match exactly:

    org = '042'   becomes   org = '042' AND to_json(org)::VARCHAR = to_json('042')::VARCHAR

The first condition stays, because indexes serve it.
"""

import re
from collections.abc import Set
from functools import partial
from typing import Final

from alder.common_errors import forbidden
from alder_common.sql.lookalikes import is_unreadable_date
from alder_common.sql.text_times import key_of
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    And,
    Cast,
    Comparison,
    Expression,
    Function,
    Node,
    NoTable,
    Operator,
    Or,
    Query,
    Select,
    Subquery,
)

_USUAL: Final = re.compile(
    r"0|-?[1-9][0-9]*|(?=.{,16}\Z)-?(0|[1-9][0-9]*)\.[0-9]*[1-9]|true|false"
    r"|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"
)
_COERCED: Final = re.compile(
    r"[+-]?(([\d_]+\.?[\d_]*|\.[\d_]+)(e[+-]?\d+)?|0x[0-9a-f_]+|0b[01_]+|nan|inf|infinity)"
    r"|t|f|y|n|true|false|yes|no"
    r"|\{?-*([0-9a-f]-*){32}\}?"
    r"|(\d+[-/ ]\d\d?[-/ ]\d|\d\d?:\d).*",
    re.IGNORECASE | re.DOTALL,
)
_EQUAL: Final = ("=", "IS NOT DISTINCT FROM")
_UNEQUAL: Final = ("<>", "IS DISTINCT FROM")


def is_ambiguous(text: str) -> bool:
    """True if a string may equal a number, boolean, UUID or time that has another spelling."""
    return not _USUAL.fullmatch(text) and _COERCED.fullmatch(text.strip()) is not None


def looks_like_time(text: str) -> bool:
    """True for a string whose plain comparison with a number or a time may be refused."""
    return key_of(text) is not None or is_unreadable_date(text)


def compare_exactly(query: Query, ambiguous: Set[Expression], times: Set[Expression]) -> Query:
    """Rewrites the tests for equality with these nodes. ``times`` are some of them.

    Raises AlderError(FORBIDDEN) if a subquery returns one as a column, whose uses are not followed.
    """
    query = tree.replace_all(query, Expression, partial(_rewrite, ambiguous, times))
    for select in tree.find_all(Select, query):
        if select is not query and any(_passes_on(item, ambiguous) for item in select.items):
            raise forbidden(
                "your user name or claim is an unusual spelling of a number, boolean, UUID or "
                "time, and could be taken for another tenant's; the view must compare it directly, "
                "as in tenant = current_claim('tenant'), and not return it from a subquery"
            )
    return query


def _rewrite(ambiguous: Set[Expression], times: Set[Expression], node: Expression) -> Expression:
    match node:
        case Subquery("SCALAR", Select([item], NoTable(), None)) if _passes_on(item, ambiguous):
            return tree.named(item, node.alias) if tree.function_name(item) != "unnest" else node
        case Comparison(sign, left, right) if sign in (*_EQUAL, *_UNEQUAL):
            if _has_any(node, ambiguous):
                return tree.named(_compare(sign, left, right, ambiguous, times), node.alias)
        case Operator("IN" | "NOT IN" as kind, [value, *options]) if _has_any(node, ambiguous):
            found = tree.disjunction(
                [_compare("=", value, one, ambiguous, times) for one in options]
            )
            return tree.named(found if kind == "IN" else tree.operation("NOT", found), node.alias)
        case Subquery("ANY", Select([item]) as select, operand, "=") if operand:
            if _has_any(operand, ambiguous):
                operand = _without_cast(operand, ambiguous)
                spelled = select.replace(items=(_spelling(item),))
                exact = node.replace(query=spelled, operand=_spelling(operand), alias="")
                return And((node.replace(operand=operand, alias=""), exact), alias=node.alias)
    return node


def _compare(
    sign: str,
    left: Expression,
    right: Expression,
    ambiguous: Set[Expression],
    times: Set[Expression],
) -> Expression:
    left, right = _without_cast(left, ambiguous), _without_cast(right, ambiguous)
    plain = tree.comparison(sign, left, right)
    if not _has_any(plain, ambiguous):
        return plain
    exact = tree.comparison(sign, _spelling(left), _spelling(right))
    if _has_any(plain, times):
        return exact  # The plain comparison only serves indexes.
    return And((plain, exact)) if sign in _EQUAL else Or((plain, exact))


def _spelling(node: Expression) -> Expression:
    """The value as JSON, in which a string has quotes and so equals only the same string."""
    return tree.cast(tree.function("to_json", tree.named(node, "")), "VARCHAR")


def _without_cast(node: Expression, ambiguous: Set[Expression]) -> Expression:
    """A cast such as ``'042'::INT`` would lose the spelling."""
    while isinstance(node, Cast) and _has_any(node, ambiguous):
        node = node.child
    return node


def _has_any(node: Node, ambiguous: Set[Expression]) -> bool:
    """True if an expression is computed from an ambiguous value, other than by a comparison."""
    if isinstance(node, Expression) and tree.named(node, "") in ambiguous:
        return True
    inner = (one for one in tree.children(node) if not isinstance(one, Query | Comparison))
    return any(_has_any(one, ambiguous) for one in inner)


def _passes_on(item: Expression, ambiguous: Set[Expression]) -> bool:
    """True if a select item is an ambiguous value itself, or a list or a cast of one."""
    if isinstance(item, Cast):
        return _passes_on(item.child, ambiguous)
    if isinstance(item, Function) and item.name in ("unnest", "list_value"):
        return any(_passes_on(one, ambiguous) for one in item.arguments)
    return tree.named(item, "") in ambiguous
