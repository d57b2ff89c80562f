"""Binds text search: `match` becomes tests for words, and `score` plain SQL.

A test has the same result in every plan class, with and without an index
(:mod:`aggregator.statement.words`).

`score()` is the sum of BM25 over all calls of `match` in the WHERE of its SELECT, with k1 = 1.2 and
b = 0.75 (Robertson and Zaragoza, "The Probabilistic Relevance Framework", 2009) and idf as in
Lucene: ln(1 + (N - n + 0.5) / (n + 0.5)). Each word, phrase or prefix that is not negated is one
term. N, n and the mean length are those of the whole collection at the query's cut. They are
queried first and become constants in the expression.
"""

import math
from collections.abc import Callable, Iterable, Sequence
from functools import partial, reduce
from typing import Final

from aggregator.functions.allowed import MATCH
from aggregator.functions.text_query import Both, Either, Not, Query, Words, parse
from aggregator.functions.text_statistics import Statistic, Statistics, statistics
from aggregator.statement import templates
from aggregator.statement.scope import Bindings
from aggregator.statement.words import Form, WordTest
from aggregator.values.context import Context
from aggregator.values.types import Kind
from aggregator.values.value import Value
from alder.catalog import sql_types
from alder.catalog.field_types import NULL_TYPE
from alder.common_errors import invalid, unsupported
from alder.errors import AlderError, Reason
from alder_common.sql import text_search
from alder_common.syntax import tree
from alder_common.syntax.nodes import And, Expression, Function, Node, Or, Subquery

K1: Final = 1.2
B: Final = 0.75
_SUBJECT: Final = "subject"
_SEARCHABLE: Final = frozenset({"VARCHAR", "VARCHAR[]", "JSON", "JSON[]", "VARIANT", ""})
Typed = Callable[[Expression], tuple[Expression, str]]
"""Binds an expression; gives it with its SQL type, "" if that is not known."""


def bind_match(call: Expression, typed: Typed, bindings: Bindings) -> Expression:
    """The condition for a call of `match`.

    Raises AlderError: INVALID_ARGUMENT, SYNTAX, WRONG_TYPE.
    """
    subject, query = _parse_match(call)
    value, sql_type = typed(subject)
    if sql_type not in _SEARCHABLE:
        raise AlderError(
            Reason.WRONG_TYPE,
            f"match searches text and JSON, not {sql_type}; cast the value to VARCHAR",
        )
    bindings.has_word_tests = True
    form: Form = "text" if sql_type == sql_types.VARCHAR else "value"
    return _condition(query, partial(WordTest, (value,), (form,)))


def held_by_any(context: Context, values: Sequence[Value], phrase: Words) -> Expression:
    """True if a string has a phrase. ``values`` are strings, lists of strings, or JSON."""

    def form_of(value: Value) -> Form:
        return "json" if value.type.is_dynamic else "text" if value.kind is Kind.TEXT else "list"

    context.note_word_test()
    return WordTest(tuple(value.node for value in values), tuple(map(form_of, values)), phrase)


def _parse_match(call: Expression) -> tuple[Expression, Query]:
    """The text and the parsed query of a call of `match`."""
    arguments = tree.arguments(call)
    found = tree.literal(arguments[1]) if len(arguments) == 2 else None
    if found is None or found[0] != "STRING":
        raise invalid(
            "match takes a text and a query, which is a literal or a parameter: "
            "match(message, 'timeout OR \"connection reset\"')"
        )
    return arguments[0], parse(found[1])


def _condition(query: Query, holds: Callable[[Words], Expression]) -> Expression:
    match query:
        case Words():
            return holds(query)
        case Not(part):
            return tree.operation("NOT", _condition(part, holds))
        case Both(parts) | Either(parts):
            operands = tuple(_condition(part, holds) for part in parts)
            return And(operands) if isinstance(query, Both) else Or(operands)


def find_matches(where: Node | None) -> list[Expression]:
    """The calls of `match` in a condition that are not negated."""
    if where is None or isinstance(where, Subquery) or tree.operands(where, "NOT"):
        return []
    if isinstance(where, Function) and where.name == MATCH:
        return [where]
    return [call for child in tree.children(where) for call in find_matches(child)]


def bind_score(
    call: Expression,
    calls: Sequence[Expression],
    typed: Typed,
    bindings: Bindings,
) -> Expression:
    """The plain SQL for a call of `score`, which sums up these calls of `match`.

    Statistics that are not known yet are added to the bindings' ``missing_statistics``; the
    statement is then bound again with them. Raises AlderError(UNSUPPORTED) without a `match` of a
    field.
    """
    if tree.arguments(call):
        raise invalid("score() has no arguments")
    parts = [_score_match(call, typed, bindings) for call in calls]
    if not parts:
        raise unsupported(
            "score() tells how well a row meets the match(...) in the WHERE of its SELECT, "
            "and there is none"
        )
    return reduce(partial(tree.operator, "+"), parts)


def _score_match(call: Expression, typed: Typed, bindings: Bindings) -> Expression:
    subject, query = _parse_match(call)
    text, sql_type = typed(subject)
    found = bindings.field_at(text)
    if found is not None and found[1].sql_type == NULL_TYPE:
        return tree.cast(tree.integer(0), "DOUBLE")
    if found is None or sql_type != sql_types.VARCHAR:
        raise unsupported(
            "score() counts words over a collection, so each match(...) in the WHERE must be "
            "over a field that holds text"
        )
    asked = statistics(found[0].collection, found[1].path, query)
    missing = [one for one in asked if one not in bindings.statistics]
    bindings.missing_statistics += missing
    sql = "0::DOUBLE" if missing else _score(asked, bindings.statistics)
    return templates.substitute(sql, lambda _: text)


def _score(asked: Iterable[Statistic], known: Statistics) -> str:
    texts, *terms = asked
    documents, words_count = known[texts]
    mean = words_count / documents if words_count else 1.0
    length = f"{K1} * ({1 - B} + {B} * len({text_search.words_sql(_SUBJECT)}) / {_number(mean)})"
    parts = []
    for term in terms:
        if term.words is None:
            continue
        holding, _ = known[term]
        idf = math.log1p((documents - holding + 0.5) / (holding + 0.5))
        times = text_search.occurrences_sql(_SUBJECT, term.words.words, term.words.prefix)
        ratio = f"1 + {length} / nullif({times}, 0)"
        parts.append(f"coalesce({_number(idf * (K1 + 1))} / ({ratio}), 0)")
    return " + ".join(parts) or "0::DOUBLE"


def _number(value: float) -> str:
    return f"{value!r}::DOUBLE"
