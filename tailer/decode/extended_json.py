"""Converts MongoDB's Extended JSON to plain JSON.

A value gets the same text in the canonical, relaxed and legacy strict modes
(https://www.mongodb.com/docs/manual/reference/mongodb-extended-json/). Regular expressions can find
the type wrappers, because the quotes inside a string are escaped.
"""

from collections.abc import Iterator
from typing import Final

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc

from alder.arrow_take import take_rows
from alder.catalog.paths import child, join
from tailer.decode.engine import Engine

_MARK: Final = "\x01"
"""Encloses the values that still need converting. JSON never has this character unescaped."""
_BASE64: Final = r'"([A-Za-z0-9+/=]*)"'
_SUBTYPE: Final = r'"([0-9A-Fa-f]{1,2})"'
_NUMBER: Final = r"-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?"
_DECIMAL: Final = rf'\{{\s*"\$numberDecimal"\s*:\s*"({_NUMBER})"\s*\}}'
NEEDS_TYPE: Final = r'\$numberDecimal|\$numberDouble[\\":\s]+(?:NaN|-?Infinity)'
"""Finds the numbers whose plain JSON does not show their type, also in escaped JSON."""
_FINE_DECIMAL: Final = r'"\$numberDecimal"(\s*:\s*"-?\d+(?:\.\d{10}|[.\d]*[eE]-))'
_DECIMAL_TAGS: Final = {"$numberDecimal": "decimal(38,9)", "$fineDecimal": "decimal(38,18)"}
"""MongoDB's decimals have no fixed scale. With only two scales, a field has at most two columns."""
_WRAPPERS: Final = tuple(
    (rf"\{{ {pattern} \}}".replace(" ", r"\s*"), replacement)
    for pattern, replacement in (
        (rf'"\$number(?:Int|Long|Double)" : "({_NUMBER})"', r"\1"),
        (r'"\$(?:oid|numberDecimal|numberDouble)" : ("[^"\\]*")', r"\1"),
        (r'"\$date" : (-?\d+|"[^"\\]*")', rf"{_MARK}\1{_MARK}"),
        (rf'"\$binary" : {_BASE64} , "\$type" : {_SUBTYPE}', rf"{_MARK}\2 \1{_MARK}"),
        (
            rf'"\$binary" : \{{ "base64" : {_BASE64} , "subType" : {_SUBTYPE} \}}',
            rf"{_MARK}\2 \1{_MARK}",
        ),
    )
)
_MILLISECONDS: Final = (
    """coalesce(try_cast(v AS BIGINT), epoch_ms(try_cast(trim(v, '"') AS TIMESTAMPTZ)))"""
)
_DATE: Final = f"TRY(strftime(make_timestamp_ms({_MILLISECONDS}), '\"%Y-%m-%dT%H:%M:%S.%gZ\"'))"
_BYTES: Final = "split_part(v, ' ', 2)"
_UUID: Final = f"IF(ltrim(v, '0') LIKE '4 %', TRY(hex(from_base64({_BYTES}))::UUID::VARCHAR), NULL)"
_MARKED: Final = f"""IF(regexp_matches(v, '^[0-9A-Fa-f]+ '),
    '"' || coalesce({_UUID}, {_BYTES}) || '"', coalesce({_DATE}, v))"""
"""SQL for the JSON text of a marked value: a subtype and base64, or else a date."""


def declare_types(
    texts: pa.Array, engine: Engine, has_dotted_keys: bool = False, with_dates: bool = False
) -> pa.Array:
    """Declares the decimals and floats of each document, and if wanted its dates; null if none.

    The format is that of :mod:`alder.conversion.sent_types`. Each distinct structure is examined
    once, because documents have few.
    """
    texts = pc.replace_substring_regex(texts, _FINE_DECIMAL, r'"$fineDecimal"\1')
    structures = engine.map("IF(json_valid(v), json_structure(v), NULL)", texts)
    distinct = structures.cast(pa.string()).dictionary_encode()
    wanted = (
        _DECIMAL_TAGS | {"$numberDouble": "float"} | ({"$date": "timestamp"} if with_dates else {})
    )
    found = [
        _declaration(text, has_dotted_keys, wanted) for text in distinct.dictionary.to_pylist()
    ]
    return take_rows(pa.array(found, pa.string()), distinct.indices)


def _declaration(structure: str, has_dotted_keys: bool, wanted: dict[str, str]) -> str | None:
    try:
        members = orjson.loads(structure)
    except ValueError:  # It is nested too deeply, and its document goes to quarantine.
        return None
    tags: dict[str, str] = {}
    for key, member in members.items() if isinstance(members, dict) else ():
        keys = key.split(".") if has_dotted_keys else [key]
        tags.update(_tags(member, join(keys), wanted))
        if len(keys) > 1 and keys[-1].isdecimal():  # It may be an element of a list.
            tags.update(_tags([member], join(keys[:-1]), wanted))
    return orjson.dumps(tags).decode() if tags else None


def _tags(structure: object, path: str, wanted: dict[str, str]) -> Iterator[tuple[str, str]]:
    pending = [(structure, path)]
    while pending:
        value, path = pending.pop()
        element = value[0] if isinstance(value, list) and value else value
        if not isinstance(element, dict):
            continue
        if tags := [tag for name, tag in wanted.items() if name in element]:
            yield path, tags[-1] if element is value else f"list<{tags[-1]}>"
        elif element is value:
            pending += [(member, child(path, key)) for key, member in element.items()]


def plain_json(texts: pa.Array, engine: Engine) -> pa.Array:
    """Converts extended JSON to plain JSON; null for a text that is not JSON."""
    texts = pc.if_else(pc.match_substring(texts, _MARK), None, pc.utf8_trim_whitespace(texts))
    if pc.any(pc.match_substring_regex(texts, "NaN|Infinity")).as_py():
        # Strict mode writes these without quotes. Strings are matched only to skip them.
        pattern = r'("(?:[^"\\]|\\.)*")|(NaN|-?Infinity)'
        texts = pc.replace_substring_regex(texts, pattern, rf"\1{_MARK}\2{_MARK}")
        texts = pc.replace_substring(pc.replace_substring(texts, 2 * _MARK, ""), _MARK, '"')
    texts = pc.replace_substring_regex(texts, _DECIMAL, r"\1")
    for pattern, replacement in _WRAPPERS:
        texts = pc.replace_substring_regex(texts, pattern, replacement)
    pieces = pc.split_pattern(texts, _MARK)
    ends, values = pieces.offsets.to_numpy(), pieces.values
    is_marked = pa.array((np.arange(len(values)) - np.repeat(ends[:-1], np.diff(ends))) % 2 == 1)
    if is_marked.true_count:
        converted = engine.map(_MARKED, values.filter(is_marked)).cast(pa.string())
        values = pc.replace_with_mask(values, is_marked, converted)
        texts = pc.binary_join(pa.ListArray.from_arrays(ends, values, mask=texts.is_null()), "")
    return pc.if_else(engine.map("json_valid(v)", texts), texts, None)
