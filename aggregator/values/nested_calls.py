"""Rules for the functions that build, read and edit lists, structs and maps of any type."""

from collections.abc import Iterable
from dataclasses import replace
from functools import partial
from typing import Final

from aggregator.statement.templates import fill_template
from aggregator.values import (
    coercions,
    comparison_keys,
    comparisons,
    nested,
    ordering,
    types,
    wide_numbers,
)
from aggregator.values.calls import Call, Rules, by_signature, finish_call, refusal
from aggregator.values.context import Context, element_example, transformed
from aggregator.values.types import Kind, Type
from aggregator.values.value import Elements, Value
from alder.catalog import sql_types
from alder.catalog.paths import matching
from alder_common.catalog import members
from alder_common.syntax import tree

RULES: Final = Rules()


@RULES.register("list_value array_value")
def _makes_list(context: Context, call: Call) -> Value:
    nodes, common = nested.unify_values(context, call.arguments)
    if any(one.type.sql == sql_types.VARIANT for one in call.arguments):
        nodes = [tree.cast(one, "VARIANT") for one in nodes]
        common = replace(common, sql=sql_types.VARIANT) if common.schema else types.VARIANT
    listed = Type(Kind.LIST, element=common)
    return Value(call.build([Value(one, common) for one in nodes]), listed)


@RULES.register("row struct_pack")
def _makes_struct(context: Context, call: Call) -> Value:
    positions = types.tuple_of(one.type for one in call.arguments).fields()
    names = call.labels if call.name == "struct_pack" else positions
    struct = coercions.pack_struct(dict(zip(names, call.arguments, strict=True)))
    return replace(struct, node=call.build(call.arguments))


@RULES.register("struct_insert struct_update struct_concat struct_keys")
def _edits_struct(context: Context, call: Call) -> Value:
    count = len(call.arguments) if call.name == "struct_concat" else 1
    structs = [nested.as_struct(context, one) for one in call.arguments[:count]]
    if any(one.kind is Kind.MIXED for one in structs):
        raise refusal(call)
    call = call.having(*structs)
    if call.name == "struct_keys":
        return by_signature(context, call)
    fields = {name: one for struct in structs for name, one in struct.type.fields().items()}
    for name, value in list(zip(call.labels, call.arguments, strict=True))[count:]:
        fields[matching(name, fields) or name] = value.type
    return Value(call.build(call.arguments), types.struct_of(fields))


@RULES.register("struct_extract array_extract list_extract struct_extract_at", 2)
def _extracts(context: Context, call: Call) -> Value:
    value, key = call.arguments[:2]
    if key.literal is not None:
        return nested.member(context, value, key.literal)
    return nested.element(context, nested.as_struct(context, value), key)


@RULES.register("list_slice", 3)
def _slices(context: Context, call: Call) -> Value:
    return nested.slice_list(context, call.arguments[0], call.arguments[1:])


@RULES.register("unnest")
def _unnests(context: Context, call: Call) -> Value:
    listed = coercions.as_list(context, call.arguments[0])
    if len(call.arguments) > 1:
        node = call.build(call.having(listed).arguments)
        return Value(node, context.engine_type(node).made_from([listed.type]))
    elements = Elements.of(listed)
    return elements.read(call.build([elements.source]))


@RULES.register("flatten")
def _flattens(context: Context, call: Call) -> Value:
    outer = Elements.of(coercions.as_list(context, call.arguments[0]))
    with context.variables([element_example(outer.source)]) as (variable,):
        listed = coercions.as_list(context, outer.read(variable.node))
    if listed.kind is not Kind.LIST or not listed.type.has_dynamic or len(call.arguments) > 1:
        return by_signature(context, call)
    inner = Elements.of(listed)
    return context.listed(
        inner.over(call.build([transformed(outer.source, variable, inner.source)]))
    )


@RULES.register("list_select list_where", 2)
def _picks(context: Context, call: Call) -> Value:
    listed = coercions.as_list(context, call.arguments[0])
    return by_signature(
        context, call.having(listed), listed.type if listed.type.has_dynamic else None
    )


@RULES.register("repeat", 2)
def _repeats(context: Context, call: Call) -> Value:
    return (_picks if call.arguments[0].type.is_list else by_signature)(context, call)


@RULES.register("array_length")
def _counts_elements(context: Context, call: Call) -> Value:
    elements = Elements.of(coercions.as_list(context, call.arguments[0]))
    return by_signature(context, call.having(elements.source))


@RULES.register("length contains")
def _string_or_list(context: Context, call: Call) -> Value:
    """A mixed value is a list in the rows where it is one, and a string in the others."""
    value = call.arguments[0]
    if value.kind is Kind.LIST or value.type.tags == {members.LIST}:
        return (_searches if call.name == "contains" else _counts_elements)(context, call)
    if call.name == "contains" and nested.is_map_of_members(value):
        return _reads_map(context, call)
    if value.kind is not Kind.MIXED:
        return by_signature(context, call)
    as_text = by_signature(context, call.having(coercions.to(context, value, types.TEXT)))
    if value.type.made or value.type.scalar or (value.parts and sql_types.JSON not in value.parts):
        return as_text
    listed = _string_or_list(context, call.having(coercions.as_list(context, value)))
    either = "CASE json_type(a0) WHEN 'ARRAY' THEN a1 ELSE a2 END"
    if _may_be_list(value.type):
        # An object is neither a list nor a string. Beside lists, its JSON text would pass for one.
        either = "CASE json_type(a0) WHEN 'ARRAY' THEN a1 WHEN 'OBJECT' THEN NULL ELSE a2 END"
    node = fill_template(either, coercions.json(value), listed.node, as_text.node)
    return Value(node, as_text.type)


def _may_be_list(known: Type) -> bool:
    """True for a field with lists or empty objects, unlike ``_doc``, or a member with lists."""
    if known.schema and known.schema.is_member and known.tags:
        return members.LIST in known.tags
    return known.element is not None or known.schema is not None


@RULES.register("list_contains list_position list_has_any && list_has_all <@", 2)
def _searches(context: Context, call: Call) -> Value:
    if len(call.arguments) != 2:
        return by_signature(context, call)
    listed, other = coercions.as_list(context, call.arguments[0]), call.arguments[1]
    takes_list = call.name not in {"list_contains", "list_position", "contains"}
    result = types.NUMBER if call.name == "list_position" else types.BOOLEAN
    if listed.kind is Kind.LIST and not takes_list and coercions.can_repeat(other.node):
        element = Elements.of(listed).read(element_example(Elements.of(listed).source).node)
        if not comparisons.has_keys(context, "=", element, other):
            tests = context.mapped(
                listed,
                lambda one: Value(
                    comparisons.compare_checked(context, "=", one, other), types.BOOLEAN
                ),
            )
            wanted_test = tree.when(tree.operation("IS NOT NULL", other.node), tree.TRUE)
            return Value(call.build([tests, Value(wanted_test, types.BOOLEAN)]), result)
    listed, other = wide_numbers.operands(context, listed, other)
    wanted = other.type if takes_list else types.list_of(other.type)
    target = comparison_keys.comparison_type(context, listed.type, wanted, True)
    inner = target if takes_list else target.element or types.NULL
    keys = [comparison_keys.key(context, *one, True) for one in ((listed, target), (other, inner))]
    return Value(call.build(keys), result)


@RULES.register("list_distinct list_unique list_intersect")
def _deduplicates(context: Context, call: Call) -> Value:
    lists = [coercions.as_list(context, one) for one in call.arguments]
    nodes, common = (
        nested.unify_values(context, lists) if len(lists) > 1 else ([lists[0].node], lists[0].type)
    )
    keys = [ordering.group_key(context, Value(one, common)) for one in nodes]
    return Value(call.build(keys), types.NUMBER if call.name == "list_unique" else keys[0].type)


@RULES.register("list_sort list_reverse_sort list_grade_up")
def _sorts(context: Context, call: Call) -> Value:
    listed, *options = call.arguments
    listed = coercions.as_list(context, listed)
    descending = call.name == "list_reverse_sort" or any(
        str(one.literal).upper().startswith("DESC") for one in options
    )
    if call.name == "list_grade_up":
        keys = context.mapped(listed, lambda one: ordering.sort_key(context, one, descending))
        return finish_call(context, call.having(keys), None)
    keys = context.mapped(listed, lambda one: ordering.pack_sort_key(context, one, descending)[0])
    _, unpack = ordering.pack_sort_key(context, element_example(listed), descending)
    return context.mapped(finish_call(context, call.having(keys), keys.type), unpack)


@RULES.register("list_resize", 2)
def _resizes(context: Context, call: Call) -> Value:
    listed, size, *padding = call.arguments
    listed = coercions.as_list(context, listed)
    result = listed.type.made_from([listed.type]) if padding else listed.type
    if padding and (listed.type.has_dynamic or padding[0].type.has_dynamic):
        filler = nested.size_numbers(context, padding[0])
        result = types.list_of(types.common_json([listed.type.extracted, filler.type]))
        listed = context.mapped(listed, lambda one: Value(coercions.json(one), types.JSON))
        padding = [Value(coercions.json(one), types.JSON) for one in padding]
    size = coercions.to(context, size, types.BIGINT)
    return Value(call.build([listed, size, *padding]), result)


@RULES.register("list_zip")
def _zips(context: Context, call: Call) -> Value:
    lists = [coercions.as_list(context, one) for one in call.arguments]
    row = types.tuple_of(
        one.type.element or types.NULL for one in lists if one.kind is not Kind.BOOLEAN
    )
    return by_signature(
        context, call.having(*lists), types.list_of(row) if row.has_dynamic else None
    )


@RULES.register("map", 2)
def _makes_map(context: Context, call: Call) -> Value:
    lists = [coercions.as_list(context, one) for one in call.arguments]
    found = by_signature(context, call.having(*lists))
    return _with_entries(found, [one.type.extracted for one in lists])


@RULES.register("map_from_entries")
def _makes_map_of_entries(context: Context, call: Call) -> Value:
    listed = coercions.as_list(context, call.arguments[0])
    if listed.type.has_members:
        listed = context.mapped(listed, partial(nested.as_struct, context))
    found = by_signature(context, call.having(listed))
    return _with_entries(found, listed.type.extracted.fields().values())


def _with_entries(made: Value, entries: Iterable[Type]) -> Value:
    """The map with what is known about its keys and values, if they come from stored lists."""
    pairs = zip(made.type.fields().items(), entries, strict=False)
    fields = {**made.type.fields(), **{name: one for (name, _), one in pairs if one.has_members}}
    return Value(made.node, replace(made.type, fields=fields.copy))


@RULES.register("map_keys map_values map_entries map_extract map_extract_value map_contains")
def _reads_map(context: Context, call: Call) -> Value:
    value, *keys = call.arguments
    if not nested.is_map_of_members(value):
        known = (
            value.type.fields().get("key", types.NULL) if value.kind is Kind.OTHER else types.NULL
        )
        keys = (
            [nested.map_key(context, value, one) for one in keys]
            if known.kind is Kind.NUMBER
            else keys
        )
        return by_signature(context, call.having(value, *keys))
    entry = value.type.fields()
    results = {
        "map_keys": types.list_of(entry["key"]),
        "map_values": types.list_of(entry["value"]),
        "map_entries": types.list_of(types.struct_of(entry)),
        "map_extract": types.list_of(entry["value"]),
        "map_extract_value": entry["value"],
    }
    node = call.build([value, *(nested.map_key(context, value, one) for one in keys)])
    return Value(node, results.get(call.name, types.BOOLEAN))
