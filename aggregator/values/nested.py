"""Members of objects and structs, elements of lists, and values that share one type.

Stored objects and lists give their members from their own columns. Any other object is JSON text,
from which a member is extracted. Indexes count from 1, as in a list of structs.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial, reduce
from typing import Final

from aggregator.statement import templates
from aggregator.statement.templates import fill_template
from aggregator.values import (
    coercions,
    exact_numbers,
    followed_arrays,
    followed_limits,
    number_columns,
    time_zones,
    types,
    wide_numbers,
)
from aggregator.values.context import Context
from aggregator.values.types import Kind, Type, position_of
from aggregator.values.value import Elements, Value
from alder.catalog import paths, sql_types
from alder.catalog.field_types import NULL_TYPE
from alder.catalog.paths import matching
from alder.common_errors import invalid
from alder.errors import Reason
from alder_common.catalog.members import OTHER
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression, OperatorKind

_MEMBER: Final = "nullif(json_extract(a0, a1), 'null'::JSON)"
_ELEMENT: Final = (
    "CASE json_type(a0) WHEN 'VARCHAR' THEN to_json((a0 ->> '$')[a1]) "
    "ELSE try_cast(a0 AS JSON[])[a1] END"
)
_NO_STRING: Final = (
    "CASE json_type(a0) WHEN 'VARCHAR' THEN error('a slice of a JSON value must be a list; "
    "to slice a string, write CAST(value AS VARCHAR)[1:2]') ELSE a0 END"
)
_STRING_KEY: Final = (
    "CASE WHEN json_valid(a0) AND NOT map_contains(a1, to_json(a0)) THEN try_cast(a0 AS JSON) "
    "ELSE to_json(a0) END"
)
"""A string that is no key itself may be a key's JSON text, which released programs pass."""
_PATH_STEPS_MAX: Final = 64
_NULL: Final = Value(tree.NULL, types.NULL)


def member(context: Context, value: Value, key: str) -> Value:
    """``value.key``."""
    found = value.member and value.member(key)
    if found is not None:
        return found
    if (schema := value.type.schema) and (schema.is_member or not value.type.fields()):
        if refusal := schema.refusal(key):
            context.refuse(refusal, Reason.UNKNOWN_COLUMN)
        key, _ = schema.member(key)
        return replace(_extract_member(value, key, None), type=value.type.member(key))
    if is_map_of_members(value):
        return element(context, value, Value(tree.string(key), types.TEXT, literal=key))
    fields = value.type.fields()
    name = matching(key, fields)
    if value.type.made:
        node = tree.operation("MEMBER", value.node, tree.string(key))
        return Value(node, types.EXPLICIT_JSON)
    if value.type.is_dynamic:
        return _extract_member(value, name or key, fields.get(name or key))
    if value.kind is Kind.NULL:
        return value
    if position := position_of(key):
        node = tree.operation("INDEX", value.node, tree.integer(position))
    else:
        step: OperatorKind = "MEMBER" if value.type.sql.base == "UNION" else "INDEX"
        node = tree.operation(step, value.node, tree.string(key))
    if value.kind is Kind.STRUCT and name is not None:
        return Value(node, fields[name])
    return Value(node, context.engine_type(node).made_from([value.type]))


def _extract_member(value: Value, key: str, known: Type | None) -> Value:
    pointer = tree.string(paths.json_pointer([key]))
    document = coercions.json(value)
    if known is None or known.kind is Kind.OBJECT:
        return Value(fill_template(_MEMBER, document, pointer), known or types.JSON)
    if known.has_dynamic or known.sql.innermost == sql_types.BLOB or known.kind is Kind.NULL:
        extracted = replace(types.JSON, element=known.element and types.JSON, schema=known.schema)
        return Value(fill_template(_MEMBER, document, pointer), extracted)
    # Leaves check the spellings of a path only if they read its column.
    known = known.with_origins(types.UNKNOWN_ORIGIN)
    if known.kind is Kind.LIST:
        node = tree.function("json_extract", document, pointer)
    else:
        node = tree.function("json_extract_string", document, pointer)
    if known.kind is Kind.TEXT:
        return Value(node, known)
    stored = time_zones.stored_type(known)
    found = Value(templates.cast(node, stored.sql, attempt=True), stored)
    return found if stored is known else time_zones.from_utc(found)


def element(context: Context, value: Value, index: Value) -> Value:
    """``value[index]``: an element of a list, a character, or the value for a map's key."""
    followed_arrays.check_bounds(context, "an array index", value.type)
    if value.kind is Kind.NULL:
        return value
    if value.type.made:
        node = tree.operation(
            "INDEX",
            value.node,
            coercions.integer(index) if index.type.is_dynamic else index.node,
        )
        return Value(node, types.EXPLICIT_JSON)
    if value.kind is Kind.STRUCT and (found := tree.literal(index.node)) and found[0] == "INTEGER":
        names = dict(enumerate(value.type.fields(), 1))
        if int(found[1]) in names:
            return member(context, value, names[int(found[1])])
    if value.type.is_dynamic and index.kind is Kind.TEXT:
        pointer = fill_template("'/' || replace(replace(a0, '~', '~0'), '/', '~1')", index.node)
        return Value(fill_template(_MEMBER, coercions.json(value), pointer), types.JSON)
    if value.kind is Kind.OBJECT:
        return Value(coercions.null("JSON"), types.named_type(NULL_TYPE))
    if value.kind is Kind.OTHER and "key" in value.type.fields():
        index = map_key(context, value, index)
    else:
        index = coercions.to(context, index, types.BIGINT)
    # A guard takes the value for a list, so that an UPDATE keeps any other value.
    if _may_be_string(value) and context.guarded_coercions is None:
        document = coercions.json(value)
        context.measure(document)
        return Value(
            fill_template(_ELEMENT, document, index.node),
            value.type.extracted.made_from([value.type]),
        )
    listed = coercions.as_list(context, value)
    elements = Elements.of(listed, coercions.can_repeat(index.node))
    node = tree.operation("INDEX", elements.source.node, index.node)
    if value.kind is Kind.TEXT:
        return Value(node, types.TEXT)
    if is_map_of_members(value):
        return Value(node, value.type.fields()["value"])
    if listed.type.element is None:
        return Value(node, context.engine_type(node).made_from([value.type]))
    stored = elements.read(node)
    if stored.parts or not value.type.is_dynamic:
        return stored
    # A leaf would extract the JSON of all elements, although only one is needed.
    return replace(stored, node=tree.operation("INDEX", listed.node, index.node))


def with_own_types(context: Context, value: Value) -> Value:
    """A value as a result has it: members that have one type are in that type, and not JSON.

    That also holds inside the lists, structs and maps that a statement has made of such members.
    """
    known = value.type
    if not has_typed_members(known):
        return value
    if known.scalar:
        return coercions.narrow_type(value)
    # After GROUP BY, only the whole list or struct can be read, and not its member columns.
    whole = Value(value.node, known)
    if known.kind is Kind.LIST:
        return context.mapped(whole, partial(with_own_types, context))
    if not coercions.can_repeat(whole.node):
        listed = Value(tree.function("list_value", whole.node), types.list_of(known))
        converted = with_own_types(context, listed)
        return Value(fill_template("a0[1]", converted.node), converted.type.extracted)
    context.measure(whole.node)
    if is_map_of_members(whole):
        keys, values = (
            Value(tree.function(f"map_{name}s", whole.node), types.list_of(known.fields()[name]))
            for name in ("key", "value")
        )
        lists = with_own_types(context, keys).node, with_own_types(context, values).node
        return Value(tree.function("map", *lists), types.OTHER)
    return with_members(context, whole, known.fields(), lambda one, _: with_own_types(context, one))


def has_typed_members(known: Type) -> bool:
    """True if :func:`with_own_types` changes values of this type."""
    if known.kind is Kind.STRUCT or known.sql.base == "MAP":
        return any(map(has_typed_members, known.fields().values()))
    if known.kind is Kind.LIST:
        return known.element is not None and has_typed_members(known.element)
    return bool(known.scalar)


def is_map_of_members(value: Value) -> bool:
    """True for a map whose keys or values come from stored lists."""
    return value.kind is Kind.OTHER and value.type.sql.base == "MAP" and value.type.has_members


def map_key(context: Context, value: Value, key: Value) -> Value:
    """``key`` in the type of the keys of the map ``value``."""
    known = value.type.fields()["key"]
    if known.sql == sql_types.JSON and known.schema and key.kind is Kind.TEXT:
        context.measure(value.node)
        return Value(fill_template(_STRING_KEY, key.node, value.node), known)
    is_numeric = known.kind is Kind.NUMBER and key.literal is None
    exact = (
        is_numeric
        and not wide_numbers.is_small(key.node)
        and wide_numbers.convert_exactly(context, key, known)
    )
    return exact or coercions.to(context, key, known)


def _may_be_string(value: Value) -> bool:
    if value.kind is not Kind.MIXED or value.type.element is not None:
        return False
    return not value.type.tags or not value.type.tags.isdisjoint({"string", OTHER})


def slice_list(context: Context, value: Value, bounds: Sequence[Value]) -> Value:
    """``value[begin:end:step]``."""
    # The parser writes an omitted bound as an empty list. Any slice begins at index 1.
    if any(one.node != tree.function("list_value") for one in bounds):
        followed_arrays.check_bounds(context, "an array index", value.type)
    value = followed_arrays.without_bounds(value)
    nodes = [coercions.integer(one) for one in bounds]
    if value.type.typed.kind is Kind.TEXT and not value.type.is_absent:
        return Value(tree.operation("SLICE", coercions.text(value), *nodes), types.TEXT)
    if _may_be_string(value):
        value = Value(
            fill_template(_NO_STRING, coercions.json(value)),
            replace(value.type, sql=sql_types.JSON),
        )
    elements = Elements.of(coercions.as_list(context, value), coercions.can_repeat(*nodes))
    return context.listed(elements.over(tree.operation("SLICE", elements.source.node, *nodes)))


def listed_members(context: Context, value: Value, path: str) -> Value:
    """The list that a name such as ``"items[].sku"`` stands for. ``path`` follows the ``[]``."""
    own, step, inside = path.partition("[]")
    try:
        first, *keys = paths.split(own)
    except ValueError as error:
        raise invalid(str(error)) from error
    if first or path.count("[]") + len(keys) > _PATH_STEPS_MAX:
        raise invalid(f"[]{path} is not a path inside a list; write it as in items[].sku")
    elements = Elements.of(coercions.as_list(context, value))

    def read(node: Expression) -> Value:
        found = reduce(partial(member, context), keys, elements.read(node))
        return listed_members(context, found, inside) if step else found

    return context.listed(Elements(elements.source, read))


def members(context: Context, value: Value) -> dict[str, Value]:
    """All members of a struct or object, by name."""
    return {name: member(context, value, name) for name in value.type.fields()}


def as_struct(context: Context, value: Value) -> Value:
    """An object as a struct of its members. Any other value is returned as it is."""
    is_object = value.type.is_dynamic and value.type.fields() and value.type.element is None
    return coercions.pack_struct(members(context, value), value) if is_object else value


def with_members(
    context: Context,
    value: Value,
    fields: Mapping[str, Type],
    change: Callable[[Value, Type], Value],
) -> Value:
    """A struct that has these fields, each made by ``change`` from the value's member."""
    own = list(value.type.fields())

    by_position = any(map(position_of, [*own, *fields]))

    def paired(name: str) -> Value:
        if by_position:
            position = list(fields).index(name) + 1
            return member(context, value, own[position - 1]) if position <= len(own) else _NULL
        exists = value.kind is Kind.MIXED or matching(name, own) is not None
        return member(context, value, name) if exists else _NULL

    return coercions.pack_struct(
        {name: change(paired(name), one) for name, one in fields.items()}, value
    )


def unify_values(context: Context, values: Sequence[Value]) -> tuple[list[Expression], Type]:
    """Converts values of which any may be the result, such as the branches of a CASE, to one type.

    Beside a dynamic value all are JSON, because DuckDB would parse a string as JSON text.
    """
    values = followed_limits.with_stored_infinities(context, values)
    values = number_columns.unrounded(context, time_zones.in_one_column(context, values))
    if context.is_postgres and len({one.type.sql for one in values if one.kind is Kind.NUMBER}) > 1:
        values = [_widening(one) for one in values]
    if any(one.type.has_schema for one in values):
        values = [size_numbers(context, one) for one in values]
    common = types.common_type(one.type for one in values)
    if any(one.type.has_infinity for one in values):
        common = replace(common, has_infinity=True)
    if common.kind is Kind.TIME:
        return [coercions.time(context, one).node for one in values], common
    filled_types = {
        one.type.sql for one in values if (one.type.element or one.type).kind is not Kind.NULL
    }
    if not common.has_dynamic or (
        common.kind is Kind.LIST and filled_types == {common.sql or "VARIANT[]"}
    ):
        return [one.node for one in values], common
    common = _as_json(common)
    nodes = [_convert_value(context, one, common).node for one in values]
    for node in nodes:
        context.measure(node)
    return nodes, common


def _widening(value: Value) -> Value:
    """A number in a type that DuckDB combines with others as PostgreSQL does.

    DuckDB would narrow a literal to SMALLINT, and round other decimals to fit a very wide one.
    """
    sql = ""
    if value.type.sql.whole_digits > 20:
        sql = sql_types.decimal(20 + value.type.sql.scale, value.type.sql.scale)
    elif value.type.sql == sql_types.SMALLINT:
        sql = "INTEGER"
    return Value(templates.cast(value.node, sql), types.named_type(sql)) if sql else value


def one_of(
    context: Context, values: Sequence[Value], build: Callable[[list[Expression]], Expression]
) -> Value:
    """The result of CASE or COALESCE, which ``build`` makes from values of one type."""
    nodes, common = unify_values(context, values)
    node = build(nodes)
    exact = None
    if common.kind in {Kind.NUMBER, Kind.MIXED}:
        exact = exact_numbers.of_choice(context, values, lambda own: build([o.node for o in own]))
    if not (common.scalar or exact) or not coercions.can_repeat(node):
        return Value(node, common)
    if exact and any(wide_numbers.has_wide_forms(context, one) for one in values):
        exact = replace(exact, is_wide=True)
    if not common.scalar:
        return Value(node, common, exact=exact)
    typed = build([tree.cast(coercions.narrow_type(one).node, common.scalar) for one in values])
    context.measure(typed)
    return Value(node, common, typed=typed, exact=exact)


def size_numbers(context: Context, value: Value) -> Value:
    """A number, or a list of numbers, with the type that it would have in a stored list."""
    if value.type.innermost.kind is not Kind.NUMBER:
        return value
    sql = context.sql_type(value)
    if sql.innermost == sql_types.INTEGER:
        sql = sql.with_innermost(sql_types.BIGINT)
    elif tree.literal(value.node) and sql.is_decimal:
        sql = sql_types.DOUBLE
    return replace(value, type=types.named_type(sql)) if sql else value


def _as_json(known: Type) -> Type:
    """The type with JSON in place of VARIANT."""
    if known.is_dynamic:
        return replace(known, sql=sql_types.JSON)
    if known.element is not None:
        return types.list_of(_as_json(known.element))
    if known.kind is Kind.STRUCT:
        return types.struct_of({name: _as_json(one) for name, one in known.fields().items()})
    return known


def _convert_value(context: Context, value: Value, target: Type) -> Value:
    if value.kind is Kind.NULL or not target.has_dynamic:
        return value
    if target.is_dynamic:
        if target.explicit and value.literal is not None:
            return value
        return Value(coercions.json(value), target)
    if value.kind is Kind.LIST and (inner := target.element) is not None:
        return context.mapped(value, lambda one: _convert_value(context, one, inner))
    if value.kind is Kind.STRUCT:
        return with_members(
            context, value, target.fields(), lambda one, to: _convert_value(context, one, to)
        )
    return value
