"""Common table expressions: which are written out where they are used, and which are shared.

A CTE that is used once, or that only selects and filters rows, is bound again at each use. It is
then planned like any subquery, so that conditions and aggregates reach the leaves.
"""

from collections import Counter
from collections.abc import Mapping
from typing import Final

from aggregator.binding.scope import Scope, ScopedCte
from aggregator.statement import barriers
from aggregator.statement.security import is_scan, is_volatile
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    BaseTable,
    Cte,
    DerivedTable,
    NoTable,
    Query,
    RecursiveUnion,
    Select,
    Subquery,
)

NESTING_MAX: Final = 16
"""The longest chain of CTEs that is written out. Binding and printing recurse along the chain."""


def table_names(query: Query) -> Counter[str]:
    """How often a query names each table, in lower case."""
    tables = tree.find_all(BaseTable, query)
    return Counter(table.name.lower() for table in tables if not table.qualifier)


def define_cte(
    entry: Cte, parent: Scope | None, ctes: Mapping[str, ScopedCte], uses: int, inline: bool
) -> ScopedCte:
    """A CTE that is used ``uses`` times. Unless ``inline`` is true, it is shared."""
    query = entry.query
    if (
        not (inline and uses)
        or entry.materialized
        or isinstance(query, RecursiveUnion)
        or is_volatile(query)
    ):
        return ScopedCte(entry, parent, ctes)
    read = [ctes[name] for name in table_names(query) if name in ctes]
    is_simple = only_filters(query) and all(one.is_simple for one in read)
    depth = 1 + max((one.depth for one in read), default=0)
    if depth > NESTING_MAX or not (is_simple or uses == 1):
        return ScopedCte(entry, parent, ctes)
    return ScopedCte(entry, parent, ctes, depth, is_simple)


def only_filters(query: Query) -> bool:
    """True if a query, which is not bound yet, only selects and filters the rows of one table."""
    query = barriers.look_inside(query)
    if not isinstance(query, Select) or query.has_modifiers or query.sample:
        return False
    table = query.source
    if table.sample or tree.contains(query.replace(source=NoTable()), Subquery, DerivedTable):
        return False
    if isinstance(table, DerivedTable):
        return is_scan(query) and only_filters(table.query)
    return isinstance(table, BaseTable) and is_scan(query)
