"""Hides characters from the DuckDB functions that would damage them, and restores them afterwards.

* DuckDB's parser and engine accept NUL in strings and quoted names, but ``json_deserialize_sql``
  cuts each string and name at its first NUL.
* Before parsing, DuckDB replaces Unicode spaces outside quotes with ASCII spaces. That step loses
  track of the quotes after ``/* it's */`` or ``E'\\''``, and then changes strings and names too.

A mask is a random prefix followed by a code point, so no string of a user contains one.
"""

import re
import secrets
from typing import Final

from alder.sql.tokens import Kind, tokens

_PREFIX: Final = f"~{secrets.token_hex(16)}"
"""The tilde makes DuckDB print a masked name in quotes."""
_MASK: Final = re.compile(f"{_PREFIX}([0-9a-f]{{4}})")
_JSON_NUL: Final = r"\u0000"
_JSON_BACKSLASH: Final = r"\\"
_SPACE: Final = re.compile(r"[\u00a0\u2000-\u200f\u202f\u205f\u2060\u3000\ufeff]")


def masked_nuls(json_text: str) -> str:
    """Masks each NUL in the strings of a JSON text."""
    if _JSON_NUL not in json_text:
        return json_text
    parts = json_text.split(_JSON_BACKSLASH)  # An escaped backslash may be followed by "u0000".
    return _JSON_BACKSLASH.join(part.replace(_JSON_NUL, _mask("\0")) for part in parts)


def masked_spaces(sql: str) -> str:
    """Masks the Unicode spaces in the string literals and quoted names of a statement."""
    if not ("/*" in sql or "\\'" in sql) or _SPACE.search(sql) is None:
        return sql
    made, done = [], 0
    for token in tokens(sql):
        if token.kind in {Kind.TEXT, Kind.QUOTED}:
            made += [sql[done : token.begin], _SPACE.sub(lambda one: _mask(one[0]), token.text)]
            done = token.end
    return "".join([*made, sql[done:]])


def restored(text: str) -> str:
    """Replaces each mask with its character."""
    return _MASK.sub(lambda one: chr(int(one[1], 16)), text)


def _mask(character: str) -> str:
    return f"{_PREFIX}{ord(character):04x}"
