"""Translates a system catalog query to DuckDB's dialect, and refuses any other statement.

The translation edits the query's syntax tree, which DuckDB serializes as JSON. A query may read
only the system tables.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

import duckdb

from aggregator.statement.memberships import unnested
from alder.common_errors import unsupported
from alder.errors import AlderError, Reason
from alder.sql.refused_functions import is_refused
from alder_server.gateways.postgres.catalog.functions import BARE, FUNCTIONS
from alder_server.gateways.postgres.catalog.spelling import respelled
from alder_server.gateways.postgres.catalog.tables import INPUTS
from alder_server.gateways.postgres.catalog.type_names import TYPE_OIDS
from alder_server.gateways.postgres.types import ARRAYS

Node = dict[str, Any]

_RENAMED: Final = {"json_build_object": "json_object", "btrim": "trim", "cardinality": "length"}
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

    def __init__(self, parser: duckdb.DuckDBPyConnection, column_types: Mapping[str, int]) -> None:
        self._parser = parser
        self._column_types = column_types
        self._templates: dict[str, Node] = {}
        self._made = Translation()
        self._ctes: set[str] = set()

    def translate(self, sql: str) -> Translation:
        """Translates one SELECT. Raises AlderError if the SQL is invalid or is not a SELECT."""
        self._made, self._ctes = Translation(), set()
        parsed = self._parse(respelled(sql))
        statement = parsed["statements"][0]
        statement["node"] = self._visit(self._with_output_names(statement["node"]))
        if _ASYNCPG_TYPES in self._ctes:
            self._made.inputs -= {"relations", "columns"}
        self._made.sql = self._ask("json_deserialize_sql(?::JSON)", json.dumps(parsed))
        return self._made

    def _ask(self, call: str, text: str) -> str:
        return str(self._parser.execute(f"SELECT {call}", [text]).fetchall()[0][0])

    def _parse(self, sql: str) -> Node:
        parsed: Node = json.loads(self._ask("json_serialize_sql(?::VARCHAR)", sql))
        if parsed["error"]:
            raise AlderError(Reason.SYNTAX, parsed["error_message"])
        if len(parsed["statements"]) != 1:
            raise AlderError(Reason.SYNTAX, "expected one statement; send one at a time")
        return parsed

    def _template(self, sql: str) -> Node:
        if sql not in self._templates:
            self._templates[sql] = self._parse(sql)["statements"][0]["node"]
        return self._templates[sql]

    def _cast(self, child: Node, type_name: str) -> Node:
        return {**self._template(f"SELECT x::{type_name}")["select_list"][0], "child": child}

    def _text(self, text: str) -> Node:
        constant = self._template("SELECT ''")["select_list"][0]
        return {**constant, "literal": {"kind": "STRING", "text": text}}

    def _call(self, name: str, *arguments: Node) -> Node:
        call = _renamed(self._template("SELECT f()")["select_list"][0], name)
        return {**call, "arguments": [{"name": "", "expression": one} for one in arguments]}

    def _with_output_names(self, query: Node) -> Node:
        """Converts OIDs to object names in result columns that have a type such as regclass.

        Everywhere else in the query, values of these types stay numeric OIDs.
        """
        items = query.get("select_list", [])
        for place, item in enumerate(items):
            if _object_id_type(item):
                items[place] = {**self._cast({**item, "alias": ""}, "text"), "alias": _label(item)}
        return query

    def _visit(self, value: Any) -> Any:
        if isinstance(value, list):
            return [self._visit(one) for one in value]
        if not isinstance(value, dict):
            return value
        made = self._translated(value)
        return {**made, "alias": value["alias"]} if "class" in value else made

    def _inside(self, node: Node) -> Node:
        return {key: self._visit(value) for key, value in node.items()}

    def _translated(self, node: Node) -> Node:
        if "cte_map" in node:
            return self._query(node)
        match node.get("class") or node.get("type"):
            case "BASE_TABLE":
                return self._table(self._inside(node))
            case "TABLE_FUNCTION":
                return self._table_function(node)
            case "SHOW_REF":
                raise _unsupported("SHOW or DESCRIBE")
            case "FUNCTION" | "WINDOW":
                return self._function(node)
            case "COLUMN_REF" if ".".join(node["column_names"]) in BARE:
                return self._function(self._call(node["column_names"][0]))
            case "COLUMN_REF" if node["column_names"][0] in {"pg_catalog", "information_schema"}:
                return {**node, "column_names": node["column_names"][-2:]}
            case "CAST":
                return self._translated_cast(node)
            case "TYPE" if name := _TYPES.get(node["type_name"].lower()):
                return {**node, "type_name": name, "qualified_name": {"path": [name]}}
            case "COMPARISON" if _label(node["left"]) in _FUNCTION_COLUMNS:
                return self._inside({**node, "right": self._cast(node["right"], "text")})
            case "COMPARISON" if node["left"]["class"] == "COLUMN_REF":
                self._note_parameter(node["right"], self._column_types.get(_label(node["left"]), 0))
            case "SUBQUERY" if node.get("subquery_type") == "ANY" and (listed := unnested(node)):
                element = self._column_types.get(_label(node["child"]), 0)
                self._note_parameter(listed, ARRAYS.get(element, 0))
            case "PARAMETER":
                self._note_parameter(node, 0)
        return self._inside(node)

    def _query(self, node: Node) -> Node:
        if node["type"] not in {"SELECT_NODE", "SET_OPERATION_NODE", "RECURSIVE_CTE_NODE"}:
            raise unsupported("the system catalog is read-only")
        self._ctes.update(entry["key"].lower() for entry in node["cte_map"]["map"])
        for item in node.get("select_list", ()):
            if item["class"] != "STAR":
                item["alias"] = _label(item)
        return self._inside(node)

    def _table(self, node: Node) -> Node:
        *qualifier, name = (part.lower() for part in node["qualified_name"]["path"])
        # Outside the scope of its WITH, a name could mean one of DuckDB's own views.
        if not qualifier and name in self._ctes and not name.startswith(_ENGINE_PREFIXES):
            return node
        known = f"info.{name}" if qualifier[-1:] == ["information_schema"] else name
        if known not in INPUTS:
            raise AlderError(
                Reason.UNKNOWN_COLLECTION,
                f"the system catalog has no table {name}; if it is a collection, read it in a "
                "separate query that uses no system tables or PostgreSQL system functions",
            )
        self._made.inputs |= INPUTS[known]
        table = self._template(f"FROM memory.{known}")["from_table"]
        return {**table, "alias": node["alias"], "column_name_alias": node["column_name_alias"]}

    def _table_function(self, node: Node) -> Node:
        """Translates a function call in a FROM clause.

        PostgreSQL allows any function in FROM, even a scalar one, and uses the alias as both the
        table name and the column name.
        """
        call = node["function"]
        name = call["function_name"].lower()
        alias = node["alias"] or name
        names = {"alias": alias, "column_name_alias": node["column_name_alias"] or [alias]}
        if name in INPUTS:
            return self._table({**self._template(f"FROM {name}")["from_table"], "alias": alias})
        if name in {"generate_series", "unnest"}:
            return {**node, **names, "function": self._inside(self._with_array(call))}
        table = self._template("FROM (SELECT 1)")["from_table"]
        query = {**table["subquery"]["node"], "select_list": [self._visit(call)]}
        return {**table, **names, "subquery": {**table["subquery"], "node": query}}

    def _function(self, node: Node) -> Node:
        name = node["function_name"].lower()
        name = _RENAMED.get(name, name)
        if name in _LIKE:
            operands = (self._visit(one["expression"]) for one in node["arguments"])
            return self._call(f"{_LIKE[name]}_escape", *operands, self._text("\\"))
        if node.get("is_operator"):
            if "." in name:  # DuckDB would print the schema unquoted, allowing SQL injection.
                raise _unsupported("an operator with a schema")
            return self._inside(node)
        if name not in FUNCTIONS:
            if is_refused(name) and name not in {"pg_size_pretty", "pg_typeof"}:
                raise _unsupported(f"the function {name}")
            return self._inside(_renamed(self._with_array(node), name))
        function = FUNCTIONS[name]
        if function.reads:
            self._made.inputs.add(function.reads)
        runner = "postgres_action" if function.reads == "activity" else "postgres"
        texts = (self._cast(self._visit(one["expression"]), "text") for one in node["arguments"])
        call = self._call(runner, self._text(name), self._call("list_value", *texts))
        return self._cast(call, function.result)

    def _translated_cast(self, node: Node) -> Node:
        target, child = _type_name(node["type_expr"]), node["child"]
        if target in _OBJECT_IDS or target == "regproc":
            return self._function(self._call(target, child))
        if target in {"text", "varchar", "name"} and (source := _object_id_type(child)):
            return self._function(self._call(f"{source}out", child))
        self._note_parameter(child, TYPE_OIDS.get(target, 0))
        return self._inside({**node, "child": self._array(child)} if "[" in target else node)

    def _with_array(self, call: Node) -> Node:
        """Casts a literal argument of ``unnest`` to text[], so that it is read as an array.

        This also covers ``ANY('{a}')``, which DuckDB parses as a call of ``unnest``.
        """
        if call["function_name"].lower() == "unnest":
            for argument in call["arguments"]:
                if argument["expression"]["class"] == "CONSTANT":
                    argument["expression"] = self._cast(argument["expression"], "text[]")
        return call

    def _array(self, node: Node) -> Node:
        text = node.get("literal", {}).get("text", "")
        return self._text(f"[{text[1:-1]}]") if text.startswith("{") else node

    def _note_parameter(self, node: Node, type_oid: int) -> None:
        if node["class"] == "PARAMETER":
            if not node["identifier"].isdecimal() or int(node["identifier"]) >= 1 << 16:
                raise AlderError(
                    Reason.SYNTAX, "parameters must be numbered $1, $2 and so on, up to $65535"
                )
            number = int(node["identifier"])
            self._made.parameters[number] = self._made.parameters.get(number) or type_oid


def _renamed(call: Node, name: str) -> Node:
    names = {"function_name": name, "schema": "", "catalog": ""}
    return {**call, **names, "qualified_name": {"path": [name]}}


def _type_name(node: Node) -> str:
    name = str(node.get("type_name", "")).lower()
    return f"{_type_name(node['children'][0])}[]" if name == "list" and node["children"] else name


def _object_id_type(node: Node) -> str | None:
    """Returns an expression's type if it is an OID alias type such as regclass, else None."""
    name = _type_name(node.get("type_expr", {})) or node.get("function_name", "").removeprefix(
        "to_"
    )
    return name if name in _OBJECT_IDS else None


def _label(item: Node) -> str:
    """Returns the name that PostgreSQL would give to a result column."""
    if item["alias"]:
        return str(item["alias"])
    match item["class"]:
        case "COLUMN_REF":
            return str(item["column_names"][-1])
        case "CAST":
            return _label(item["child"])
        case "FUNCTION" | "WINDOW" if not item.get("is_operator"):
            return str(item["function_name"]).removesuffix("_star")
    return "?column?"


def _unsupported(what: str) -> AlderError:
    return unsupported(f"a query of the system catalog can't use {what}")
