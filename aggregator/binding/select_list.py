"""Select lists: the columns of `*` and of ``unnest(object)``, and names for other expressions.

`*` over a collection gives the top-level fields of its documents in the order in which they were
first seen. `object.*` gives the members of an object.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import compress
from typing import Final

from aggregator.binding.expressions import Expressions
from aggregator.binding.scope import Found, Joined, Scope, bound_node, first_occurrences
from aggregator.statement.names import did_you_mean, nearest_of
from aggregator.values.types import Kind, Type, member_type, position_of
from alder.catalog import paths
from alder.common_errors import unsupported
from alder.errors import AlderError, Reason
from alder_common.catalog.members import LIST, OBJECT
from alder_common.syntax import tree
from alder_common.syntax.nodes import Cast, ColumnRef, Expression, Function, Star
from alder_common.syntax.parsing import EXPRESSION_DEPTH_MAX
from alder_common.syntax.printing import to_sql

_TRUE: Final = frozenset({"true", "t", "1"})


@dataclass(frozen=True, slots=True)
class Item:
    """An item of a select list that is not bound yet. ``name`` is "" if it has none so far.

    ``table``: the alias of the table that a column of `*` comes from. ``is_alias``: the user gave
    the name, so other expressions can use it. ``is_field``: the name is a key in the documents.
    ``joined``: the column of USING that a column of `*` stands for.
    """

    name: str
    node: Expression
    table: str = ""
    is_alias: bool = False
    is_field: bool = False
    joined: Joined | None = None


def default_name(item: Expression) -> str:
    """The name that DuckDB gives to an expression without an alias."""
    if isinstance(item, ColumnRef):
        return item.names[-1]
    return to_sql(item)


def expand(star: Star, scope: Scope, expressions: Expressions) -> list[Item]:
    """The columns of a `*`, with its EXCLUDE, REPLACE and RENAME."""
    relation = star.relation
    if not scope.tables:
        raise AlderError(Reason.WRONG_TYPE, "* needs a FROM clause; name a table or the columns")
    tables = scope.named(relation) if relation else scope.tables
    if not tables:
        return _edit_star(_inside(star, scope, expressions), star, False)
    own = ((table, column, None) for table in tables for column in table.columns())
    items = [
        Item(column.name, bound_node(column), table.alias, is_field=column.is_field, joined=joined)
        for table, column, joined in (own if relation else scope.occurrences())
    ]
    return _edit_star(items, star, any(table.is_open for table in tables))


def find_omitted(items: Sequence[Expression], scope: Scope, parts: Sequence[str]) -> Found | None:
    """Resolves a name to a field that a `*` would have selected if the field had a column."""
    candidates = []
    for star in (one for one in items if isinstance(one, Star) and not one.is_columns):
        edited = [*star.excluded, *(names for names, _ in star.renames)]
        edited += [(entry.name,) for entry in star.replacements]
        if all(parts[0].lower() != names[-1].lower() for names in edited):
            tables = scope.named(star.relation) if star.relation else scope.tables
            candidates += [found for table in tables if (found := table.omitted(parts))]
    return candidates[0] if len(candidates) == 1 else None


def _inside(star: Star, scope: Scope, expressions: Expressions) -> list[Item]:
    """The columns of ``object.*``."""
    name = star.relation
    found = scope.find([name])
    if found is None:
        if empty := next((table for table in scope.tables if table.is_open), None):
            return [Item(one.name, bound_node(one)) for one in empty.columns()]
        hint = did_you_mean(nearest_of(name, (table.alias for table in scope.tables))[:1])
        raise AlderError(Reason.UNKNOWN_COLLECTION, f"there is no {name} after FROM{hint}")
    known = found[0].value.type
    if not _fields(known, star):
        raise unsupported(
            f"{name}.* needs a struct or an object whose members are known; "
            f"name the members, as in {name}.member"
        )
    return _members(star, tree.column(name), known, 1, "", False)


def _fields(known: Type, item: Star | Function) -> Mapping[str, Type]:
    """The members of a struct or object that a `*` or an UNNEST expands."""
    schema = known.schema
    if schema and schema.sources and schema.is_member:
        if LIST in known.tags and not isinstance(item, Star):
            return {}  # UNNEST takes the lists among mixed values.
        keys = schema.expanded(item.members)
        return {key: member_type(schema.member(key)[1]) for key in keys}
    return known.fields() if known.kind is Kind.STRUCT or known.is_dynamic else {}


def _members(
    item: Star | Function, node: Expression, known: Type, depth: int, prefix: str, qualify: bool
) -> list[Item]:
    """The members of a struct or object, and those of nested ones down to ``depth``."""
    found = []
    for key, inner in _fields(known, item).items():
        position = position_of(key)
        index = tree.integer(position) if position else tree.string(key)
        member = tree.operation("INDEX", node, index)
        name = prefix + (f"element{position}" if position else key or paths.escape(key))
        if depth > 1 and _fields(inner, item) and inner.element is None:
            found += _members(
                item, member, inner, depth - 1, f"{name}." if qualify else "", qualify
            )
        else:
            found.append(Item(name, member, is_field=known.is_dynamic))
    return found


def unnest_item(item: Expression, scope: Scope, expressions: Expressions) -> list[Item]:
    """The columns of an UNNEST that reaches a struct or object; none for any other expression."""
    if not isinstance(item, Function) or item.name != "unnest" or not item.arguments:
        return []
    node = item.arguments[0]
    options = dict(
        zip(map(str.lower, item.labels[1:]), map(_option, item.arguments[1:]), strict=False)
    )
    if tree.contains(node, Star):
        return []
    depth = EXPRESSION_DEPTH_MAX if options.get("recursive") in _TRUE else 1
    if options.get("max_depth", "").isdecimal():
        depth = int(options["max_depth"])
    known, lists = expressions.value(node, scope).type, 0
    while lists < depth and (known.kind is Kind.LIST or (depth > 1 and LIST in known.tags)):
        known, lists = known.extracted, lists + 1
        if known.is_dynamic and known.tags != {LIST}:
            break
    is_last = lists == depth or known.element is not None or not _fields(known, item)
    if is_last and lists < depth and known.schema and known.schema.has_only(OBJECT):
        expressions.context.refuse(
            "unnest does not expand an object whose members are not all known; "
            "name the members, as in object.member"
        )
    if lists and known.schema and depth > 1:
        # DuckDB does not unnest the lists inside JSON, so it gets one flat list.
        for _ in range(1, lists):
            node = tree.function("flatten", node)
        node = tree.function("unnest", node)
        if is_last:
            name = item.alias or default_name(item)
            return [Item(name, node, is_alias=bool(item.alias))]
    elif is_last:
        return []
    elif lists:
        levels = (tree.integer(lists),) if lists > 1 else ()
        node = Function("unnest", (node, *levels), ("", "max_depth") if levels else ())
    return _members(item, node, known, depth - lists, "", options.get("keep_parent_names") in _TRUE)


def _option(node: Expression) -> str:
    found = tree.literal(node.child if isinstance(node, Cast) else node)
    return found[1].lower() if found else ""


def _edit_star(items: list[Item], star: Star, are_open: bool) -> list[Item]:
    """The columns after EXCLUDE, REPLACE and RENAME.

    As in DuckDB, a column of USING is kept in the first of its tables for which it is not excluded.
    ``are_open``: these may name columns that are not known yet.
    """

    def meant(names: Sequence[str]) -> list[int]:
        """The positions of the columns with this name; one with exactly this spelling wins."""
        table, name = ("", *names)[-2:]
        alike = [
            position
            for position, item in enumerate(items)
            if item.name.lower() == name.lower() and table.lower() in {"", item.table.lower()}
        ]
        if not alike and not are_open:
            raise AlderError(Reason.UNKNOWN_COLUMN, f"there is no column {name} among those of *")
        return [position for position in alike if items[position].name == name] or alike

    edited: list[Item | None] = list(items)
    for names in star.excluded:
        for position in meant(names):
            edited[position] = None
    for names, name in star.renames:
        for position in meant(names):
            edited[position] = replace(items[position], name=name, is_alias=True, is_field=False)
    for entry in star.replacements:
        # As in DuckDB, one replacement takes the place of all columns with that name.
        for number, position in enumerate(meant([entry.name])):
            edited[position] = None if number else Item(entry.name, entry.value, is_alias=True)
    if star.is_published:
        # A view may be meant to hide the column, so its other copies are excluded too.
        firsts = compress(
            zip(items, edited, strict=True), first_occurrences(one.joined for one in items)
        )
        hidden = {item.joined for item, left in firsts if left is None and item.joined}
        edited = [None if item and item.joined in hidden else item for item in edited]
    kept = [item for item in edited if item is not None]
    return list(compress(kept, first_occurrences(item.joined for item in kept)))
