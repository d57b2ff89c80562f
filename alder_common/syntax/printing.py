"""Prints syntax trees as SQL, character for character as DuckDB 2.0 prints them.

The text matters: it names result columns that have no alias, and stored partials are found by a
hash of it. DuckDB's own printer costs a query for each call, and planning one statement prints
many trees. A test compares the two printers.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from functools import cache
from typing import Any, Final

from alder.catalog.field_types import quote
from alder.common_errors import unsupported
from alder_common.syntax import nodes, parsing
from alder_common.syntax.budget import WRITTEN_BYTES_MAX, spend, too_large
from alder_common.syntax.nodes import Expression, Node

_NODE_BYTES: Final = 200
"""What a node adds to the size of a statement: DuckDB needs far more for it than its text."""
_TEXT_BYTES: Final = 16
"""The same for each character of a template."""
_STEP_BYTES: Final = 32
"""Printing this much costs one step of the budget."""
_OPERATOR: Final = re.compile(r"[-+*/<>=~!@#%^&|`?]+")
_KEYWORD_TYPES: Final = frozenset(
    {"array", "bigint", "binary", "bit", "boolean", "char", "dec", "decimal", "double", "enum"}
    | {"float", "int", "integer", "interval", "map", "numeric", "real", "row", "smallint", "text"}
    | {"struct", "time", "timestamp", "tuple", "type", "union", "varchar"}
    | {"time with time zone", "timestamp with time zone"}
)
_USUAL_JOINS: Final = frozenset({"INNER", "LEFT", "RIGHT", "FULL", "SEMI", "ANTI"})
_OPEN_END: Final = "list_value()"
"""How the parser writes the missing end of a slice."""
_DEFAULT_FRAME: Final = "RANGE BETWEEN UNBOUNDED PRECEDING AND CURRENT ROW"


def to_sql(node: Node) -> str:
    """Prints a query, a table, or an expression without its alias.

    Raises AlderError: LIMIT if it is too large or too deep, UNSUPPORTED for a NUL in the name of a
    struct's field.
    """
    printer = _Printer()
    try:
        sql = printer.text(node)
    except RecursionError as error:
        raise parsing.too_deep() from error
    spend(printer.size // _STEP_BYTES)
    return sql


def quote_string(text: str) -> str:
    """A string literal."""
    return "'" + text.replace("'", "''") + "'"


class _Printer:
    def __init__(self) -> None:
        self.size = 0

    def text(self, node: Node) -> str:
        self.size += _NODE_BYTES
        if self.size > WRITTEN_BYTES_MAX:
            raise too_large()
        return _method_for(type(node))(self, node)

    def _list(self, parts: Iterable[Node], separator: str = ", ") -> str:
        return separator.join(map(self.text, parts))

    def _clause(self, keyword: str, part: Node | Sequence[Node] | None) -> str:
        if not part:
            return ""
        return keyword + (self.text(part) if isinstance(part, Node) else self._list(part))

    def _item(self, node: Expression) -> str:
        return self.text(node) + _alias(node.alias)

    def lowered(self, node: Node) -> str:
        return self.text(node.lower())

    def sql_text(self, node: nodes.SqlText) -> str:
        self.size += _TEXT_BYTES * sum(map(len, node.pieces))
        parts = [""] * (2 * len(node.pieces) - 1)
        parts[::2], parts[1::2] = node.pieces, map(self.text, node.operands)
        return "".join(parts)

    def column(self, node: nodes.ColumnRef) -> str:
        sql = _path(node.names)
        self.size += len(sql)
        return sql

    def constant(self, node: nodes.Constant) -> str:
        self.size += len(node.text)
        if node.kind in {"STRING", "HEX", "BIT"}:
            return {"STRING": "", "HEX": "X", "BIT": "B"}[node.kind] + quote_string(node.text)
        return "NULL" if node.kind == "NULL" else node.text

    def parameter(self, node: nodes.Parameter) -> str:
        return "$" + (node.name if node.name.isdecimal() else _name(node.name))

    def function(self, node: nodes.Function) -> str:
        if node.is_operator and _OPERATOR.fullmatch(node.name):
            match node.arguments:
                case [operand]:
                    return f"({node.name}({self.text(operand)}))"
                case [left, right]:
                    return f"({self.text(left)} {node.name} {self.text(right)})"
        arguments = self._arguments(node)
        if node.name == "mode" and node.orders and not node.arguments:
            arguments = f") WITHIN GROUP ({arguments}"
        sql = f"{_path((*node.qualifier, node.name))}({arguments}){self._filter(node)}"
        return f"{sql} EXPORT_STATE" if node.export_state else sql

    def _arguments(self, node: nodes.Call) -> str:
        arguments = [*map(self.text, node.arguments)]
        for position, label in enumerate(node.labels):
            if label:
                arguments[position] = f"{_field_name(label)} := {arguments[position]}"
        orders = self._clause(" ORDER BY ", node.orders) if node.orders else ""
        return "DISTINCT " * node.distinct + ", ".join(arguments) + orders

    def _filter(self, node: nodes.Call) -> str:
        return f" FILTER (WHERE {self.text(node.filter)})" if node.filter else ""

    def window(self, node: nodes.Window) -> str:
        frame = f"{node.units} BETWEEN {self.text(node.start)} AND {self.text(node.end)}"
        frame += node.exclude and f" EXCLUDE {node.exclude}"
        clauses = (
            self._clause("PARTITION BY ", node.partitions),
            self._clause("ORDER BY ", node.window_orders),
            "" if frame == _DEFAULT_FRAME else frame,
        )
        name = node.name if node.name.isidentifier() else quote(node.name)
        arguments = self._arguments(node) + " IGNORE NULLS" * node.ignore_nulls
        call = f"{'.'.join([*map(_name, node.qualifier), name])}({arguments}){self._filter(node)}"
        return f"{call} OVER ({' '.join(filter(None, clauses))})"

    def frame_bound(self, node: nodes.FrameBound) -> str:
        return f"{self.text(node.offset)} {node.kind}" if node.offset else node.kind

    def order(self, node: nodes.Order) -> str:
        direction, nulls = (
            node.direction and f" {node.direction}",
            node.nulls and f" NULLS {node.nulls}",
        )
        return self.text(node.expression) + direction + nulls

    def operator(self, node: nodes.Operator) -> str:
        kind, operands = node.kind, [*map(self.text, node.operands)]
        match kind, node.operands:
            case "NOT", _:
                return f"(NOT {operands[0]})"
            case "IS NULL" | "IS NOT NULL", _:
                return f"({operands[0]} {kind})"
            case "IN" | "NOT IN", _:
                return f"({operands[0]} {kind} ({', '.join(operands[1:])}))"
            case "ARRAY", _:
                return f"(ARRAY[{', '.join(operands)}])"
            case "INDEX", _:
                return f"{operands[0]}[{operands[1]}]"
            case "MEMBER", [_, nodes.Constant(_, key)]:
                return f"({operands[0]}).{_name(key)}"
            case "SLICE", _:
                value, begin, end, *step = operands
                begin, end = begin * (begin != _OPEN_END), end * (end != _OPEN_END)
                return f"{value}[{':'.join([begin, end or '-' * bool(step), *step])}]"
        return f"{kind}({', '.join(operands)})"

    def comparison(self, node: nodes.Comparison) -> str:
        return f"({self.text(node.left)} {_sign(node.operator)} {self.text(node.right)})"

    def between(self, node: nodes.Between) -> str:
        return f"({self.text(node.value)} BETWEEN {self.text(node.low)} AND {self.text(node.high)})"

    def conjunction(self, node: nodes.Conjunction) -> str:
        return f"({self._list(node.operands, ' AND ' if isinstance(node, nodes.And) else ' OR ')})"

    def cast(self, node: nodes.Cast) -> str:
        return f"{'TRY_' * node.is_try}CAST({self.text(node.child)} AS {self.text(node.type)})"

    def type_name(self, node: nodes.TypeName) -> str:
        name, parameters = node.name.lower(), [*map(self.text, node.parameters)]
        match "" if node.qualifier else name, parameters:
            case "list", [element]:
                return f"{element}[]"
            case "array", [element, size]:
                return f"{element}[{size}]"
            case "struct" | "union", _:
                fields = zip(node.parameters, parameters, strict=True)
                listed = ", ".join(f"{_field_name(field.alias)} {sql}" for field, sql in fields)
                return name.upper() + (listed and f"({listed})")
            case "map", [key, value]:
                return f"MAP({key}, {value})"
            case "interval", [_]:
                return "INTERVAL"
        own = node.name if name in _KEYWORD_TYPES else _name(node.name)
        path = ".".join([*map(_name, node.qualifier), own])
        return f"{path}({', '.join(parameters)})" if parameters else path

    def collate(self, node: nodes.Collate) -> str:
        return f"{self.text(node.child)} COLLATE {_name(node.collation)}"

    def case(self, node: nodes.Case) -> str:
        return f"CASE {self._list(node.branches, '')} ELSE {self.text(node.otherwise)} END"

    def when(self, node: nodes.When) -> str:
        return f" WHEN ({self.text(node.condition)}) THEN ({self.text(node.result)})"

    def lambda_(self, node: nodes.Lambda) -> str:
        if node.is_arrow:
            return f"({self.text(node.head)} -> {self.text(node.body)})"
        parameters = node.head.arguments if isinstance(node.head, nodes.Function) else [node.head]
        return f"(lambda {self._list(parameters)}: {self.text(node.body)})"

    def star(self, node: nodes.Star) -> str:
        edits = {
            "EXCLUDE": [*map(_path, node.excluded)],
            "REPLACE": [self.text(entry.value) + _alias(entry.name) for entry in node.replacements],
            "RENAME": [_path(old) + _alias(new) for old, new in node.renames],
        }
        sql = f"{_name(node.relation)}.*" if node.relation else "*"
        sql += "".join(f" {word} ({', '.join(parts)})" for word, parts in edits.items() if parts)
        return f"COLUMNS({self._clause('', node.choice) or sql})" if node.is_columns else sql

    def subquery(self, node: nodes.Subquery) -> str:
        query = self.text(node.query)
        if node.operand:
            return f"({self.text(node.operand)} {_sign(node.operator)} ANY({query}))"
        return f"EXISTS({query})" if node.kind == "EXISTS" else f"({query})"

    def base_table(self, node: nodes.BaseTable) -> str:
        return _path((*node.qualifier, node.name)) + _table_suffix(node)

    def derived_table(self, node: nodes.DerivedTable) -> str:
        return f"({self.text(node.query)}){_table_suffix(node)}"

    def table_function(self, node: nodes.TableFunction) -> str:
        return (
            self.text(node.call) + " WITH ORDINALITY" * node.with_ordinality + _table_suffix(node)
        )

    def values(self, node: nodes.Values) -> str:
        rows = ", ".join(f"({self._list(row.values)})" for row in node.rows)
        return f"(VALUES {rows}){_table_suffix(node)}"

    def join(self, node: nodes.Join) -> str:
        left, right = self.text(node.left), self.text(node.right)
        if node.is_comma:
            return f"{left} , {right}"
        verb = f"{node.kind} JOIN" if node.kind in _USUAL_JOINS else f"JOIN BY (TYPE {node.kind})"
        if node.form in {"CROSS", "POSITIONAL"}:
            verb = f"{node.form} JOIN"
        elif node.form in {"NATURAL", "ASOF"}:
            verb = f"{node.form} {verb}"
        condition = f" ON ({self.text(node.condition)})" if node.condition else ""
        condition += f" USING ({_names(node.using)})" if node.using else ""
        condition += self._clause(" ", node.nearest)
        return f"({left} {verb} {right}{condition}){_table_suffix(node)}"

    def nearest(self, node: nodes.Nearest) -> str:
        method = "APPROX" if node.is_approximate else "EXACT"
        measure = "SIMILARITY" if node.by_similarity else "DISTANCE"
        return f"{method} NEAREST {node.count} BY {measure} {self.text(node.ranking)}"

    def pivot(self, node: nodes.Pivot) -> str:
        verb = "UNPIVOT" + " INCLUDE NULLS" * node.include_nulls if node.value_names else "PIVOT"
        values = ", ".join(map(self._item, node.aggregates)) or _tuple(
            [*map(_name, node.value_names)]
        )
        groups = f" GROUP BY {_names(node.groups)}" if node.groups else ""
        body = f"{values} FOR {self._list(node.columns, ' ')}{groups}"
        return f"{self.text(node.source)} {verb} ({body}){_table_suffix(node)}"

    def pivot_column(self, node: nodes.PivotColumn) -> str:
        on = (
            _tuple([*map(_name, node.names)]) if node.names else f"({self._list(node.expressions)})"
        )
        return f"{on} IN {_name(node.enum) if node.enum else f'({self._list(node.entries)})'}"

    def pivot_entry(self, node: nodes.PivotEntry) -> str:
        values = ["NULL" if value is None else quote_string(value) for value in node.values]
        return (self._clause("", node.expression) or _tuple(values)) + _alias(node.alias)

    def show(self, node: nodes.Show) -> str:
        if node.query is None:
            raise unsupported(
                "SHOW can't be used inside a query; send it as a statement of its own"
            )
        return f"{'SUMMARIZE' if node.is_summary else 'DESCRIBE'} ({self.text(node.query)})"

    def select(self, node: nodes.Select) -> str:
        if isinstance(node.source, nodes.Show):
            return self._query(node, self.text(node.source))
        sql = "SELECT " if node.distinct is None else "SELECT DISTINCT "
        sql += f"ON ({self._list(node.distinct)}) " if node.distinct else ""
        sql += ", ".join(map(self._item, node.items))
        if not isinstance(node.source, nodes.NoTable):
            sql += f" FROM {self.text(node.source)}"
        sql += self._clause(" WHERE ", node.where) + self._group_by(node)
        sql += self._clause(" HAVING ", node.having) + self._clause(" QUALIFY ", node.qualify)
        if sample := node.sample:
            seed = f", {sample.seed}" if sample.seed >= 0 else ""
            sql += (
                f" USING SAMPLE {sample.size}{'%' * sample.is_percentage} ({sample.method}{seed})"
            )
        return self._query(node, sql)

    def _group_by(self, node: nodes.Select) -> str:
        if not node.group_sets:
            return " GROUP BY ALL" * node.groups_by_all
        sets = [self._list([node.groups[at] for at in sorted(keys)]) for keys in node.group_sets]
        if len(sets) == 1:
            return f" GROUP BY {sets[0] or '()'}"
        return f" GROUP BY GROUPING SETS ({','.join(f'({keys})' for keys in sets)})"

    def set_operation(self, node: nodes.SetOperation) -> str:
        verb = node.kind + " ALL" * node.keeps_duplicates + " BY NAME" * node.by_name
        first, *others = (f"({self.text(query)})" for query in node.inputs)
        return self._query(node, f"{first} {''.join(f'{verb} {query}' for query in others)}")

    def recursive_union(self, node: nodes.RecursiveUnion) -> str:
        verb = "UNION ALL" if node.keeps_duplicates else "UNION"
        return self._query(node, f"({self.text(node.start)}) {verb} ({self.text(node.step)})")

    def _query(self, node: nodes.Query, sql: str) -> str:
        """Adds the clauses that all kinds of queries have."""
        if node.ctes:
            is_recursive = any(isinstance(cte.query, nodes.RecursiveUnion) for cte in node.ctes)
            sql = f"WITH {'RECURSIVE ' * is_recursive}{self._list(node.ctes)} {sql}"
        return sql + self._clause(" ORDER BY ", node.orders) + self._clause("", node.limit)

    def limit(self, node: nodes.Limit) -> str:
        count = self._clause("", node.count)
        count = f"({count}) %" if node.is_percentage else count
        return (count and f" LIMIT {count}") + self._clause(" OFFSET ", node.offset)

    def cte(self, node: nodes.Cte) -> str:
        columns = f" ({_names(node.column_aliases)})" if node.column_aliases else ""
        keys = f" USING KEY ({self._list(node.keys)}) " if node.keys else ""
        hint = {None: "", True: "MATERIALIZED ", False: "NOT MATERIALIZED "}[node.materialized]
        return f"{_name(node.name)}{columns}{keys} AS {hint}({self.text(node.query)})"


_METHODS: Final[dict[type, Callable[[_Printer, Any], str]]] = {
    Node: _Printer.lowered,
    nodes.BaseTable: _Printer.base_table,
    nodes.Between: _Printer.between,
    nodes.Case: _Printer.case,
    nodes.Cast: _Printer.cast,
    nodes.Collate: _Printer.collate,
    nodes.ColumnRef: _Printer.column,
    nodes.Comparison: _Printer.comparison,
    nodes.Conjunction: _Printer.conjunction,
    nodes.Constant: _Printer.constant,
    nodes.Cte: _Printer.cte,
    nodes.Default: lambda _, __: "DEFAULT",
    nodes.DerivedTable: _Printer.derived_table,
    nodes.FrameBound: _Printer.frame_bound,
    nodes.Function: _Printer.function,
    nodes.Join: _Printer.join,
    nodes.Lambda: _Printer.lambda_,
    nodes.Limit: _Printer.limit,
    nodes.Nearest: _Printer.nearest,
    nodes.Operator: _Printer.operator,
    nodes.Order: _Printer.order,
    nodes.Parameter: _Printer.parameter,
    nodes.Pivot: _Printer.pivot,
    nodes.PivotColumn: _Printer.pivot_column,
    nodes.PivotEntry: _Printer.pivot_entry,
    nodes.Position: lambda _, node: f"#{node.index}",
    nodes.RecursiveUnion: _Printer.recursive_union,
    nodes.Select: _Printer.select,
    nodes.SetOperation: _Printer.set_operation,
    nodes.Show: _Printer.show,
    nodes.SqlText: _Printer.sql_text,
    nodes.Star: _Printer.star,
    nodes.Subquery: _Printer.subquery,
    nodes.TableFunction: _Printer.table_function,
    nodes.TypeName: _Printer.type_name,
    nodes.Values: _Printer.values,
    nodes.When: _Printer.when,
    nodes.Window: _Printer.window,
}


@cache
def _method_for(kind: type) -> Callable[[_Printer, Any], str]:
    return next(_METHODS[base] for base in kind.__mro__ if base in _METHODS)


def _name(name: str) -> str:
    """An identifier, in quotes unless it is a plain word and no keyword."""
    is_plain = name.isascii() and name.isidentifier() and name.lower() not in parsing.keywords()
    return name if is_plain else quote(name)


def _field_name(name: str) -> str:
    if "\0" in name:  # DuckDB cuts the name there when it exports Arrow.
        raise unsupported(
            f"the name {name!r} contains a NUL character, so it can't name a field of a struct; "
            "rename it with AS, or select it as a column of its own"
        )
    return _name(name)


def _path(names: Iterable[str]) -> str:
    return ".".join(map(_name, names))


def _names(names: Iterable[str]) -> str:
    return ", ".join(map(_name, names))


def _tuple(parts: Sequence[str]) -> str:
    return parts[0] if len(parts) == 1 else f"({', '.join(parts)})"


def _alias(alias: str) -> str:
    return alias and f" AS {_name(alias)}"


def _sign(operator: str) -> str:
    return "!=" if operator == "<>" else operator


def _table_suffix(table: nodes.TableRef) -> str:
    sql = _alias(table.alias) + (
        f"({_names(table.column_aliases)})" if table.column_aliases else ""
    )
    if sample := table.sample:
        unit = "PERCENT" if sample.is_percentage else "ROWS"
        sql += f" TABLESAMPLE {sample.method}({sample.size} {unit})"
        sql += f"REPEATABLE ({sample.seed})" if sample.seed >= 0 else ""
    return sql
