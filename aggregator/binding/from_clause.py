"""Binds what stands after FROM: collections become gathered tables, the rest stays.

Tables are added to the scope in the order written, since a lateral join sees those before it. Where
the engine itself finds columns by name (USING, PIVOT), a collection is wrapped in a subquery that
has them under the user's names.
"""

from dataclasses import dataclass
from typing import Final

from aggregator.binding.columns import Columns
from aggregator.binding.expressions import BindQuery, Expressions
from aggregator.binding.pivot import Pivoted
from aggregator.binding.select_list import FunctionSource, column_names, expand
from aggregator.statement import published, tree
from aggregator.statement.scope import Bindings, Reference, Scope, Source
from aggregator.statement.syntax import Parser
from aggregator.statement.table_name import TableName
from alder.catalog.field_types import quote
from alder.common_errors import unsupported
from alder.errors import AlderError, Reason

_UNNAMED: Final = "unnamed_subquery"
_JSON_COLUMNS: Final = ("key", "value", "type", "atom", "id", "parent", "fullkey", "path")


@dataclass(eq=False, repr=False)
class Sources:
    """Binds the FROM clauses of one statement."""

    bindings: Bindings
    expressions: Expressions
    query: BindQuery
    parser: Parser

    def bound(self, node: tree.Node, scope: Scope) -> tree.Node:
        """The bound table; its columns are added to the scope. Raises AlderError."""
        match node["type"]:
            case "BASE_TABLE":
                return self._base_table(node, scope)
            case "SUBQUERY":
                inner, columns = self.query(node["subquery"]["node"], scope, scope.ctes)
                columns = renamed(columns, node["column_name_alias"])
                alias = node["alias"] or _unnamed(scope)
                bound = {**node, "alias": alias, "subquery": {**node["subquery"], "node": inner}}
                return _derived_table(bound, alias, columns, scope)
            case "JOIN":
                return self._join(node, scope)
            case "TABLE_FUNCTION":
                return self._table_function(node, scope)
            case "EXPRESSION_LIST":
                bound = tree.mapped(node, lambda child: self.expressions.bound(child, scope))
                width = len(node["values"][0]) if node["values"] else 0
                scope.sources.append(Source(node["alias"], [f"col{i}" for i in range(width)]))
                return bound
            case "PIVOT":
                return self._pivot(node, scope)
            case "SHOW_REF":
                return self._show(node, scope)
            case "EMPTY":
                return node
            case other:
                raise unsupported(f"{other} is not supported after FROM")

    def _base_table(self, node: tree.Node, scope: Scope) -> tree.Node:
        name = node["table_name"]
        alias = node["alias"] or TableName.decode(name).name
        if name.lower() in scope.ctes and not node["schema_name"]:
            columns = renamed(scope.ctes[name.lower()], node["column_name_alias"])
            return _derived_table(node, alias, columns, scope)
        reference = self.bindings.add(name)
        bound = {**tree.table(reference.table, reference.alias), "sample": node["sample"]}
        names = self.bindings.collections[name]
        if published.MARK in node:
            names = names.restricted(published.binding_of(node))
        if node["column_name_alias"]:
            names = names.renamed(alias, node["column_name_alias"])
        scope.sources.append(Source(alias, None, reference, names, node=bound))
        return bound

    def _table_function(self, node: tree.Node, scope: Scope) -> tree.Node:
        call = self.expressions.bound(node["function"], scope)
        name = str(node["function"]["function_name"]).lower()
        alias, aliases = node["alias"] or name, node["column_name_alias"]
        if name in {"json_each", "json_tree"}:
            columns, others = [*_JSON_COLUMNS], ["json", "root"]
        else:
            columns, others = [alias], [] if aliases else [name]
        if node["with_ordinality"] == "WITH_ORDINALITY":
            columns.append("ordinality")
        shown = renamed(columns, aliases) or []
        scope.sources.append(FunctionSource(alias, shown + others, shown=shown))
        return {**node, "function": call}

    def _show(self, node: tree.Node, scope: Scope) -> tree.Node:
        """SUMMARIZE and DESCRIBE of a query; the latter reads nothing."""
        if node.get("query") is None:
            raise unsupported(
                "SHOW is not answered inside a query; SHOW TABLES is a statement of its own"
            )
        begin = len(self.bindings.references)
        inner, _ = self.query(node["query"], scope, scope.ctes)
        scope.sources.append(Source(node["alias"], None))
        if node["show_type"] == "DESCRIBE":
            inner = self._over_empty_tables(inner, self.bindings.references[begin:])
            del self.bindings.references[begin:]
        return {**node, "query": inner}

    def _over_empty_tables(self, query: tree.Node, references: list[Reference]) -> tree.Node:
        """The query over empty tables instead of the collections that it reads."""
        entries = []
        for reference in references:
            columns = [
                f"NULL::{entry.sql_type} AS {quote(name)}"
                for entry, name in reference.columns.items()
            ]
            nothing = self.parser.parse(f"SELECT {', '.join(columns) or 'NULL'} WHERE false").node
            entries.append(tree.cte(reference.table, nothing))
        known = query["cte_map"]["map"]
        return {**query, "cte_map": {"map": [*entries, *known]}}

    def _pivot(self, node: tree.Node, scope: Scope) -> tree.Node:
        inner = Scope(scope.parent, scope.ctes)
        source = self.bound(node["source"], inner)
        alias = inner.sources[0].alias if len(inner.sources) == 1 else ""
        scope.sources.append(Source(node["alias"] or alias, None))

        def bind(expression: tree.Node) -> tree.Node:
            return self.expressions.bound(expression, inner)

        if not any(one.names for one in inner.sources):
            rest = {key: value for key, value in node.items() if key != "source"}
            return {**tree.mapped(rest, bind), "source": source}
        every = expand(tree.star(), inner, self.bindings, self.expressions.bound)
        columns = Columns(inner, self.bindings, self.expressions.bound, self.parser)
        pivoted = Pivoted(every, bind, columns.repeated, self.bindings, self.parser)
        return pivoted.bound(node, source, alias)

    def _join(self, node: tree.Node, scope: Scope) -> tree.Node:
        begin = len(scope.sources)
        left = self.bound(node["left"], scope)
        middle = len(scope.sources)
        right = self.bound(node["right"], scope)
        if node["ref_type"] == "NATURAL":
            common = _in_common(scope.sources[begin:middle], scope.sources[middle:])
            if published.MARK in node:
                common = published.known_columns(node, common) or common
            node = {**node, "ref_type": "REGULAR", "using_columns": common}
        for side in (scope.sources[begin:middle], scope.sources[middle:]):
            if len(side) == 1 and column_names(side[0]) is None:
                side[0].using += node["using_columns"]
        for name in node["using_columns"]:
            scope.using[name.lower()] = name
            for source in scope.sources[begin:]:
                self._expose(source, name)
        condition = node["condition"] and self.expressions.bound(node["condition"], scope)
        if node["join_type"] in {"SEMI", "ANTI"}:
            for source in scope.sources[middle:]:
                source.hidden = True
        return {**node, "left": left, "right": right, "condition": condition}

    def _expose(self, source: Source, name: str) -> None:
        """Gives the table of a collection a column with the user's name, for USING."""
        if source.names is None or source.reference is None or source.hidden:
            return
        wanted = source.names.resolve([name]) or source.names.assumed([name])
        if wanted is None:
            return
        column = tree.column(self.bindings.column(source.reference, wanted))
        if source.node["type"] == "BASE_TABLE":
            inner = {**tree.table(source.reference.table), "sample": source.node["sample"]}
            wrapped = tree.subquery_table(tree.select([tree.star()], inner), source.node["alias"])
            source.node.clear()
            source.node.update(wrapped)
        items = source.node["subquery"]["node"]["select_list"]
        if all(item["alias"].lower() != name.lower() for item in items):
            items.append(tree.named(column, name))


def _derived_table(
    table: tree.Node, alias: str, columns: list[str] | None, scope: Scope
) -> tree.Node:
    """Adds a subquery or CTE to the scope, and returns its bound table."""
    if published.MARK in table:
        table, columns = published.restricted_view(table, alias, columns)
    scope.sources.append(Source(alias, columns))
    return table


def _unnamed(scope: Scope) -> str:
    """What the engine calls the next subquery without an alias."""
    number = 1 + sum(source.alias.startswith(_UNNAMED) for source in scope.sources)
    return f"{_UNNAMED}{number}" if number > 1 else _UNNAMED


def renamed(columns: list[str] | None, aliases: list[str]) -> list[str] | None:
    """The columns of a table, of which the first ones have aliases."""
    if columns is None:
        return None
    return [*aliases, *columns[len(aliases) :]]


def _in_common(left: list[Source], right: list[Source]) -> list[str]:
    """The columns that both sides of a NATURAL JOIN have, with the names on the left side."""
    sides: list[dict[str, str]] = []
    for sources in (left, right):
        side: dict[str, str] = {}
        for source in sources:
            names = column_names(source)
            if names is None:
                raise unsupported(
                    "NATURAL JOIN of a table whose columns are known only when it runs is not "
                    "supported; use USING"
                )
            for name in names:
                side.setdefault(name.lower(), name)
        sides.append(side)
    for place, sources in enumerate((left, right)):
        if any(source.names and source.names.are_open for source in sources):
            sides[place] = sides[1 - place]
    common = [name for lower, name in sides[0].items() if lower in sides[1]]
    if not common:
        raise AlderError(
            Reason.WRONG_TYPE,
            "the sides of NATURAL JOIN have no column in common; "
            "use CROSS JOIN for every pair of rows",
        )
    return common
