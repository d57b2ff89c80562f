"""Finds the table by whose rows the result of a statement can be divided.

Each row of the result must come from one row of that table, whatever other rows the table has. The
statement's results over disjoint sets of its rows then add up to the whole result.
"""

from collections import Counter
from collections.abc import Sequence
from typing import Final

from aggregator.statement import barriers
from aggregator.statement.security import is_scan, is_volatile
from alder.common_errors import unsupported
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    BaseTable,
    Cte,
    DerivedTable,
    Join,
    NoTable,
    Query,
    Select,
    TableRef,
)

_JOIN_KINDS: Final = frozenset({"INNER", "LEFT", "SEMI", "ANTI"})
_JOIN_FORMS: Final = frozenset({"REGULAR", "CROSS", "NATURAL", "ASOF"})


def find_divided_table(statement: Query) -> str | None:
    """The name of the first table of a statement with its views expanded; None if it won't do.

    Raises AlderError(UNSUPPORTED) if the statement gives other rows each time.
    """
    nodes = tree.walk(statement)
    has_sample = any(one.sample for one in nodes if isinstance(one, Select | TableRef))
    is_positional = any(one.form == "POSITIONAL" for one in nodes if isinstance(one, Join))
    if has_sample or is_positional or is_volatile(statement):
        raise unsupported(
            "a statement with a sample, a positional join, random() or uuid() can't be read in "
            "parts, because a retry would get other rows; filter by hash(_id) instead"
        )
    uses = Counter(one.name.lower() for one in nodes if isinstance(one, BaseTable))
    query = statement
    ctes: Sequence[Cte] = ()
    while isinstance(query := barriers.look_inside(query), Select) and _keeps_rows_apart(query):
        source, ctes = query.source, (*ctes, *query.ctes)
        while (
            isinstance(source, Join) and source.kind in _JOIN_KINDS and source.form in _JOIN_FORMS
        ):
            source = source.left
        if isinstance(source, DerivedTable):
            query = source.query
            continue
        # A second use, as in a self-join or a subquery, needs all rows of the table.
        if not isinstance(source, BaseTable) or uses[source.name.lower()] > 1:
            break
        matches = [at for at, cte in enumerate(ctes) if cte.name.lower() == source.name.lower()]
        if source.qualifier or not matches:
            return source.name
        query, ctes = ctes[matches[-1]].query, ctes[: matches[-1]]
    return None


def _keeps_rows_apart(select: Select) -> bool:
    """True if a SELECT neither combines, orders nor limits the rows of its FROM clause."""
    own_clauses = select.replace(source=NoTable(), where=None, ctes=())
    return is_scan(own_clauses) and not (select.orders or select.limit)
