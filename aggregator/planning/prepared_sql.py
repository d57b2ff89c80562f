"""Gives the last step of a plan the same SQL for all values, so that DuckDB plans it only once.

DuckDB keeps the plan of a prepared statement only if that was made without its optimizer. So this
is for statements that need no optimizer, and it is used only when their input has few rows.
"""

import re
from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from aggregator.functions.allowed import CHANGING_ROWS
from aggregator.reads.plan import Plan
from alder.rpc.plan_classes import PlanClass
from alder_common.engine.prepared_connection import PreparedSql
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    Comparison,
    Join,
    Pivot,
    Query,
    RecursiveUnion,
    Select,
    Subquery,
    TableFunction,
)

_TYPE: Final = re.compile(r" AS (\w+)\)\Z")
_JOINS_MAX: Final = 2


def needs_no_optimizer(query: Query) -> bool:
    """True if a statement's cost is bounded by its input, in whatever order it is evaluated."""
    joins = [*tree.find_all(Join, query)]
    return not (
        len(joins) > _JOINS_MAX
        or any(one.form != "REGULAR" or not (one.using or _is_equality(one)) for one in joins)
        or tree.contains(query, Subquery, TableFunction, RecursiveUnion, Pivot)
        or any(one.sample for one in tree.find_all(Select, query))
        or tree.calls(query, CHANGING_ROWS)
    )


def _is_equality(join: Join) -> bool:
    parts = tree.conjuncts(join.condition) if join.condition else ()
    return any(isinstance(one, Comparison) and one.operator == "=" for one in parts)


def with_parameters(plan: Plan, marks: re.Pattern[str]) -> Plan:
    """Adds to a plan the SQL with a parameter in place of each of the ``marks``."""
    if plan.prepared is None:
        return plan
    names: dict[str, str] = {}

    def parameter(mark: re.Match[str]) -> str:
        return f"${names.setdefault(mark[0], f'v{len(names)}')}::{_type_of(mark[0])}"

    texts = [(one, marks.sub(parameter, one)) for one in _texts(plan) if marks.search(one)]
    # DuckDB plans again unless an argument has exactly the type of its parameter.
    arguments = [(name, f"CAST({mark} AS {_type_of(mark)})") for mark, name in names.items()]
    return replace(plan, prepared=PreparedSql(tuple(texts), tuple(arguments)))


def _texts(plan: Plan) -> Iterator[str]:
    """The SQL that the last step is likely to run."""
    is_direct = plan.plan_class is PlanClass.ROWS and plan.direct
    if not (is_direct and plan.reads[0].fragment.terms_exact):
        yield from (plan.sql, plan.whole_sql, *(read.fragment.sql for read in plan.reads))


def _type_of(mark: str) -> str:
    """The SQL type of a placeholder's mark, or of a number of rows."""
    return found[1] if (found := _TYPE.search(mark)) else "BIGINT"
