"""Lets ``log.level`` find both ``{"log": {"level": ...}}`` and ``{"log.level": ...}``.

Shippers write either, often into one collection. A quoted key, or a name after ``_doc``, still
means only one of them.
"""

from collections.abc import Sequence
from typing import NamedTuple

from aggregator.binding.scope import Scope, Table
from aggregator.values import coercions, nested, types
from aggregator.values.context import Context
from aggregator.values.types import Kind
from aggregator.values.value import Value
from alder_common.syntax import tree


class Spelling(NamedTuple):
    """A stored field whose ``keys``, joined by dots, give a name."""

    table: Table
    keys: tuple[str, ...]
    is_exact: bool
    """The name is written with the same keys."""


def spellings(parts: Sequence[str], scope: Scope, is_resolved: bool) -> list[Spelling]:
    """The fields that a name can mean, the closest first; none if no dotted key is involved.

    ``is_resolved`` says that the name has a meaning as it is written.
    """
    if any("\\" in part for part in parts):
        return []
    for level in scope.chain():
        if parts[0].lower() in level.variables:
            return []
        named = level.named(parts[0]) if len(parts) > 1 else []
        for tables, own in ((named, parts[1:]), (level.tables, parts)):
            owners = [one for one in tables if one.find(own)] if is_resolved else []
            found = list(filter(None, (_in_table(table, own) for table in owners or tables)))
            if len(found) == 1 and (owners or not is_resolved or tables[0].assume(own)):
                has_dot = any("." in key for one in found[0] for key in one.keys)
                return found[0] if has_dot else []
            if owners or found:
                return []
    return []


def first_of(context: Context, values: Sequence[Value]) -> Value:
    """The first value that is not NULL. Values of several types become mixed values."""
    values = [one for one in values if one.kind is not Kind.NULL] or values[:1]
    if len(values) == 1:
        return values[0]
    if len({one.type.sql for one in values}) > 1:
        values = [Value(coercions.json(one), types.JSON) for one in values]
    return nested.one_of(context, values, tree.first_of)


def _in_table(table: Table, parts: Sequence[str]) -> list[Spelling]:
    keys, written = ".".join(parts).split("."), [part.lower() for part in parts]
    found = [
        Spelling(table, path, [key.lower() for key in path] == written)
        for path in (table.paths_named(keys) if len(keys) > 1 else ())
    ]
    return sorted(found, key=lambda one: not one.is_exact)
