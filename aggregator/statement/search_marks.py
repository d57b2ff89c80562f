"""Marks for the words of `match`, so that one plan serves all text queries of one structure.

Such a plan is built for a query that has a made-up word in place of each word or phrase.
"""

import re
from collections.abc import Callable
from typing import Final

from aggregator.functions import text_query
from aggregator.functions.text_query import Both, Either, Not, Query, Words
from aggregator.statement import words
from aggregator.statement.placeholders import Filling, Fillings
from alder.errors import AlderError
from alder_common.sql import text_search
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression
from alder_common.syntax.printing import quote_string

_WORD: Final = rf"{words.MARKED}(\d+)x(\d+)"
_TEST: Final = re.compile(rf"contains\(CAST\(([\w.]+) AS VARCHAR\), '{_WORD} (\w+)'\)")
MARK: Final = "|".join([_TEST.pattern, f"'{_WORD}'", f'"{_WORD}"'])
"""The pattern of a mark: a test in SQL, a word in EXPLAIN, or a word in an index term."""
_CHARACTERS_MAX: Final = 128
"""The SQL for the words is built on the event loop."""


def describe_search(value: Expression) -> Filling | None:
    """The kind of a text query is its structure, such as ``0 OR -1``. None if it is invalid."""
    text = tree.string_value(value)
    if text is None or len(text) > _CHARACTERS_MAX:
        return None
    phrases: dict[Words, int] = {}

    def number(part: Query) -> Query:
        match part:
            case Words():
                return Words((str(phrases.setdefault(part, len(phrases))),))
            case Not(inner):
                return Not(number(inner))
            case Both(parts) | Either(parts):
                return type(part)(tuple(map(number, parts)))

    try:
        structure = text_query.written(number(text_query.parse(text)))
    except AlderError:
        return None
    return Filling(structure, quote_string(text), "", tuple(phrases))


def build_marked_query(number: int, kind: str) -> Expression:
    """The text query for which the value with this number is planned."""
    return tree.string(re.sub(r"\d+", lambda at: f"{words.MARKED}{number}x{at[0]}", kind))


def replacement_of(mark: str) -> Callable[[Fillings], str]:
    """The function that gives the text in place of a mark."""
    [(at, position)] = [map(int, numbers) for numbers in re.findall(_WORD, mark)]
    test = _TEST.fullmatch(mark)

    def replace(values: Fillings) -> str:
        phrase = values[at].phrases[position]
        if test:
            return test[1].join(words.print_test(phrase, test[4]))
        if mark[0] == "'":
            return quote_string(text_query.written(phrase))
        return f'"{text_search.written(phrase.words, phrase.prefix)}"'

    return replace
