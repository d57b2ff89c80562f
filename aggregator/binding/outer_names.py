"""Finds names in subqueries whose table depends on which fields the documents happen to have.

In ``tenant IN (SELECT tenant FROM members)``, SQL takes the second name from the outer table if
`members` has no such column, and the condition is then true for every row. A collection has no
fixed columns, so a view must say which table it means. Each function returns advice, or "".
"""

from collections.abc import Sequence

from aggregator.binding.collections import CollectionTable
from aggregator.binding.scope import Scope, Table


def captured(chain: Sequence[Scope], level: Scope, parts: Sequence[str]) -> str:
    """Checks a name that was found at ``level``, one of the scopes in ``chain``."""
    if level is chain[0] or (len(parts) > 1 and level.named(parts[0])):
        return ""
    levels = chain[: [one is level for one in chain].index(True)]
    inner = next((one for scope in levels for one in scope.tables if _has_fields(one)), None)
    if inner is None:
        return ""
    outer = next((one for one in level.tables if one.find(parts)), None)
    return _advice(parts, inner, outer, "has no such field, so the name means the outer one")


def contested(level: Scope, inner: Table, parts: Sequence[str]) -> str:
    """Checks a name that was taken for a future field of a collection without fields."""
    tables = (one for scope in level.chain()[1:] for one in scope.tables)
    outer = next((one for one in tables if one.is_open or one.find(parts)), None)
    if outer is None:
        return ""
    return _advice(parts, inner, outer, "has no fields yet, and its first rows may lack this one")


def _has_fields(table: Table) -> bool:
    return isinstance(table, CollectionTable) or any(one.is_field for one in table.listed)


def _advice(parts: Sequence[str], inner: Table, outer: Table | None, reason: str) -> str:
    name = ".".join(parts)
    other = f"{outer.alias}.{name}" if outer else "the expression that the alias stands for"
    return (
        f"{name} in a subquery may mean a field of {inner.alias} or a column of the outer query, "
        f"and {inner.alias} {reason}; write {inner.alias}.{name} or {other}"
    )
