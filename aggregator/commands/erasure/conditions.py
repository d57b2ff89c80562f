"""Applies the simple parts of a condition to what has no row: quarantined records, and keys."""

import json
import re
from collections.abc import Sequence
from typing import Final

from aggregator.statement import tree
from alder.catalog import paths
from alder.v1.erasure_pb2 import TextCondition

_PATTERN_CHARACTERS_MAX: Final = 20_000
"""RE2 refuses patterns that are much longer."""
_DEPTH_MAX: Final = 16
_INTEGER: Final = re.compile(r"-?[0-9]+")
_WILDCARDS: Final = {"%": ".*", "_": r"[^\x80-\xbf][\x80-\xbf]*"}


def text_condition(node: tree.Node, depth: int = 0) -> TextCondition:
    """The condition for the text of a record that can't be decoded. Other parts count as false.

    ``field = value`` and ``field IN (...)`` look for ``"field": value``. ``_doc LIKE`` tests the
    whole text.
    """
    if depth < _DEPTH_MAX and node["type"] in {"CONJUNCTION_AND", "CONJUNCTION_OR"}:
        parts = [text_condition(one, depth + 1) for one in node["children"]]
        is_and = node["type"] == "CONJUNCTION_AND"
        return TextCondition(all_of=parts) if is_and else TextCondition(any_of=parts)
    if tree.function_name(node) == "~~":
        names, values = _compared(tree.arguments(node))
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
    return _any_of(rf"(?i:{_in_json(names[-1])})\s*:\s*", forms)


def named_keys(node: tree.Node, alias: str, key_path: str) -> list[str]:
    """The keys whose rows meet the condition, whatever their other values."""
    if node["type"] == "CONJUNCTION_OR":
        return [key for one in node["children"] for key in named_keys(one, alias, key_path)]
    names, values = _equalities(node)
    key = paths.split(key_path)
    return values if names in (key, ["_id"], [alias, *key], [alias, "_id"]) else []


def _equalities(node: tree.Node) -> tuple[list[str], list[str]]:
    if node["type"] == "COMPARE_EQUAL":
        return max(
            _compared([node["left"], node["right"]]), _compared([node["right"], node["left"]])
        )
    return _compared(node["children"]) if node["type"] == "COMPARE_IN" else ([], [])


def _compared(operands: Sequence[tree.Node]) -> tuple[list[str], list[str]]:
    """The name of the first operand if it is a column, and the strings and integers after it."""
    literals = filter(None, map(tree.literal, operands[1:]))
    values = [text for kind, text in literals if kind in {"STRING", "INTEGER"}]
    return operands[0].get("column_names", []), values


def _any_of(prefix: str, forms: Sequence[str]) -> TextCondition:
    if sum(map(len, forms)) + len(prefix) <= _PATTERN_CHARACTERS_MAX and forms:
        return TextCondition(pattern=f"{prefix}(?:{'|'.join(forms)})")
    halves = (forms[::2], forms[1::2]) if len(forms) > 1 else ()
    return TextCondition(any_of=[_any_of(prefix, half) for half in halves])


def _in_json(text: str) -> str:
    return "|".join(sorted({_escaped(json.dumps(text, ensure_ascii=one)) for one in (False, True)}))


def _escaped(text: str) -> str:
    return "".join(f"\\x{one:02x}" for one in text.encode())
