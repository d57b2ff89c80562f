"""Keeps the literals and parameters of INSERT and UPDATE as they are written.

SQL gives one type to all values of a column of VALUES, and to all elements of a list, which can
change them. So where no type is declared, they are passed as the JSON that an append would send.
"""

import json
from collections.abc import Mapping, Sequence
from decimal import Decimal, InvalidOperation
from typing import Final

import orjson

from aggregator.commands.writes.columns import AS_JSON, Target
from aggregator.statement import parameters, tree
from aggregator.statement.memberships import LIST
from alder.v1.query_pb2 import Parameter

Rows = Sequence[Sequence[tree.Node]]
_NULL: Final = "null"


def is_float(text: str) -> bool:
    """True if a number is a float's shortest text or its 17 digits, so a float loses nothing."""
    number = float(text)
    return Decimal(text) in (Decimal(repr(number)), Decimal(f"{number:.17g}"))


def as_written(
    rows: Rows, targets: Sequence[Target], given: Sequence[Parameter]
) -> tuple[Rows, list[Target]]:
    """Rewrites rows of expressions. Returns them, and how to convert each of their columns."""
    values = parameters.by_name(given)
    cells = zip(zip(*rows, strict=True), targets, strict=True)
    columns, types = zip(*(_column(*one, values) for one in cells), strict=True)
    return [list(row) for row in zip(*columns, strict=True)], list(types)


def _column(
    cells: Sequence[tree.Node], target: Target, values: Mapping[str, Parameter]
) -> tuple[Sequence[tree.Node], Target]:
    if target.is_declared:
        is_floating = target.sql_type in {"FLOAT", "DOUBLE"}
        return list(map(_as_float, cells)) if is_floating else cells, target
    texts = [_json(cell, values) for cell in cells]
    known = [text for text in texts if text is not None and text != _NULL]
    # Decimals stay decimals in a field that has them, and as parameters.
    keeps_decimals = target.sql_type.startswith("DECIMAL") or any(
        "." in one.decimal_value for one in _parameters(cells, values)
    )
    if None in texts or not known or (keeps_decimals and all(map(_is_decimal, known))):
        return cells, target
    constants = (
        cell if text == _NULL else tree.named(tree.constant("STRING", text or ""), cell["alias"])
        for cell, text in zip(cells, texts, strict=True)
    )
    return list(constants), AS_JSON


def _as_float(node: tree.Node) -> tree.Node:
    """As decimals, the fractions of a column would be rounded to a common scale."""
    kind, text = tree.literal(node) or ("", "")
    if kind != "NUMERIC":
        return node
    return tree.named(tree.constant(kind, f"{float(text):.17e}"), node["alias"])


def _parameters(nodes: Sequence[tree.Node], values: Mapping[str, Parameter]) -> list[Parameter]:
    names = (node["identifier"] for node in nodes if node["class"] == "PARAMETER")
    found = [values[name] for name in names if name in values]
    return [*found, *(element for one in found for element in one.list_value.elements)]


def _is_decimal(text: str) -> bool:
    return text.lstrip("-").replace(".", "").isdecimal()


def _json(node: tree.Node, values: Mapping[str, Parameter], is_nested: bool = False) -> str | None:
    """The JSON of a literal or parameter, or of a list or object of them; otherwise None."""
    if node["class"] == "PARAMETER":
        given = values.get(node["identifier"])
        return None if given is None else _of_parameter(given, is_nested)
    if literal := tree.literal(node):
        return _of_literal(*literal, is_nested)
    if node["class"] == "CAST" and node["type_expr"].get("type_name", "").upper() == "JSON":
        return _parsed(_json(node["child"], values))
    name = tree.function_name(node)
    if name == "struct_pack":
        members = {one["name"]: _json(one["expression"], values, True) for one in node["arguments"]}
        if None in members.values() or "" in members or len(members) < len(node["arguments"]):
            return None
        pairs = (f"{json.dumps(key, ensure_ascii=False)}:{text}" for key, text in members.items())
        return "{" + ",".join(pairs) + "}"
    if name == LIST or node["type"] == "ARRAY_CONSTRUCTOR":
        elements = tree.arguments(node) if name else node["children"]
        return _list([_json(one, values, True) for one in elements])
    return None


def _parsed(string: str | None) -> str | None:
    """The text in a JSON string, if that text is valid JSON itself."""
    try:
        orjson.loads(text := orjson.loads(string or ""))
    except orjson.JSONDecodeError:
        return None
    return None if text.strip() == _NULL else str(text)


def _list(texts: Sequence[str | None]) -> str | None:
    return None if None in texts else "[" + ",".join(filter(None, texts)) + "]"


def _of_parameter(parameter: Parameter, is_nested: bool) -> str | None:
    match kind := parameter.WhichOneof("value"):
        case "null_value":
            return _NULL
        case "string_value" | "int_value" | "bool_value":
            return json.dumps(getattr(parameter, kind), ensure_ascii=False)
        case "float_value":
            return _of_literal("NUMERIC", repr(parameter.float_value), is_nested)
        case "decimal_value":
            text = parameter.decimal_value
            return _of_literal("NUMERIC" if "." in text else "INTEGER", text, is_nested)
        case "list_value":
            return _list([_of_parameter(one, True) for one in parameter.list_value.elements])
    return None


def _of_literal(kind: str, text: str, is_nested: bool) -> str | None:
    match kind:
        case "NULL_LITERAL":
            return _NULL
        case "STRING":
            return json.dumps(text, ensure_ascii=False)
        case "BOOLEAN":
            return text.lower()
        case "INTEGER" | "NUMERIC":
            try:
                number = Decimal(text)
            except InvalidOperation:
                return None
            if kind == "INTEGER" or not number.is_finite():
                return str(number) if number.is_finite() else None
            if "e" in text.lower() or is_float(text):
                return repr(float(text)) if abs(float(text)) < float("inf") else None
            # Only a value that is not inside another can be declared as a decimal.
            return None if is_nested else format(number, "f")
    return None
