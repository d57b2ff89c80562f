"""The rule for a column that is compared with literals, tested for NULL, or searched as a list.

A test becomes a term only if comparing the stored values gives the same result as SQL does for the
column's type.
"""

import re
from collections.abc import Mapping, Sequence
from math import isfinite
from typing import Final

from aggregator.predicates.model import Columns, Lookup
from aggregator.statement import memberships
from aggregator.statement.placeholders import COLUMN_TYPES, Placeholder
from alder.catalog import sql_types
from alder.v1.leaf_pb2 import Term
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    Between,
    Cast,
    ColumnRef,
    Comparison,
    Constant,
    Expression,
    Function,
    Operator,
    TypeName,
)

MIRRORED: Final[Mapping[str, str]] = {
    "=": "=", "<>": "<>", "<": ">", "<=": ">=", ">": "<", ">=": "<=",
}  # fmt: skip
_ELEMENTS: Final[Mapping[str, str]] = {
    **dict.fromkeys(memberships.CONTAINS, "has"),
    **dict.fromkeys(["list_has_any", "array_has_any", "&&"], "has any"),
    **dict.fromkeys(["list_has_all", "array_has_all", "@>"], "has all"),
}
"""The term operator for each SQL function that tests whether a list contains elements."""
PREFIX: Final = frozenset({"starts_with", "prefix", "^@"})
_PRESENCE: Final[Mapping[str, str]] = {
    "IS NULL": "null",
    "IS NOT NULL": "not null",
}
_EXCLUDED_MAX: Final = 6
"""Each value of a NOT IN is a comparison of its own, so a longer list is left to DuckDB."""
_PREFIX_PATTERN: Final = re.compile(r"[^%_]+%\Z", re.DOTALL)
_EXACT_IN_DOUBLE: Final = 1 << 53
_DIGITS_IN_DOUBLE: Final = 15
"""A decimal literal with at most this many digits converts to the same DOUBLE by any method."""
_WHOLE: Final = re.compile(r"(-?\d{1,15})(\.0*)?(e0)?\Z", re.ASCII)
"""A float or decimal that equals exactly one integer, also after a cast to DOUBLE."""
_DATE: Final = re.compile(r"\d{4}-\d\d-\d\d\Z")
_STRING_ESCAPES: Final = {ord('"'): '\\"', ord("\\"): "\\\\"}
_Test = tuple[Expression, str, Sequence[Expression]]
"""A column, the operator of a term, and its values."""


def look_up(node: Expression, columns: Columns) -> Lookup | None:
    """Returns the terms of a test; None if it has none."""
    tests: list[_Test] = []
    match node:
        case Comparison(operator, left, right) if operator in MIRRORED:
            is_mirrored = not isinstance(left, ColumnRef)
            tests = [
                (right, MIRRORED[operator], [left]) if is_mirrored else (left, operator, [right])
            ]
        case Between(column, low, high):
            tests = [(column, ">=", [low]), (column, "<=", [high])]
        case Operator("IN", [column, *values]):
            tests = [(column, "in", values)]
        case Operator(kind, [column]) if kind in _PRESENCE:
            tests = [(column, _PRESENCE[kind], [])]
        case Function(name, [column, value], ()):  # Named arguments may be in any order.
            tests = [(column, operator, values) for operator, values in _read_call(name, value)]
    terms = [term for test in tests if (term := _build_term(*test, columns))]
    is_exact = len(terms) == len(tests) and (len(tests) == 1 or isinstance(node, Between))
    return Lookup(terms, is_exact) if terms else None


def look_up_rewritten(node: Expression, columns: Columns) -> Lookup | None:
    """Returns the terms of a test that is another way to write ``=`` or ``<>``; else None."""
    operator, values = "=", list[Expression]()
    match node:
        case ColumnRef() as column:
            values = [tree.TRUE]
        case Operator("NOT", [ColumnRef() as column]):
            values = [tree.FALSE]
        case Operator("NOT", [Operator("IN", [ColumnRef() as column, *values])]):
            operator = "<>"
        case Comparison("IS NOT DISTINCT FROM", ColumnRef() as column, value):
            values = [value]
        case Comparison(  # IS TRUE and IS FALSE
            "IS NOT DISTINCT FROM",
            Cast(ColumnRef() as column, TypeName("BOOLEAN", ()), False),
            (tree.TRUE | tree.FALSE) as value,
        ):
            values = [value]
    if not 0 < len(values) <= _EXCLUDED_MAX:
        return None
    if (listed := _build_term(column, "in", values, columns)) is None:
        return None
    terms = [
        Term(path=listed.path, operator=operator, values_json=[text], is_hint=True)
        for text in listed.values_json
    ]
    return Lookup(terms, is_exact=True)


def _read_call(name: str, value: Expression) -> list[tuple[str, Sequence[Expression]]]:
    """The operators and values that a function of a column and a value stands for."""
    if name == "~~" and _PREFIX_PATTERN.match(pattern := tree.string_value(value) or ""):
        return [("prefix", [tree.string(pattern[:-1])])]
    if name in PREFIX:
        return [("prefix", [value])]
    elements = tree.arguments(value) if memberships.is_list(value) else ()
    match _ELEMENTS.get(name):
        case "has":
            return [("has", [value])]
        case "has any" if elements:
            return [("has any", elements)]
        case "has all":
            return [("has", [element]) for element in elements]
    return []


def _build_term(
    column: Expression, operator: str, values: Sequence[Expression], columns: Columns
) -> Term | None:
    field, on_elements = columns.stored(column), operator in _ELEMENTS.values()
    if field is None or (operator == "prefix" and field.sql != sql_types.VARCHAR):
        return None
    if on_elements and not field.sql.is_list:
        return None
    sql_type = (on_elements and field.sql.element) or field.sql
    texts = [text for value in values if (text := _json_value(value, sql_type)) is not None]
    return (
        Term(path=field.path, operator=operator, values_json=texts)
        if len(texts) == len(values)
        else None
    )


def _json_value(node: Expression, sql_type: str) -> str | None:
    """Formats a literal as JSON, for a lookup in an index.

    Returns None if the literal can't be compared exactly with values of the type ``sql_type``.
    """
    if isinstance(node, Placeholder):
        return node.json_mark if sql_type in COLUMN_TYPES[node.kind] else None
    match sql_type, node:
        # A float parameter, or a literal with a point.
        case (
            "BIGINT" | "INTEGER",
            Cast(Constant("STRING", text), TypeName("DOUBLE"), False) | Constant("NUMERIC", text),
        ):
            return str(int(whole[1])) if (whole := _WHOLE.match(text)) else None
    found = (
        time_literal(node)
        if sql_type in {sql_types.TIMESTAMP, sql_types.DATE}
        else tree.literal(node)
    )
    if found is None:
        return None
    match sql_type, *found:
        case "VARCHAR" | "TIMESTAMP", "STRING", str(text):
            return f'"{text.translate(_STRING_ESCAPES)}"' if text.isprintable() else None
        case "DATE", "STRING", str(text):
            return f'"{text}"' if _DATE.match(text) else None
        case "BIGINT" | "INTEGER", "INTEGER", str(text):
            return str(int(text)) if -(1 << 63) <= int(text) < 1 << 63 else None
        case "DOUBLE", "INTEGER", str(text):
            return str(int(text)) if abs(int(text)) <= _EXACT_IN_DOUBLE else None
        case "DOUBLE", "NUMERIC", str(text):
            digits = sum(character.isdigit() for character in text)
            exact = digits <= _DIGITS_IN_DOUBLE and isfinite(float(text))
            return repr(float(text)) if exact else None
        case "BOOLEAN", "BOOLEAN", str(text):
            return text
    return None


def time_literal(node: Expression) -> tuple[str, str] | None:
    """Extracts a timestamp literal, which may be inside a cast. A date means midnight."""
    match node:
        # TIMESTAMP(0) and the like are other types.
        case Cast(Constant(kind, text), TypeName(name, ()), False):
            return (
                (kind, text)
                if name == "TIMESTAMP" or (name == "DATE" and _DATE.match(text))
                else None
            )
    return tree.literal(node)
