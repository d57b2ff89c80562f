"""Calls of functions whose overloads say what each argument must be.

A parameter that takes any type says nothing. For these, :mod:`aggregator.values.generic_calls` has
rules. A call that would pass a dynamic value to such a parameter without a rule is refused.
"""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final

from aggregator.statement import instants
from aggregator.statement.templates import fill_template
from aggregator.values import coercions, exact_numbers, nested, time_zones, types, wide_numbers
from aggregator.values.context import Context
from aggregator.values.signatures import Argument, Choice, choose, is_generic, overloads
from aggregator.values.types import Kind, Type
from aggregator.values.value import Value
from alder.catalog import sql_types
from alder.catalog.field_types import NULL_TYPE
from alder.errors import AlderError, Reason
from alder_common.sql import text_times
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression

_CARRIERS: Final = re.compile(
    r"(json_|variant_|struct_|map|union_|enum_).*|.*_to_json|to_json|from_json.*|alias|cardinality"
    r"|can_cast_implicitly|constant_or_null|count|get_type|is_histogram_other_bin|length|list_zip"
    r"|array_length|remap_struct|replace_type|typeof|flatten|repeat|list_select|list_where"
)
"""Functions that pass dynamic values on, or whose purpose is to look at their representation."""
_NEED_ALL_DIGITS: Final = frozenset(
    {"+", "-", "%", "//", "@", "abs", "round", "floor", "ceil", "trunc"}
)
_ROUNDING: Final = frozenset({"%", "ceil", "ceiling", "floor", "round", "sign", "trunc"})
_NANOSECONDS: Final = frozenset({"epoch_ns", "nanosecond"})
_ONE_IF_TIME: Final = """CASE WHEN ltrim(a0, '"') LIKE '____-__-__%' THEN 1 END"""


@dataclass(frozen=True, slots=True)
class Call:
    """A call whose arguments are bound, but not yet coerced.

    ``name``: the function's name, or the one that it is an alias of. ``build``: makes the call
    with other arguments. ``describe``: returns the call as the user wrote it, for errors.
    ``labels``: the names of the arguments, "" for those that have none.
    """

    name: str
    arguments: Sequence[Value]
    build: Callable[[Sequence[Value]], Expression]
    describe: Callable[[], str]
    labels: Sequence[str] = ()
    distinct: bool = False

    def having(self, *first: Value) -> Call:
        """The call in which the first arguments are replaced."""
        return replace(self, arguments=[*first, *self.arguments[len(first) :]])


Rule = Callable[[Context, Call], Value]


class Rules(dict[str, tuple[Rule, int]]):
    """Maps the name of a function to its rule, and to the fewest arguments that the rule needs."""

    def register(self, names: str, arguments_min: int = 1) -> Callable[[Rule], Rule]:
        """A decorator that adds a rule for the space-separated function names."""

        def add(rule: Rule) -> Rule:
            self.update(dict.fromkeys(names.split(), (rule, arguments_min)))
            return rule

        return add


def finish_call(context: Context, call: Call, result: Type | None) -> Value:
    """Coerces the arguments that are not generic. ``result`` is None if the catalog has it."""
    return by_signature(context, call, result, checked=True)


def refusal(call: Call) -> AlderError:
    """The error for a call that could give a wrong result over a dynamic value."""
    return AlderError(
        Reason.WRONG_TYPE,
        f"{call.describe()} has an argument that is JSON or has mixed types, and "
        f"{call.name.removeprefix('table ')} does not say which type it needs; cast the argument, "
        "as in TRY_CAST(value AS DOUBLE) or CAST(value AS VARCHAR)",
    )


def by_signature(
    context: Context, call: Call, result: Type | None = None, checked: bool = False
) -> Value:
    """The call in which each argument is coerced to its parameter. Raises AlderError(WRONG_TYPE).

    ``result``: the type of the result, if a rule knows it. ``checked``: a rule has prepared the
    arguments of generic parameters.
    """
    described = tuple(map(Argument.of, call.arguments))
    choice = choose(call.name, described)
    if choice is not None and (narrowed := _with_integer_members(call, choice)):
        return by_signature(context, narrowed, result, checked)
    if choice is not None and any(map(coercions.is_flexible, call.arguments)):
        as_times = choose(call.name, described, Kind.TIME)
        if as_times is not None and (unclear := _numbers_or_times(choice, as_times)):
            return _number_or_time(context, call, (choice, as_times), unclear)
    return _chosen(context, call, choice, result, checked)


def _with_integer_members(call: Call, choice: Choice) -> Call | None:
    """The call that computes with members of integers as integers; None if it has none."""
    arguments = [
        coercions.narrow_type(value)
        if value.type.scalar == sql_types.BIGINT and parameter and parameter.kind is Kind.NUMBER
        else value
        for value, parameter in zip(call.arguments, choice.parameters, strict=True)
    ]
    return None if arguments == list(call.arguments) else call.having(*arguments)


def _chosen(
    context: Context, call: Call, choice: Choice | None, result: Type | None, checked: bool
) -> Value:
    parameters = (None,) * len(call.arguments) if choice is None else choice.parameters
    is_coerced = any(map(coercions.is_flexible, call.arguments))
    call = call.having(
        *(
            coercions.without_objects(context, value)
            if parameter and parameter.kind in {Kind.NUMBER, Kind.TIME}
            else value
            for value, parameter in zip(call.arguments, parameters, strict=True)
        )
    )
    made = []
    for value, parameter in zip(call.arguments, parameters, strict=True):
        passed = value if parameter is None else _pass_argument(context, call, value, parameter)
        is_time = parameter is not None and parameter.kind is Kind.TIME
        if is_time and is_coerced and value.literal and (key := text_times.key_of(value.literal)):
            passed = _time_argument(context, value.literal, key)
        if is_time and time_zones.has_nanoseconds(context, passed) and not _takes_nanoseconds(call):
            passed = time_zones.as_timestamptz(passed)
        is_meant = parameter is not None and not is_generic(parameter) and parameter.has_dynamic
        if passed.type.has_dynamic and not (checked or is_meant or _CARRIERS.fullmatch(call.name)):
            raise refusal(call)
        made.append(
            exact_numbers.without_noise(context, passed) if call.name in _ROUNDING else passed
        )
    node = call.build(made)
    result = result or (choice.result if choice else None)
    if result is None:
        result = context.engine_type(node).made_from(one.type for one in made)
    if result.kind is Kind.TIME and call.name != "timezone":
        result = replace(result, is_instant=any(one.type.is_instant for one in made))
    return _keep_exact(context, call, made, Value(node, result))


def _keep_exact(context: Context, call: Call, made: Sequence[Value], result: Value) -> Value:
    """The result with its exact forms, given the coerced arguments. It fails rather than round."""
    pairs = zip(call.arguments, made, strict=True)
    numbers = [one for one, own in pairs if own.kind is Kind.NUMBER]
    is_arithmetic = call.name in exact_numbers.ARITHMETIC and result.kind is Kind.NUMBER
    if context.is_postgres and all(
        one.type.sql.is_exact and not (one.parts or one.exact) for one in made
    ):
        return result  # There, a decimal without a scale is no integer.
    is_division, exact = call.name == "//", None
    if is_arithmetic and coercions.can_repeat(result.node):
        exact = exact_numbers.of_arithmetic(context, call.name, made, call.build)
    elif is_arithmetic and any(map(exact_numbers.of_value, made)):
        result = exact_numbers.of_unrepeatable(context, result, made, is_division)
    bits = _bits(call.name, numbers)
    is_float = any(one.type.sql.is_float or one.type.has_integers for one in made)
    may_grow = (
        exact and is_float and call.name == "*" and bits and bits() > wide_numbers.DOUBLE_BITS
    )
    is_long = any(one.type.decimals for one in numbers)
    if exact and (
        may_grow or is_long or any(wide_numbers.has_wide_values(context, one) for one in numbers)
    ):
        exact = replace(exact, is_wide=True)
    if not (exact and exact.is_wide):
        if call.distinct and call.name in {"sum", "avg"}:
            wide_numbers.refuse_rounding(context, numbers)
        elif call.name in _NEED_ALL_DIGITS:
            result = wide_numbers.check_rounding(context, result, numbers)
    if exact and (is_division or is_float):
        result = exact_numbers.settled(context, result, exact, is_division)
    return replace(result, exact=result.exact or exact, bits=bits)


def _bits(name: str, numbers: Sequence[Value]) -> Callable[[], int] | None:
    """Returns the most bits that the integers among the results of arithmetic have, if known."""
    each = [one.bits or _bits_of_constant(one) for one in numbers]
    known = [one for one in each if one]
    if name not in {"+", "-", "*", "abs"} or len(known) < len(each) or not known:
        return None
    if name == "*":
        return lambda: sum(one() for one in known)
    return lambda: max(one() for one in known) + 1


def _bits_of_constant(value: Value) -> Callable[[], int] | None:
    number = wide_numbers.constant(value.node)
    return None if number is None or number != int(number) else int(number).bit_length


def _takes_nanoseconds(call: Call) -> bool:
    """True if a call works for TIMESTAMPTZ_NS, and gives a type that other functions accept."""
    times = [one for one in call.arguments if one.kind is Kind.TIME or coercions.is_flexible(one)]
    known = any("TIMESTAMPTZ_NS" in one.parameters for one in overloads()[call.name])
    return known and len(times) == 1 and call.name != "timezone"


def _time_argument(context: Context, text: str, moment: str) -> Value:
    if context.zone and text_times.has_offset(text):
        return time_zones.instant_literal(text, moment)
    return Value(tree.cast(instants.time_literal(text, moment), "TIMESTAMP"), types.TIMESTAMP)


def _pass_argument(context: Context, call: Call, value: Value, parameter: Type) -> Value:
    if value.kind is Kind.NULL:
        needs_type = value.type.sql == NULL_TYPE and parameter.kind is Kind.TIME
        return Value(tree.cast(value.node, "TIMESTAMP"), parameter) if needs_type else value
    if parameter.kind is Kind.STRUCT:
        return nested.as_struct(context, value)
    if is_generic(parameter):
        return coercions.as_list(context, value) if parameter.kind is Kind.LIST else value
    if parameter.kind is Kind.TIME:
        parameter = types.named_type("TIMESTAMP_NS" if call.name in _NANOSECONDS else "TIMESTAMP")
    coerced = coercions.to(context, value, parameter)
    if parameter.kind is Kind.NUMBER:
        return coercions.check_for_times(context, value, coerced)
    return coerced


def _numbers_or_times(choice: Choice, as_times: Choice) -> list[int]:
    """The positions of the arguments that the function takes as numbers or as times."""
    pairs = enumerate(zip(choice.parameters, as_times.parameters, strict=True))
    return [
        position
        for position, (one, other) in pairs
        if one and other and (one.kind, other.kind) == (Kind.NUMBER, Kind.TIME)
    ]


def _number_or_time(
    context: Context, call: Call, choices: tuple[Choice, Choice], positions: list[int]
) -> Value:
    """A call, such as ``a - b`` or ``avg(a)``, that has another result type for times.

    If the columns have both, the result is that of the numbers, or else that of the times. If
    nothing is known about them, the query fails where it finds only times.
    """
    unclear = [call.arguments[at] for at in positions if coercions.is_flexible(call.arguments[at])]
    contents = []
    for value in unclear:
        origins = value.type.origins or value.type.text_origins or types.UNKNOWN_ORIGIN
        has_strings = not value.parts or sql_types.VARCHAR in value.parts
        spellings = context.spellings(origins) if has_strings else frozenset()
        times = text_times.has_times(spellings) or coercions.parts_of(value, Kind.TIME)
        numbers = text_times.has_numbers(spellings) or bool(coercions.parts_of(value, Kind.NUMBER))
        numbers = numbers or (bool(value.type.stored) and value.type.may_hold(Kind.NUMBER))
        contents.append((bool(times), bool(numbers)))
    if not all(times for times, _ in contents):
        return _chosen(context, call, choices[0], None, False)
    if any(not numbers for _, numbers in contents):
        return _chosen(context, call, choices[1], None, False)
    as_number = _chosen(context, call, choices[0], None, False)
    with context.unchecked():
        as_time = _chosen(context, call, choices[1], None, False)
    if as_number.kind is as_time.kind:
        return Value(tree.first_of([as_number.node, as_time.node]), as_number.type)
    as_interval = as_time.node if call.name == "-" else None
    message = (
        f"{call.describe()} takes numbers or times, and its arguments could be either; cast them, "
        "as in TRY_CAST(value AS TIMESTAMP) or TRY_CAST(value AS DOUBLE)"
    )
    if all(context.stored_spellings(one) or one.type.stored for one in unclear):
        message = context.refusal_of_mixed(call.name, unclear, message)
        evidence = as_time.node
    else:
        evidence = call.build(
            [_mark_time(one) if one in unclear else one for one in call.arguments]
        )
    if not message:
        is_time = tree.operation("IS NULL", as_number.node)
        as_time = Value(tree.when(is_time, as_time.node), as_time.type)
        return replace(coercions.either(context, as_number, as_time), as_interval=as_interval)
    node = unless_null(as_number.node, evidence, message)
    return Value(node, as_number.type, as_interval=as_interval)


def _mark_time(value: Value) -> Value:
    return Value(fill_template(_ONE_IF_TIME, coercions.text(value)), types.NUMBER)


def unless_null(result: Expression, evidence: Expression, message: str) -> Expression:
    """The result. The query fails with ``message`` where it is NULL and ``evidence`` is not."""
    # A cast fails instead of error(), which is volatile and so not allowed in a window's keys.
    fails = "CAST(CASE WHEN a1 IS NOT NULL THEN a2 END AS BOOLEAN)"
    # DuckDB would drop a CASE whose branches are all the literal NULL, and the cast with it.
    template = f"coalesce(a0, CASE WHEN {fails} THEN a0 END)"
    return fill_template(template, result, evidence, tree.string(f"Alder: {message}"))
