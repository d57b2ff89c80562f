"""The differences of PostgreSQL's dialect that need no types, and the marks for those that do."""

import re
from decimal import Decimal
from typing import Final

from aggregator.postgres.calls import IS_FILTER
from aggregator.postgres.rules import RULES
from aggregator.statement import memberships, tree
from aggregator.statement.postgres_text import CALLED, IS_POSTGRES, OPERATORS, RULE
from aggregator.statement.scope import CLOCK_COLUMNS
from aggregator.statement.security import Catalog
from aggregator.values.coercions import spelled_number
from alder.common_errors import unsupported

COLUMN: Final = "column_name"
"""An extra key in a table function: the name of its column, if that is not the table's alias."""
_WRITTEN: Final = {
    **{parsed: written for written, parsed in OPERATORS.items()},
    "date_part": "extract", "regexp_matches": "~", "regexp_full_match": "similar_to",
    "trim": "btrim", "count_star": "count", "quantile_cont": "percentile_cont",
    "quantile_disc": "percentile_disc",
}  # fmt: skip
"""What the user wrote, by the name that the parser gives it."""
_RENAMED: Final = {"every": "bool_and", "statement_timestamp": "now", "clock_timestamp": "now"}
_SETS: Final = re.compile(
    r"generate_series|(regexp_split|string)_to_table|jsonb?_(array_elements(_text)?|object_keys)"
)
"""Functions that return rows. Their rules return a list."""
_JSON_AGGREGATE: Final = re.compile(r"jsonb?(_object)?_agg")
_JSON_EACH: Final = re.compile(r"jsonb?_each(_text)?")
_NO_NAME: Final = re.compile(r"\W+|similar_to|(not_)?i?like_escape")
_INTERVAL_LITERAL: Final = re.compile(r"to_[a-z]+s")
_TYPE_NAMES: Final = {
    "smallint": "int2", "integer": "int4", "int": "int4", "bigint": "int8", "float": "float4",
    "double": "float8", "decimal": "numeric", "boolean": "bool", "timestamp_s": "timestamp",
    "timestamp_ms": "timestamp", "timestamp with time zone": "timestamptz",
}  # fmt: skip
_KEYWORDS: Final = {"OPERATOR_COALESCE": "coalesce", "ARRAY_CONSTRUCTOR": "array"}
_KEYWORDS["GROUPING_FUNCTION"] = "grouping"
_COMPARISONS: Final = frozenset({"COMPARE_BETWEEN", "COMPARE_IN", "COMPARE_NOT_IN"})
_NO_FUNCTIONS: Final = frozenset({"::", "=", "=any"})
_FLOAT4_BITS: Final = 24
_HINT: Final = re.compile(r"#>|'\s*\{|json|substring|to_timestamp|every|_timestamp")
_CALL: Final = re.compile(r"\b(\w+)\s*\(")


def in_postgres_dialect(query: tree.Node) -> tree.Node:
    """The query with PostgreSQL's meaning. Raises AlderError(UNSUPPORTED)."""
    return {**_visited(query), IS_POSTGRES: True}


def with_extensions(query: tree.Node, sql: str) -> tree.Node:
    """Gives PostgreSQL's meaning to those parts of a query that are errors in DuckDB."""
    known, sql = Catalog.of_engine().scalars, sql.lower()
    if not _HINT.search(sql) and known.issuperset(RULES.keys() & _CALL.findall(sql)):
        return query

    def visit(node: tree.Node) -> tree.Node:
        if node.get("type") == "TABLE_FUNCTION" and _is_extension(node["function"]):
            return _table_function(node, tree.mapped(node["function"], visit))
        made = tree.mapped(node, visit)
        return _expression(made) if _is_extension(node) else made

    return visit(query)


def _is_extension(node: tree.Node) -> bool:
    match node.get("class"):
        case "FUNCTION" | "WINDOW":
            name, texts = _name(node), list(map(_string, tree.arguments(node)))
            if name in {"@>", "<@", "&&"}:
                return any(map(_is_postgres_value, tree.arguments(node)))
            if name == "substring" and len(texts) == 2:
                return bool(texts[1]) and spelled_number(texts[1]) is None
            is_known = node["function_name"].lower() in Catalog.of_engine().scalars
            return (
                len(texts) == 2 if name == "to_timestamp" else not is_known and name != "json_each"
            )
        case "CAST":
            return _is_postgres_value(node)
        case "SUBQUERY" if node["subquery_type"] == "ANY":
            return _is_postgres_value(memberships.unnested(node) or {})
    return False


def _is_postgres_value(node: tree.Node) -> bool:
    """True for jsonb and for an array or object in a string."""
    if node.get("class") != "CAST":
        return _string(node).lstrip().startswith("{")
    name = node["type_expr"].get("type_name", "").lower()
    return name == "jsonb" or (name == "list" and _is_postgres_value(node["child"]))


def _string(node: tree.Node) -> str:
    kind, text = tree.literal(node) or ("", "")
    return text if kind == "STRING" else ""


def _visited(node: tree.Node) -> tree.Node:
    if node.get("type") == "TABLE_FUNCTION":
        return _table_function(node, tree.mapped(node["function"], _visited))
    if node.get("type") == "PIVOT":
        raise unsupported("PIVOT is not part of PostgreSQL's dialect; use the database alder")
    if "select_list" in node:
        items = [tree.named(one, _column_name(one)) for one in node["select_list"]]
        where = node["where_clause"] and _as_filter(node["where_clause"])
        node = {**node, "select_list": items, "where_clause": where}
    node = tree.mapped(node, _visited)
    if node.get("null_order") == "ORDER_DEFAULT" and node["type"] == "DESCENDING":
        return {**node, "null_order": "NULLS FIRST"}
    return _expression(node) if "class" in node else node


def _as_filter(condition: tree.Node) -> tree.Node:
    """Marks the parts of a WHERE for which NULL and false are the same."""
    if condition["class"] == "CONJUNCTION":
        return tree.mapped(condition, _as_filter)
    has_rule = condition["class"] == "SUBQUERY" or tree.function_name(condition) == "@>"
    return {**condition, IS_FILTER: True} if has_rule else condition


def _expression(node: tree.Node) -> tree.Node:
    made = node
    match node["class"]:
        case "FUNCTION" | "WINDOW" if len(node["qualified_name"]["path"]) == 1:
            made = _function(tree.named(node, ""))
        case "CAST":
            target = tree.replaced(node["type_expr"], "TYPE", _type)
            made = {**node, "type_expr": target, RULE: "::"}
        case "SUBQUERY" if node["subquery_type"] == "ANY" and memberships.unnested(node):
            made = {**node, RULE: "=any"}
        case "COLUMN_REF" if node["column_names"] == ["current_timestamp"]:
            made = _call("now")
        case "CONSTANT" if re.fullmatch(r"[-\d.]+[eE][-+]?(1[0-7]|\d)", _number(node)):
            text = f"{Decimal(_number(node)):f}"
            made = tree.constant("NUMERIC", text if "." in text else f"{text}.")
        case "OPERATOR" if node["type"] == "ARRAY_EXTRACT" and not _string(node["children"][1]):
            made = _call("[]", *node["children"])
        case "OPERATOR" if node["type"] == "GROUPING_FUNCTION":
            made = tree.cast(tree.named(node, ""), "INTEGER")
        case "COLLATE" if node["collation"].lower() in {"c", "posix", "default", "ucs_basic"}:
            made = node["child"]
        case kind if kind == "COMPARISON" or node["type"] in _COMPARISONS:
            made = {**node, RULE: "="}
    return tree.named(made, node["alias"])


def _number(constant: tree.Node) -> str:
    kind, text = tree.literal(constant) or ("", "")
    return text if kind == "NUMERIC" else ""


def _type(node: tree.Node) -> tree.Node:
    node = tree.mapped(node, _type)
    name = {"jsonb": "json", "name": "text"}.get(node.get("type_name", "").lower())
    if node.get("type_name", "").lower() == "float8" and node["children"]:
        bits = tree.row_count(node["children"][0], _FLOAT4_BITS + 1)
        name, node = "float8" if bits is None else "float4", {**node, "children": []}
    return {**node, "type_name": name, "qualified_name": {"path": [name]}} if name else node


def _name(call: tree.Node) -> str:
    name = str(call["function_name"]).lower()
    return _WRITTEN.get(name) or name.removeprefix(CALLED)


def _call(name: str, *arguments: tree.Node) -> tree.Node:
    return {**tree.function(name, *arguments), RULE: name}


def _function(node: tree.Node) -> tree.Node:
    name, arguments = _name(node), tree.arguments(node)
    if name in _RENAMED or node["function_name"].startswith(CALLED):
        name = _RENAMED.get(name, name)
        node = tree.renamed_function(node, name)
    if name == "date" and len(arguments) == 1:
        return _expression(tree.cast(arguments[0], "DATE"))
    if _JSON_AGGREGATE.fullmatch(name):
        # Other steps recognize aggregates by name, before any rule is applied.
        is_object = "object" in name
        if is_object:
            entry = _call("jsonb_build_object", *arguments)
            node = {**node, "arguments": [{"name": "", "expression": entry}]}
        return _call("{}" if is_object else "to_jsonb", tree.renamed_function(node, "array_agg"))
    quantifier = tree.function_name(arguments[-1]) if "~~" in name and arguments else ""
    if quantifier in {"any", "all"}:
        operator = tree.constant("STRING", name)
        return _call(f"~~{quantifier}", operator, arguments[0], *tree.arguments(arguments[-1]))
    if name == "percentile_cont" and "order_bys" in node:
        orders = node["order_bys"]["orders"]
        orders = [{**one, "expression": _call("<continuous>", one["expression"])} for one in orders]
        return {**node, "order_bys": {**node["order_bys"], "orders": orders}}
    rule = re.sub(r"^json_|(?<=to_)json$", lambda found: found[0].replace("n", "nb"), name)
    node = {**node, RULE: rule} if rule in RULES and rule not in _NO_FUNCTIONS else node
    return tree.function("unnest", node) if _SETS.fullmatch(name) else node


def _table_function(table: tree.Node, call: tree.Node) -> tree.Node:
    name = _name(call)
    alias = table["alias"] or name
    if each := _JSON_EACH.fullmatch(name):
        lists = {"key": "jsonb_object_keys", "value": f"jsonb_object_values{each[1] or ''}"}
        items = [
            tree.named(tree.function("unnest", _call(rule, *tree.arguments(call))), column)
            for column, rule in lists.items()
        ]
        query = tree.subquery_table(tree.select(items, tree.empty_table()), alias)
        return {**query, "column_name_alias": table["column_name_alias"]}
    table = {**table, "alias": alias, "function": _expression(call)}
    return {**table, COLUMN: "value"} if "array_elements" in name else table


def _column_name(item: tree.Node) -> str:
    """The alias for an item of a select list; "" if the binder's own name is right."""
    is_column = item["type"] == "COLUMN_REF" and item["column_names"][-1] not in CLOCK_COLUMNS
    if item["alias"] or is_column or item["type"] == "STAR":
        return str(item["alias"])
    if name := _own_name(item):
        return name
    # The gateway writes the declared type of a parameter as a cast.
    if item["class"] == "CAST" and item["child"]["class"] != "PARAMETER":
        target = item["type_expr"]
        while target["type_name"] == "list" and target["children"]:
            target = target["children"][0]
        name = str(target["type_name"]).lower()
        return _TYPE_NAMES.get(name, name)
    if _INTERVAL_LITERAL.fullmatch(tree.function_name(item)):
        return "interval"
    return "case" if item["class"] == "CASE" else "?column?"


def _own_name(node: tree.Node) -> str:
    """The name of a column or function, which a cast or a CASE around it passes on."""
    match node["class"]:
        case "COLUMN_REF":
            return str(node["column_names"][-1])
        case "FUNCTION" | "WINDOW":
            name = _name(node)
            return "" if _NO_NAME.fullmatch(name) or _INTERVAL_LITERAL.fullmatch(name) else name
        case "CAST" | "COLLATE":
            return _own_name(node["child"])
        case "CASE":
            return _own_name(node["else_expr"])
        case "SUBQUERY" if node["subquery_type"] == "SCALAR":
            first = node["subquery"]["node"].get("select_list", [tree.star()])[0]
            is_array = first["class"] == "CASE" and tree.calls(first, {memberships.LIST})
            return "array" if is_array else _column_name(first) or _own_name(first)
        case "SUBQUERY" if node["subquery_type"] == "EXISTS":
            return "exists"
        case "OPERATOR" if node["type"] in {"ARRAY_EXTRACT", "ARRAY_SLICE"}:
            return _own_name(node["children"][0])
    return _KEYWORDS.get(node["type"], "")
