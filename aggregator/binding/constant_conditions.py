"""Decides the conditions of a WHERE that read no column, such as the `1 = 1` of query builders.

Leaves apply ORDER BY with LIMIT, and aggregate without DuckDB, only if all conditions are about
their columns.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

from aggregator.statement.evaluator import Evaluator
from alder.errors import AlderError
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    Between,
    Case,
    Cast,
    Comparison,
    Conjunction,
    Constant,
    Expression,
    Operator,
    TypeName,
)

_CLASSES: Final = Constant, Cast, TypeName, Comparison, Between, Conjunction, Operator, Case
_FUNCTIONS: Final = frozenset({"+", "-", "*", "/", "%", "||", "lower", "upper", "trim", "length"})
"""Only cheap functions are evaluated, because planning has no deadline."""
_EVALUATED_MAX: Final = 32


def bound_where(
    where: Expression | None,
    bind: Callable[[Expression | None], Expression | None],
    evaluator: Evaluator,
) -> Expression | None:
    """Binds a WHERE. Constant conditions that are true are dropped, and others become `false`."""
    written = tree.conjuncts(where)
    constants = [at for at, one in enumerate(written) if _is_constant(one)][:_EVALUATED_MAX]
    for at in constants:
        if bound := bind(written[at]):
            with suppress(AlderError):  # The query fails only if it evaluates the condition.
                truth = evaluator.constant_text(tree.cast(bound, "BOOLEAN"))
                written[at] = tree.constant("BOOLEAN", truth or "false")
    whole = bind(tree.conjunction(written) if constants else where)
    conditions = tree.conjuncts(whole)
    left = [one for one in conditions if one != tree.TRUE]
    return whole if len(left) == len(conditions) else tree.conjunction(left)


def _is_constant(node: Expression) -> bool:
    return all(
        isinstance(part, _CLASSES) or tree.function_name(part) in _FUNCTIONS
        for part in tree.find_all(Expression, node)
    )
