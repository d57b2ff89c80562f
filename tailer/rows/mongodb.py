"""Converts the MongoDB documents in Debezium's change events to plain JSON.

The connector writes a document as a string of extended JSON
(https://www.mongodb.com/docs/manual/reference/mongodb-extended-json/): whole documents in the
legacy strict mode, keys and updated fields in relaxed mode. A value must get the same text in every
mode, because otherwise a deletion would not find its document.

Regular expressions can find the type wrappers, because the quotes inside a string are escaped.
"""

from collections.abc import Iterator
from typing import Final

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc

from alder.arrow_take import take_rows
from alder.catalog.paths import child, join
from alder_common.records.change_events import UPDATE
from tailer.decode.engine import Engine
from tailer.rows.record_keys import document_keys
from tailer.rows.rules import Rules

_MARK: Final = "\x01"
"""Encloses the values that still need converting. JSON never has this character unescaped."""
_BASE64: Final = r'"([A-Za-z0-9+/=]*)"'
_SUBTYPE: Final = r'"([0-9A-Fa-f]{1,2})"'
_NUMBER: Final = r"-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?"
_DECIMAL: Final = rf'\{{\s*"\$numberDecimal"\s*:\s*"({_NUMBER})"\s*\}}'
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


def documents_in(values: pa.Array, rules: Rules, engine: Engine) -> pa.Array:
    """Replaces each JSON string by the document in it, or by null if it has no valid JSON.

    All other values are unchanged.
    """
    is_string = pc.fill_null(pc.starts_with(values, '"'), False)
    if not is_string.true_count:
        return values
    texts = engine.map("v ->> '$'", values.filter(is_string)).cast(pa.string())
    return pc.replace_with_mask(values, is_string, _plain(texts, rules, engine))


def id_documents(record_keys: pa.Array, rules: Rules, engine: Engine) -> pa.Array:
    """Builds ``{"_id": ...}`` from each record's key, whose field ``id`` has the id as a string."""
    ids = _plain(document_keys("id", record_keys, rules, engine), rules, engine)
    return pc.binary_join_element_wise('{"_id":', ids, "}", "")


def updates_of(descriptions: pa.Array, rules: Rules, engine: Engine) -> pa.Array:
    """Converts each ``updateDescription`` to the change that a leaf applies; null if invalid."""
    names = ("updatedFields", "removedFields", "truncatedArrays")
    parts = engine.project([f"coalesce(v -> '/{name}', 'null')" for name in names], descriptions)
    updated, removed, truncated = (part.cast(pa.string()) for part in parts)
    return pc.binary_join_element_wise(
        *(UPDATE + '{"updatedFields":', documents_in(updated, rules, engine)),
        *(',"removedFields":', removed, ',"truncatedArrays":', truncated, "}}", ""),
    )


def decimal_types(after: pa.Array, descriptions: pa.Array, engine: Engine) -> pa.Array | None:
    """Declares the decimals of each event's document, or else those of its updated fields.

    Returns None if no event has any. The format is that of :mod:`alder.conversion.sent_types`.
    """
    types = _decimal_types(after, "$", engine)
    updates = pc.if_else(pc.starts_with(after, '"').fill_null(False), None, descriptions)
    types = pc.coalesce(types, _decimal_types(updates, "/updatedFields", engine))
    return types if types.null_count < len(types) else None


def _decimal_types(values: pa.Array, pointer: str, engine: Engine) -> pa.Array:
    """Looks at each distinct structure once, because documents have few."""
    is_update, types = pointer != "$", pa.nulls(len(values), pa.string())
    is_chosen = pc.starts_with(values, "{" if is_update else '"').fill_null(False)
    if is_chosen.true_count:
        is_chosen = pc.and_kleene(is_chosen, pc.match_substring(values, "$numberDecimal"))
    if not is_chosen.true_count:
        return types
    texts = engine.map(f"v ->> '{pointer}'", values.filter(is_chosen)).cast(pa.string())
    texts = pc.replace_substring_regex(texts, _FINE_DECIMAL, r'"$fineDecimal"\1')
    structures = engine.map("IF(json_valid(v), json_structure(v), NULL)", texts)
    distinct = structures.cast(pa.string()).dictionary_encode()
    found = [_declaration(text, is_update) for text in distinct.dictionary.to_pylist()]
    declared = take_rows(pa.array(found, pa.string()), distinct.indices)
    return pc.replace_with_mask(types, is_chosen, declared)


def _declaration(structure: str, has_dotted_keys: bool) -> str | None:
    try:
        members = orjson.loads(structure)
    except ValueError:  # It is nested too deeply, and its document goes to quarantine.
        return None
    tags: dict[str, str] = {}
    for key, member in members.items() if isinstance(members, dict) else ():
        keys = key.split(".") if has_dotted_keys else [key]
        tags.update(_decimal_tags(member, join(keys)))
        if len(keys) > 1 and keys[-1].isdecimal():  # It may be an element of a list.
            tags.update(_decimal_tags([member], join(keys[:-1])))
    return orjson.dumps(tags).decode() if tags else None


def _decimal_tags(structure: object, path: str) -> Iterator[tuple[str, str]]:
    pending = [(structure, path)]
    while pending:
        value, path = pending.pop()
        element = value[0] if isinstance(value, list) and value else value
        if not isinstance(element, dict):
            continue
        if tags := [tag for name, tag in _DECIMAL_TAGS.items() if name in element]:
            yield path, tags[-1] if element is value else f"list<{tags[-1]}>"
        elif element is value:
            pending += [(member, child(path, key)) for key, member in element.items()]


def _plain(texts: pa.Array, rules: Rules, engine: Engine) -> pa.Array:
    """Converts extended JSON to plain JSON; null for a text that is not JSON."""
    texts = pc.if_else(pc.match_substring(texts, _MARK), None, pc.utf8_trim_whitespace(texts))
    if pc.any(pc.match_substring_regex(texts, "NaN|Infinity")).as_py():
        # Strict mode writes these without quotes. Strings are matched only to skip them.
        pattern = r'("(?:[^"\\]|\\.)*")|(NaN|-?Infinity)'
        texts = pc.replace_substring_regex(texts, pattern, rf"\1{_MARK}\2{_MARK}")
        texts = pc.replace_substring(pc.replace_substring(texts, 2 * _MARK, ""), _MARK, '"')
    if rules.can.schema_types:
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
