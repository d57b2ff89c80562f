"""Chooses an alert's key: the columns that tell a changed row from a new one. Does no I/O."""

from collections.abc import Sequence

from aggregator.statement.aliases import resolve_term
from aggregator.statement.security import reads_clock
from alder.common_errors import invalid
from alder.errors import AlderError
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression, Node, Pivot, Query, Select, Star, Subquery, Window


def default_key(
    query: Query, views: Sequence[Query], aggregates: frozenset[str]
) -> list[int] | None:
    """The indexes of a query's group keys in its result; None if each row fires on its own.

    Raises AlderError(INVALID_ARGUMENT) if the key is unclear, because a wrong one would resolve and
    fire the alert whenever a count changes.
    """

    def varies(item: Expression) -> bool:
        return (
            tree.calls(item, aggregates)
            or tree.contains(item, Window)
            or reads_clock(tree.walk(item))
        )

    def selects_varying(node: Node) -> bool:
        items: Sequence[Expression] = node.aggregates if isinstance(node, Pivot) else ()
        if isinstance(node, Select):
            node, items = node.replace(where=None, having=None, qualify=None), node.items
        return any(map(varies, items)) or any(map(selects_varying, tree.children(node)))

    def aggregates_rows(item: Node) -> bool:
        return not isinstance(item, Subquery) and (
            tree.function_name(item) in aggregates or any(map(aggregates_rows, tree.children(item)))
        )

    select = query if isinstance(query, Select) else Select([])
    items, by_all = select.items, select.groups_by_all
    if by_all or select.groups:
        if tree.find_all(Star, *items):
            raise _unclear()
        if not by_all:
            return sorted({_index(group, items) for group in select.groups})
        return [
            at for at, one in enumerate(items) if not varies(resolve_term(one, items[:at]) or one)
        ]
    if select.having or any(map(aggregates_rows, items)):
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
                f"the key needs one column {wanted!r}, but its SELECT has {len(alike)}; "
                "name the columns with AS"
            )
        found += alike
    return found


def _index(group: Expression, items: list[Expression]) -> int:
    for at, item in enumerate(items):
        is_alias = [one.lower() for one in tree.names_of(group)] == [item.alias.lower()]
        is_number = tree.literal(group) == ("INTEGER", str(at + 1))
        if is_alias or is_number or tree.identity(group) == tree.identity(item):
            return at
    raise _unclear()


def _unclear() -> AlderError:
    return invalid(
        "can't tell which columns identify a row of this alert when its other values change; add "
        "KEY (COLUMNS) before AS, or KEY () to fire once for the whole result"
    )
