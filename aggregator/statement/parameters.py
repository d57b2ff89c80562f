"""Substitutes parameter values into a statement as literal nodes of the syntax tree.

Values are never inserted as SQL text, so no part of a value can be parsed as SQL.
"""

import datetime
import re
from collections.abc import Collection, Mapping, Sequence, Set
from typing import Final, NoReturn

from aggregator.statement import memberships
from alder.common_errors import invalid, over_limit
from alder.errors import AlderError, Reason
from alder.v1 import query_pb2
from alder_common.syntax import budget, tree
from alder_common.syntax.nodes import Cast, Constant, Expression, Node, Parameter, TypeName
from alder_common.syntax.parsing import SQL_BYTES_MAX

_EPOCH: Final = datetime.datetime(1970, 1, 1)
_NUMBER = re.compile(r"[+-]?(\d+(\.\d*)?|\.\d+)([eE][+-]?\d+)?\Z")
_JSON_KINDS: Final = {
    **dict.fromkeys(("int_value", "float_value", "decimal_value"), "number"),
    "string_value": "string",
    "bool_value": "boolean",
    "json_value": "object",
}


def literals(
    names: Set[str], parameters: Sequence[query_pb2.Parameter], zoned: bool = False
) -> dict[str, Expression]:
    """The value of each of a statement's parameters ``names``. ``zoned``: it has a time zone.

    Raises AlderError: INVALID_ARGUMENT if values and parameters don't match, LIMIT if a list is too
    long.
    """
    values = by_name(parameters)
    if values.keys() != names:
        _refuse(names, values.keys())
    return {name: _literal(parameter, zoned) for name, parameter in values.items()}


def _refuse(names: Set[str], given: Set[str]) -> NoReturn:
    if missing := in_order(names - given):
        raise invalid(
            f"the statement has {_count(len(names))}, but no value is given for "
            f"{', '.join('$' + name for name in missing)}"
        )
    raise invalid(
        f"the statement has {_count(len(names))}, so the value given for "
        f"{', '.join('$' + name for name in in_order(given - names))} is not used"
    )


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


def as_instant(timestamp: Expression) -> Expression:
    """The TIMESTAMPTZ literal for a TIMESTAMP from :func:`timestamp_literal`."""
    [literal] = tree.find_all(Constant, timestamp)
    return tree.cast(tree.string(f"{literal.text}+00"), "TIMESTAMPTZ")


def fill_parameters[N: Node](root: N, values: Mapping[str, Expression]) -> N:
    """Replaces the parameters in a tree with these literals.

    A membership test on a list parameter, such as ``x = ANY($1)``, becomes an IN list.
    """

    def elements_of(node: Expression | None) -> Sequence[Expression] | None:
        value = values[node.name] if isinstance(node, Parameter) else None
        if value is None or not memberships.is_list(value):
            return None
        budget.spend(len(tree.arguments(value)))
        return list(map(_without_variant, tree.arguments(value)))

    def bind(node: Expression) -> Expression:
        if isinstance(node, Parameter):
            return tree.named(values[node.name], node.alias)
        if operands := tree.operands(node, "IN"):
            options: list[Expression] = []
            for option in operands[1:]:
                options += [option] if (elements := elements_of(option)) is None else elements
            node = tree.named(tree.one_of(operands[0], options), node.alias)
        elif (elements := elements_of(memberships.list_of(node))) is not None:
            node = memberships.in_elements(node, elements) or node
        return tree.map_operands(node, bind)

    return tree.replace_outermost(root, Expression, bind) if values else root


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


def _literal(parameter: query_pb2.Parameter, zoned: bool) -> Expression:
    budget.spend(budget.COPY_STEPS)
    match parameter.WhichOneof("value"):
        case "string_value":
            return tree.string(parameter.string_value)
        case "int_value":
            return tree.integer(parameter.int_value)
        case "null_value":
            return tree.NULL
        case "bool_value":
            return tree.TRUE if parameter.bool_value else tree.FALSE
        case "float_value":
            return tree.cast(tree.string(repr(parameter.float_value)), "DOUBLE")
        case "bytes_value":
            hexes = "".join(f"\\x{byte:02X}" for byte in parameter.bytes_value)
            return tree.cast(tree.string(hexes), "BLOB")
        case "timestamp_us_value":
            timestamp = timestamp_literal(parameter.timestamp_us_value)
            return as_instant(timestamp) if zoned else timestamp
        case "date_value":
            return timestamp_literal(parameter.date_value * 86_400_000_000, "DATE")
        case "time_us_value":
            return timestamp_literal(parameter.time_us_value, "TIME")
        case "interval_us_value":
            return _interval(parameter.interval_us_value)
        case "json_value":
            return tree.cast(tree.string(parameter.json_value), "JSON")
        case "decimal_value":
            return _decimal(parameter.decimal_value)
        case "list_value":
            if parameter.list_value.ByteSize() > SQL_BYTES_MAX:
                raise over_limit(
                    f"a list parameter is longer than {SQL_BYTES_MAX} bytes; append its values to "
                    "a collection and join with that collection"
                )
            return _list(parameter, zoned, is_mixed=len(_json_kinds(parameter)) > 1)
        case _:
            raise invalid("a parameter has no value; set null_value for NULL")


def _list(parameter: query_pb2.Parameter, zoned: bool, is_mixed: bool) -> Expression:
    """The elements of a mixed list are variants, because DuckDB turns [1, '007'] into [1, 7]."""
    elements = [
        _list(one, zoned, is_mixed) if one.HasField("list_value") else _literal(one, zoned)
        for one in parameter.list_value.elements
    ]
    if is_mixed:
        elements = [tree.cast(one, "VARIANT") for one in elements]
    return tree.function(memberships.LIST, *elements)


def _json_kinds(parameter: query_pb2.Parameter, depth: int = 0) -> set[tuple[int, str]]:
    """The kinds of a list's values, each with its depth. A string may still spell another type."""
    kinds: set[tuple[int, str]] = set()
    for one in parameter.list_value.elements:
        if (name := one.WhichOneof("value")) == "list_value":
            kinds |= _json_kinds(one, depth + 1)
        elif name in _JSON_KINDS:
            kinds.add((depth, _JSON_KINDS[name]))
    return kinds


def _without_variant(element: Expression) -> Expression:
    match element:
        case Cast(child, TypeName("VARIANT")):
            return child
    return element


def timestamp_literal(moment_us: int, type_name: str = "TIMESTAMP") -> Expression:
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
    return tree.cast(tree.string(texts[type_name]), type_name)


def _interval(length_us: int) -> Expression:
    """Both parts get the same sign, because a day in a time zone may not have 24 hours."""
    days, rest_us = divmod(abs(length_us), 86_400_000_000)
    sign = "-" * (length_us < 0)
    return tree.cast(tree.string(f"{sign}{days} days {sign}{rest_us} microseconds"), "INTERVAL")


def _decimal(text: str) -> Expression:
    if not _NUMBER.match(text):
        raise invalid(f"the parameter {text!r} is not a number")
    integer = text.lstrip("+-").isdecimal()
    return Constant("INTEGER" if integer else "NUMERIC", text.removeprefix("+"))
