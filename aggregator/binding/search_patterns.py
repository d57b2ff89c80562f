"""Wildcards and regular expressions in a `search`.

Elasticsearch matches them against the whole value of a keyword field, and against each word of a
text field. A string here is both, so either counts. So does a *token*: a part of a text that white
space or a delimiter sets off, such as the path in a line of an access log.
"""

import re
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from aggregator.binding import text_functions
from aggregator.functions.search_query import Pattern, Regex
from aggregator.functions.text_query import Words
from aggregator.statement.templates import fill_template
from aggregator.values import coercions
from aggregator.values.context import Context
from aggregator.values.types import Kind
from aggregator.values.value import Value
from alder_common.sql.text_search import BREAKS, COLOUR_CODE, SEPARATORS
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression

_DELIMITER: Final = r"""[\s"'`()\[\]{}<>,;:=|?!&#]"""
_TOKEN: Final = rf"(?:^|{_DELIMITER}|{COLOUR_CODE})%s\.*(?:{_DELIMITER}|\x1b|$)"
_WORD: Final = f"(?:^|[{BREAKS}]|{COLOUR_CODE})%s(?:[{BREAKS}]|$)"
_IN_TOKEN_OR_WORD: Final = (
    "CASE WHEN NOT regexp_matches(a0, a1) THEN false WHEN regexp_matches(a0, a2) "
    "THEN true ELSE len(list_filter(regexp_extract_all(a0, a3), "
    "lambda __lw: regexp_full_match(__lw, a1))) > 0 END"
)
_COMPLETE_WORD: Final = re.compile(r"(?<=[ -/:-@])[0-9A-Za-z]+(?=[ -/:-@])")


def can_match(test: Pattern | Regex, kind: Kind) -> bool:
    """True for strings, and for numbers unless the pattern has other characters."""
    is_numeric = isinstance(test, Regex) or re.fullmatch(r"[-+.\de]*", "".join(test.texts))
    return kind is Kind.TEXT or (kind is Kind.NUMBER and bool(is_numeric))


def contains(string: Expression, text: str) -> Expression:
    """True if a string contains a text, in any case."""
    if re.search("[Σσς]", text):  # ILIKE knows only one of the two small sigmas.
        return tree.function("regexp_matches", string, tree.string(f"(?i){_escaped(text)}"))
    pattern = tree.string("%" + re.sub("[%_!]", r"!\g<0>", text) + "%")
    return tree.function("ilike_escape", string, pattern, tree.string("!"))


def matches_regex(value: Value, test: Regex) -> Expression:
    """True if a regular expression matches a string or the text of a number."""
    regex = f"(?s{'i' * (not test.is_exact)}:{test.text})"
    if test.is_exact or value.kind is Kind.NUMBER:
        return tree.function("regexp_full_match", coercions.text(value), tree.string(regex))
    # Between two delimiters there is no token, not even an empty one.
    may_be_empty = pc.match_substring_regex(pa.array([""]), regex)[0].as_py()
    bounded = f"^{regex}$" if may_be_empty else _TOKEN % regex
    others = map(tree.string, (regex, bounded, f"[^{SEPARATORS}]+"))
    return fill_template(_IN_TOKEN_OR_WORD, value.node, *others)


def matches_pattern(context: Context, value: Value, test: Pattern, by_word: bool) -> Expression:
    """True if a pattern matches a string or the text of a number.

    ``by_word``: also test for a word that every match has, which indexes can look up.
    """
    forms = [f"^{_regex(test, '(?s:.)')}$"]
    if value.kind is Kind.TEXT and not test.is_exact:
        forms.append(_TOKEN % _regex(test, r"\S"))
        if not re.search(f"[{SEPARATORS}]", "".join(test.texts)):
            forms.append(_WORD % _regex(test, f"[^{SEPARATORS}]"))
    found = tree.function("regexp_matches", coercions.text(value), tree.string("|".join(forms)))
    if value.kind is not Kind.TEXT:
        return found
    implied = [contains(value.node, text)] if (text := max(test.texts, key=len)) else []
    if by_word and (words := _COMPLETE_WORD.findall(f" {'~'.join(test.texts)} ")):
        phrase = Words((max(words, key=len).lower(),), False)
        implied.append(text_functions.held_by_any(context, [value], phrase))
    return tree.conjunction([*implied, found]) or found


def _regex(test: Pattern, character: str) -> str:
    """The regular expression for a pattern whose wildcards stand for a class of characters."""
    flags = "" if test.is_exact else "i"
    texts = [one and f"(?{flags}:{_escaped(one)})" for one in test.texts]
    wildcards = [character + "*" * (one == "*") for one in test.wildcards]
    return "".join(text + wildcard for text, wildcard in zip(texts, [*wildcards, ""], strict=True))


def _escaped(text: str) -> str:
    return re.sub(r"[\x00-/:-@\[-`{-\x7f]", lambda one: rf"\x{ord(one[0]):02x}", text)
