"""The keyword that selects PostgreSQL's dialect, and PostgreSQL's array literals.

The dialect is part of a statement's text. So every cache that is keyed by that text keeps the
dialects apart, and a view keeps the dialect that it was written in.
"""

import re
from typing import Final

DATABASE: Final = "alder_pg"
"""PostgreSQL clients that connect to this database get PostgreSQL's dialect."""
PREFIX: Final = "POSTGRES "
_PREFIX: Final = re.compile(r"\s*POSTGRES\s", re.IGNORECASE)
_ELEMENT: Final = re.compile(r'\s*+(?:"((?:[^"\\]|\\.)*+)"\s*+|((?:[^{}",\\]|\\.)++)),', re.DOTALL)
_ESCAPED: Final = re.compile(r"\\(.)", re.DOTALL)


def without_prefix(sql: str) -> str | None:
    """The statement after the keyword POSTGRES; None for a statement in Alder's dialect."""
    found = _PREFIX.match(sql)
    return sql[found.end() :] if found else None


def array_elements(text: str) -> list[str | None]:
    """Parses a one-dimensional array such as ``{a,"b c",NULL}``. Raises ValueError."""
    text = text.strip()
    if text[:1] != "{" or text[-1] != "}":
        raise ValueError(text)
    inside = text[1:-1] + "," if text[1:-1].strip() else ""
    elements: list[str | None] = []
    offset = 0
    while offset < len(inside):
        match = _ELEMENT.match(inside, offset)
        if match is None:
            raise ValueError(text)
        element = match[1] if match[2] is None else match[2].rstrip(" \t\r\n")
        is_null = match[2] is not None and element.upper() == "NULL"
        elements.append(None if is_null else _ESCAPED.sub(r"\1", element))
        offset = match.end()
    return elements
