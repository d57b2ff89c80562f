"""Cuts the value at a path out of a document or its template, spelled as DuckDB would spell it.

DuckDB writes JSON without spaces, and with its own form of escapes and exponents. A query must give
the same text on every route, so these functions give up wherever they are not sure of that text.
"""

import re
from collections.abc import Sequence
from functools import lru_cache
from typing import Final

import orjson

from leaf.format.document_templates import QUOTED, Slot, Style, Template

NO_VALUE: Final = Template(())
"""The template of a path at which documents have null or nothing."""
_MAY_DIFFER: Final = re.compile(rb"\\u00|\de[-+]?\d+(?:[,}\]]|\Z)")
"""Finds control characters and exponents in JSON without spaces."""
_CHANGED_BY_PARSING: Final = re.compile(rb"\\u0022|-0[\s,}\]]")
_LONG_FRACTIONS: Final = re.compile(rb"(?<![\d.])(?=[\d.]{17})(\d+\.\d+)([eE]?)")
"""Parsing may round these, whereas a query returns all their digits."""
_MARK: Final = "\ue000"
_MARKED: Final = re.compile(f'"{_MARK}bare(\\d+){_MARK}"|{_MARK}(\\d+){_MARK}')
_UNSPACED: Final = {Style.SPACED_STRINGS: Style.STRINGS, Style.SPACED_NUMBERS: Style.NUMBERS}


class UnsureError(Exception):
    """Only DuckDB knows how it would spell a value."""


def object_text(document: bytes, keys: Sequence[str]) -> bytes | None:
    """The JSON under some keys; None for null or a missing key. Raises UnsureError."""
    try:
        value = orjson.loads(document)
        quotes = orjson.dumps(value).count(b'"')
    except (orjson.JSONDecodeError, orjson.JSONEncodeError) as error:
        raise UnsureError from error
    # Parsing drops a repeated key with its quotes, whereas DuckDB keeps it.
    if quotes != document.count(b'"') or _CHANGED_BY_PARSING.search(document):
        raise UnsureError
    fractions = _LONG_FRACTIONS.findall(document)
    if any(exponent or orjson.dumps(float(one)) != one for one, exponent in fractions):
        raise UnsureError
    for key in keys:
        if type(value) is list:
            raise UnsureError  # DuckDB reads a key of digits as an index.
        value = value.get(key) if type(value) is dict else None
    if _MAY_DIFFER.search(text := orjson.dumps(value)):
        raise UnsureError
    return None if value is None else text


@lru_cache(1 << 12)
def object_template(template: Template, keys: tuple[str, ...]) -> Template | None:
    """The template of the JSON under some keys; None if the whole document must be parsed.

    The result has no spaces, except in the text of JSON columns.
    """
    slots = [part for part in template.parts if isinstance(part, Slot)]
    marks = (
        f"{_MARK}{at}{_MARK}" if slot.style in QUOTED else f'"{_MARK}bare{at}{_MARK}"'
        for at, slot in enumerate(slots)
    )
    literal = "".join(part for part in template.parts if isinstance(part, str)).lower()
    if _MARK in literal or "\\ue000" in literal:
        return None
    document = "".join(part if isinstance(part, str) else next(marks) for part in template.parts)
    try:
        for depth in range(1, len(keys) + 1):
            text = object_text(document.encode(), keys[:depth])
            if text is None:
                return NO_VALUE
            if not text.startswith(b"{"):
                return None  # This is a column's value, in which the rest of the path may lie.
    except UnsureError:
        return None
    parts: list[str | Slot] = []
    for at, piece in enumerate(_MARKED.split((text or b"").decode())):
        if piece and at % 3:
            slot = slots[int(piece)]
            parts.append(Slot(slot.column, _UNSPACED.get(slot.style, slot.style)))
        elif piece:
            parts.append(piece)
    return Template(tuple(parts))
