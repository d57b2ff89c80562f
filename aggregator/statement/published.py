"""Ensures that the names in a view or saved query keep their meaning when fields are added.

A new field could shadow what a name meant before: a field whose name differs only in case, an
alias, or a column of an outer query. So each version stores a *binding* for each table in its text:
the relevant paths that existed at publication, and the names that are reserved for other meanings
(:class:`alder.catalog.definitions.BoundTable`). When the version is read, new fields with a
reserved name are hidden from that version, even under ``*``. Neither Alder nor DuckDB can then
resolve a name to such a field. All other new fields are visible.

A view that reads a view is bound to the inner view's columns, not to the collections behind it. So
the binding of an outer view never changes which rows the inner view returns.
"""

import json
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import astuple, dataclass, replace
from typing import TypeGuard

from aggregator.functions import search_query
from aggregator.functions.allowed import SEARCH
from aggregator.statement import tables_read
from aggregator.statement.access import leading_keys, steps
from aggregator.statement.names import ANY_KEY, Keys, folded, is_reserved, needs_publishing, path_of
from aggregator.statement.scope import CLOCK_COLUMNS
from aggregator.statement.table_name import TableName
from alder.catalog import paths
from alder.catalog.definitions import BoundTable, Version
from alder_common.catalog import members
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    BaseTable,
    Call,
    ColumnRef,
    Cte,
    DerivedTable,
    Expression,
    Function,
    Join,
    Node,
    Operator,
    Order,
    Pivot,
    PivotEntry,
    Position,
    Query,
    Select,
    Star,
    Subquery,
    TableFunction,
    TableRef,
)


def attach_bindings(query: Query, version: Version) -> Query:
    """Attaches the stored name bindings of a view or saved query to the syntax tree of its SELECT.

    Each table and each NATURAL JOIN gets a binding, which says which fields existed at publication
    and which names are reserved.
    """
    bound = {table.name: table for table in version.tables}
    listed = tuple(member_paths(version.tables[0])) if bound else None

    def bind_table(table: BaseTable) -> TableRef:
        return table.replace(binding=bound.get(_table_key(table, version)))

    def mark(node: Node) -> Node:
        if isinstance(node, Star):
            is_published = any(len(names) > 1 for names in node.excluded)
            return node.replace(
                is_published=is_published, members=listed if node.relation else None
            )
        if isinstance(node, Function) and node.name == "unnest":
            return node.replace(members=listed)
        if _is_natural(node) and all(
            bindings := [table.binding for table in _list_joined_tables(node)]
        ):
            known = [path for binding in filter(None, bindings) for path in binding.paths]
            return node.replace(binding=BoundTable("", tuple(known)))
        return node

    query = tree.replace_all(tables_read.map_tables(query, bind_table), Node, mark)
    return query.replace(is_strict=version.strict and not version.is_bound)


def member_paths(bound: BoundTable) -> list[str]:
    """The members of lists that a version is bound to; see ``Assumptions.resolved``."""
    return [one for one in bound.reserved if members.is_member(one)]


def with_members(tables: Iterable[BoundTable], resolved: Sequence[str]) -> tuple[BoundTable, ...]:
    """Adds members of lists to the reserved names."""
    return tuple(replace(one, reserved=(*one.reserved, *resolved)) for one in tables)


def known_columns(bound: BoundTable, columns: Iterable[str]) -> list[str]:
    """Selects the columns that a table or join had when the view or saved query was published.

    They are returned in the order that they had at that time.
    """
    order = {folded(paths.split(path)): index for index, path in enumerate(bound.paths)}
    known = [name for name in columns if folded([name]) in order]
    return sorted(known, key=lambda name: order[folded([name])])


def visible_columns(bound: BoundTable, columns: Sequence[str]) -> list[str]:
    """The columns of a nested view that the outer view or saved query sees.

    A new column is hidden if its name already has another meaning there. Raises
    AlderError(UNKNOWN_COLUMN) if all columns are hidden.
    """
    known = known_columns(bound, columns)
    exact = {paths.split(path)[0] for path in bound.paths}
    spellings = {name.lower() for name in exact}
    hidden = {name for name in columns if is_reserved([name], bound.reserved)} - {*known}
    hidden |= {name for name in columns if name not in exact and name.lower() in spellings}
    ordered = [*known, *(name for name in columns if name not in known)]
    kept = [name for name in (ordered if bound.by_position else columns) if name not in hidden]
    if not kept:
        raise needs_publishing(bound.name)
    return kept


def list_marks(query: Query) -> tuple[str, ...]:
    """The name bindings and dialects of the definitions in a query, which its SQL does not show."""
    marks, has_definition = [], False
    for node in tree.walk(query):
        if isinstance(node, BaseTable | DerivedTable | Join):
            has_definition |= node.binding is not None
            marks.append(json.dumps(astuple(node.binding)) if node.binding else "")
        elif isinstance(node, Expression) and (node.rule or isinstance(node, Subquery)):
            marks.append(node.rule)
        elif isinstance(node, Query):
            has_definition |= node.is_view or node.is_strict
            marks += [] if node.is_postgres is None else ["is_postgres" * node.is_postgres]
            marks += ["strict_names"] * node.is_strict
    return tuple(marks) if has_definition and any(marks) else ()


def bound_tables(
    query: Query, version: Version, output: Sequence[str], fields: Mapping[str, Sequence[Keys]]
) -> tuple[BoundTable, ...]:
    """Binds the names in a view's or saved query's SELECT to the current fields of its tables.

    ``output``: the names of the result columns. ``fields``: for each table in ``version.reads``,
    the paths that this version can see. A table that has no paths is left unbound.
    """
    text = _Text(query, version, output, tables_read.nodes(query))
    return tuple(text.bound(name, fields) for name in fields if fields[name])


@dataclass(frozen=True, slots=True)
class _Text:
    """Finds the names that the SELECT of a view or saved query uses for each of its tables."""

    query: Query
    version: Version
    output: Sequence[str]
    tables: Sequence[BaseTable]
    """The nodes that read a collection or view."""

    def bound(self, name: str, fields: Mapping[str, Sequence[Keys]]) -> BoundTable:
        parts = tree.walk(self.query)
        aliases, expanded = self._aliases(name, parts), self._find_whole_objects(parts)
        used = _candidates(_names(parts), aliases, expanded)
        existing = dict.fromkeys(
            keys[:end] for keys in fields[name] for end in range(1, len(keys) + 1)
        )
        parents = {folded(keys) for keys in _strip_qualifiers(expanded, aliases)}
        known = [
            path_of(keys)
            for keys in existing
            if folded(keys) in used or folded(keys[:-1]) in parents
        ]
        columns = [(one,) for one in (*self.output, *self.version.columns)]
        reserved = _candidates([*self._capturable(name, parts), *columns], aliases, expanded)
        if any(map(_is_natural, parts)):
            reserved |= {folded(keys[:1]) for table in fields.values() for keys in table}
        if not all(fields.values()):
            # A name that means nothing yet may still turn out to be a field of any table.
            taken = {folded(keys[:1]) for table in fields.values() for keys in table}
            taken |= {folded([one]) for one in _list_aliases(parts)}
            reserved = {one for one in reserved if folded(paths.split(one)[:1]) in taken}
        awaited = self._find_awaited_paths(parts, aliases, existing)
        reserved -= {folded(keys) for keys in (*existing, *awaited)}
        # Several spellings of a future field are different fields, so each counts as known.
        spellings = Counter(map(folded, awaited))
        known += [path_of(keys) for keys in awaited if spellings[folded(keys)] > 1]
        by_position = bool(self.version.columns) or any(map(_uses_positions, parts))
        if (by_position and any(map(_shifts_columns, parts))) or self._joins_derived(parts):
            reserved |= {f"{one}.{ANY_KEY}" if one else ANY_KEY for one in parents}
        return BoundTable(name, tuple(known), tuple(sorted(reserved)), by_position)

    def _aliases(self, name: str, parts: Sequence[Node]) -> set[str]:
        """Returns the qualifiers by which the SELECT may refer to the fields of the table ``name``.

        They include the aliases of subqueries, which may pass the fields on with ``*``.
        """
        others = {id(one) for one in self.tables if _table_key(one, self.version) != name}
        kinds = BaseTable, DerivedTable, TableFunction, Pivot
        tables = [part for part in parts if isinstance(part, kinds) and id(part) not in others]
        return {_alias(table) for table in tables} | {"_doc", "unnamed_subquery"}

    def _find_whole_objects(self, parts: Sequence[Node]) -> set[Keys]:
        """Returns the paths of the objects that the SELECT reads completely, as with ``actor.*``.

        The empty path () stands for the whole row.
        """
        found: set[Keys] = set()
        rows = {_alias(table) for table in self.tables}
        for part in parts:
            if isinstance(part, Star):
                found |= {(), (part.relation,)} if part.relation else {()}
            elif isinstance(part, Call) and part.name == "unnest":
                found.update(_names(part.arguments))
            elif (
                isinstance(part, Pivot)
                or _is_natural(part)
                or _uses_positions(part, ordinals=False)
                or (isinstance(part, ColumnRef) and part.names[-1].lower() in rows)
            ):
                found.add(())
        return found

    def _capturable(self, name: str, parts: Sequence[Node]) -> list[Keys]:
        """Returns the names in the SELECT that a new field of the table ``name`` could shadow.

        If the table is alone in the outermost FROM, unqualified names in subqueries are left out,
        because they resolve to the subquery's own tables first.
        """
        table = self.query.source if isinstance(self.query, Select) else None
        own = [one for one in self.tables if _table_key(one, self.version) == name]
        if len(own) != 1 or own[0] is not table:
            return _names(parts)
        queries = [part.query for part in parts if isinstance(part, Subquery | DerivedTable | Cte)]
        inner = set(map(id, tree.walk(*queries)))
        visible = {_alias(own[0]), *CLOCK_COLUMNS}
        return [
            *_names(one for one in parts if id(one) not in inner),
            *(keys for keys in _names(parts) if visible.intersection(map(str.lower, keys))),
        ]

    def _find_awaited_paths(
        self, parts: Sequence[Node], aliases: set[str], existing: Iterable[Keys]
    ) -> list[Keys]:
        """Returns the paths that the SELECT refers to although the table does not have them yet.

        Examples are ``_doc.x``, and ``meta.x`` while ``meta`` has no known members.
        """
        known = {folded(keys): keys for keys in existing}
        objects = {folded(keys[:-1]) for keys in known.values()}
        names = _strip_qualifiers(_names(parts), aliases - {"_doc"})
        heads = {folded(keys[:1]) for keys in names} | {
            folded([one]) for one in _list_aliases(parts) if one not in self.output
        }
        found: list[Keys] = []
        for written in sorted(names):
            in_document = written[0].lower() == "_doc"
            keys = written[in_document:]
            count = sum(folded(keys[: end + 1]) in known for end in range(len(keys)))
            if count == len(keys):
                continue
            parent = folded(keys[:count])
            if (in_document or parent not in objects) and (count or folded(keys[:1]) not in heads):
                path = (*known.get(parent, ()), *keys[count:])
                found += [path[: end + 1] for end in range(count, len(path))]
        return list(dict.fromkeys(found))

    def _joins_derived(self, parts: Sequence[Node]) -> bool:
        """True if the SELECT has a NATURAL JOIN with a subquery or CTE.

        Any new field could then become an additional join key.
        """
        stored = {id(one) for one in self.tables if not one.column_aliases}
        joined = [one for part in parts if _is_natural(part) for one in _list_joined_tables(part)]
        return any(id(one) not in stored for one in joined)


def _table_key(table: BaseTable, version: Version) -> str:
    """Returns the name under which ``version.reads`` lists the table that a node refers to."""
    name = TableName.decode(table.name)
    return TableName(version.spelled(name.name), name.version).encode()


def _alias(table: TableRef) -> str:
    name = TableName.decode(table.name).name if isinstance(table, BaseTable) else ""
    return (table.alias or name).lower()


def _names(parts: Iterable[Node]) -> list[Keys]:
    """Returns every column name that these nodes refer to, each split at its dots."""
    found: list[Keys] = []
    for part in parts:
        match part:
            case ColumnRef() | Operator():
                base, keys = steps(part)
                found += [(*base.names, *leading_keys(keys))] if isinstance(base, ColumnRef) else []
            case Function():  # The qualifier may be a column, as in name.lower().
                found += _searched_fields(part) if part.name == SEARCH else [part.qualifier]
            case Star():
                words = [part.relation, *(names[-1] for names in part.excluded)]
                words += [entry.name for entry in part.replacements]
                words += [names[-1] for names, _ in part.renames]
                found += [(word,) for word in words if word]
            case Join(using=names) | Pivot(groups=names):
                found += [(name,) for name in names]
    # A quoted name such as "who.id" may mean a nested field.
    found += [(*keys[:-1], *keys[-1].split(".")) for keys in found if keys and "." in keys[-1]]
    return [keys for keys in found if keys]


def _searched_fields(call: Expression) -> list[Keys]:
    literals = filter(None, map(tree.literal, tree.walk(call)))
    searches = (search_query.parse(text) for kind, text in literals if kind == "STRING")
    fields = [keys for one in searches for keys in search_query.fields(one)]
    return [*fields, *((".".join(keys),) for keys in fields)]


def _list_aliases(parts: Iterable[Node]) -> Iterator[str]:
    """The aliases that these nodes define."""
    for part in parts:
        if isinstance(part, Expression | TableRef | PivotEntry):
            yield _alias(part) if isinstance(part, BaseTable) else part.alias
        if isinstance(part, TableRef | Cte):
            yield from part.column_aliases


def _strip_qualifiers(names: Iterable[Keys], aliases: set[str]) -> set[Keys]:
    """Returns each name as written, and also without a table qualifier such as ``main.e.``."""
    return {
        keys[begin:]
        for keys in names
        for begin in range(max(len(keys), 1))
        if not begin or keys[begin - 1].lower() in aliases
    }


def _candidates(names: Iterable[Keys], aliases: set[str], expanded: set[Keys]) -> set[str]:
    """Returns all field paths that the names could refer to, and their prefixes, case-folded."""
    bare = _strip_qualifiers(names, aliases)
    parents = _strip_qualifiers(expanded, aliases)
    bare |= {(*parent, keys[0]) for parent in parents for keys in bare}
    return {folded(keys[: end + 1]) for keys in bare for end in range(len(keys))}


def _is_natural(node: Node) -> TypeGuard[Join]:
    return isinstance(node, Join) and node.form == "NATURAL"


def _list_joined_tables(table: TableRef) -> list[TableRef]:
    """The tables that a tree of joins combines."""
    return (
        [*_list_joined_tables(table.left), *_list_joined_tables(table.right)]
        if isinstance(table, Join)
        else [table]
    )


def _uses_positions(node: Node, ordinals: bool = True) -> bool:
    """True if a node refers to columns by position instead of by name.

    Examples are ``#2`` and a list of column aliases. ``ORDER BY 2`` is included only if
    ``ordinals`` is true.
    """
    if isinstance(node, TableRef | Cte):
        return bool(node.column_aliases) and not isinstance(node, TableFunction)
    terms = [node.expression] if isinstance(node, Order) else []
    if isinstance(node, Select):
        terms = [*node.groups, *(node.distinct or ())]
    return isinstance(node, Position) or (ordinals and any(map(tree.literal, terms)))


def _shifts_columns(node: Node) -> bool:
    """True if a new field would shift other columns of a SELECT, as in ``SELECT *, a``."""
    if not isinstance(node, Select):
        return False
    if isinstance(node.source, Join):
        return any(tree.contains(item, Star, Position) for item in node.items)
    return any(tree.contains(item, Star) for item in node.items[:-1])
