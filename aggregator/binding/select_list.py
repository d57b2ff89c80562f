"""Select lists: the columns of a `*` over documents, and the names of columns without an alias.

`*` over a collection gives the top-level fields of its documents in the order in which they were
first seen: scalars and lists as they are, an object as one JSON column. `object.*` gives the fields
of an object.
"""

from collections.abc import Callable
from dataclasses import dataclass, field, replace

from aggregator.statement import tree
from aggregator.statement.access import key_of, steps
from aggregator.statement.names import Field, Names, nearest_of
from aggregator.statement.scope import Bindings, Reference, Scope, Source
from aggregator.statement.syntax import Parser
from alder.errors import AlderError, Reason

Bind = Callable[[tree.Node, Scope], tree.Node]


@dataclass(frozen=True, slots=True)
class Item:
    """An item of a select list and its columns; None if only the engine knows them.

    ``table``: the alias of the table that a column of a `*` comes from.
    """

    names: tuple[str, ...] | None
    node: tree.Node
    table: str = ""

    @property
    def name(self) -> str | None:
        """The name of its column; None if it has several columns or unknown ones."""
        return self.names[0] if self.names is not None and len(self.names) == 1 else None


@dataclass(slots=True)
class FunctionSource(Source):
    """A table function. All its ``columns`` can be named, but a `*` gives only those ``shown``."""

    shown: list[str] = field(default_factory=list)


def default_name(item: tree.Node, parser: Parser) -> str:
    """The name that the engine gives to an expression without alias."""
    if item["type"] == "COLUMN_REF":
        return str(item["column_names"][-1])
    return parser.expression_text(item)


def column_names(source: Source) -> list[str] | None:
    """The names of a table's columns; None if only the engine knows them."""
    if source.hidden:
        return []
    if source.names is not None:
        return [name for name, _ in _fields(source.names)]
    return source.shown if isinstance(source, FunctionSource) else source.columns


def expand(item: tree.Node, scope: Scope, bindings: Bindings, bind: Bind) -> list[Item]:
    """The columns of a `*`, with its EXCLUDE, REPLACE and RENAME."""
    relation = item["relation_name"].lower()
    sources = [
        source
        for source in scope.sources
        if not source.hidden and (not relation or source.alias.lower() == relation)
    ]
    if relation and not sources:
        inside = _inside(item, scope, bindings, bind)
        if inside is not None:
            return inside
        known = [source.alias for source in scope.sources]
        near = nearest_of(relation, known)
        hint = f"; did you mean {near[0]}?" if near else ""
        raise AlderError(
            Reason.UNKNOWN_COLLECTION, f"there is no {item['relation_name']} after FROM{hint}"
        )
    if not any(source.names for source in sources):
        return _left_to_engine(item, sources, scope, bind)
    columns: list[Item] = []
    merged: set[str] = set()
    for source in sources:
        if column_names(source) is None and not relation:
            columns.append(_unknown(source, merged))
            continue
        for column in _columns(source, bindings):
            name = (column.name or "").lower()
            if not relation and name in scope.using:
                if name in merged:
                    continue
                merged.add(name)
                column = replace(column, node=tree.named(tree.column(scope.using[name]), name))
            columns.append(column)
    are_open = any(source.names and source.names.are_open for source in sources)
    return _edited(columns, item, lambda node: bind(node, scope), are_open)


def unnested(item: tree.Node, scope: Scope, bindings: Bindings) -> list[Item]:
    """The columns of ``unnest(object)``, one for each member; none for any other expression."""
    if tree.function_name(item) != "unnest":
        return []
    value, *options = tree.arguments(item)
    base, chain = steps(value)
    keys = [key_of(step) for step in chain]
    if options or base["type"] != "COLUMN_REF" or None in keys:
        return []
    name = [*base["column_names"], *(key for key in keys if key is not None)]
    for source in scope.sources:
        if source.hidden or source.names is None or source.reference is None:
            continue
        qualified = len(name) > 1 and name[0].lower() == source.alias.lower()
        fields = source.names.inside(name[qualified:], lists=False)
        if fields:
            return _bound(fields, source, source.reference, bindings)
    return []


def _unknown(source: Source, merged: set[str]) -> Item:
    """The part of a `*` for a table with unknown columns, without those merged by USING."""
    using = {name.lower(): name for name in source.using}
    new = [name for lower, name in using.items() if lower not in merged]
    star = {
        **tree.star(),
        "relation_name": source.alias,
        "exclude_list": [name for lower, name in using.items() if lower in merged],
        "replace_list": [{"key": name, "value": tree.column(name)} for name in new],
    }
    merged.update(using)
    return Item(None, star, source.alias)


def _left_to_engine(item: tree.Node, sources: list[Source], scope: Scope, bind: Bind) -> list[Item]:
    plain = not (item["exclude_list"] or item["replace_list"] or item["rename_list"])
    known = [names for names in map(column_names, sources) if names is not None]
    if not plain or len(known) != len(sources) or scope.using:
        return [Item(None, tree.mapped(item, lambda child: bind(child, scope)))]
    return [Item(tuple(name for names in known for name in names), item)]


def _inside(item: tree.Node, scope: Scope, bindings: Bindings, bind: Bind) -> list[Item] | None:
    """The columns of ``object.*``; None if no table has such an object."""
    name = item["relation_name"]
    for source in scope.sources:
        if source.hidden:
            continue
        if source.names is None or source.reference is None:
            if source.columns is None or name.lower() in map(str.lower, source.columns):
                return [Item(None, tree.mapped(item, lambda child: bind(child, scope)))]
            continue
        fields = source.names.inside([name])
        if source.names.are_open:
            fields = _fields(source.names)
        if fields:
            columns = _bound(fields, source, source.reference, bindings)
            return _edited(columns, item, lambda node: bind(node, scope))
    return None


def _columns(source: Source, bindings: Bindings) -> list[Item]:
    if source.names is None or source.reference is None:
        if (names := column_names(source)) is None:
            return [Item(None, {**tree.star(), "relation_name": source.alias}, source.alias)]
        alias = source.alias
        return [Item((name,), tree.column(alias, name), alias) for name in names]
    return _bound(_fields(source.names), source, source.reference, bindings)


def _fields(names: Names) -> list[tuple[str, Field]]:
    return names.top_level() or [("_doc", Field("_doc", "JSON"))]


def _bound(
    fields: list[tuple[str, Field]], source: Source, reference: Reference, bindings: Bindings
) -> list[Item]:
    return [
        Item(
            (name,),
            tree.named(tree.column(reference.alias, bindings.column(reference, entry)), name),
            source.alias,
        )
        for name, entry in fields
    ]


def _edited(
    columns: list[Item],
    item: tree.Node,
    bind: Callable[[tree.Node], tree.Node],
    are_open: bool = False,
) -> list[Item]:
    """The columns after EXCLUDE, REPLACE and RENAME.

    ``are_open``: these may name columns that are not known yet.
    """

    def meant(name: str, table: str = "") -> list[int]:
        """The places of the columns with this name; one with exactly this spelling wins."""
        alike = [
            place
            for place, column in enumerate(columns)
            if column.name is not None
            and column.name.lower() == name.lower()
            and table.lower() in {"", column.table.lower()}
        ]
        if not alike and not are_open and all(column.name is not None for column in columns):
            raise AlderError(Reason.UNKNOWN_COLUMN, f"there is no column {name} among those of *")
        return [place for place in alike if columns[place].name == name] or alike

    excluded = {place for name in item["exclude_list"] for place in meant(name)}
    for entry in item["qualified_exclude_list"]:
        excluded.update(meant(entry["column"], entry["table"]))
    replaced = {place: entry for entry in item["replace_list"] for place in meant(entry["key"])}
    renamed = {
        place: entry["value"]
        for entry in item["rename_list"]
        for place in meant(entry["key"]["column"], entry["key"]["table"])
    }
    edited = []
    for place, column in enumerate(columns):
        if place in replaced:
            name = replaced[place]["key"]
            edited.append(Item((name,), tree.named(bind(replaced[place]["value"]), name)))
        elif place in renamed:
            name = renamed[place]
            edited.append(Item((name,), tree.named(column.node, name)))
        elif place not in excluded:
            edited.append(column)
    return edited
