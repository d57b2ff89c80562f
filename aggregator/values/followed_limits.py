"""The rules for values of a followed table that their column's type can't hold.

A ``numeric`` such as NaN is stored as a float beside the column's decimals. The scale of a value,
as in 1.10, is only in its document. An infinite time is stored as the last or first time that
clients can read.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Final

from aggregator.statement.scope import Bindings
from aggregator.statement.templates import fill_template
from aggregator.values import followed, types
from aggregator.values.context import Context
from aggregator.values.types import Kind, Type
from aggregator.values.value import Value
from alder.catalog import paths, sql_types
from alder.catalog.table_copy import DATE, INFINITE_TIMES, INSTANT, TableColumn
from alder_common.syntax import tree
from alder_common.syntax.nodes import Cast, Expression

_AS_FLOAT: Final = "\0float"
"""The member of a decimal that stands for all the column's numbers as floats."""
_AS_TEXT: Final = "\0text"
"""The member of a decimal that stands for its text, with the scale that it has in the table."""


def with_misfits(
    bindings: Bindings, value: Value, column: TableColumn, others: Sequence[Value]
) -> Value:
    """A decimal column that fails the query in the rows that have one of the ``others``."""
    name = column.name
    if value.kind is Kind.LIST:
        advice = f"read it as JSON with _doc.{name}"
    else:
        advice = f"write CAST({name} AS DOUBLE) to round it, or try({name}) to take it as NULL"
    message = (
        f"{name} has a value that {column.sql_type} can't hold, such as NaN or a number with too "
        f"many digits; {advice}"
    )
    is_misfit = tree.disjunction([tree.operation("IS NOT NULL", one.node) for one in others])
    checked = bindings.check(value.node, tree.when(is_misfit, tree.string(message)))
    present = tree.first_of([tree.cast(one.node, "VARCHAR") for one in (value, *others)])
    if value.kind is Kind.LIST:
        return Value(checked, value.type, present=present)
    floats = Value(
        tree.first_of([tree.cast(one.node, "DOUBLE") for one in (value, *others)]), types.DOUBLE
    )
    return Value(checked, value.type, member={_AS_FLOAT: floats}.get, present=floats.node)


def has_misfits(value: Value) -> bool:
    """True for a decimal column from :func:`with_misfits`."""
    return bool(value.type.sql.is_decimal and value.member and value.member(_AS_FLOAT))


def as_float(value: Value) -> Value:
    """A decimal as a DOUBLE, also in the rows where its column has NaN or a very long number."""
    floats = value.member(_AS_FLOAT) if value.member else None
    return floats or Value(tree.cast(value.node, "DOUBLE"), types.DOUBLE)


def with_digits(value: Value, column: TableColumn, document: Callable[[], Expression]) -> Value:
    """A ``numeric`` without a declared scale, of which only the document has each value's own."""

    def member(key: str) -> Value | None:
        if key != _AS_TEXT:
            return value.member(key) if value.member else None
        pointer = tree.string(paths.json_pointer([column.name]))
        sent = tree.function("json_extract_string", followed.hide_fractions(document()), pointer)
        default = tree.string(column.default.strip('"'))
        # Reading the decimal fails the query on a value that the column can't hold.
        template = "CASE WHEN a0 IS NOT NULL THEN coalesce(ltrim(a1, chr(0)), a2) END"
        return Value(fill_template(template, value.node, sent, default), types.TEXT)

    return replace(value, member=member)


def with_own_scale(value: Value) -> Value:
    """The text of a column from :func:`with_digits`. Any other value is returned as it is."""
    text = value.member(_AS_TEXT) if value.member and value.type.sql.is_decimal else None
    return text or value


def stored_infinity(context: Context, time: Value, operand: Value) -> Value:
    """Replaces an infinite literal by what the column of ``time`` stores for it.

    Returns any other operand as it is. Refuses the statement if that would not be exact.
    """
    written = _infinity_of(operand) if time.kind is Kind.TIME else ""
    if not written:
        return operand
    column = time.type.column
    if column is None:
        if context.reads_followed_times:
            context.refuse(
                "a time that is computed from PostgreSQL's infinity is finite in Alder, so it "
                f"can't be compared with '{written}'; compare the table's column itself"
            )
        return operand
    text = INFINITE_TIMES[column.source_type][written]
    if column.comparison_warning:
        context.refuse(f"{column.comparison_warning}; to match both, write '{text}' instead")
    if column.source_type == DATE:
        return Value(tree.cast(tree.string(text), "DATE"), types.named_type("DATE"))
    if column.source_type == INSTANT and time.type.sql != sql_types.TIMESTAMP:
        instant = datetime.fromisoformat(text).replace(tzinfo=UTC).isoformat(" ")
        return Value(tree.cast(tree.string(instant), "TIMESTAMPTZ"), types.TIMESTAMPTZ)
    return Value(tree.cast(tree.string(text), "TIMESTAMP"), types.TIMESTAMP)


def with_stored_infinities(context: Context, values: Sequence[Value]) -> Sequence[Value]:
    """Like :func:`stored_infinity`, for values of which any may be the result, as in COALESCE."""
    time = next((one for one in values if one.kind is Kind.TIME and one.type.column), None)
    return [stored_infinity(context, time, one) for one in values] if time else values


def mark_infinity(value: Value) -> Value:
    """Notes in the type of a literal or its cast that it is an infinite time, if it is one."""
    return (
        replace(value, type=replace(value.type, has_infinity=True))
        if _infinity_of(value)
        else value
    )


def check_keys(context: Context, left: Type, right: Type) -> None:
    """Refuses an infinity that meets a column through a list or a subquery, and is not replaced."""
    for time, other in ((left, right), (right, left)):
        if time.kind is Kind.TIME and time.column and other.has_infinity:
            context.refuse(
                f"{time.column.name} can be compared with infinity only directly; write a "
                f"condition such as {time.column.name} = 'infinity' instead"
            )


def infinite_literals() -> list[Value]:
    """Both infinities, as the user would write them."""
    return [Value(tree.string(one), types.TEXT, literal=one) for one in ("infinity", "-infinity")]


def _infinity_of(value: Value) -> str:
    """``infinity`` or ``-infinity`` if the value is that literal, with or without a cast."""
    text = value.literal
    if isinstance(value.node, Cast) and value.kind is Kind.TIME:
        text = tree.string_value(value.node.child)
    text = (text or "").strip().lower().removeprefix("+")
    return text if text in {"infinity", "-infinity"} else ""
