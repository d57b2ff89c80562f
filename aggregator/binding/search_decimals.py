"""Compares a DECIMAL with a number in a `search`, exactly, however many digits either has."""

import decimal

from aggregator.functions.text_query import CHARACTERS_MAX
from aggregator.values import coercions
from aggregator.values.context import Context
from aggregator.values.value import Value
from alder_common.syntax import tree
from alder_common.syntax.nodes import Cast, Expression, TypeName


def compare(context: Context, value: Value, operator: str, text: str) -> Expression | None:
    """``value operator text``; None unless the value is a DECIMAL and the text a number.

    DuckDB would compare them as floats, or fail to find a common type. So the number is replaced
    by the nearest value of the type, and the operator makes up for the difference.
    """
    number = coercions.spelled_number(text)
    if not (number and (sql := context.sql_type(value)).precision):
        return None
    with decimal.localcontext(decimal.Context(CHARACTERS_MAX, traps=[])) as digits:
        wanted, step = digits.create_decimal(number), decimal.Decimal(f"1e-{sql.scale}")
        largest = (10**sql.precision - 1) * step
        nearest = max(-largest, min(largest, wanted)).quantize(step)
    if nearest != wanted:
        if operator == "=":
            return tree.FALSE
        operator = operator[0] + "=" * ((nearest > wanted) == (operator[0] == ">"))
    own = TypeName("DECIMAL", (tree.integer(sql.precision), tree.integer(sql.scale)))
    return tree.comparison(operator, value.node, Cast(tree.string(f"{nearest:f}"), own))
