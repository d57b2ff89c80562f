"""Decides the conditions of a WHERE that read no column, such as the `1 = 1` of query builders.

Leaves apply ORDER BY with LIMIT, and aggregate without DuckDB, only if all conditions are about
their columns.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

from aggregator.statement import tree
from aggregator.statement.syntax import Parser
from alder.errors import AlderError

_CLASSES: Final = frozenset(
    {"CONSTANT", "CAST", "TYPE", "COMPARISON", "BETWEEN", "CONJUNCTION", "OPERATOR", "CASE"}
)
_FUNCTIONS: Final = frozenset({"+", "-", "*", "/", "%", "||", "lower", "upper", "trim", "length"})
"""Only cheap functions are evaluated, because planning has no deadline."""
_EVALUATED_MAX: Final = 32


def bound_where(
    where: tree.Node | None, bind: Callable[[tree.Node | None], tree.Node | None], parser: Parser
) -> tree.Node | None:
    """Binds a WHERE. Constant conditions that are true are dropped, and others become `false`."""
    # Constants are recognized before binding. Afterwards, one may hold a placeholder of the plan
    # cache, which was compared with a column that turned out to be constant.
    written = list(tree.conjuncts(where))
    constants = [at for at, one in enumerate(written) if _is_constant(one)][:_EVALUATED_MAX]
    for at in constants:
        if bound := bind(written[at]):
            with suppress(AlderError):  # The query fails only if it evaluates the condition.
                truth = parser.constant_text(tree.cast(bound, "BOOLEAN"))
                written[at] = tree.constant("BOOLEAN", truth or "false")
    whole = bind(tree.conjunction(written) if constants else where)
    conditions = tree.conjuncts(whole)
    left = [one for one in conditions if tree.literal(one) != ("BOOLEAN", "true")]
    return whole if len(left) == len(conditions) else tree.conjunction(left)


def _is_constant(node: tree.Node) -> bool:
    return all(
        part["class"] in _CLASSES or tree.function_name(part) in _FUNCTIONS
        for part in tree.walk(node)
        if "class" in part
    )
