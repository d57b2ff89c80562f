"""Converts the MongoDB documents in Debezium's change events to plain JSON.

The connector writes a document as a string of Extended JSON: whole documents in the legacy strict
mode, keys and updated fields in relaxed mode. A value must get the same text in every mode, because
otherwise a deletion would not find its document.
"""

import pyarrow as pa
import pyarrow.compute as pc

from alder_common.records.change_events import UPDATE
from tailer.decode.engine import Engine
from tailer.decode.extended_json import NEEDS_TYPE, declare_types, plain_json
from tailer.rows.record_keys import document_keys


def documents_in(values: pa.Array, engine: Engine) -> pa.Array:
    """Replaces each JSON string by the document in it, or by null if it has no valid JSON.

    All other values are unchanged.
    """
    is_string = pc.fill_null(pc.starts_with(values, '"'), False)
    if not is_string.true_count:
        return values
    texts = engine.map("v ->> '$'", values.filter(is_string)).cast(pa.string())
    return pc.replace_with_mask(values, is_string, plain_json(texts, engine))


def id_documents(record_keys: pa.Array, engine: Engine) -> pa.Array:
    """Builds ``{"_id": ...}`` from each record's key, whose field ``id`` has the id as a string."""
    ids = plain_json(document_keys("id", record_keys, engine), engine)
    return pc.binary_join_element_wise('{"_id":', ids, "}", "")


def updates_of(descriptions: pa.Array, engine: Engine) -> pa.Array:
    """Converts each ``updateDescription`` to the change that a leaf applies; null if invalid."""
    names = ("updatedFields", "removedFields", "truncatedArrays")
    parts = engine.project([f"coalesce(v -> '/{name}', 'null')" for name in names], descriptions)
    updated, removed, truncated = (part.cast(pa.string()) for part in parts)
    return pc.binary_join_element_wise(
        *(UPDATE + '{"updatedFields":', documents_in(updated, engine)),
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
    is_update, types = pointer != "$", pa.nulls(len(values), pa.string())
    is_chosen = pc.starts_with(values, "{" if is_update else '"').fill_null(False)
    if is_chosen.true_count:
        is_chosen = pc.and_kleene(is_chosen, pc.match_substring_regex(values, NEEDS_TYPE))
    if not is_chosen.true_count:
        return types
    texts = engine.map(f"v ->> '{pointer}'", values.filter(is_chosen)).cast(pa.string())
    declared = declare_types(texts, engine, is_update)
    return pc.replace_with_mask(types, is_chosen, declared)
