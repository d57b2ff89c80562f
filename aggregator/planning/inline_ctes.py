"""Inlines a CTE that is referenced once, as a subquery at that reference.

Conditions can then be pushed into the CTE, and it is planned like any other subquery
(:mod:`aggregator.planning.inline_subqueries`). A CTE is not inlined if it is explicitly
materialised, or if its name is ambiguous.
"""

from collections.abc import Sequence
from typing import Final

from aggregator.reads import pushdown
from aggregator.statement import barriers, tree
from aggregator.statement.scope import Bindings

ENTRIES_MAX: Final = 32
_PLAIN: Final = "CTE_MATERIALIZE_DEFAULT"
_NONE: Final[tree.Node] = {"map": []}


def in_place(query: tree.Node, bindings: Bindings) -> tree.Node | None:
    """Inlines one more CTE and returns the new query, or None if no CTE can be inlined.

    Only a CTE that reads a single collection is inlined. Statements with more than
    :data:`ENTRIES_MAX` CTEs stay as they are.
    """
    parts = list(tree.walk(query))
    entries = [entry for part in parts for entry in part.get("cte_map", _NONE)["map"]]
    if len(entries) > ENTRIES_MAX:
        return None
    for entry in entries:
        if pushdown.lone_reference(entry["value"]["query_node"], bindings) is not None:
            use = _only_use(parts, entry)
            if use is not None and not _is_exposed(entry["value"]["query_node"], use, query):
                return _placed(query, entry, use)
    return None


def _is_exposed(cte: tree.Node, use: tree.Node, query: tree.Node) -> bool:
    """True if a CTE is a security barrier and inlining it could change what its names refer to.

    An unqualified name inside the CTE could then resolve to a column of the enclosing query.
    """
    if not barriers.is_marked(cte):
        return False
    table = query.get("from_table")
    while table is not None and table["type"] == "SUBQUERY":
        table = table["subquery"]["node"].get("from_table")
    return table is not use and any(len(one.get("column_names", ())) == 1 for one in tree.walk(cte))


def _only_use(parts: Sequence[tree.Node], entry: tree.Node) -> tree.Node | None:
    """Returns the only reference to a CTE, or None if the CTE must not be inlined."""
    name, value = entry["key"].lower(), entry["value"]
    named = [part for part in parts if "key" in part and str(part["key"]).lower() == name]
    uses = [part for part in parts if _means(part, name)]
    if value["materialized"] != _PLAIN or len(named) != 1 or len(uses) != 1:
        return None
    [use] = uses
    return use if use["sample"] is None and use["at_clause"] is None else None


def _placed(query: tree.Node, entry: tree.Node, use: tree.Node) -> tree.Node:
    value = entry["value"]
    table = tree.subquery_table(value["query_node"], use["alias"] or entry["key"])
    table["column_name_alias"] = _renamed(value["aliases"], use["column_name_alias"])

    def change(node: tree.Node) -> tree.Node:
        if node is use:
            return table
        if "cte_map" in node:
            left = [one for one in node["cte_map"]["map"] if one is not entry]
            node = {**node, "cte_map": {"map": left}}
        return tree.mapped(node, change)

    return change(query)


def _means(part: tree.Node, name: str) -> bool:
    """True if a table reference may refer to the CTE with the given name."""
    return (
        part.get("type") == "BASE_TABLE"
        and str(part["table_name"]).lower() == name
        and not part["schema_name"]
        and not part["catalog_name"]
    )


def _renamed(own: Sequence[str], used: Sequence[str]) -> list[str]:
    """Merges the column aliases of a CTE and of its reference. The reference's aliases win."""
    return [*used, *own[len(used) :]]
