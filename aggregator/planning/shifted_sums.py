"""Rewrites sums of one integer column plus different constants, so that they share one pass.

``sum(x + 1), sum(x + 2)`` needs only ``sum(x)`` and ``count(x)``. The result is exact, because a
sum has 128 bits.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from aggregator.statement.scope import Reference
from alder.catalog import sql_types
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression, Function

_DIGITS_MAX: Final = 9


class Shift(NamedTuple):
    """A sum of ``column + constant`` or ``column - constant``."""

    column: Expression
    sign: str
    constant: Expression
    only: Expression | None

    def result(self, read: Callable[[Function], Expression]) -> Expression:
        """The sum, given a function that reads the result of an aggregate."""
        total, count = (
            read(Function(name, (self.column,), filter=self.only)) for name in ("sum", "count")
        )
        added = tree.operator("*", tree.cast(count, "HUGEINT"), self.constant)
        return tree.operator(self.sign, total, added)


def shifted_sums(items: Sequence[Expression], reference: Reference) -> dict[Expression, Shift]:
    """The sums in a select list that are worth rewriting, by their identity."""
    integers = {
        (reference.alias, name)
        for entry, name in reference.columns.items()
        if entry.sql == sql_types.BIGINT
    }
    found = {
        tree.identity(call): shift
        for call in tree.find_all(Function, *items)
        if (shift := _shift(call)) and tree.names_of(shift.column) in integers
    }
    sharing = Counter((one.column, one.only) for one in found.values())
    return {call: one for call, one in found.items() if sharing[one.column, one.only] > 2}


def _shift(call: Function) -> Shift | None:
    if call.name != "sum" or call.distinct or call.orders or call.export_state:
        return None
    match call.arguments:
        case [Function("+" | "-" as sign, [column, constant])]:
            if sign == "+" and tree.literal(column):
                column, constant = constant, column
            kind, text = tree.literal(constant) or ("", "")
            if kind == "INTEGER" and len(text) <= _DIGITS_MAX:
                return Shift(column, sign, constant, call.filter)
    return None
