"""The plan class `rows`: a SELECT without aggregates over one collection.

With ORDER BY and LIMIT, the global top-N rows are among the leaves' local top-N rows, so leaves
sort and limit as well. This also works with DISTINCT ON: the row that is chosen for a key is also
the first row for that key on its own leaf, and its rank on that leaf is no worse than its global
rank.
"""

from typing import Final

from aggregator.binding.binder import Bound
from aggregator.reads import pushdown
from aggregator.reads.direct_finish import DirectFinish, direct_finish, final_select
from aggregator.statement import tree
from aggregator.statement.aliases import explicit
from aggregator.statement.scope import Reference
from aggregator.statement.security import is_scan

_ROWS_MAX: Final = 1 << 62


class _NotKnown(Exception):
    """Raised if leaves can't compute the top-N rows for a statement."""


def picks_rows(node: tree.Node) -> bool:
    """Like :func:`is_scan`, but also true for a scan with DISTINCT ON."""
    distinct = tree.modifier(node, "DISTINCT_MODIFIER")
    if distinct is not None and distinct["distinct_on_targets"]:
        node = {**node, "modifiers": [one for one in node["modifiers"] if one is not distinct]}
    return is_scan(node)


def top(node: tree.Node, alias: str) -> list[tree.Node] | None:
    """Returns the DISTINCT ON, ORDER BY and LIMIT for leaves, or None if they can't apply them.

    Returns an empty list if the statement has neither DISTINCT ON nor LIMIT. Such a statement needs
    all rows.
    """
    distinct = tree.modifier(node, "DISTINCT_MODIFIER")
    limit = tree.modifier(node, "LIMIT_MODIFIER")
    if distinct is None and limit is None:
        return []
    found = []
    try:
        if distinct is not None:
            targets = distinct["distinct_on_targets"]
            own = [_term(target, node, alias) for target in targets]
            found.append({**distinct, "distinct_on_targets": own})
        order = tree.modifier(node, "ORDER_MODIFIER")
        if order is not None:
            orders = [
                {**entry, "expression": _term(entry["expression"], node, alias)}
                for entry in order["orders"]
            ]
            found.append({**order, "orders": orders})
        return found if limit is None else [*found, _first(limit)]
    except _NotKnown:
        return None


def _term(term: tree.Node, node: tree.Node, alias: str) -> tree.Node:
    """Rewrites an ORDER BY or DISTINCT ON term for the leaf's table `rows`. Raises _NotKnown."""
    found = explicit(term, node["select_list"])
    if found is None or pushdown.only_alias(found, {alias}) is None:
        raise _NotKnown
    return pushdown.over_rows(tree.named(found, ""))


def _first(limit: tree.Node) -> tree.Node:
    """Returns the LIMIT that each leaf applies: the statement's limit plus its offset.

    The offset is added because all skipped rows may be on one leaf.
    """
    count = tree.row_count(limit["limit"], _ROWS_MAX)
    offset = 0 if limit["offset"] is None else tree.row_count(limit["offset"], _ROWS_MAX)
    if limit["limit_type"] != "ROW_COUNT" or count is None or offset is None:
        raise _NotKnown
    return {**limit, "limit": tree.constant("INTEGER", str(count + offset)), "offset": None}


def finished_rows(
    bound: Bound, reference: Reference
) -> tuple[DirectFinish, tuple[str, ...]] | None:
    """Plans how to build the result without DuckDB. None if it needs more computation."""
    end = final_select(bound.node, reference.alias)
    if end is None:
        return None
    types = {name: entry.sql_type for entry, name in reference.columns.items()}
    found = direct_finish(end, bound.columns, dict.fromkeys(types, ""))
    if found is None or "VARIANT" in types.values():
        return None
    types |= {name: one.sql_type for name, one in found.constants.items()}
    return found, tuple(types[name] for name, _ in found.columns)
