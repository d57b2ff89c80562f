"""The rule for patterns and substrings.

N-gram indexes look up their literal parts without regard to case. Leaves test the whole pattern in
the bytes of their pages.
"""

import re
from dataclasses import dataclass
from string import punctuation
from typing import Final

import orjson

from aggregator.predicates.comparisons import PREFIX
from aggregator.predicates.model import Columns, Lookup
from alder.catalog import sql_types
from alder.v1.leaf_pb2 import Term
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression, Function

_SUBSTRING: Final = {
    "contains": "%{}%",
    **dict.fromkeys(["ends_with", "suffix"], "%{}"),
    **dict.fromkeys(PREFIX, "{}%"),
}
"""The pattern of each function."""
_LIKE: Final = frozenset({"~~", "~~*"})
_LIKE_ESCAPE: Final = frozenset({"like_escape", "ilike_escape"})
_ANY_CASE: Final = frozenset({"~~*", "ilike_escape"})
_NEGATED: Final = {f"!{name}": name for name in _LIKE} | {f"not_{one}": one for one in _LIKE_ESCAPE}
_PATTERN_LENGTH_MAX: Final = 256
_ESCAPES: Final = frozenset(punctuation) - {"%", "_"}
"""The escape characters that are understood. Letters are not, since ILIKE changes their case."""
_LOWER: Final = frozenset({"lower", "lcase"})


@dataclass
class _PatternLookup(Lookup):
    """A test that is true where ``term`` holds or, if ``is_negated``, where its negation does."""

    term: Term | None = None
    is_negated: bool = False

    def equivalent(self, truth: bool) -> list[Term]:
        if (term := self.term) is None:
            return []
        operator = f"not {term.operator}" if truth == self.is_negated else term.operator
        return [Term(path=term.path, operator=operator, values_json=term.values_json)]

    def has_search(self) -> bool:
        return self.term is not None


def look_up(node: Expression, columns: Columns) -> Lookup | None:
    """Returns a term with the substrings that every match of a pattern contains."""
    if not isinstance(node, Function) or node.labels or len(node.arguments) < 2:
        return None
    column, *others = node.arguments
    if is_lowered := tree.function_name(column) in _LOWER and len(tree.arguments(column)) == 1:
        [column] = tree.arguments(column)
    field, texts = columns.stored(column), [*map(tree.string_value, others)]
    if field is None or field.sql != sql_types.VARCHAR or None in texts:
        return None
    function, is_negated = _NEGATED.get(node.name, node.name), node.name in _NEGATED
    given = [*map(str, texts)]
    if not (values := [*map(_json, filter(None, _substrings(function, given)))]):
        return None
    terms = [] if is_negated else [Term(path=field.path, operator="contains", values_json=values)]
    pattern, term = _pattern(function, given), None
    if pattern is not None and (operator := _operator(function, pattern, is_lowered)):
        term = Term(path=field.path, operator=operator, values_json=[_json(pattern)])
    return _PatternLookup(terms, term=term, is_negated=is_negated)


def _json(text: str) -> str:
    return orjson.dumps(text).decode()


def _pattern(function: str, texts: list[str]) -> str | None:
    """The same test as a LIKE pattern whose escape character is the backslash, if there is one."""
    match texts:
        case [text] if function in _SUBSTRING:
            return _SUBSTRING[function].format(re.sub(r"[%_\\]", r"\\\g<0>", text))
        case [pattern] if function in _LIKE:
            return pattern.replace("\\", "\\\\")
        case [pattern, "\\"] if re.fullmatch(r"(?:\\[%_\\]|[^\\])*", pattern):
            return pattern
    return None


def _operator(function: str, pattern: str, is_lowered: bool) -> str | None:
    """The operator of a term for a pattern. Leaves know the cases of ASCII letters only."""
    if len(pattern) > _PATTERN_LENGTH_MAX or "\0" in pattern:  # NUL is DuckDB's default escape.
        return None
    if function not in _ANY_CASE and not is_lowered:
        return "like"
    is_exact = pattern.isascii() and (function in _ANY_CASE or pattern == pattern.lower())
    return "ilike" if is_exact else None


def _substrings(function: str, texts: list[str]) -> list[str]:
    """The substrings that a string must contain for a function of it and ``texts`` to be true."""
    match texts:
        case [text] if function in _SUBSTRING:
            return [text]
        case [pattern] if function in _LIKE:
            return re.split("[%_]", pattern)
        case [pattern, escape] if function in _LIKE_ESCAPE and escape in _ESCAPES:
            mark = re.escape(escape)
            runs = re.findall(f"(?:{mark}[%_{mark}]|[^%_{mark}])+", pattern)
            return [re.sub(f"{mark}(.)", r"\1", run) for run in runs]
    return []
