"""Extracts terms: the simple conditions of a fragment that leaves can look up in indexes.

A condition becomes a term only if comparing the stored values gives the same result as SQL does for
the column's type. A condition that does not become a term makes the query slower, but never changes
the result, because indexes only narrow the candidate rows (invariant I3).
"""

import re
from collections.abc import Callable, Iterable, Mapping
from math import isfinite
from string import punctuation
from typing import Final

import orjson

from aggregator.statement import memberships, tree
from aggregator.statement.names import Field
from alder.v1 import leaf_pb2

OPERATORS: Final[Mapping[str, str]] = {
    "COMPARE_EQUAL": "=",
    "COMPARE_NOTEQUAL": "<>",
    "COMPARE_LESSTHAN": "<",
    "COMPARE_LESSTHANOREQUALTO": "<=",
    "COMPARE_GREATERTHAN": ">",
    "COMPARE_GREATERTHANOREQUALTO": ">=",
}
MIRRORED: Final[Mapping[str, str]] = {
    "=": "=", "<>": "<>", "<": ">", "<=": ">=", ">": "<", ">=": "<=",
}  # fmt: skip
_TERMS_PER_CONDITION: Final = {"COMPARE_BETWEEN": 2}
_ELEMENTS: Final[Mapping[str, str]] = {
    **dict.fromkeys(memberships.CONTAINS, "has"),
    **dict.fromkeys(["list_has_any", "array_has_any", "&&"], "has any"),
    **dict.fromkeys(["list_has_all", "array_has_all", "@>"], "has all"),
}
"""The term operator for each SQL function that tests whether a list contains elements."""
_PREFIX: Final = frozenset({"starts_with", "prefix", "^@"})
_SUBSTRING: Final = frozenset({"contains", "ends_with", "suffix", *_PREFIX})
_LIKE: Final = frozenset({"~~", "~~*"})
_LIKE_ESCAPE: Final = frozenset({"like_escape", "ilike_escape"})
_ESCAPES: Final = frozenset(punctuation) - {"%", "_"}
"""The escape characters that are understood. Letters are not, since ILIKE changes their case."""
_LOWER: Final = frozenset({"lower", "lcase"})
_PRESENCE: Final[Mapping[str, str]] = {
    "OPERATOR_IS_NULL": "null",
    "OPERATOR_IS_NOT_NULL": "not null",
}
_LIST: Final = "[]"
_PREFIX_PATTERN: Final = re.compile(r"[^%_]+%\Z", re.DOTALL)
_EXACT_IN_DOUBLE: Final = 1 << 53
_DIGITS_IN_DOUBLE: Final = 15
"""A decimal literal with at most this many digits converts to the same DOUBLE by any method."""
_DATE: Final = re.compile(r"\d{4}-\d\d-\d\d\Z")
_STRING_ESCAPES: Final = {ord('"'): '\\"', ord("\\"): "\\\\"}


def terms(
    conditions: Iterable[tree.Node], field_of: Callable[[str], Field | None]
) -> list[leaf_pb2.Term]:
    """Extracts the index terms from conditions that are combined by AND."""
    return [
        term
        for condition in conditions
        for term in _of_condition(condition, field_of) or _of_substrings(condition, field_of)
    ]


def exact(condition: tree.Node, field_of: Callable[[str], Field | None]) -> list[leaf_pb2.Term]:
    """Returns index terms whose AND is equivalent to the condition, or [] if none exist."""
    found = _of_condition(condition, field_of)
    if found and condition["type"] == "FUNCTION" and len(_of_function(condition, field_of)) > 1:
        return []  # Only the literal elements of a "has all" test become terms.
    whole = len(found) == _TERMS_PER_CONDITION.get(str(condition.get("type")), 1)
    return found if whole else []


def _of_condition(node: tree.Node, field_of: Callable[[str], Field | None]) -> list[leaf_pb2.Term]:
    kind = str(node.get("type"))
    if kind in OPERATORS:
        operator = OPERATORS[kind]
        pairs = [(node["left"], operator, [node["right"]])]
        pairs.append((node["right"], MIRRORED[operator], [node["left"]]))
    elif kind == "COMPARE_IN":
        pairs = [(node["children"][0], "in", node["children"][1:])]
    elif kind == "COMPARE_BETWEEN":
        pairs = [(node["input"], ">=", [node["lower"]]), (node["input"], "<=", [node["upper"]])]
    elif kind in _PRESENCE:
        pairs = [(node["children"][0], _PRESENCE[kind], [])]
    elif len(_positional(node)) == 2:
        pairs = _of_function(node, field_of)
    else:
        return []
    made = [_term(column, operator, values, field_of) for column, operator, values in pairs]
    return [term for term in made if term is not None]


def _of_function(
    node: tree.Node, field_of: Callable[[str], Field | None]
) -> list[tuple[tree.Node, str, list[tree.Node]]]:
    """Translates a function of a column and a value into (column, operator, values) triples."""
    name, (column, value) = str(node["function_name"]).lower(), tree.arguments(node)
    if name == "~~":
        literal = tree.literal(value)
        if literal is None or literal[0] != "STRING" or not _PREFIX_PATTERN.match(literal[1]):
            return []
        return [(column, "prefix", [tree.constant("STRING", literal[1][:-1])])]
    if name in _PREFIX:
        return [(column, "prefix", [value])]
    if name not in _ELEMENTS or not _is_list(column, field_of):
        return []
    operator = _ELEMENTS[name]
    if operator == "has":
        return [(column, operator, [value])]
    if value.get("type") != "FUNCTION" or value["function_name"] != memberships.LIST:
        return []
    elements = tree.arguments(value)
    if operator == "has any":
        return [(column, operator, elements)] if elements else []
    return [(column, "has", [element]) for element in elements]


def _of_substrings(node: tree.Node, field_of: Callable[[str], Field | None]) -> list[leaf_pb2.Term]:
    """Returns a term with the substrings that every match of a pattern contains, ignoring case."""
    arguments = _positional(node)
    literals = [tree.literal(argument) for argument in arguments[1:]]
    texts = [literal[1] for literal in literals if literal and literal[0] == "STRING"]
    if not texts or len(texts) < len(literals):
        return []
    column = arguments[0]
    if str(column.get("function_name")).lower() in _LOWER and len(tree.arguments(column)) == 1:
        (column,) = tree.arguments(column)
    entry = field_of(column["column_names"][-1]) if column.get("type") == "COLUMN_REF" else None
    if entry is None or entry.overflow or entry.sql_type != "VARCHAR":
        return []
    substrings = _substrings(str(node["function_name"]).lower(), texts)
    values = [orjson.dumps(one).decode() for one in substrings if one]
    term = leaf_pb2.Term(path=entry.path, operator="contains", values_json=values)
    return [term] if values else []


def _substrings(function: str, texts: list[str]) -> list[str]:
    """The substrings that a string must contain for a function of it and ``texts`` to be true."""
    match texts:
        case [text] if function in _SUBSTRING:
            return [text]
        case [pattern] if function in _LIKE:
            return re.split("[%_]", pattern)
        case [pattern, escape] if function in _LIKE_ESCAPE and escape in _ESCAPES:
            mark = re.escape(escape)
            runs = re.findall(f"(?:{mark}[%_{mark}]|[^%_{mark}])+", pattern)
            return [re.sub(f"{mark}(.)", r"\1", run) for run in runs]
    return []


def _positional(node: tree.Node) -> list[tree.Node]:
    """The arguments of a function call; none if some are named, as those may be in any order."""
    plain = node.get("type") == "FUNCTION" and not any(one["name"] for one in node["arguments"])
    return tree.arguments(node) if plain else []


def _is_list(column: tree.Node, field_of: Callable[[str], Field | None]) -> bool:
    if column.get("type") != "COLUMN_REF":
        return False
    entry = field_of(column["column_names"][-1])
    return entry is not None and entry.sql_type.endswith(_LIST)


def _term(
    column: tree.Node,
    operator: str,
    values: list[tree.Node],
    field_of: Callable[[str], Field | None],
) -> leaf_pb2.Term | None:
    if column.get("type") != "COLUMN_REF":
        return None
    entry = field_of(column["column_names"][-1])
    if entry is None or entry.overflow:
        return None
    kind = entry.sql_type
    if operator == "prefix" and kind != "VARCHAR":
        return None
    if operator in _ELEMENTS.values():
        kind = kind.removesuffix(_LIST)
    texts = [_json_value(value, kind) for value in values]
    known = [text for text in texts if text is not None]
    if len(known) != len(texts):
        return None
    return leaf_pb2.Term(path=entry.path, operator=operator, values_json=known)


def _json_value(node: tree.Node, sql_type: str) -> str | None:
    """Formats a literal as JSON, for a lookup in an index.

    Returns None if the literal can't be compared exactly with values of the type ``sql_type``.
    """
    found = time_literal(node) if sql_type in {"TIMESTAMP", "DATE"} else tree.literal(node)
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


def time_literal(node: tree.Node) -> tuple[str, str] | None:
    """Extracts a timestamp literal, which may be inside a cast. A date means midnight."""
    if node.get("type") != "OPERATOR_CAST" or node["try_cast"]:
        return tree.literal(node)
    if node["type_expr"].get("children"):
        return None  # TIMESTAMP(0) and the like are other types.
    kind, found = node["type_expr"].get("type_name"), tree.literal(node["child"])
    is_date = found is not None and _DATE.match(found[1])
    return found if kind == "TIMESTAMP" or (kind == "DATE" and is_date) else None
