"""The plan class `rows`: a SELECT without aggregates over one collection.

With ORDER BY and LIMIT, the global top-N rows are among the leaves' local top-N rows, so leaves
sort and limit as well. This also works with DISTINCT ON: the row that is chosen for a key is also
the first row for that key on its own leaf, and its rank on that leaf is no worse than its global
rank.
"""

from collections.abc import Sequence
from typing import Final

from aggregator.reads import pushdown
from aggregator.reads.direct_finish import DirectFinish, direct_finish, final_select, first_rows
from aggregator.statement.aliases import resolve_term
from aggregator.statement.scope import Reference
from aggregator.statement.security import is_scan
from alder_common.syntax import tree
from alder_common.syntax.nodes import Select

_ROWS_MAX: Final = 1 << 62


def picks_rows(node: Select) -> bool:
    """Like :func:`is_scan`, but also true for a scan with DISTINCT ON."""
    return is_scan(node.replace(distinct=None) if node.distinct else node)


def build_ending(node: Select, alias: str) -> Select | None:
    """Returns a SELECT with the DISTINCT ON, ORDER BY and LIMIT for leaves; None if they can't.

    It has none of these if the statement has neither DISTINCT ON nor LIMIT, and so needs all rows.
    """
    if node.distinct is None and node.limit is None:
        return Select([])
    terms = {}
    for written in (*(node.distinct or ()), *(order.expression for order in node.orders)):
        term = resolve_term(written, node.items)
        if term is None or pushdown.only_alias(term, {alias}) is None:
            return None
        terms[id(written)] = pushdown.over_rows(tree.named(term, ""))
    rows = node.limit and first_rows(node.limit, _ROWS_MAX)
    if node.limit and not rows:
        return None
    ending = Select([], distinct=node.distinct, orders=node.orders)
    # The offset is added to the limit, because all skipped rows may be on one leaf.
    limit = tree.limit(sum(rows)) if rows else None
    return tree.map_operands(ending, lambda written: terms[id(written)]).replace(limit=limit)


def finished_rows(
    query: Select, result_names: Sequence[str], reference: Reference
) -> tuple[DirectFinish, tuple[str, ...]] | None:
    """Plans how to build the result without DuckDB. None if it needs more computation."""
    end = final_select(query, reference.alias)
    if end is None:
        return None
    types = {name: entry.sql_type for entry, name in reference.columns.items()}
    found = direct_finish(end, result_names, dict.fromkeys(types, ""))
    if found is None or "VARIANT" in types.values():
        return None
    return found, tuple(types[name] for name, _ in found.columns)
