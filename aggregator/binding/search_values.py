"""What one term of a `search` means for values of each type.

A term matches an object or a list if it matches any value inside; keys are not searched. A value of
an unsuitable type does not match, and causes no error.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from datetime import date, timedelta
from typing import Final

from aggregator.binding import (
    search_addresses,
    search_decimals,
    search_patterns,
    search_times,
    search_typos,
    text_functions,
)
from aggregator.binding.search_pools import COLUMNS_MAX, Pool, pooled
from aggregator.functions import date_math
from aggregator.functions.search_query import Bounds, Pattern, Regex, Substring, Term, Text
from aggregator.functions.text_query import Words
from aggregator.statement.templates import fill_template
from aggregator.statement.words import Alternatives
from aggregator.values import (
    coercions,
    comparison_keys,
    comparisons,
    nested,
    ordering,
    types,
)
from aggregator.values.context import Context, element_example
from aggregator.values.types import Kind, Type
from aggregator.values.value import Elements, Value
from alder.catalog import paths, sql_types
from alder_common.catalog import members
from alder_common.sql import text_search, text_times
from alder_common.syntax import tree
from alder_common.syntax.nodes import And, Comparison, Constant, Expression

Target = tuple[Value, Sequence[str]]
"""A value, and the keys that lead from it to the values that are searched."""
FALSE: Final = Constant("BOOLEAN", "false")
"""The condition of a term that no value of a type can match. It is recognized by identity."""
_JSON_VALUES: Final = (
    r"""CAST(list_filter(regexp_extract_all(a0::VARCHAR, '"(?:[^"\\]|\\.)*"\s*:?|[-+.\w]+'), """
    "lambda __lk: NOT ends_with(__lk, ':')) AS JSON[])"
)
"""All scalars in JSON. The path ``$..*`` would also copy every object and list around them."""
_JSON_START: Final = "[{'value': a0, 'pointer': '/'}]"
_JSON_STEP: Final = (
    "flatten(list_transform(a0, lambda __ls: flatten(list_transform("
    "CASE json_type(__ls['value']) WHEN 'ARRAY' THEN json_extract(__ls['value'], '$[*]') "
    "WHEN 'OBJECT' THEN [__ls['value']] END, lambda __lj: "
    "[{'value': json_extract(__lj, __ls['pointer'] || a1), 'pointer': '/'}, "
    "{'value': __lj, 'pointer': __ls['pointer'] || a1 || '.'}]))))"
)
"""Follows one part of a dotted name: both as the end of a key, and as the start of a longer one."""
_JSON_END: Final = (
    "to_json(list_transform(a0, lambda __ls: CASE __ls['pointer'] WHEN '/' THEN __ls['value'] END))"
)
_JSON_BOOLEAN: Final = "CASE WHEN json_type(a0) = 'BOOLEAN' THEN CAST(a0 AS BOOLEAN) END"
_JSON_INTEGER: Final = "CASE WHEN json_type(a0) LIKE '%BIGINT' THEN CAST(a0 AS HUGEINT) END"
_JSON_FLOAT: Final = "CASE WHEN json_type(a0) = 'DOUBLE' THEN try_cast(a0 AS DOUBLE) END"
_NUMBERS: Final = ("HUGEINT", _JSON_INTEGER), ("DOUBLE", _JSON_FLOAT)
_LONG_NUMBERS: Final = (
    ("BIGNUM", r"try_cast(regexp_extract(a0::VARCHAR, '^-?\d+$') AS BIGNUM)"),
    ("DOUBLE", f"CASE WHEN {ordering.IS_JSON_FLOAT} THEN CAST(a0 AS DOUBLE) END"),
)
"""Slower, but also exact for integers beyond 64 bits."""
_JSON_TYPE: Final = re.compile(r'(JSON|VARIANT|VARCHAR|BIGINT|DOUBLE|BOOLEAN|"NULL")(\[\])?')


def splits(keys: Sequence[str]) -> list[tuple[str, Sequence[str]]]:
    """Each possible first key of a dotted name, with the rest. Keys may contain dots themselves."""
    return [(".".join(keys[:end]), keys[end:]) for end in range(1, len(keys) + 1)]


def either(conditions: Iterable[Expression]) -> Expression:
    """The OR of conditions."""
    found = [one for one in conditions if one is not FALSE] or [FALSE]
    return Alternatives(tuple(found)) if len(found) > 1 else found[0]


def inside(context: Context, targets: Sequence[Target]) -> Iterator[Target | Pool]:
    """Replaces objects by their members, and mixed values by a value of each type.

    What is left are scalars, lists, JSON of unknown structure, and pools of many fields.
    """
    for target in pooled(targets, lambda one: None if one[1] else one[0].subtree):
        if isinstance(target, Pool):
            yield target
            continue
        context.spend(4)
        value, keys = target
        known = value.type
        if known.sql.base in {"MAP", "UNION"} or (not keys and _is_wide_json(known)):
            yield Value(coercions.json(value), types.JSON), keys
        elif (found := _members(value, keys)) is not None:
            yield from inside(context, [(nested.member(context, value, k), r) for k, r in found])
        elif known.scalar:
            yield from inside(context, [(coercions.narrow_type(value), keys)])
        elif value.parts and known.is_dynamic and not (keys and known.tags == {members.LIST}):
            for sql, node in value.parts.items():
                own = types.named_type(sql).with_origins(known.origins)
                yield from inside(context, [(Value(node, own), keys)])
        elif not keys or known.is_dynamic or known.kind in {Kind.LIST, Kind.NULL}:
            yield value, keys


def _is_wide_json(known: Type) -> bool:
    """True for an object with many members, all of which have types that JSON can tell apart."""
    found = [known] if known.sql == sql_types.JSON else []
    for one in found:
        found += one.fields().values()
    return len(found) > COLUMNS_MAX and all(_JSON_TYPE.fullmatch(one.sql) for one in found)


def _members(value: Value, keys: Sequence[str]) -> list[tuple[str, Sequence[str]]] | None:
    """The members that have all the wanted values; None if there may be other values too."""
    known = value.type
    if not (fields := known.fields()):
        return None
    found = [(name, rest) for key, rest in splits(keys) if (name := paths.matching(key, fields))]
    if known.kind is not Kind.MIXED or known.tags == {members.OBJECT}:
        return found if keys else [(name, ()) for name in fields]
    may_be_list = known.schema and (not known.tags or members.LIST in known.tags)
    return found if found and not may_be_list else None


def condition(
    context: Context, term: Term, targets: Iterable[Target | Pool], with_words: bool = True
) -> Expression:
    """True if the term matches any of the targets, which come from :func:`inside`.

    Without ``with_words``, the caller tests the strings for the words of the term.
    """
    words = _phrase(term)
    found, texts = [], []
    for target in targets:
        if isinstance(target, Pool):
            found += _of_pool(context, term, target)
            continue
        value, keys = target
        if value.kind is Kind.LIST or (keys and value.type.tags == {members.LIST}):
            if words and not keys and value.type.sql.element == sql_types.VARCHAR:
                texts.append(value)
            else:
                found.append(_of_list(context, term, coercions.as_list(context, value), keys))
        elif value.type.is_dynamic:
            document = Value(_json_at(coercions.json(value), keys), types.JSON)
            texts.append(document)
            found.append(_of_json(context, term, document, with_strings=not words))
        elif value.kind in {Kind.OTHER, Kind.TIME_OF_DAY, Kind.INTERVAL}:
            if term.field:
                as_text = Value(coercions.text(value), types.TEXT)
                found.append(condition(context, term, [(as_text, ())]))
        elif words and value.kind is Kind.TEXT:
            texts.append(value)
        else:
            found.append(_of_scalar(context, term, value))
    if words and texts and with_words:
        found.append(text_functions.held_by_any(context, texts, words))
    return either(found)


def _phrase(term: Term) -> Words | None:
    """The words that a term looks for in strings, if any."""
    if not isinstance(test := term.test, Text) or _has_other_forms(term):
        return None
    return _words(test)


def _words(test: Text) -> Words | None:
    words = text_search.query_words(test.text)
    # In 2026-03-01T08:00, the day is only the start of a word.
    return Words(tuple(words), test.prefix or _next_day(test.text) is not None) if words else None


def _has_other_forms(term: Term) -> bool:
    """True for a text that may be a time, an IPv6 address or a network, and not just words."""
    text = term.test.text if isinstance(term.test, Text) and not term.test.prefix else ""
    is_time = text_times.key_of(text) or search_times.epoch_text(text) or date_math.parse(text)
    is_value = (is_time and text != "now") or (":" in text and search_addresses.address(text))
    return bool((term.field and is_value) or search_addresses.network(text))


def _of_pool(context: Context, term: Term, pool: Pool) -> list[Expression]:
    found = [_of_list(context, term, pool.values(tag), (), with_words=False) for tag in pool.tags]
    if (words := _phrase(term)) and {"string", "json"}.intersection(pool.tags):
        found.append(pool.holds(words))
    return found


def _of_list(
    context: Context, term: Term, listed: Value, keys: Sequence[str], with_words: bool = True
) -> Expression:
    elements = Elements.of(listed)
    with context.variables([element_example(elements.source)]) as (variable,):
        targets = inside(context, [(elements.read(variable.node), keys)])
        test = condition(context, term, targets, with_words)
    match test:
        case Comparison("=", left, Constant() as wanted) if left == variable.node:
            if listed.type.innermost.kind is not Kind.TIME:
                return tree.function("list_contains", elements.source.node, wanted)
    return _any_element(elements.source.node, variable, test)


def _any_element(listed: Expression, variable: Value, test: Expression) -> Expression:
    function = tree.lambda_of(tree.last_name(variable.node), test)
    count = tree.function("len", tree.function("list_filter", listed, function))
    found = tree.comparison(">", count, tree.integer(0))
    return FALSE if test is FALSE else found


def _json_at(document: Expression, keys: Sequence[str]) -> Expression:
    """JSON that has the values at a dotted name, also through lists of objects."""
    found = fill_template(_JSON_START, document)
    for key in keys:
        found = fill_template(_JSON_STEP, found, tree.string(paths.json_pointer([key])[1:]))
    return fill_template(_JSON_END, found) if keys else document


def _of_json(context: Context, term: Term, document: Value, with_strings: bool) -> Expression:
    with context.variables([document]) as (variable,):
        numbers = _LONG_NUMBERS if _has_long_number(term) else _NUMBERS
        scalars = [
            *(
                Value(fill_template(sql, variable.node), types.named_type(name))
                for name, sql in numbers
            ),
            Value(fill_template(_JSON_BOOLEAN, variable.node), types.BOOLEAN),
            coercions.sent_string(variable) if with_strings else None,
        ]
        test = either(_of_scalar(context, term, one) for one in scalars if one)
    return _any_element(fill_template(_JSON_VALUES, document.node), variable, test)


def _has_long_number(term: Term) -> bool:
    return any(re.fullmatch(r"[+-]?\d{19,}", text) for _, text in _bounds_of(term))


def _bounds_of(term: Term) -> Sequence[tuple[str, str]]:
    match term.test:
        case Bounds(bounds):
            return bounds
        case Text(text, False):
            return [("=", text)]
    return ()


def _of_scalar(context: Context, term: Term, value: Value) -> Expression:
    """The condition for anything but words in a string."""
    match term.test:
        case Text() as test if value.kind is Kind.TEXT and _has_other_forms(term):
            return _in_any_form(context, term, test, value)
        case Bounds() | Text(_, False):
            bounds = _bounds_of(term)
            times = _as_times(context, value, [text for _, text in bounds]) if term.field else None
            as_times = _within_times(context, times, bounds) if times else FALSE
            return either([_within(context, value, bounds), as_times])
        case Substring(text) if value.kind is Kind.TEXT:
            return search_patterns.contains(value.node, text)
        case Text(text) if value.kind is Kind.TEXT or (value.kind is Kind.NUMBER and _number(text)):
            return tree.function("starts_with", coercions.text(value), tree.string(text))
        case Pattern() as test if search_patterns.can_match(test, value.kind):
            return search_patterns.matches_pattern(context, value, test, by_word=bool(term.field))
        case Regex() as test if search_patterns.can_match(test, value.kind):
            return search_patterns.matches_regex(value, test)
    return FALSE


def _in_any_form(context: Context, term: Term, test: Text, value: Value) -> Expression:
    """Compares the strings that are times or addresses as such, and searches the others."""
    if network := search_addresses.network(test.text):
        written = search_patterns.matches_pattern(context, value, Pattern((test.text,), ""), False)
        # Nobody searches all fields for any address, but many do for the text 0.0.0.0/0.
        is_meant = term.field or network.prefixlen
        return either(
            [written, search_addresses.within(value.node, network) if is_meant else FALSE]
        )
    words = _words(test)
    as_text = text_functions.held_by_any(context, [value], words) if words else FALSE
    if address := search_addresses.address(test.text):
        return tree.first_of([search_addresses.compare(value.node, "=", address), as_text])
    if not (times := search_times.of_strings(context, value)):
        return as_text
    in_others = And((as_text, tree.operation("IS NULL", times.node)))
    return either([_within_times(context, times, _bounds_of(term)), in_others])


def _as_times(context: Context, value: Value, texts: Sequence[str]) -> Value | None:
    """A value as times, if it is compared with times and one side counts from 1970."""
    if value.kind is Kind.NUMBER:
        return None if all(map(_number, texts)) else search_times.of_numbers(context, value)
    if value.kind not in {Kind.TIME, Kind.TEXT} or not any(map(search_times.epoch_text, texts)):
        return None
    return value if value.kind is Kind.TIME else search_times.of_strings(context, value)


def _within_times(context: Context, times: Value, bounds: Sequence[tuple[str, str]]) -> Expression:
    return _within(context, times, [(sign, search_times.epoch_text(t) or t) for sign, t in bounds])


def _within(context: Context, value: Value, bounds: Sequence[tuple[str, str]]) -> Expression:
    found = [_compare_value(context, value, operator, text) for operator, text in bounds]
    if any(one is FALSE for one in found):
        return FALSE
    return tree.conjunction(found) or tree.operation("IS NOT NULL", value.node)


def _compare_value(context: Context, value: Value, operator: str, text: str) -> Expression:
    kind, is_order = value.kind, operator != "="
    if kind is Kind.TIME and not is_order and (next_day := _next_day(text)):
        return _within(context, value, [(">=", text), ("<", next_day)])
    if kind is Kind.TIME and not is_order and (period := date_math.period(text)):
        return search_times.compare(context, value, operator, period)
    if kind is Kind.TIME and (key := text_times.key_of(text)) and not "1678" < key < "2262":
        # Timestamps with nanoseconds don't reach that far.
        value, text = Value(tree.cast(value.node, "TIMESTAMP"), types.TIMESTAMP), key[:19]
    if kind is Kind.NUMBER and (exact := search_decimals.compare(context, value, operator, text)):
        return exact
    if (number := _number(text)) and (kind is Kind.NUMBER or (kind is Kind.TEXT and is_order)):
        other = number
    elif (kind is Kind.TIME or (kind is Kind.TEXT and is_order)) and (
        time := date_math.parse(text)
    ):
        is_possible = is_order or time.is_rounded or time.anchor
        return search_times.compare(context, value, operator, time) if is_possible else FALSE
    elif kind is Kind.TEXT and is_order and (address := search_addresses.address(text)):
        return search_addresses.compare(value.node, operator, address)
    elif kind is Kind.TEXT or (kind is Kind.TIME and text_times.key_of(text)):
        other = Value(tree.string(text), types.TEXT, literal=text)
        if is_order and not search_typos.is_invalid_time(text):  # That has an error of its own.
            return comparisons.compare_checked(context, operator, value, other)
    elif kind is Kind.BOOLEAN and not is_order and text.lower() in {"true", "false"}:
        other = Value(tree.constant("BOOLEAN", text.lower()), types.BOOLEAN)
    else:
        return FALSE
    with context.unchecked():  # A number also bounds times, and any text may be searched for.
        found = comparisons.compare_values(context, operator, value, other)
    is_number = other.kind is Kind.NUMBER
    return context.check(found, coercions.unreadable_number(context, value) if is_number else None)


def _number(text: str) -> Value | None:
    number = coercions.spelled_number(text)
    if number is None:
        return None
    if number.lstrip("+-").isdigit():
        return Value(comparison_keys.number_literal(str(int(number))), types.NUMBER)
    # With an exponent it is a DOUBLE. DuckDB may fail to cast a column to a decimal's type.
    double = repr(float(number))
    return Value(comparison_keys.number_literal(double + "e0" * ("e" not in double)), types.NUMBER)


def _next_day(text: str) -> str | None:
    """The day after a date such as 2026-03-01; None for any other text."""
    is_date = (moment := text_times.key_of(text)) and text == moment[:10] and "0001" < text < "9999"
    return str(date.fromisoformat(text) + timedelta(days=1)) if is_date else None
