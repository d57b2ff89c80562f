"""Hides characters from DuckDB's parser, which would damage them, and restores them afterwards.

Before parsing, DuckDB replaces Unicode spaces outside quotes with ASCII spaces. That step loses
track of the quotes after ``/* it's */`` or ``E'\\''``, and then changes strings and names too.

A mask is a random prefix followed by a code point, so no string of a user contains one.
"""

import re
import secrets
from typing import Final

from alder.sql.tokens import Kind, tokens

SECRET: Final = f"~{secrets.token_hex(16)}"
"""No text of a user contains this, so it can mark a position in SQL."""
_MASK: Final = re.compile(f"{SECRET}([0-9a-f]{{4}})")
_SPACE: Final = re.compile(r"[\u00a0\u2000-\u200f\u202f\u205f\u2060\u3000\ufeff]")


def mask_spaces(sql: str) -> str:
    """Masks the Unicode spaces in the string literals and quoted names of a statement."""
    if not ("/*" in sql or "\\'" in sql) or not has_unicode_space(sql):
        return sql
    made, done = [], 0
    for token in tokens(sql):
        if token.kind in {Kind.TEXT, Kind.QUOTED}:
            made += [sql[done : token.begin], _SPACE.sub(lambda one: _mask(one[0]), token.text)]
            done = token.end
    return "".join([*made, sql[done:]])


def unmask(text: str) -> str:
    """Replaces each mask with its character."""
    return _MASK.sub(lambda one: chr(int(one[1], 16)), text)


def _mask(character: str) -> str:
    return f"{SECRET}{ord(character):04x}"


def has_unicode_space(sql: str) -> bool:
    """True if a text has a character that DuckDB may replace with an ASCII space."""
    return not sql.isascii() and _SPACE.search(sql) is not None
