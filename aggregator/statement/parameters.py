"""Substitutes parameter values into a statement as literal nodes of the syntax tree.

Values are never inserted as SQL text, so no part of a value can be parsed as SQL.
"""

import datetime
import re
from collections.abc import Collection, Mapping, Sequence
from typing import Final

from aggregator.statement import budget, memberships, tree
from aggregator.statement.syntax import SQL_BYTES_MAX, Statement
from alder.common_errors import invalid, over_limit
from alder.errors import AlderError, Reason
from alder.v1 import query_pb2

_EPOCH: Final = datetime.datetime(1970, 1, 1)
_NUMBER = re.compile(r"[+-]?(\d+(\.\d*)?|\.\d+)([eE][+-]?\d+)?\Z")


Value = tree.Node | tuple[str, str]
"""An expression, or the kind and text of a literal as from :func:`tree.literal`."""


def literals(
    statement: Statement, parameters: Sequence[query_pb2.Parameter], zoned: bool = False
) -> dict[str, Value]:
    """The value of each parameter of a statement, by name. ``zoned``: it has a time zone.

    Raises AlderError: INVALID_ARGUMENT if values and parameters don't match, LIMIT if a list is too
    long.
    """
    values = by_name(parameters)
    missing = in_order(statement.parameters - values.keys())
    if missing:
        raise invalid(
            f"the statement has {_count(len(statement.parameters))}, but no value is given for "
            f"{', '.join('$' + name for name in missing)}"
        )
    unused = in_order(values.keys() - statement.parameters)
    if unused:
        raise invalid(
            f"the statement has {_count(len(statement.parameters))}, so the value given for "
            f"{', '.join('$' + name for name in unused)} is not used"
        )
    return {name: _literal(parameter, zoned) for name, parameter in values.items()}


def in_order(names: Collection[str]) -> list[str]:
    """Sorts parameter names, with numeric names in numeric order."""
    return sorted(names, key=_natural)


def only(
    parameters: Sequence[query_pb2.Parameter], names: Collection[str]
) -> list[query_pb2.Parameter]:
    """Selects the parameters with these names. Positional ones are named by their number."""
    found = []
    for name, parameter in by_name(parameters).items():
        if name in names:
            named = query_pb2.Parameter()
            named.CopyFrom(parameter)
            named.name = name
            found.append(named)
    return found


def as_node(value: Value) -> tree.Node:
    """Converts a parameter value to an expression node."""
    return tree.constant(*value) if isinstance(value, tuple) else value


def as_instant(timestamp: tree.Node) -> tree.Node:
    """The TIMESTAMPTZ literal for a TIMESTAMP from :func:`timestamp_literal`."""
    text = timestamp["child"]["literal"]["text"]
    return tree.cast(tree.constant("STRING", f"{text}+00"), "TIMESTAMPTZ")


def bound(node: tree.Node, nodes: Mapping[str, tree.Node]) -> tree.Node:
    """Replaces the parameters in a tree with these literal nodes."""
    if not nodes:
        return node

    def replace(node: tree.Node) -> tree.Node:
        if node.get("class") == "PARAMETER":
            return tree.named(nodes[node["identifier"]], node.get("alias", ""))
        return tree.mapped(_with_elements(node, nodes), replace)

    return replace(node)


def _with_elements(node: tree.Node, nodes: Mapping[str, tree.Node]) -> tree.Node:
    """Rewrites a membership test on a list parameter, such as ``x = ANY($1)``, to an IN list.

    Returns any other node unchanged.
    """
    if node.get("type") == "COMPARE_IN":
        value, *options = node["children"]
        spread: list[tree.Node] = []
        for option in options:
            elements = _elements(option, nodes)
            budget.spend(len(elements or ()))
            spread += [option] if elements is None else elements
        return tree.named(tree.one_of(value, spread), node["alias"])
    listed = memberships.list_of(node)
    elements = None if listed is None else _elements(listed, nodes)
    return node if elements is None else memberships.in_elements(node, elements) or node


def _elements(node: tree.Node, nodes: Mapping[str, tree.Node]) -> list[tree.Node] | None:
    """The elements if a node is a parameter whose value is a list, else None."""
    value = nodes[node["identifier"]] if node.get("class") == "PARAMETER" else None
    return tree.arguments(value) if value is not None and memberships.is_list(value) else None


def by_name(parameters: Sequence[query_pb2.Parameter]) -> dict[str, query_pb2.Parameter]:
    """The parameters by name. Positional ones are named by their number."""
    names = [parameter.name for parameter in parameters]
    if not any(names):
        return dict(zip(map(str, range(1, len(names) + 1)), parameters, strict=True))
    values: dict[str, query_pb2.Parameter] = {}
    position = 0
    for name, parameter in zip(names, parameters, strict=True):
        if not name:
            position += 1
            name = str(position)
        if name in values:
            raise invalid(f"two values are given for ${name}")
        values[name] = parameter
    return values


def _natural(name: str) -> tuple[int, str]:
    return (len(name), name) if name.isdecimal() else (0, name)


def _count(number: int) -> str:
    return {0: "no parameters", 1: "one parameter"}.get(number, f"{number} parameters")


def _literal(parameter: query_pb2.Parameter, zoned: bool) -> Value:
    budget.spend(budget.COPY_STEPS)
    match parameter.WhichOneof("value"):
        case "string_value":
            return "STRING", parameter.string_value
        case "int_value":
            return "INTEGER", str(parameter.int_value)
        case "null_value":
            return "NULL_LITERAL", ""
        case "bool_value":
            return "BOOLEAN", "true" if parameter.bool_value else "false"
        case "float_value":
            return tree.cast(tree.constant("STRING", repr(parameter.float_value)), "DOUBLE")
        case "bytes_value":
            hexes = "".join(f"\\x{byte:02X}" for byte in parameter.bytes_value)
            return tree.cast(tree.constant("STRING", hexes), "BLOB")
        case "timestamp_us_value":
            timestamp = timestamp_literal(parameter.timestamp_us_value)
            return as_instant(timestamp) if zoned else timestamp
        case "date_value":
            return timestamp_literal(parameter.date_value * 86_400_000_000, "DATE")
        case "time_us_value":
            return timestamp_literal(parameter.time_us_value, "TIME")
        case "decimal_value":
            return _decimal(parameter.decimal_value)
        case "list_value":
            if parameter.list_value.ByteSize() > SQL_BYTES_MAX:
                raise over_limit(
                    f"a list parameter is longer than {SQL_BYTES_MAX} bytes; append its values to "
                    "a collection and join with that collection"
                )
            elements = (_literal(one, zoned) for one in parameter.list_value.elements)
            return tree.function(memberships.LIST, *map(as_node, elements))
        case _:
            raise invalid("a parameter has no value; set null_value for NULL")


def timestamp_literal(moment_us: int, type_name: str = "TIMESTAMP") -> tree.Node:
    """A literal TIMESTAMP, DATE or TIME from microseconds since 1970 UTC."""
    try:
        moment = _EPOCH + datetime.timedelta(microseconds=moment_us)
    except OverflowError as error:
        raise AlderError(
            Reason.OUT_OF_RANGE,
            f"the {type_name} parameter is out of range; it must be between the years 1 and 9999",
        ) from error
    texts = {
        "TIMESTAMP": moment.isoformat(sep=" "),
        "DATE": moment.date().isoformat(),
        "TIME": moment.time().isoformat(),
    }
    return tree.cast(tree.constant("STRING", texts[type_name]), type_name)


def _decimal(text: str) -> Value:
    if not _NUMBER.match(text):
        raise invalid(f"the parameter {text!r} is not a number")
    integer = text.lstrip("+-").isdecimal()
    return "INTEGER" if integer else "NUMERIC", text.removeprefix("+")
