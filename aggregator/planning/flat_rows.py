"""Replaces ``collection, unnest(list)`` by one table with a row for each element: flat rows.

Members become plain columns of that table, and leaves repeat the document's columns. So everything
that the planner does for a collection also works for the elements of its lists.

A list stays a list if a flat row would repeat another list or JSON, because the work would grow
with the square of a document's size.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from typing import Final

from aggregator.planning.list_conditions import Unnest, unnested_list
from aggregator.predicates import list_members
from aggregator.reads import pushdown
from aggregator.statement.access import MemberRead
from aggregator.statement.names import Field
from aggregator.statement.scope import Bindings, Reference
from aggregator.statement.security import is_scan, is_volatile
from alder.catalog import paths, sql_types
from alder.catalog.field_types import ROW_COLUMN
from alder_common.catalog import members
from alder_common.fragments.flat_rows import ORDINALITY, UNNEST
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    BaseTable,
    Expression,
    Function,
    Join,
    NoTable,
    Query,
    Select,
    Subquery,
    TableRef,
)

_KEEPING_LEFT: Final = frozenset({"INNER", "LEFT", "SEMI", "ANTI"})


class _FlatTable(BaseTable, frozen=True):
    """``unnested``: the names of the list columns that were unnested, the outermost first."""

    unnested: tuple[str, ...] = ()


class _Element(Function, frozen=True):
    """A struct that was put together from the columns of a flat row."""


class FlatRows:
    """Rewrites the SELECTs of one statement. Its references are changed only by :meth:`finish`."""

    def __init__(self, statement: Query, bindings: Bindings) -> None:
        self._bindings = bindings
        uses = Counter(table.name for table in tree.find_all(BaseTable, statement))
        self._references = {one.alias: one for one in bindings.references if uses[one.table] == 1}

    def flatten_select(self, select: Select) -> Select:
        """The SELECT without each ``unnest`` that leaves can do."""
        select = _with_plain_members(select)
        while (flat := self._in_from(select) or self._in_select_list(select)) is not None:
            select = flat
        return select

    def finish(self, statement: Query) -> None:
        """Gives the references the columns that the rewritten statement reads."""
        used = tree.last_names(statement)
        for table in tree.find_all(_FlatTable, statement):
            reference, names = self._references[table.alias], table.unnested
            fields = _fields(reference)
            path, tags = fields[names[-1]].path, (UNNEST,)
            rows = replace(fields[names[0]], path=path, sql_type="BOOLEAN", types=tags)
            reference.columns = {one: name for name, one in fields.items() if name in used}
            reference.columns[replace(rows, members=())] = names[0]

    def _in_from(self, select: Select) -> Select | None:
        source = _left_deep(select.source)
        for join in _list_joins(source):
            unnest = Unnest.of(join.right)
            is_inner = join.kind == "INNER" and join.form in {"CROSS", "REGULAR"}
            found = unnest and is_inner and self._stored_list(unnest.listed, join.left)
            if not unnest or not found:
                continue
            reference, entry = found
            position = Field(members.elements(entry.path), "BIGINT", (ORDINALITY,))
            values = self._element(reference, entry), self._column(reference, position)
            names = [(unnest.alias, name) for name in unnest.columns]
            columns = dict[tuple[str, ...], Expression](zip(names, values, strict=False))
            where = [*tree.conjuncts(select.where), *tree.conjuncts(join.condition)]
            rest = select.replace(
                source=_with_table(source, join, join.left), where=tree.conjunction(where)
            )
            if flat := self._over_elements(_with_columns(rest, columns), reference, entry):
                return flat
        return None

    def _in_select_list(self, select: Select) -> Select | None:
        """Calls in a select list advance together, so all must have the same list."""
        own = select.replace(source=NoTable(), where=None)
        listed = next(filter(None, map(unnested_list, tree.walk(own))), None)
        found = listed and self._stored_list(listed, select.source)
        if not listed or not found or is_volatile(select):
            return None
        element = self._element(*found)

        def replacement(node: Expression) -> Expression | None:
            if isinstance(node, Subquery):
                return node
            return element if tree.names_of(unnested_list(node)) == tree.names_of(listed) else None

        own = _rewritten(own, replacement)
        if own.distinct or not is_scan(own.replace(distinct=None)):
            return None
        rest = own.replace(source=select.source, where=select.where)
        return self._over_elements(rest, *found)

    def _stored_list(self, listed: Expression, source: TableRef) -> tuple[Reference, Field] | None:
        """The reference and field of a column of lists, if its table is a part of ``source``."""
        alias, *names = tree.names_of(listed) or [""]
        reference = self._references.get(alias)
        if reference is None or not names or not pushdown.kept_whole(source, {alias}):
            return None
        entry = _fields(reference)[names[0]]
        return (reference, entry) if list_members.is_list(entry) else None

    def _over_elements(self, select: Select, reference: Reference, listed: Field) -> Select | None:
        """Marks a table as unnested; None if that could change the result or repeat too much."""
        select = _with_plain_members(select)
        source, fields = select.source, _fields(reference)
        if not pushdown.kept_whole(source, {reference.alias}) or is_volatile(source):
            return None
        if any(join.nearest or join.sample for join in _list_joins(source)):
            return None
        read = (fields[name] for name in tree.last_names(select) & fields.keys())
        if any(_is_large(one) and members.list_path(one.path) != listed.path for one in read):
            return None
        table = next(one for one in tree.find_all(BaseTable, source) if one.name == reference.table)
        earlier = table.unnested if isinstance(table, _FlatTable) else ()
        unnested = (*earlier, reference.columns[listed])
        flat = _FlatTable(table.name, unnested=unnested, alias=table.alias)
        return select.replace(source=_with_table(source, table, flat))

    def _column(self, reference: Reference, entry: Field) -> Expression:
        return tree.column(reference.alias, self._bindings.column(reference, entry))

    def _element(self, reference: Reference, listed: Field) -> Expression:
        values = {name: self._column(reference, entry) for name, entry in listed.members}
        values = values or {ROW_COLUMN: tree.TRUE}
        return _Element("struct_pack", tuple(values.values()), tuple(values))


def _fields(reference: Reference) -> dict[str, Field]:
    return {name: entry for entry, name in reference.columns.items()}


def _is_large(entry: Field) -> bool:
    """True for lists and JSON, and for values that are read from the whole document."""
    if entry.overflow or entry.sql == sql_types.JSON or entry.sql.is_list:
        return True
    if not entry.types:
        return entry.path not in paths.SYSTEM_FIELDS
    return any(tag.startswith(("json", "list", "binary")) for tag in entry.types)


def _with_plain_members(select: Select) -> Select:
    """Reads each member of a flat row from its column, instead of from the element's struct."""

    def column(node: Expression) -> Expression | None:
        if not (isinstance(node, MemberRead) and isinstance(element := node.element, _Element)):
            return None
        return dict(zip(element.labels, element.arguments, strict=True)).get(node.name)

    plain = _rewritten(select, column)
    # If the struct is a group key, its columns are not.
    keys = [*plain.groups, *plain.items] if plain.groups else []
    return select if any(isinstance(key, _Element) for key in keys) else plain


def _with_columns(select: Select, columns: Mapping[tuple[str, ...], Expression]) -> Select:
    return _rewritten(select, lambda node: columns.get(tree.names_of(node)))


def _rewritten(select: Select, replacement: Callable[[Expression], Expression | None]) -> Select:
    def visit(node: Expression) -> Expression:
        found = replacement(node)
        return tree.named(found, node.alias) if found else tree.map_operands(node, visit)

    return tree.map_operands(select, visit)


def _list_joins(source: TableRef) -> Iterator[Join]:
    if isinstance(source, Join):
        yield from _list_joins(source.left)
        yield from _list_joins(source.right)
        yield source


def _with_table(source: TableRef, old: TableRef, new: TableRef) -> TableRef:
    if source is old or not isinstance(source, Join):
        return new if source is old else source
    return source.replace(
        left=_with_table(source.left, old, new), right=_with_table(source.right, old, new)
    )


def _left_deep(source: TableRef) -> TableRef:
    """Regroups ``a, (b JOIN c)``, as which ``a, b JOIN c`` is parsed, to ``(a, b) JOIN c``."""
    match source:
        case Join(right=Join(form="CROSS" | "REGULAR", sample=None) as right, form="CROSS"):
            if right.kind in _KEEPING_LEFT:
                source = right.replace(left=source.replace(right=right.left))
    if not isinstance(source, Join):
        return source
    # A comma would undo the grouping.
    return source.replace(left=_left_deep(source.left), is_comma=False)
