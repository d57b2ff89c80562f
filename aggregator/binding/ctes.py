"""Common table expressions: which are written out where they are used, and which are shared.

A CTE that is used once, or that only selects and filters rows, is bound again at each use. It is
then planned like any subquery, so that conditions and aggregates reach the leaves.
"""

from collections import Counter
from collections.abc import Mapping
from typing import Final

from aggregator.binding.scope import Cte, Scope
from aggregator.statement import tree
from aggregator.statement.security import is_scan, is_volatile

NESTING_MAX: Final = 16
"""The longest chain of CTEs that is written out. Binding and printing recurse along the chain."""


def table_names(node: tree.Node) -> Counter[str]:
    """How often a query names each table, in lower case."""
    tables = (part for part in tree.walk(node) if part.get("type") == "BASE_TABLE")
    return Counter(part["table_name"].lower() for part in tables if not part["schema_name"])


def defined(
    entry: tree.Node, parent: Scope | None, ctes: Mapping[str, Cte], uses: int, inline: bool
) -> Cte:
    """A CTE that is used ``uses`` times. Unless ``inline`` is true, it is shared."""
    query = entry["value"]["query_node"]
    if (
        not (inline and uses)
        or entry["value"]["materialized"] == "CTE_MATERIALIZE_ALWAYS"
        or query["type"] == "RECURSIVE_CTE_NODE"
        or is_volatile(query)
    ):
        return Cte(entry, parent, ctes)
    read = [ctes[name] for name in table_names(query) if name in ctes]
    is_simple = only_filters(query) and all(one.is_simple for one in read)
    depth = 1 + max((one.depth for one in read), default=0)
    if depth > NESTING_MAX or not (is_simple or uses == 1):
        return Cte(entry, parent, ctes)
    return Cte(entry, parent, ctes, depth, is_simple)


def only_filters(query: tree.Node) -> bool:
    """True if a query, which is not bound yet, only selects and filters the rows of one table."""
    if query["type"] != "SELECT_NODE" or query["modifiers"] or query["sample"]:
        return False
    table = query["from_table"]
    rest = {**query, "from_table": None}
    if table["sample"] or any(part.get("type") == "SUBQUERY" for part in tree.walk(rest)):
        return False
    if table["type"] == "SUBQUERY":
        return is_scan(query) and only_filters(table["subquery"]["node"])
    return table["type"] == "BASE_TABLE" and is_scan(query)
