"""Arrays of one dimension, and series."""

from dataclasses import replace
from typing import Final

from aggregator.postgres import casts, printing
from aggregator.postgres.calls import Call, Rules, constant_of
from aggregator.values import coercions, nested, types
from aggregator.values.types import Kind
from aggregator.values.value import Elements, Value
from alder.common_errors import unsupported
from alder_common.syntax import tree

RULES: Final = Rules()
_LENGTH: Final = "CASE WHEN a1 = 1 THEN nullif(len(a0), 0) END"
_ARRAY_OR_JSONB = (
    r"CASE WHEN regexp_matches(a0, '^\[\s*[\[{]') THEN json_extract(a0, a1) "
    "WHEN a1 > 0 THEN json_extract(a0, a1 - 1) END"
)


def as_array(call: Call, value: Value, element: str = "") -> Value:
    """The value as a list. ``element`` is the SQL type for the elements of a literal."""
    elements = casts.elements_of(value)
    if value.kind not in {Kind.TEXT, Kind.NULL} and not elements:
        if value.type.element and value.type.element.kind is Kind.LIST:
            raise unsupported(f"{call.name} takes only arrays of one dimension")
        return coercions.as_list(call.context, value)
    if elements is not None:
        # Indexes serve only this form of a list.
        node = tree.function("list_value", *(one.node for one in elements))
        if value.kind is Kind.LIST and tree.literal(elements[0].node):
            return value if value.type.sql.endswith("INT[]") else Value(node, value.type)
        is_typed = any(one.literal is not None for one in elements)
        value = Value(node, types.list_of(types.TEXT if is_typed else types.NULL))
    return call.cast(value, f"{element or 'VARCHAR'}[]")


def alike(call: Call, *values: Value) -> list[Value]:
    """The values as lists. Literals get the type of the others."""
    known = next((call.sql_type(one) for one in values if one.kind is Kind.LIST), "")
    return [as_array(call, one, known.removesuffix("[]")) for one in values]


def any_true(call: Call, tests: Value) -> Value:
    """The OR of a list of booleans."""
    template = (
        "CASE WHEN list_contains(a0, true) THEN true WHEN list_count(a0) = len(a0) THEN false END"
    )
    return call.sql(template, tests)


@RULES.of("@> <@ &&(array|unknown, array|unknown)")
def contains(call: Call, *values: Value) -> Value:
    """The operators for containment and overlap."""
    whole, part = alike(call, *(values[::-1] if call.name == "<@" else values))
    if call.name == "&&":
        return call.sql("list_has_any(a0, a1)", whole, part)
    found = call.sql("list_has_all(a0, a1)", whole, part)
    if casts.elements_of(part) is not None:
        return found
    # DuckDB ignores NULL elements, whereas in PostgreSQL nothing contains them.
    return call.sql("a0::INTEGER * (list_count(a1) = len(a1))::INTEGER = 1", found, part)


@RULES.of("|| array_cat(array, any)", "|| array_cat(any, array)")
def _concatenated(call: Call, *values: Value) -> Value:
    are_lists = {"array", "unknown", "null"}
    lists = [one if call.type_of(one) in are_lists else call.sql("[a0]", one) for one in values]
    template = "CASE WHEN a0 IS NOT NULL OR a1 IS NOT NULL THEN list_concat(a0, a1) END"
    return call.sql(template, *alike(call, *lists))


@RULES.of("[](any, any)")
def _element(call: Call, value: Value, index: Value) -> Value:
    if call.type_of(value) == "jsonb" and index.kind is Kind.NUMBER:
        schema = value.type.schema

        def refuse_if_unknown(key: str) -> None:
            if refusal := schema and schema.elements().refusal(key):
                call.context.refuse(refusal)

        template = "json_extract(a0, a1)"
        if any(one.is_list for one in value.type.stored) and not value.type.column:
            # Lists of scalars are arrays, which count from 1, whatever other rows have.
            template = _ARRAY_OR_JSONB
        return replace(call.sql(template, value, index), member=refuse_if_unknown)
    if index.kind is Kind.NUMBER and not (constant_of(index) or "").isdecimal():
        index = call.sql("greatest(a0, 0)", index)  # DuckDB counts negative ones from the end.
    return nested.element(call.context, value, index)


@RULES.of("array_to_string(ARRAY, TEXT)", "array_to_string(ARRAY, TEXT, TEXT)")
def _joined(call: Call, array: Value, separator: Value, null: Value | None = None) -> Value:
    def printed(element: Value) -> Value:
        text = printing.output(call, element)
        return text if null is None else call.sql("coalesce(a0, a1)", text, null)

    return printing.joined(call, call.context.mapped(array, printed), separator)


@RULES.of("generate_series(DATETIME, DATETIME, INTERVAL)")
def _time_series(call: Call, first: Value, last: Value, step: Value) -> Value:
    given = {call.type_of(first), call.type_of(last)}
    is_local = "timestamp" in given and "timestamptz" not in given
    sql_type = "TIMESTAMP" if is_local else types.TIMESTAMPTZ.sql
    bounds = (call.cast(one, sql_type) for one in (first, last))
    return call.sql("generate_series(a0, a1, a2)", *bounds, step)


@RULES.of("generate_series(INT, INT)", "generate_series(INT, INT, INT)")
def _series(call: Call, *values: Value) -> Value:
    series = call.native(*values)
    sql_type = "BIGINT" if "int8" in map(call.type_of, values) else "INTEGER"
    return call.context.listed(
        Elements(series, lambda one: call.cast(Value(one, types.BIGINT), sql_type))
    )


RULES.add(
    {
        "cardinality(ARRAY)": "len(a0)::INTEGER",
        "array_length array_upper(ARRAY, INT)": f"({_LENGTH})::INTEGER",
        "array_lower(ARRAY, INT)": f"sign({_LENGTH})::INTEGER",
        "array_remove(ARRAY, any)": "list_filter(a0, lambda __lp: __lp IS DISTINCT FROM a1)",
        "string_to_array string_to_table(TEXT, TEXT)": (
            "CASE WHEN a0 = '' THEN [] WHEN a1 = '' AND a0 IS NOT NULL THEN [a0] "
            "ELSE string_split(a0, coalesce(a1, '')) END"
        ),
    }
)
