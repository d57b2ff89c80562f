"""The nodes for text search. Indexes read their meaning; only the printer turns them into SQL."""

import re
from functools import lru_cache
from typing import Final, Literal

from aggregator.functions.allowed import MATCH
from aggregator.functions.text_query import Words, written
from aggregator.statement import templates
from alder_common.sql import text_search
from alder_common.syntax import masking, tree
from alder_common.syntax.nodes import Expression, Function, Node, Or, SqlText

Form = Literal["text", "list", "json", "value"]
"""How a subject holds its words: as a string, in the strings of a list, in the strings of JSON, or
in the keys and values of anything. A subject of the form ``value`` must be the only one.
"""
_STRINGS: Final = {
    "list": "array_to_string(a0, a1)",
    "json": text_search.json_strings_sql("a0", "a1", "a2"),
}
_STRING_LITERAL: Final = re.compile(r"'(?:[^']|'')*'")
_PHRASES_MAX: Final = 256
MARKED: Final = f"{masking.SECRET[1:]}x"
"""The start of a word that stands for any phrase (:mod:`aggregator.statement.search_marks`)."""


class Alternatives(Or, frozen=True):
    """An OR of a search, whose branches are worth looking up in indexes."""


class WordTest(Expression, frozen=True):
    """True if one of the subjects has the phrase. For one string that is NULL, it is NULL."""

    subjects: tuple[Expression, ...]
    forms: tuple[Form, ...]
    phrase: Words

    @property
    def is_joined(self) -> bool:
        """True if the strings are joined, so that one regular expression serves all fields."""
        return self.forms not in {("text",), ("value",)}

    @property
    def is_marked(self) -> bool:
        """True if each query has a phrase of its own in this place."""
        return self.phrase.words[0].startswith(MARKED)

    def lower(self) -> Node:
        if self.is_marked:  # This is valid SQL, so that DuckDB can infer types around it.
            end = f" AS VARCHAR), '{self.phrase.words[0]} {self.forms[0]}')"
            return SqlText(("contains(CAST(", end), self.subjects)
        pieces = print_test(self.phrase, "joined" if self.is_joined else self.forms[0])
        return SqlText(pieces, (self._subject(),) * (len(pieces) - 1))

    def as_call(self) -> Expression:
        """The call of `match` that means the same, for people to read."""
        query = tree.string(written(self.phrase))
        return Function(MATCH, (self._subject(), query), alias=self.alias)

    def _subject(self) -> Expression:
        if not self.is_joined:
            return self.subjects[0]
        between = tree.string(text_search.separator(self.phrase.words))
        in_json = tree.string(text_search.json_filter(self.phrase.words))
        strings = (
            templates.fill_template(_STRINGS[form], subject, between, in_json)
            if form in _STRINGS
            else subject
            for subject, form in zip(self.subjects, self.forms, strict=True)
        )
        return tree.function("concat_ws", between, *strings)


@lru_cache(_PHRASES_MAX)
def print_test(phrase: Words, form: str) -> tuple[str, ...]:
    """The SQL of a test, split at its subject."""
    build = {"text": text_search.holds_sql, "value": text_search.value_holds_sql}
    sql = build.get(form, text_search.joined_holds_sql)("a0", phrase.words, phrase.prefix)
    # Only the literals depend on the words. Without them, it is a template that is parsed once.
    arguments = [masking.SECRET]

    def take(literal: re.Match[str]) -> str:
        arguments.append(literal[0])
        return f"a{len(arguments) - 1}"

    (first, *pieces), positions = templates.split_template(_STRING_LITERAL.sub(take, sql))
    rest = (arguments[position] + piece for position, piece in zip(positions, pieces, strict=True))
    return tuple((first + "".join(rest)).split(masking.SECRET))
