"""Writes JSON values in a canonical form, so that equal values have equal texts.

Object members are sorted by name. A number without a fraction is written as an integer, with all
its digits; any other number in its shortest exact form. Nested values follow the same rules.
"""

import json
import re
from collections.abc import Sequence
from decimal import Decimal
from typing import Final

import orjson
import pyarrow as pa
import pyarrow.compute as pc

from alder.arrow_take import take_rows
from alder.catalog.paths import json_pointer
from tailer.decode.engine import Engine, sql_text

_DIGITS_MAX: Final = 40
"""An integer with more digits than this is written in scientific notation."""
_DIFFERS: Final = re.compile(rb"\d[.eE]|-0\b|\d{19}")
"""Matches numbers that orjson would not write in canonical form.

A false match inside a string is harmless: it only selects the slower parser.
"""
_INEXACT: Final = r"[0-9][0-9.]{15}|[0-9][eE]"
"""Matches numbers whose digits DuckDB may have changed by reading them as doubles."""
_NESTED: Final = r"^\s*(\{\s*[\"}]|\[)"
type Json = bool | orjson.Fragment | str | list[Json] | dict[str, Json] | None


def value_at(keys: Sequence[str], documents: pa.Array, engine: Engine) -> pa.Array:
    """The canonical JSON text of the value at this key path of each document, or null."""
    at = sql_text(json_pointer(keys))
    found = engine.map(f"nullif((v -> {at})::VARCHAR, 'null')", documents).cast(pa.string())
    is_other = pc.fill_null(pc.match_substring_regex(found, r"^[^\"tf]"), False)
    if not is_other.true_count:
        return found
    inexact = pc.and_(is_other, pc.match_substring_regex(found, _INEXACT))
    if inexact.true_count:
        sent = [_sent(text, keys) for text in documents.filter(inexact).to_pylist()]
        found = pc.replace_with_mask(found, inexact, pa.array(sent, pa.string()))
    return pc.replace_with_mask(found, is_other, _each(found.filter(is_other)))


def text_at(keys: Sequence[str], documents: pa.Array, engine: Engine) -> pa.Array:
    """Returns the value at this key path of each document as text, or null.

    A string is returned without its JSON quotes. Any other value is returned as canonical JSON.
    """
    found = value_at(keys, documents, engine)
    if not pc.any(pc.starts_with(found, '"')).as_py():
        return found
    return engine.map("IF(starts_with(v, '\"'), v ->> '$', v)", found).cast(pa.string())


def canonical_nested(texts: pa.Array) -> pa.Array:
    """Rewrites texts that are JSON objects or lists in canonical form; keeps the others."""
    is_nested = pc.fill_null(pc.match_substring_regex(texts, _NESTED), False)
    if not is_nested.true_count:
        return texts
    return pc.replace_with_mask(texts, is_nested, _each(texts.filter(is_nested)))


def equal_text(text: str) -> str:
    """The canonical form of a JSON text. Invalid JSON is returned unchanged."""
    data = text.encode()
    try:
        if not _DIFFERS.search(data):
            return orjson.dumps(orjson.loads(data), option=orjson.OPT_SORT_KEYS).decode()
        return orjson.dumps(_DECODER.decode(text), option=orjson.OPT_SORT_KEYS).decode()
    except ValueError, TypeError, RecursionError:
        return text


def _each(texts: pa.Array) -> pa.Array:
    encoded = texts.dictionary_encode()
    written = [equal_text(text) for text in encoded.dictionary.to_pylist()]
    return take_rows(pa.array(written, pa.string()), encoded.indices)


def _number(literal: str) -> orjson.Fragment:
    sign, digits, exponent = Decimal(literal).as_tuple()
    assert isinstance(exponent, int)
    written = "".join(map(str, digits)).lstrip("0")
    short = written.rstrip("0")
    exponent += len(written) - len(short)
    if not short:
        return orjson.Fragment("0")
    if exponent >= 0 and len(short) + exponent <= _DIGITS_MAX:
        text = short + "0" * exponent
    elif -_DIGITS_MAX < exponent < 0:
        padded = short.rjust(1 - exponent, "0")
        text = f"{padded[:exponent]}.{padded[exponent:]}"
    else:
        text = f"{short}e{exponent}"
    return orjson.Fragment("-" * sign + text)


_DECODER: Final = json.JSONDecoder(parse_int=_number, parse_float=_number)
_AS_SENT: Final = json.JSONDecoder(parse_int=orjson.Fragment, parse_float=orjson.Fragment)


def _sent(document: str, keys: Sequence[str]) -> str:
    """Returns the JSON text at a key path, with its numbers exactly as the document has them.

    The path must exist in the document.
    """
    value: Json = _AS_SENT.decode(document)
    for key in keys:
        assert isinstance(value, dict | list)
        value = value[int(key)] if isinstance(value, list) else value[key]
    return orjson.dumps(value).decode()
