"""Removes syntax that DuckDB can't parse from the text of a system catalog query."""

import re
from typing import Final

from alder.sql.tokens import Kind, tokens

_RULES: Final = (
    (r"\bpg_catalog ?\. ?", ""),
    (r"\boperator ?\(([^\w()\0]+)\)", r" \1 "),
    (r"\bcollate ?(\w+|\0\d+\0)", ""),
)


def respelled(sql: str) -> str:
    """Removes ``pg_catalog.``, ``OPERATOR()`` and COLLATE, and lowercases unquoted names."""
    quoted: list[str] = []
    parts, end = [], 0
    for token in tokens(sql):
        text = token.text.lower()
        if token.kind in {Kind.TEXT, Kind.QUOTED}:
            # Replace it with a numbered placeholder, so that no rule changes quoted text.
            text = f"\0{len(quoted)}\0"
            quoted.append(token.text)
        parts.append(" " + text if token.begin > end else text)
        end = token.end
    text = "".join(parts)
    for pattern, replacement in _RULES:
        text = re.sub(pattern, replacement, text)
    return re.sub(r"\0(\d+)\0", lambda found: quoted[int(found[1])], text)
