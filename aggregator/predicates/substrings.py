"""The rule for patterns and substrings, which n-gram indexes look up without regard to case."""

import re
from string import punctuation
from typing import Final

import orjson

from aggregator.predicates.comparisons import PREFIX
from aggregator.predicates.model import Columns, Lookup
from alder.catalog import sql_types
from alder.v1.leaf_pb2 import Term
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression, Function

_SUBSTRING: Final = frozenset({"contains", "ends_with", "suffix", *PREFIX})
_LIKE: Final = frozenset({"~~", "~~*"})
_LIKE_ESCAPE: Final = frozenset({"like_escape", "ilike_escape"})
_ESCAPES: Final = frozenset(punctuation) - {"%", "_"}
"""The escape characters that are understood. Letters are not, since ILIKE changes their case."""
_LOWER: Final = frozenset({"lower", "lcase"})


def look_up(node: Expression, columns: Columns) -> Lookup | None:
    """Returns a term with the substrings that every match of a pattern contains."""
    if not isinstance(node, Function) or node.labels or len(node.arguments) < 2:
        return None
    column, *others = node.arguments
    if tree.function_name(column) in _LOWER and len(tree.arguments(column)) == 1:
        [column] = tree.arguments(column)
    field, texts = columns.stored(column), [*map(tree.string_value, others)]
    if field is None or field.sql != sql_types.VARCHAR or None in texts:
        return None
    substrings = filter(None, _substrings(node.name, [*map(str, texts)]))
    values = [orjson.dumps(substring).decode() for substring in substrings]
    return (
        Lookup([Term(path=field.path, operator="contains", values_json=values)]) if values else None
    )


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
