"""Refuses to read only one of two fields whose names differ in letter case, if rows have the other.

Such fields are one column if no document has both. Otherwise `userid` beside `userId` may still be
the same field in some rows, because Hive writes column names in lower case.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from aggregator.binding.scope import Column, Table
from aggregator.statement.scope import Bindings
from aggregator.statement.templates import fill_template
from aggregator.values import coercions
from aggregator.values.value import Value
from alder_common.syntax import tree


def check_case(bindings: Bindings, column: Column, name: str, twins: Mapping[str, Value]) -> Column:
    """Fails on the rows that lack the field ``name`` but have another of its ``twins``."""
    bindings.spellings_named.add(name)
    present = {one: coercions.presence(value) for one, value in twins.items()}
    tests = [tree.operation("IS NOT NULL", present[one]) for one in twins if one != name]
    message = (
        f"{' and '.join(twins)} differ only in letter case, and some rows lack {name}; to read "
        f"them as one, write coalesce({', '.join(twins)}), or for only one, _doc.{name}"
    )
    template = "CASE WHEN a0 IS NULL AND a1 THEN a2 END"
    problem = fill_template(template, present[name], tree.disjunction(tests), tree.string(message))
    value = column.value.moved(lambda node: bindings.check(node, problem, twins))
    return replace(column, value=value)


def check_case_in_subquery(bindings: Bindings, column: Column, tables: Sequence[Table]) -> Column:
    """The same for a field that one of these tables has passed on together with its twins."""
    name = column.name.lower()
    for table in tables if column.is_field else ():
        alike = [one for one in table.listed if one.is_field and one.name.lower() == name]
        twins = {one.name: one.value for one in alike}
        if len(twins) > 1 and name in twins and any(one is column for one in alike):
            return check_case(bindings, column, column.name, twins)
    return column
