"""Finds JSON and VARIANT values that reach an operation whose result depends on their type.

It reads DuckDB's bound plan before optimisation, so it shares no code with Alder's typing.
"""

import json
import re

from aggregator.engine.engine import selected
from aggregator.engine.tables import with_tables
from alder.catalog.field_types import quote

_ORDERING = re.compile(r"COMPARE_(LESSTHAN|GREATERTHAN|(NOT_)?BETWEEN).*")
_DEPENDS_ON_VALUES = re.compile(
    r"[-+*/%^]|//|\*\*|add|subtract|multiply|divide|mod|greatest|least"
    r"|(list_|array_)?((reverse_)?sort|grade_up)"
)
_PASSES_ON_OR_GROUPS = re.compile(
    r"count|first|last|any_value|arbitrary|list|array_agg|lag|lead|(first|last|nth)_value"
    r"|approx_count_distinct|approx_top_k|mode|entropy|histogram|(json|variant)_.*"
)
_BY_ANOTHER = re.compile(r"arg_?(min|max).*|(min|max)_by")
_LIST_AGGREGATE = re.compile(r"(list_|array_)?aggr(egate)?")
_NUMBER = re.compile(r"U?(TINY|SMALL|BIG|HUGE)INT|U?INTEGER|FLOAT|DOUBLE|DECIMAL|BIGNUM")
_WRITTEN_CAST = re.compile(r"(?is)((try_)?cast\s*\(|.*::)(?!.*\b(json|variant)\W*$)")


class UnreadablePlanError(Exception):
    """DuckDB can't bind or serialize the statement."""


def whole_sql(plan):
    """A plan's final SQL with every fragment in place, over rows that have only their types."""
    tables = {}
    for read in plan.reads:
        columns = [f"NULL::{one.sql_type} AS {quote(one.name)}" for one in read.fragment.columns]
        fragment = with_tables(read.fragment.sql, {"rows": f"SELECT {', '.join(columns) or 1}"})
        if read.distinct_column:
            column = quote(read.distinct_column)
            fragment = f"SELECT count(DISTINCT {column}) AS {column} FROM ({fragment})"
        tables[read.table] = selected(read.columns, f"({fragment})")
    return with_tables(plan.sql, tables)


def uncoerced_uses(connection, sql):
    """Names the operations of a statement that get an uncoerced value."""
    [[text]] = connection.execute(
        "SELECT json_serialize_plan(?, optimize := false, skip_null := true, skip_empty := true)",
        [sql],
    ).fetchall()
    found = set()
    source = sql.encode()

    def visit(node):
        found.update(_uses(node, source))
        return node

    plan = json.loads(text, object_hook=visit)
    if plan["error"]:
        raise UnreadablePlanError(plan["error_message"])
    return sorted(found)


def _uses(node, source):
    if "null_order" in node and _is_uncoerced(node.get("expression")):
        yield "sort key"
    is_ordering_join = _ORDERING.fullmatch(str(node.get("comparison")))
    if is_ordering_join and any(_is_uncoerced(node.get(side)) for side in ("left", "right")):
        yield "join comparison"
    if "expression_class" not in node:
        return
    name, operands = _name(node), node.get("children", [])
    if node["expression_class"] in {"BOUND_AGGREGATE", "BOUND_WINDOW"}:
        operands = operands[1:] if _BY_ANOTHER.fullmatch(name) else operands
        use = not _PASSES_ON_OR_GROUPS.fullmatch(name) and f"aggregate {name}"
    elif _ORDERING.fullmatch(node["type"]):
        use = "comparison"
    elif node["type"] == "OPERATOR_CAST":
        is_to_number = _NUMBER.fullmatch(_element(node["return_type"])["id"])
        use = is_to_number and not _is_written(node, source) and "implicit cast"
    elif _LIST_AGGREGATE.fullmatch(name):
        inner = _list_aggregate(node)
        use = not _PASSES_ON_OR_GROUPS.fullmatch(inner) and f"list aggregate {inner}"
    elif name in {"+", "add"} and node["return_type"]["id"] == "LIST":
        use = False  # It concatenates.
    else:
        use = _DEPENDS_ON_VALUES.fullmatch(name) and f"function {name}"
    if use and any(map(_is_uncoerced, operands)):
        yield use


def _name(node):
    return node.get("qname", {}).get("path", [node["type"]])[-1].lower().removeprefix("window_")


def _list_aggregate(node):
    """The name of the aggregate that `list_aggregate` applies."""
    names = [one["value"].get("value") for one in node["children"][1:] if "value" in one]
    return str(names[0]).lower() if names else ""


def _is_written(cast, source):
    """An implicit cast has the location of its operand, or none."""
    begin, length = cast.get("query_location", len(source)), cast.get("query_location_length", 0)
    operand = cast["children"][0]
    if (begin, length) == (operand.get("query_location"), operand.get("query_location_length")):
        return False
    return _WRITTEN_CAST.match(source[begin : begin + length].decode(errors="replace")) is not None


def _is_uncoerced(expression):
    if expression is None:
        return False
    # DuckDB sorts and compares a VARIANT by a key that it derives.
    if _name(expression) in {"variant_comparator", "create_sort_key"}:
        return _is_uncoerced(expression["children"][0])
    if _name(expression) == "list_transform" and _is_uncoerced(_lambda_body(expression)):
        return True
    return _holds_json(expression.get("return_type", {}))


def _lambda_body(call):
    return call.get("function_data", {}).get("lambda_expr")


def _holds_json(bound_type):
    bound_type = _element(bound_type)
    details = bound_type.get("type_info", {})
    if details.get("alias") == "AGGREGATE_STATE":
        return False  # The aggregate that made the state is checked.
    if bound_type.get("id") == "VARIANT" or details.get("alias") == "JSON":
        return True
    return any(_holds_json(member["second"]) for member in details.get("child_types", ()))


def _element(bound_type):
    """The type of the elements of a list; any other type as it is."""
    details = bound_type.get("type_info", {})
    is_list = "child_type" in details and details.get("alias") != "AGGREGATE_STATE"
    return _element(details["child_type"]) if is_list else bound_type
