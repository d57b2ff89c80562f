"""Normalizes the JSON that columns keep as text: minified, with DuckDB's numbers and escapes."""

import json
import math
import re
from decimal import Decimal
from typing import Final

import duckdb
import pyarrow as pa

from tailer.decode.engine import Engine
from tailer.decode.json.strict_parser import Json, Members, text_of

_TOKEN: Final = re.compile(r'"(?:[^"\\]|\\.)*+"|[-0-9][-+.0-9eE]*')
_ESCAPE: Final = re.compile(r"\\u(....)|\\.")
_PARSER: Final = json.JSONDecoder(
    object_pairs_hook=Members, parse_int=str.encode, parse_float=str.encode
)
_PYTHON_BYTES_MAX: Final = 4 << 10
"""For so little text, Python is done before a DuckDB statement has started."""


def stored_text(value: Json) -> str:
    """The text of one value."""
    return _TOKEN.sub(lambda token: _normalize_token(token[0]), text_of(value))


def stored_texts(texts: pa.Array, engine: Engine) -> pa.Array:
    """Normalizes a column of valid JSON."""
    if texts.nbytes > _PYTHON_BYTES_MAX:
        try:
            return engine.map("from_json(v::JSON, '\"JSON\"')", texts).cast(pa.string())
        except duckdb.Error:
            engine.reset()
    normalized = [text and stored_text(_PARSER.decode(text)) for text in texts.to_pylist()]
    return pa.array(normalized, pa.string())


def _normalize_token(token: str) -> str:
    if token[0] == '"':
        return _ESCAPE.sub(lambda one: f"\\u{one[1].upper()}" if one[1] else one[0], token)
    if token.removeprefix("-").isdigit() or not math.isfinite(real := float(token)):
        return "0" if token == "-0" else token
    digits, _, exponent = repr(real).partition("e")
    if not exponent:
        return digits
    if not -7 < int(exponent) < 21:
        return f"{digits}e{int(exponent)}"
    return f"{Decimal(repr(real)):f}" + (".0" if int(exponent) > 0 else "")
