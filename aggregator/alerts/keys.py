"""Chooses an alert's key: the columns that tell a changed row from a new one. Does no I/O."""

from collections.abc import Sequence

from aggregator.statement import tree
from aggregator.statement.aliases import explicit
from aggregator.statement.security import reads_clock
from alder.common_errors import invalid
from alder.errors import AlderError


def default_key(
    query: tree.Node, views: Sequence[tree.Node], aggregates: frozenset[str]
) -> list[int] | None:
    """The indexes of a query's group keys in its result; None if each row fires on its own.

    Raises AlderError(INVALID_ARGUMENT) if the key is unclear, because a wrong one would resolve and
    fire the alert whenever a count changes.
    """

    def varies(item: tree.Node) -> bool:
        return tree.calls(item, aggregates) or tree.has_window(item) or reads_clock(item)

    def selects_varying(node: tree.Node) -> bool:
        inner = tree.children({**node, "where_clause": None, "having": None, "qualify": None})
        items = (*node.get("select_list", ()), *node.get("aggregates", ()))
        return any(map(varies, items)) or any(map(selects_varying, inner))

    def aggregates_rows(item: tree.Node) -> bool:
        return item.get("class") != "SUBQUERY" and (
            (item.get("class") != "WINDOW" and tree.function_name(item) in aggregates)
            or any(map(aggregates_rows, tree.children(item)))
        )

    items = query.get("select_list", [])
    by_all = query.get("aggregate_handling") == "FORCE_AGGREGATES"
    if by_all or query.get("group_expressions"):
        if any(part.get("type") == "STAR" for one in items for part in tree.walk(one)):
            raise _unclear()
        if not by_all:
            return sorted({_index(group, items) for group in query["group_expressions"]})
        return [at for at, one in enumerate(items) if not varies(explicit(one, items[:at]) or one)]
    if query.get("having") or any(map(aggregates_rows, items)):
        return []
    if any(map(selects_varying, (query, *views))):
        raise _unclear()
    return None


def key_columns(key: Sequence[str], names: Sequence[str]) -> list[int]:
    """The indexes of the named columns in a result. Raises AlderError(INVALID_ARGUMENT)."""
    found = []
    for wanted in key:
        alike = [at for at, name in enumerate(names) if name.lower() == wanted.lower()]
        if len(alike) != 1:
            raise invalid(
                f"the alert's key needs one column {wanted!r}, but its SELECT has {len(alike)}; "
                "name the columns with AS"
            )
        found += alike
    return found


def _index(group: tree.Node, items: list[tree.Node]) -> int:
    for at, item in enumerate(items):
        is_alias = [one.lower() for one in group.get("column_names", ())] == [item["alias"].lower()]
        is_number = tree.literal(group) == ("INTEGER", str(at + 1))
        if is_alias or is_number or tree.identity(group) == tree.identity(item):
            return at
    raise _unclear()


def _unclear() -> AlderError:
    return invalid(
        "can't tell which columns identify a row of this alert when its other values change; add "
        "KEY (COLUMNS) before AS, or KEY () to fire once for the whole result"
    )
