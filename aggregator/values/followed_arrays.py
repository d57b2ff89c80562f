"""Refusals for the arrays of a followed table that do not begin at index 1.

PostgreSQL's ``[0:1]={5,6}`` is stored as the list ``[5, 6]``, without its lower bound. The elements
are right, but their indexes are not, and the list equals ``{5,6}``, which the array does not.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from aggregator.values.context import Context
from aggregator.values.types import Kind, Type
from aggregator.values.value import Value

_USE_INDEXES: Final = frozenset({
    "[]", "array_extract", "list_extract", "list_slice", "array_lower", "array_upper",
    "list_position", "generate_subscripts",
})  # fmt: skip


def check_bounds(context: Context, operation: str, *operands: Type) -> None:
    """Refuses an operation that depends on lower bounds, if an operand has lost its own."""
    for operand in operands:
        if name := operand.shifted_array:
            context.refuse(
                f"{operation} could differ from PostgreSQL's, because {name} has had an array "
                f"that does not begin at index 1; write ({name}[:]) to count from 1 in all rows"
            )


def check_call(context: Context, function: str, arguments: Sequence[Value]) -> None:
    """Like :func:`check_bounds`, for a function or an operator."""
    if function in _USE_INDEXES and arguments:
        check_bounds(context, "an array index", arguments[0].type)


def without_bounds(value: Value) -> Value:
    """An array as the list of its elements, for an operation that ignores its lower bound."""
    if not value.type.shifted_array:
        return value
    return replace(value, type=replace(value.type, shifted_array=""))


def inherit_bounds(result: Value, arguments: Sequence[Value]) -> Value:
    """Marks an array that is computed from others, whose lower bound PostgreSQL may keep."""
    name = next((one.type.shifted_array for one in arguments if one.type.shifted_array), "")
    if not name or result.kind is not Kind.LIST:
        return result
    return replace(result, type=replace(result.type, shifted_array=name))
