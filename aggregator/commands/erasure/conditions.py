"""Applies the simple parts of a condition to what has no row: original records, and keys."""

import json
import re
from collections.abc import Sequence
from functools import reduce
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from aggregator.statement.names import SYSTEM
from alder.catalog import paths
from alder.catalog.model import Collection
from alder.v1.erasure_pb2 import TextCondition
from alder_common.catalog.sharding import Sharding
from alder_common.records.erasures import text_matches
from alder_common.syntax import tree
from alder_common.syntax.nodes import And, Comparison, Conjunction, Expression, Or

_PATTERN_CHARACTERS_MAX: Final = 20_000
"""RE2 refuses patterns that are much longer."""
_DEPTH_MAX: Final = 16
_INTEGER: Final = re.compile(r"-?[0-9]+")
_WILDCARDS: Final = {"%": ".*", "_": r"[^\x80-\xbf][\x80-\xbf]*"}


def text_condition(node: Expression, depth: int = 0) -> TextCondition:
    """The condition for the text of a record that can't be decoded. Other parts count as false.

    ``field = value`` and ``field IN (...)`` look for ``"field": value``. ``_doc LIKE`` tests the
    whole text.
    """
    if depth < _DEPTH_MAX and isinstance(node, Conjunction):
        parts = [text_condition(one, depth + 1) for one in node.operands]
        is_and = isinstance(node, And)
        return TextCondition(all_of=parts) if is_and else TextCondition(any_of=parts)
    if tree.function_name(node) == "~~":
        names, values = _read_comparison(tree.arguments(node))
        # The dialects differ in what a backslash means.
        if names[-1:] != ["_doc"] or not values or "\\" in values[0]:
            return TextCondition()
        return _any_of(
            "(?s)^", ["".join(_WILDCARDS.get(one) or _escaped(one) for one in values[0]) + "$"]
        )
    names, values = _equalities(node)
    if not names:
        return TextCondition()
    forms = [
        *map(_in_json, values),
        *(rf"{one}\s*[,}}]" for one in values if _INTEGER.fullmatch(one)),
    ]
    return _any_of(rf"(?i:{_in_json(_unescape(names)[-1])})\s*:\s*", forms)


def named_keys(node: Expression, alias: str, collection: Collection) -> list[str]:
    """The keys whose rows meet the condition, whatever their other values."""
    if isinstance(node, Or):
        return [key for one in node.operands for key in named_keys(one, alias, collection)]
    names, values = _equalities(node)
    key = paths.split(collection.key_path)
    is_key = _unescape(names) in (key, [alias, *key]) and not Sharding.of(collection).is_paired
    system = [[SYSTEM, "_id"], [alias, SYSTEM, "_id"]]
    columns = collection.table.columns if collection.table else ()
    if not any(one.name.lower() == "_id" for one in columns):
        system += [["_id"], [alias, "_id"]]
    return values if is_key or names in system else []


def names_only_keys(node: Expression, alias: str, collection: Collection) -> bool:
    """True if the condition holds only for the keys that :func:`named_keys` returns."""
    if isinstance(node, Or):
        return all(names_only_keys(one, alias, collection) for one in node.operands)
    count = len(tree.operands(node, "IN")[1:]) or 1
    return len(named_keys(node, alias, collection)) == count


def document_matches(
    node: Expression, alias: str, texts: pa.Array, documents: Sequence[object], depth: int = 0
) -> NDArray[np.bool_]:
    """Like :func:`text_condition` for parsed records, in which a field must be at its own path."""
    if depth < _DEPTH_MAX and isinstance(node, Conjunction):
        parts = (document_matches(one, alias, texts, documents, depth + 1) for one in node.operands)
        return reduce(np.logical_and if isinstance(node, And) else np.logical_or, parts)
    names, values = _equalities(node)
    if not names:
        return text_matches(text_condition(node, _DEPTH_MAX), texts)
    path, wanted = _unescape(names)[len(names) > 1 and names[0] == alias :], set(values)
    fields = (reduce(member, path, one) for one in documents)
    return np.array([type(one) in {str, int} and str(one) in wanted for one in fields], np.bool_)


def member(document: object, name: str) -> object:
    """The value of an object's field, whose letter case may differ; None if there is none."""
    if not isinstance(document, dict):
        return None
    return document.get(name if name in document else paths.matching(name, document))


def _unescape(names: Sequence[str]) -> list[str]:
    """The keys in the documents. SQL escapes those that have the name of a system column."""
    return [name[1:] if name.startswith("\\_") else name for name in names]


def _equalities(node: Expression) -> tuple[list[str], list[str]]:
    if isinstance(node, Comparison) and node.operator == "=":
        return max(
            _read_comparison([node.left, node.right]), _read_comparison([node.right, node.left])
        )
    return _read_comparison(operands) if (operands := tree.operands(node, "IN")) else ([], [])


def _read_comparison(operands: Sequence[Expression]) -> tuple[list[str], list[str]]:
    """The name of the first operand if it is a column, and the strings and integers after it."""
    literals = filter(None, map(tree.literal, operands[1:]))
    values = [text for kind, text in literals if kind in {"STRING", "INTEGER"}]
    return [*tree.names_of(operands[0])], values


def _any_of(prefix: str, forms: Sequence[str]) -> TextCondition:
    if sum(map(len, forms)) + len(prefix) <= _PATTERN_CHARACTERS_MAX and forms:
        return TextCondition(pattern=f"{prefix}(?:{'|'.join(forms)})")
    halves = (forms[::2], forms[1::2]) if len(forms) > 1 else ()
    return TextCondition(any_of=[_any_of(prefix, half) for half in halves])


def _in_json(text: str) -> str:
    return "|".join(sorted({_escaped(json.dumps(text, ensure_ascii=one)) for one in (False, True)}))


def _escaped(text: str) -> str:
    return "".join(f"\\x{one:02x}" for one in text.encode())
