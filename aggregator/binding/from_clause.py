"""Binds a FROM clause. Tables join the scope in the order written, as a lateral join needs."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from aggregator.binding import pivot
from aggregator.binding.collections import CollectionTable
from aggregator.binding.ctes import only_filters
from aggregator.binding.expressions import Expressions
from aggregator.binding.query import BoundQuery, rename_columns
from aggregator.binding.scope import (
    Column,
    Joined,
    Scope,
    ScopedCte,
    Table,
    find_in,
    unknown_column,
)
from aggregator.statement import published
from aggregator.statement.filters import as_filter
from aggregator.statement.scope import Reference
from aggregator.statement.table_name import TableName
from aggregator.values import (
    coercions,
    comparison_keys,
    comparisons,
    nested,
    types,
)
from aggregator.values.context import element_example
from aggregator.values.types import Type
from aggregator.values.value import Elements, Value
from alder.catalog.field_types import quote
from alder.common_errors import unsupported
from alder.errors import AlderError, Reason
from alder_common.syntax import tree
from alder_common.syntax.nodes import (
    BaseTable,
    Comparison,
    Cte,
    DerivedTable,
    Expression,
    Join,
    Pivot,
    Row,
    Show,
    Star,
    TableFunction,
    TableRef,
    Values,
)
from alder_common.syntax.parsing import parse_statement

_UNNAMED: Final = "unnamed_subquery"
_JSON_UNLISTED: Final = {"json": types.EXPLICIT_JSON, "root": types.TEXT, "rowid": types.BIGINT}


@dataclass(eq=False, repr=False)
class FromClause:
    """Binds the FROM clauses of one statement."""

    expressions: Expressions
    cte_query: Callable[[ScopedCte], BoundQuery]

    def bind_table(self, node: TableRef, scope: Scope) -> TableRef:
        """The bound table; its columns are added to the scope. Raises AlderError."""
        if node.binding:
            assumptions = self.expressions.outputs.bindings.assumptions
            assumptions.published.update(published.member_paths(node.binding))
        match node:
            case BaseTable():
                return self._named_table(node, scope)
            case DerivedTable():
                query = self.expressions.query(node.query, scope, scope.ctes)
                table = self._subquery(node, query, node.alias or _name_subquery(scope), scope)
                scope.tables[-1].is_scan = only_filters(node.query)
                return table
            case Join():
                return self._join(node, scope)
            case TableFunction():
                return self._table_function(node, scope)
            case Values():
                return self._values(node, scope)
            case Pivot():
                inner = Scope(scope.parent, scope.ctes)
                query = pivot.bind_pivot(
                    self.expressions, node, self.bind_table(node.source, inner), inner
                )
                alias = node.alias or (inner.tables[0].alias if len(inner.tables) == 1 else "")
                return self._subquery(node, query, alias, scope)
            case Show():
                return self._show(node, scope)
        return node

    def _alias(self, label: str) -> str:
        return self.expressions.outputs.bindings.generated_name("t", label)

    def _named_table(self, node: BaseTable, scope: Scope) -> TableRef:
        name = node.name
        alias = node.alias or TableName.decode(name).name
        cte = None if node.qualifier else scope.ctes.get(name.lower())
        if cte is not None:
            own = cte.entry.column_aliases
            if cte.read is None:
                table = self._subquery(node, self.cte_query(cte), alias, scope, own)
                scope.tables[-1].is_scan = cte.is_simple
                return table
            cte.is_used = True
            table = BaseTable(cte.table, alias=self._alias(alias), sample=node.sample)
            _add(node, alias, rename_columns(cte.read(table.alias), own), scope)
            scope.tables[-1].log_order = partial(cte.log_order, table.alias)
            scope.tables[-1].omitted = partial(cte.omitted, table.alias)
            return table
        bindings = self.expressions.outputs.bindings
        reference, names = bindings.add(name), bindings.collections[name]
        if node.binding:
            names = names.restricted(node.binding)
        if node.column_aliases:
            names = names.renamed(alias, node.column_aliases)
        context = self.expressions.context
        scope.tables.append(CollectionTable(alias, names, reference, bindings, context))
        return BaseTable(reference.table, alias=reference.alias, sample=node.sample)

    def _subquery(
        self, node: TableRef, query: BoundQuery, alias: str, scope: Scope, own: Sequence[str] = ()
    ) -> TableRef:
        """``own``: the column aliases that a CTE has itself."""
        table = DerivedTable(query.node, alias=self._alias(alias), sample=node.sample)
        columns = query.read(table.alias)
        _add(node, alias, rename_columns(columns, own) if own else columns, scope)
        scope.tables[-1].log_order = partial(query.read_log_order, table.alias)
        scope.tables[-1].omitted = partial(query.read_omitted, table.alias)
        return table

    def _fixed_columns(self, alias: str, known: dict[str, Type]) -> list[Column]:
        """The columns of a table that DuckDB names itself."""
        columns = []
        for name, one in known.items():
            node = tree.column(alias, name)
            self.expressions.context.define(f"{alias}.{name}", Value(node, one))
            columns.append(Column(name, Value(node, one)))
        return columns

    def _columns_of(self, table: str) -> dict[str, Type]:
        """The columns of a table that is the same in every statement."""
        found = self.expressions.context.evaluator.type_of(f"SELECT t FROM {table} t")
        return dict(types.engine_type(found).fields()) if found else {}

    def _values(self, node: Values, scope: Scope) -> TableRef:
        context, alias = self.expressions.context, self._alias(node.alias)
        rows = [[self.expressions.value(one, scope) for one in row.values] for row in node.rows]
        unified = [nested.unify_values(context, column) for column in zip(*rows, strict=True)]
        columns = []
        for number, (nodes, common) in enumerate(unified):
            name = f"col{number}"
            context.define(f"{alias}.{name}", Value(tree.first_of(nodes), common))
            label = f"column{number + 1}" if context.is_postgres else name
            columns.append(Column(label, Value(tree.column(alias, name), common)))
        scope.tables.append(Table(node.alias, columns))
        values = tuple(map(Row, zip(*(nodes for nodes, _ in unified), strict=True)))
        return node.replace(alias=alias, rows=values)

    def _table_function(self, node: TableFunction, scope: Scope) -> TableRef:
        outputs = self.expressions.outputs
        name = tree.function_name(node.call)
        label, aliases = node.alias or name, node.column_aliases
        alias, elements = self._alias(label), None
        if name in {"json_each", "json_tree"}:
            if not tree.arguments(node.call):
                raise AlderError(Reason.WRONG_TYPE, f"{name} needs a JSON value as its argument")
            document, *path = (
                self.expressions.value(one, scope) for one in tree.arguments(node.call)
            )
            first = coercions.json(document) if document.type.is_dynamic else document.node
            call = tree.function(name, first, *(coercions.text(one) for one in path))
            examples = {
                key: Value(call, types.EXPLICIT_JSON if one.is_dynamic else one)
                for key, one in self._columns_of(f"{name}('1')").items()
            }
        elif name == "unnest" and len(arguments := tree.arguments(node.call)) == 1:
            elements = Elements.of(
                coercions.as_list(outputs.context, self.expressions.value(arguments[0], scope))
            )
            call = tree.function(name, elements.source.node)
            if arguments[0].rule and tree.function_name(arguments[0]) == "generate_series":
                call = elements.source.node  # A list has a size limit, but a table has none.
            examples = {label: element_example(elements.source)}
        else:
            value = self.expressions.value(node.call, scope)
            call = value.node
            examples = {label: value if name == "unnest" else element_example(value)}
        if node.with_ordinality:
            examples["ordinality"] = Value(call, types.BIGINT)
        names = [outputs.add(key, example) for key, example in examples.items()]
        columns = [
            Column(key, Value(tree.column(alias, generated), example.type))
            for generated, (key, example) in zip(names, examples.items(), strict=True)
        ]
        if elements is not None:
            columns[0] = Column(label, elements.read(columns[0].value.node))
        unlisted = [] if aliases else [replace(columns[0], name=name)]
        if node.column and not aliases:
            unlisted, aliases = columns[:1], (node.column,)
        if name.startswith("json"):
            unlisted = self._fixed_columns(alias, _JSON_UNLISTED)
        scope.tables.append(Table(label, rename_columns(columns, aliases), unlisted))
        return node.replace(call=call, alias=alias, column_aliases=tuple(names))

    def _show(self, node: Show, scope: Scope) -> TableRef:
        """SUMMARIZE or DESCRIBE of a query. DESCRIBE reads no rows."""
        if node.query is None:
            raise unsupported(
                "SHOW can't be used inside a query; send it as a statement of its own"
            )
        references = self.expressions.outputs.bindings.references
        begin = len(references)
        query = self.expressions.query(node.query, scope, scope.ctes, closed=True)
        describes = not node.is_summary
        inner = query.convert_times(typed=not describes)
        if describes:
            empty = [self._empty(reference) for reference in references[begin:]]
            inner = inner.replace(ctes=(*empty, *inner.ctes))
            del references[begin:]
        alias = self._alias(node.alias or "described")
        known = self._columns_of(f"({'DESCRIBE' if describes else 'SUMMARIZE'} SELECT 1)")
        scope.tables.append(Table(node.alias, self._fixed_columns(alias, known)))
        return tree.subquery_table(tree.select([Star()], node.replace(query=inner)), alias)

    def _empty(self, reference: Reference) -> Cte:
        """A CTE without rows that takes the place of a collection."""
        self.expressions.outputs.bindings.complete_lists(reference)
        columns = [
            f"NULL::{one.sql_type} AS {quote(name)}" for one, name in reference.columns.items()
        ]
        sql = f"SELECT {', '.join(columns) or 'NULL'} WHERE false"
        return Cte(reference.table, parse_statement(sql).node)

    def _join(self, node: Join, scope: Scope) -> TableRef:
        """Binds a join. USING and NATURAL become an ON, so that their values are coerced too."""
        begin, left = len(scope.tables), self.bind_table(node.left, scope)
        middle, right = len(scope.tables), self.bind_table(node.right, scope)
        sides = scope.tables[begin:middle], scope.tables[middle:]
        form, using, nearest = node.form, list(node.using), node.nearest
        if form == "NATURAL":
            form, using = "REGULAR", _in_common(*sides)
            if node.binding:
                using = published.known_columns(node.binding, using) or using
        conditions = [self._using(node, name, name is using[-1], sides, scope) for name in using]
        for condition in tree.conjuncts(node.condition):
            conditions.append(self._on(condition, scope, form == "ASOF"))
        if nearest:
            ranking = self.expressions.value(nearest.ranking, scope)
            nearest = nearest.replace(ranking=coercions.number(ranking))
        if node.kind in {"SEMI", "ANTI"}:
            del scope.tables[middle:]
        on = tree.conjunction(conditions)
        return node.replace(
            left=left, right=right, form=form, condition=on, using=(), nearest=nearest
        )

    def _on(self, condition: Expression, scope: Scope, is_asof: bool) -> Expression:
        if is_asof and isinstance(condition, Comparison):
            left, right = (
                self.expressions.value(side, scope) for side in (condition.left, condition.right)
            )
            if left.literal is None and right.literal is None:
                return comparison_keys.by_keys(
                    self.expressions.context, condition.operator, left, right
                )
        return as_filter(self.expressions.condition(condition, scope))

    def _using(
        self,
        join: Join,
        name: str,
        is_last: bool,
        sides: tuple[list[Table], list[Table]],
        scope: Scope,
    ) -> Expression:
        """The condition for one column of USING, which then stands for the column of both sides."""
        context = self.expressions.context
        left, right = (_column_of(side, name, scope) for side in sides)
        if join.kind not in {"SEMI", "ANTI"}:
            value = right.value if join.kind == "RIGHT" else left.value
            if join.kind in {"FULL", "OUTER"}:
                nodes, common = nested.unify_values(context, [left.value, right.value])
                value = Value(tree.first_of(nodes), common)
            tables = [one for side in sides for one in side if one.is_open or one.find([name])]
            replaced = [one for one in scope.joined if one.column.name.lower() == name.lower()]
            scope.joined[:] = [
                *(
                    one
                    for one in scope.joined
                    if one not in replaced or one.tables.isdisjoint(tables)
                ),
                Joined(replace(left, value=value), frozenset(tables)),
            ]
        if join.form == "ASOF" and is_last:
            return comparison_keys.by_keys(context, comparisons.AT_LEAST, left.value, right.value)
        return as_filter(comparisons.compare_values(context, "=", left.value, right.value))


def _column_of(side: list[Table], name: str, scope: Scope) -> Column:
    found = find_in(side, scope.joined, [name])
    found = found or next(filter(None, (table.assume([name]) for table in side)), None)
    if found is None or found[1]:
        raise unknown_column(side, [name])
    return found[0]


def _add(node: TableRef, alias: str, columns: list[Column], scope: Scope) -> None:
    """Adds a subquery, CTE or view to the scope."""
    columns = rename_columns(columns, node.column_aliases, alias)
    if node.binding:
        by_name = {column.name: column for column in columns}
        kept = (by_name[name] for name in published.visible_columns(node.binding, list(by_name)))
        columns = [replace(column, value=_with_stable_members(column.value)) for column in kept]
    scope.tables.append(Table(alias, columns))


def _with_stable_members(value: Value) -> Value:
    """Keeps a new member from changing what a name means in a definition that reads a view.

    Such a definition is bound to the view's columns, but not to their members. So of the members
    that differ only by case, a name always means the first one seen.
    """
    inner = value.member

    def member(key: str) -> Value | None:
        alike = [name for name in value.type.fields() if name.lower() == key.lower()]
        if key in alike[1:]:
            raise AlderError(
                Reason.UNKNOWN_COLUMN,
                f"the member {key} is ambiguous in a definition that reads a view, because "
                f"{alike[0]} exists too; select the member in the inner view",
            )
        found = inner and inner(alike[0] if alike else key)
        return found and _with_stable_members(found)

    is_in_list = value.type.schema is not None and value.type.schema.is_member
    return value if inner is None or is_in_list else replace(value, member=member)


def _name_subquery(scope: Scope) -> str:
    """What DuckDB calls the next subquery without an alias."""
    number = 1 + sum(table.alias.startswith(_UNNAMED) for table in scope.tables)
    return f"{_UNNAMED}{number}" if number > 1 else _UNNAMED


def _in_common(left: list[Table], right: list[Table]) -> list[str]:
    """The columns that both sides of a NATURAL JOIN have, with the names on the left side."""
    sides = [
        {column.name.lower(): column.name for table in tables for column in table.columns()}
        for tables in (left, right)
    ]
    for position, tables in enumerate((left, right)):
        if any(table.is_open for table in tables):
            sides[position] = sides[1 - position]
    common = [name for lower, name in sides[0].items() if lower in sides[1]]
    if not common:
        raise AlderError(
            Reason.WRONG_TYPE,
            "the sides of NATURAL JOIN have no column in common; "
            "use CROSS JOIN for every pair of rows",
        )
    return common
