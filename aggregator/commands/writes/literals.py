"""Keeps the values of INSERT and UPDATE as they are written.

SQL gives one type to all values of a column of VALUES, and to all elements of a list, which can
change them. So literals and parameters are passed as text: for a declared type to read, or as the
JSON that an append would send. Other expressions share a column only if they have the same form.
"""

import json
from collections.abc import Hashable, Mapping, Sequence
from decimal import Decimal, InvalidOperation
from typing import Final, NamedTuple

import orjson

from aggregator.commands.writes.columns import VALID_JSON, Target
from aggregator.statement import memberships, parameters
from alder.catalog import sql_types
from alder.common_errors import over_limit
from alder.v1.query_pb2 import Parameter
from alder_common.syntax import nodes, tree
from alder_common.syntax.nodes import (
    Call,
    Cast,
    Comparison,
    Constant,
    Expression,
    Function,
    Node,
    Operator,
    TypeName,
)

Rows = Sequence[Sequence[Expression]]
_NULL: Final = "null"
_FORMS_MAX: Final = 100
DIGITS_MAX: Final = 38
LONG_DIGITS: Final = r"[0-9.]{17}"
"""Finds at least the fractions that a float would round."""


def is_float(text: str) -> bool:
    """True if a number is a float's shortest text or its 17 digits, so a float loses nothing."""
    number = float(text)
    return Decimal(text) in (Decimal(repr(number)), Decimal(f"{number:.17g}"))


class Written(NamedTuple):
    """Rows of expressions, and for each of their columns its place among the original ones."""

    rows: Rows
    places: list[int]
    targets: list[Target]


def as_written(rows: Rows, targets: Sequence[Target], given: Sequence[Parameter]) -> Written:
    """Rewrites rows of expressions. A column becomes several if its values may differ in type."""
    values = parameters.by_name(given)
    columns: list[list[Expression]] = []
    written = Written([], [], [])
    for place, (cells, target) in enumerate(zip(zip(*rows, strict=True), targets, strict=True)):
        forms: dict[Hashable, list[Expression]] = {}
        for row, cell in enumerate(cells):
            form, node = _rewritten(_without_cast(cell, values), target, values)
            if form is None and (forms or row + 1 < len(cells)):
                continue  # NULL needs a column only if there is no other.
            if form not in forms:
                if len(forms) == _FORMS_MAX:
                    raise over_limit(
                        f"a column of VALUES may have at most {_FORMS_MAX} forms of expressions; "
                        "use several statements"
                    )
                forms[form] = [tree.NULL] * len(cells)
            forms[form][row] = tree.named(node, cell.alias)
        columns += forms.values()
        written.places.extend([place] * len(forms))
        written.targets.extend(
            VALID_JSON if form == "JSON" else target._replace(gets_literals=form == "text")
            for form in forms
        )
    return written._replace(rows=[list(row) for row in zip(*columns, strict=True)])


def _rewritten(
    node: Expression, target: Target, values: Mapping[str, Parameter]
) -> tuple[Hashable, Expression]:
    """The expression to compute, and a form that only expressions of its type have."""
    given = values.get(node.name) if isinstance(node, nodes.Parameter) else None
    kind, text = scalar_of(given) if given else tree.literal(node) or ("", "")
    if kind == "NULL":
        return None, tree.NULL
    if target.is_declared:
        if kind == "STRING" or (kind in {"INTEGER", "NUMERIC"} and target.sql != sql_types.BOOLEAN):
            return "text", tree.string(text)
        return _form(node, values), node
    # Decimals stay decimals in a field that has them, and as parameters.
    keeps_decimals = target.sql.innermost.is_decimal or any(
        "." in one.decimal_value for one in ([given, *given.list_value.elements] if given else ())
    )
    document = _json(node, values)
    if document is None or (keeps_decimals and _is_decimal(document)):
        return _form(node, values), node
    return "JSON", tree.string(document)


def _form(node: Node, values: Mapping[str, Parameter]) -> Hashable:
    if isinstance(node, nodes.Parameter) and (given := values.get(node.name)):
        return _form_of_parameter(given)
    if isinstance(node, Constant):
        return _form_of_literal(node.kind, node.text)
    if isinstance(node, Cast):
        return node.type
    inside = tuple(_form(child, values) for child in tree.children(node))
    match node:
        case Function(memberships.LIST) | Operator("ARRAY"):
            return frozenset(inside)
        case Call(name, _, labels):
            return name, labels, inside
        case Operator(kind) | Comparison(kind):
            return kind, inside
    return type(node), tree.names_of(node), inside


def _form_of_parameter(parameter: Parameter) -> Hashable:
    inside = frozenset(map(_form_of_parameter, parameter.list_value.elements))
    scale = len(parameter.decimal_value.partition(".")[2])
    return parameter.WhichOneof("value"), scale, inside


def _form_of_literal(kind: str, text: str) -> Hashable:
    if kind != "NUMERIC":
        return kind, kind == "INTEGER" and len(text) > DIGITS_MAX
    return "float" if "e" in text.lower() else len(text.partition(".")[2])


def scalar_of(parameter: Parameter) -> tuple[str, str]:
    """The kind and text of the literal for a parameter; empty if it has no plain one."""
    match parameter.WhichOneof("value"):
        case "null_value":
            return "NULL", ""
        case "string_value":
            return "STRING", parameter.string_value
        case "bool_value":
            return "BOOLEAN", str(parameter.bool_value)
        case "int_value":
            return "INTEGER", str(parameter.int_value)
        case "float_value":
            return "NUMERIC", repr(parameter.float_value)
        case "decimal_value":
            text = parameter.decimal_value
            return "NUMERIC" if "." in text else "INTEGER", text
    return "", ""


def _without_cast(node: Expression, values: Mapping[str, Parameter]) -> Expression:
    """Removes the cast to NUMERIC that a PostgreSQL parameter has, which would round it."""
    match node:
        case Cast(nodes.Parameter(name) as child, TypeName(type_name, ())):
            if name in values and values[name].decimal_value and type_name.lower() == "decimal":
                return child
    return node


def _is_decimal(text: str) -> bool:
    """True for the JSON of a number that fits a decimal, or of a list of them."""
    numbers = (one.lstrip("-").replace(".", "") for one in text.strip("[]").split(","))
    return all(one.isdecimal() and len(one) <= DIGITS_MAX for one in numbers)


def _json(node: Expression, values: Mapping[str, Parameter], is_nested: bool = False) -> str | None:
    """The JSON of a literal or parameter, or of a list or object of them; otherwise None."""
    if isinstance(node, nodes.Parameter):
        given = values.get(node.name)
        return None if given is None else _of_parameter(given, is_nested)
    if literal := tree.literal(node):
        return _of_literal(*literal, is_nested)
    if isinstance(node, Cast) and node.type.name.upper() == "JSON":
        return _parsed(_json(node.child, values))
    if isinstance(node, Function) and node.name == "struct_pack":
        pairs = zip(node.labels, node.arguments, strict=False)
        members = {label: _json(value, values, True) for label, value in pairs}
        if None in members.values() or "" in members or len(members) < len(node.arguments):
            return None
        texts = (f"{json.dumps(key, ensure_ascii=False)}:{text}" for key, text in members.items())
        return "{" + ",".join(texts) + "}"
    match node:
        case Function(memberships.LIST, elements) | Operator("ARRAY", elements):
            return _list([_json(element, values, True) for element in elements])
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
    if parameter.HasField("json_value"):
        return _parsed(json.dumps(parameter.json_value))
    if parameter.HasField("list_value"):
        return _list([_of_parameter(one, True) for one in parameter.list_value.elements])
    return _of_literal(*scalar_of(parameter), is_nested)


def _of_literal(kind: str, text: str, is_nested: bool) -> str | None:
    match kind:
        case "NULL":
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
