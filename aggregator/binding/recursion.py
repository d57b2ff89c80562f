"""Finds the types of values that a step passes to its next run: in a recursive CTE or a reduction.

The types of members describe the values that are stored. A step can produce other values, such as
the replies to a reply, so it is bound again with wider types until it adds nothing new.
"""

from collections.abc import Callable, Hashable, Sequence
from typing import Final

from aggregator.binding.query import Outputs
from aggregator.values import coercions, nested, types
from aggregator.values.context import Context, element_example
from aggregator.values.types import Kind, Type
from aggregator.values.value import Value
from alder.errors import AlderError, Reason
from alder_common.syntax import budget
from alder_common.syntax.nodes import Expression, Node

ROUNDS_MAX: Final = 10
"""After this many rounds the values count as JSON whose types are not known."""
_OUTLINE_STEPS: Final = 1000
"""Types share their parts, so a short statement can have a type with a huge outline."""
Applied = Callable[[list[Value]], tuple[Value, Expression]]


def settle_types[N: Node](
    outputs: Outputs,
    known: Sequence[Type],
    step: Callable[[Sequence[Type]], tuple[N, list[Value]]],
) -> tuple[Sequence[Type], N, list[Value]]:
    """Returns types that cover ``known`` and all later values, and the step bound with these types.

    ``step`` takes the types of its inputs, and returns a syntax tree and its outputs.
    """
    for _ in range(ROUNDS_MAX):
        discard_refusals = outputs.bindings.save_refusals()
        node, added = step(known)
        wider = [
            _widen_type(one, nested.size_numbers(outputs.context, value).type)
            if one.has_schema
            else one
            for one, value in zip(known, added, strict=True)
        ]
        if all(a is b or _outline(a) == _outline(b) for a, b in zip(known, wider, strict=True)):
            return known, node, added
        discard_refusals()
        known = wider
    known = [one.made_from([one]) if one.has_schema else one for one in known]
    return known, *step(known)


def reduction(
    outputs: Outputs,
    listed: Value,
    initial: list[Value],
    applied: Applied,
) -> tuple[list[Value], Expression, Value]:
    """Binds ``list_reduce``. Returns its other arguments, and its lambda's parameters and body.

    ``applied`` binds the lambda for examples of its parameters. The body gets the result's type.
    """
    context, own = outputs.context, element_example(listed)
    body, parameters, result = _bind_step(listed, initial, applied)
    if not result.has_dynamic:
        return [listed, *initial], parameters, Value(body.node, result)

    # As JSON, a row would be a list, in which the next step finds no member by its name.
    first = [*initial, own][0]
    names = [name for name in first.type.fields() if not types.position_of(name)]
    loses_names = bool(names) and any(map(_is_row, body.type.alternatives or [body.type]))
    is_struct = loses_names or first.kind is Kind.STRUCT
    if is_struct and (reduced := _reduce_structs(context, listed, initial, applied)):
        return reduced
    if loses_names:
        members = ", ".join(f"'{name}': ..." for name in names)
        raise AlderError(
            Reason.WRONG_TYPE,
            "the lambda of list_reduce returns row(...) for an object with members that are "
            f"mixed, nested or numbers in strings; name the members, as in {{{members}}}",
        )

    # DuckDB gives the start, the elements and the result of each step one type.
    def as_json(one: Value, known: Type = types.JSON) -> Value:
        return Value(coercions.json(one), known)

    start = types.common_json(nested.size_numbers(context, one).type for one in (own, *initial))
    each = as_json(own, types.common_json([own.type]) if own.type.has_schema else start)

    def step(known: Sequence[Type]) -> tuple[Expression, list[Value]]:
        body, parameters = applied([as_json(own, known[0]), each])
        return parameters, [body]

    [result], parameters, [body] = settle_types(outputs, [start], step)
    arguments = [context.mapped(listed, as_json), *map(as_json, initial)]
    return arguments, parameters, as_json(body, result)


def _bind_step(
    listed: Value, initial: list[Value], applied: Applied
) -> tuple[Value, Expression, Type]:
    """The body and the parameters of a reduction's lambda, and the type of the reduction."""
    own = element_example(listed)
    # Each step can give the next one strings that the list does not have.
    later = element_example(Value(listed.node, listed.type.made_from([listed.type])))
    body, parameters = applied([[*initial, later][0], own if own.type.has_schema else later])
    start = [*initial, later][0].type
    return body, parameters, types.common_type([body.type, start])


def _reduce_structs(
    context: Context, listed: Value, initial: list[Value], applied: Applied
) -> tuple[list[Value], Expression, Value] | None:
    """Like :func:`reduction`, over structs of typed members; None if a member has no one type."""

    def convert(value: Value) -> Value:
        return nested.with_own_types(context, nested.as_struct(context, value))

    def apply_typed(examples: list[Value]) -> tuple[Value, Expression]:
        body, parameters = applied(examples)
        return nested.with_own_types(context, body), parameters

    if _has_numerals([*initial, element_example(listed)][0].type):
        return None
    if not initial:
        listed = context.mapped(Value(listed.node, listed.type), convert)
    initial = list(map(convert, initial))
    body, parameters, result = _bind_step(listed, initial, apply_typed)
    start = [*initial, element_example(listed)][0].type
    # JSON lets a step return other members than it got, which a struct does not.
    if result.has_dynamic or not (_is_row(body.type) or _kinds(body.type) == _kinds(start)):
        return None
    return [listed, *initial], parameters, Value(body.node, result)


def _kinds(struct: Type) -> dict[str, Kind]:
    return {name: member.kind for name, member in struct.fields().items()}


def _is_row(known: Type) -> bool:
    return any(map(types.position_of, known.fields()))


def _has_numerals(known: Type) -> bool:
    """True if some strings are ordered as numbers, which they would not be as VARCHAR."""
    inner = known.innermost
    is_numeral = bool(inner.scalar) and inner.ordered.is_dynamic
    return is_numeral or any(map(_has_numerals, inner.fields().values()))


def _widen_type(known: Type, added: Type) -> Type:
    """A type with the SQL type of ``known``, to which DuckDB casts the added values."""
    if known.kind is not Kind.LIST:
        return types.common_json([known, added])
    # DuckDB would parse a string as a list.
    inner = types.JSON if added.kind is Kind.TEXT else added.extracted
    return types.list_of(_widen_type(known.extracted, inner))


def _outline(known: Type) -> Hashable:
    """Equal for types that describe the same values.

    Paths without values are left out, because there is always a deeper one. Leaves check that they
    stay empty.
    """
    budget.spend(_OUTLINE_STEPS)
    schema = known.schema
    if schema is None:
        inner = {"": known.extracted} if known.kind is Kind.LIST else known.fields()
        parts = tuple((name, _outline(one)) for name, one in inner.items())
        return known.kind, known.sql, known.origins, known.element is None, parts
    return (
        schema.used_sources(),
        schema.tags(),
        known.scalar,
        known.origins - schema.sources,
        known.element is None,
        frozenset(map(_outline, known.alternatives)),
    )
