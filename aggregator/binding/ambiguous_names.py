"""Finds the names that :mod:`aggregator.statement.ambiguities` describes, and words the advice.

For example, in ``tenant IN (SELECT tenant FROM members)``, SQL takes the second name from the outer
table if `members` has no such column, and the condition is then true for every row.
"""

from collections.abc import Iterator, Sequence

from aggregator.binding.collections import CollectionTable
from aggregator.binding.scope import Scope, Table
from aggregator.statement.ambiguities import Ambiguity
from alder_common.syntax import tree
from alder_common.syntax.nodes import Conjunction, Expression, Subquery

Findings = Iterator[tuple[Ambiguity, str]]


def of_column(scope: Scope, level: Scope, parts: Sequence[str]) -> Findings:
    """Checks a name in ``scope`` that means a column of ``level``, which may be an outer scope."""
    named = level.named(parts[0]) if len(parts) > 1 else []
    own = parts[bool(named)]
    for table in named or level.tables:
        if isinstance(table, CollectionTable) and table.is_respelled(own):
            advice = f"the documents of {table.alias} have the declared column {own} only in"
            yield Ambiguity.RESPELLED, f"{advice} another letter case; use their spelling"
    if named or (level is scope and (len(parts) == 1 or scope.parent is None)):
        return
    table = next((one for one in level.tables if one.find(parts)), level.tables[0])
    yield from _from_outside(scope, level, parts, f"{table.alias}.{'.'.join(parts)}")
    if len(parts) > 1 and any(one.named(parts[0]) for one in level.chain()):
        advice = f"{parts[0]} means a field of {table.alias} here, and not the outer table"
        yield Ambiguity.SHADOWED, f"{advice}; give the table another alias"


def of_alias(scope: Scope, level: Scope, parts: Sequence[str]) -> Findings:
    """Checks a name in ``scope`` that means an alias in the select list of ``level``."""
    yield from _from_outside(scope, level, parts, "the expression that the alias stands for")
    empty = next((one for one in level.tables if one.is_open), None)
    if empty and level.groups is None:
        advice = f"{parts[0]} is an alias, and may also be a field of {empty.alias}, which has none"
        yield Ambiguity.ALIAS, f"{advice} yet; write {empty.alias}.{parts[0]} or the expression"


def of_future_field(level: Scope, inner: Table, parts: Sequence[str]) -> Findings:
    """Checks an unqualified name that is taken for a field of a collection without fields."""
    tables = (one for scope in level.chain()[1:] for one in scope.tables)
    if outer := next((one for one in tables if one.is_open or one.find(parts)), None):
        reason = "has no fields yet, and its first rows may lack this one"
        other = f"{outer.alias}.{'.'.join(parts)}"
        yield Ambiguity.CONTESTED, _advice(parts, inner, other, reason)


def is_correlation(node: Expression, scope: Scope) -> bool:
    """True if an expression relates its outer names to a column of the subquery, as a join does."""
    return not tree.contains(node, Conjunction, Subquery) and any(
        map(scope.find, tree.column_names(node))
    )


def _from_outside(scope: Scope, level: Scope, parts: Sequence[str], other: str) -> Findings:
    while scope is not level and scope.parent is not None:
        if inner := next(filter(_has_fields, scope.tables), None):
            reason = "has no such field, so the name means the outer one"
            yield Ambiguity.OUTER, _advice(parts, inner, other, reason)
        scope = scope.parent


def _has_fields(table: Table) -> bool:
    return isinstance(table, CollectionTable) or any(one.is_field for one in table.listed)


def _advice(parts: Sequence[str], inner: Table, other: str, reason: str) -> str:
    name = ".".join(parts)
    return (
        f"{name} in a subquery may mean a field of {inner.alias} or a column of the outer query, "
        f"and {inner.alias} {reason}; write {inner.alias}.{name} or {other}"
    )
