"""Translates a system catalog query to DuckDB's dialect, and refuses any other statement.

The translation rewrites the query's syntax tree. A query may read only the system tables.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from alder.common_errors import unsupported
from alder.errors import AlderError, Reason
from alder.sql.refused_functions import is_refused
from alder_common.syntax import nodes, tree
from alder_common.syntax.nodes import (
    Call,
    Cast,
    ColumnRef,
    Expression,
    Function,
    Node,
    Query,
    Select,
)
from alder_common.syntax.parsing import parse_statement
from alder_common.syntax.printing import to_sql
from alder_server.gateways.postgres.catalog.functions import BARE, FUNCTIONS
from alder_server.gateways.postgres.catalog.spelling import respelled
from alder_server.gateways.postgres.catalog.tables import INPUTS
from alder_server.gateways.postgres.catalog.type_names import TYPE_OIDS
from alder_server.gateways.postgres.types import ARRAYS

_RENAMED: Final = {"json_build_object": "json_object", "btrim": "trim", "cardinality": "length"}
_CLOCKS: Final = {
    "current_date": "today",
    "current_time": "get_current_time",
    "current_timestamp": "now",
    "localtime": "current_localtime",
    "localtimestamp": "current_localtimestamp",
}
"""DuckDB would take such a keyword for the result column that is labelled with it."""
_LIKE: Final = {"~~": "like", "!~~": "not_like", "~~*": "ilike", "!~~*": "not_ilike"}
"""LIKE operators. In PostgreSQL, unlike DuckDB, a backslash in the pattern is an escape."""
_TYPES: Final = {
    "oid": "uint32",
    "name": "text",
    "char": "text",
    "jsonb": "json",
    "regtype": "text",
}
_OBJECT_IDS: Final = frozenset({"regclass", "regtype", "regnamespace"})
_FUNCTION_COLUMNS: Final = frozenset({"typreceive", "typsend"})
"""These hold names here, but tools also compare them with the OID 0."""
_ENGINE_PREFIXES: Final = ("duckdb_", "pragma_", "sqlite_", "pg_")
_ASYNCPG_TYPES: Final = "typeinfo_tree"
"""The name of a CTE by which asyncpg's type introspection query is recognized.

That query reads pg_attribute only for composite types, which Alder does not list. The columns of
the collections therefore need not be looked up for it.
"""


@dataclass(slots=True)
class Translation:
    """A system catalog query, translated to DuckDB's dialect.

    ``inputs`` contains the names of the metadata tables (in the schema `input`) that must be filled
    before the query runs. ``parameters`` maps each parameter's number to its type OID, or to 0 if
    the type is unknown.
    """

    sql: str = ""
    inputs: set[str] = field(default_factory=set)
    parameters: dict[int, int] = field(default_factory=dict)


class Translator:
    """Translates system catalog queries from PostgreSQL's dialect to DuckDB's.

    ``column_types`` maps the column names of system tables to type OIDs. A parameter that is
    compared with such a column gets the column's type.
    """

    def __init__(self, column_types: Mapping[str, int]) -> None:
        self._column_types = column_types
        self._made = Translation()
        self._ctes: set[str] = set()

    def translate(self, sql: str) -> Translation:
        """Translates one SELECT. Raises AlderError if the SQL is invalid or is not a SELECT."""
        self._made, self._ctes = Translation(), set()
        query = _parse_query(respelled(sql))
        if isinstance(query, Select):
            query = query.replace(items=[*map(_convert_output, query.items)])
        self._made.sql = to_sql(self._translate_query(query))
        if _ASYNCPG_TYPES in self._ctes:
            self._made.inputs -= {"relations", "columns"}
        return self._made

    def _translate_node(self, node: Node) -> Node:
        match node:
            case Expression():
                return tree.named(self._translate_expression(node), node.alias)
            case Query():
                return self._translate_query(node)
            case nodes.BaseTable():
                return self._translate_table(node)
            case nodes.TableFunction(Call() as call):
                return self._translate_table_function(node, call)
            case nodes.Show():
                raise _unsupported("SHOW or DESCRIBE")
        return self._translate_children(node)

    def _translate_children[N: Node](self, node: N) -> N:
        return tree.map_children(node, self._translate_node)

    def _translate_expression(self, node: Expression) -> Expression:
        match node:
            case Call():
                return self._translate_call(node)
            case ColumnRef([name]) if name in BARE:
                return self._translate_call(Function(name))
            case ColumnRef([name]) if name.lower() in _CLOCKS:
                return Function(_CLOCKS[name.lower()])
            case ColumnRef(["pg_catalog" | "information_schema", *_]):
                return ColumnRef(node.names[-2:])
            case Cast():
                return self._translate_cast(node)
            case nodes.TypeName(name) if name.lower() in _TYPES:
                return node.replace(name=_TYPES[name.lower()], qualifier=())
            case nodes.Comparison(_, left, right) if _derive_label(left) in _FUNCTION_COLUMNS:
                node = node.replace(right=tree.cast(right, "text"))
            case nodes.Comparison(_, ColumnRef() as left, right):
                self._note_parameter(right, self._column_types.get(_derive_label(left), 0))
            case nodes.Subquery(
                "ANY",
                Select([Function("unnest", [array, *_])], nodes.NoTable(), where=None),
                Expression() as operand,
            ):
                element = self._column_types.get(_derive_label(operand), 0)
                self._note_parameter(array, ARRAYS.get(element, 0))
            case nodes.Parameter():
                self._note_parameter(node, 0)
        return self._translate_children(node)

    def _translate_query(self, query: Query) -> Query:
        self._ctes.update(cte.name.lower() for cte in query.ctes)
        if isinstance(query, Select):
            query = query.replace(items=[*map(_add_label, query.items)])
        # The order matters: a parameter gets its type from the first use that implies one.
        modifiers = Query(distinct=query.distinct, orders=query.orders, limit=query.limit)
        modifiers = self._translate_children(modifiers)
        ctes = tuple(map(self._translate_children, query.ctes))
        body = query.replace(ctes=(), distinct=None, orders=(), limit=None)
        return self._translate_children(body).replace(
            ctes=ctes, distinct=modifiers.distinct, orders=modifiers.orders, limit=modifiers.limit
        )

    def _translate_table(self, table: nodes.BaseTable) -> nodes.BaseTable:
        *qualifier, name = (part.lower() for part in (*table.qualifier, table.name))
        # Outside the scope of its WITH, a name could mean one of DuckDB's own views.
        if not qualifier and name in self._ctes and not name.startswith(_ENGINE_PREFIXES):
            return table
        known = f"info.{name}" if qualifier[-1:] == ["information_schema"] else name
        if known not in INPUTS:
            raise AlderError(
                Reason.UNKNOWN_COLLECTION,
                f"the system catalog has no table {name}; if it is a collection, read it in a "
                "separate query that uses no system tables or PostgreSQL system functions",
            )
        self._made.inputs |= INPUTS[known]
        *schema, name = known.split(".")
        return table.replace(name=name, qualifier=("memory", *schema), sample=None)

    def _translate_table_function(self, table: nodes.TableFunction, call: Call) -> nodes.TableRef:
        """Translates a function call in a FROM clause.

        PostgreSQL allows any function in FROM, even a scalar one, and uses the alias as both the
        table name and the column name.
        """
        alias = table.alias or call.name
        columns = table.column_aliases or (alias,)
        if call.name in INPUTS:
            return self._translate_table(tree.table(call.name, alias))
        if call.name in {"generate_series", "unnest"}:
            call = self._translate_children(_cast_arrays(call))
            return table.replace(call=call, alias=alias, column_aliases=columns)
        query = Select([self._translate_call(call)])
        return nodes.DerivedTable(query, alias=alias, column_aliases=columns)

    def _translate_call(self, call: Call) -> Expression:
        name = _RENAMED.get(call.name, call.name)
        if name in _LIKE:
            operands = map(self._translate_expression, call.arguments)
            return tree.function(f"{_LIKE[name]}_escape", *operands, tree.string("\\"))
        if isinstance(call, Function) and call.is_operator:
            if "." in name:
                raise _unsupported("an operator with a schema")
            return self._translate_children(call)
        if name not in FUNCTIONS:
            if is_refused(name) and name not in {"pg_size_pretty", "pg_typeof"}:
                raise _unsupported(f"the function {name}")
            return self._translate_children(_cast_arrays(call).replace(name=name, qualifier=()))
        function = FUNCTIONS[name]
        if function.reads:
            self._made.inputs.add(function.reads)
        runner = "postgres_action" if function.has_effect else "postgres"
        texts = (tree.cast(self._translate_expression(value), "text") for value in call.arguments)
        result = tree.function(runner, tree.string(name), tree.function("list_value", *texts))
        return tree.cast(result, function.result)

    def _translate_cast(self, cast: Cast) -> Expression:
        target, child = _format_type(cast.type), cast.child
        if target in _OBJECT_IDS or target == "regproc":
            return self._translate_call(Function(target, (child,)))
        if target in {"text", "varchar", "name"} and (source := _find_object_id_type(child)):
            return self._translate_call(Function(f"{source}out", (child,)))
        self._note_parameter(child, TYPE_OIDS.get(target, 0))
        if "[" in target and (text := tree.string_value(child)) and text.startswith("{"):
            cast = cast.replace(child=tree.string(f"[{text[1:-1]}]"))
        return self._translate_children(cast)

    def _note_parameter(self, node: Expression, type_oid: int) -> None:
        if isinstance(node, nodes.Parameter):
            if not node.name.isdecimal() or int(node.name) >= 1 << 16:
                raise AlderError(
                    Reason.SYNTAX, "parameters must be numbered $1, $2 and so on, up to $65535"
                )
            number = int(node.name)
            self._made.parameters[number] = self._made.parameters.get(number) or type_oid


def _parse_query(sql: str) -> Query:
    try:
        # The worker process limits the time and memory that a large statement can take.
        return parse_statement(sql, verbatim=True).node
    except AlderError as error:
        if error.reason is Reason.INVALID_ARGUMENT:
            raise AlderError(Reason.SYNTAX, error.message) from error
        raise


def _convert_output(item: Expression) -> Expression:
    """Converts OIDs to object names in a result column that has a type such as regclass.

    Everywhere else in the query, values of these types stay numeric OIDs.
    """
    if not _find_object_id_type(item):
        return item
    return tree.named(tree.cast(tree.named(item, ""), "text"), _derive_label(item))


def _cast_arrays(call: Call) -> Call:
    """Casts a literal argument of ``unnest`` to text[], so that it is read as an array.

    This also covers ``ANY('{a}')``, which DuckDB parses as a call of ``unnest``.
    """
    if call.name != "unnest":
        return call
    values = (
        tree.cast(value, "text[]") if tree.literal(value) else value for value in call.arguments
    )
    return call.replace(arguments=tuple(values))


def _format_type(node: Expression) -> str:
    if not isinstance(node, nodes.TypeName):
        return ""
    name = node.name.lower()
    return f"{_format_type(node.parameters[0])}[]" if name == "list" and node.parameters else name


def _find_object_id_type(node: Expression) -> str | None:
    """Returns an expression's type if it is an OID alias type such as regclass, else None."""
    name = node.name.removeprefix("to_") if isinstance(node, Call) else ""
    name = _format_type(node.type) if isinstance(node, Cast) else name
    return name if name in _OBJECT_IDS else None


def _add_label(item: Expression) -> Expression:
    return item if isinstance(item, nodes.Star) else tree.named(item, _derive_label(item))


def _derive_label(item: Expression) -> str:
    """Returns the name that PostgreSQL would give to a result column."""
    if item.alias:
        return item.alias
    match item:
        case ColumnRef([*_, name]):
            return name
        case Cast(child):
            return _derive_label(child)
        case Function(name, is_operator=False) | nodes.Window(name):
            return name.removesuffix("_star")
    return "?column?"


def _unsupported(what: str) -> AlderError:
    return unsupported(f"a query of the system catalog can't use {what}")
