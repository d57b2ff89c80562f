"""Reads the value at one path of each row, for keys, shard routing and deletion flags.

The text depends on the document alone. Most texts come from the decoded columns. If a value is in
no column of a simple type, it is read from the document itself: an object, a list, a fraction, or
any value of a path that got no column because the collection has too many.
"""

import json
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.field_types import column_name
from alder.catalog.paths import RECORD_FIELDS, split
from tailer.decode.engine import Engine
from tailer.rows.rules import Read, Rules

_SIMPLE_TAGS: Final = ("string", "int", "bool")


def key_texts(
    path: str, columns: pa.Table, docs: pa.Array, rules: Rules, engine: Engine
) -> pa.Array:
    """The value at a path: strings unquoted, other values as JSON; null if absent or null."""
    texts = pa.nulls(len(docs), pa.string())
    for tag in _SIMPLE_TAGS:
        texts = pc.coalesce(texts, _column(columns, tag, path))
    return _completed(texts, path, docs, rules.text_at, engine)


def json_texts(
    path: str, columns: pa.Table, docs: pa.Array, rules: Rules, engine: Engine
) -> pa.Array:
    """The value at a path as JSON text, so ``1`` and ``"1"`` differ; null if absent or null."""
    texts = _quoted(_column(columns, "string", path))
    for tag in _SIMPLE_TAGS[1:]:
        texts = pc.coalesce(texts, _column(columns, tag, path))
    return _completed(texts, path, docs, rules.value_at, engine)


def deletes_key(
    path: str, columns: pa.Table, docs: pa.Array, overflow: bool, rules: Rules, engine: Engine
) -> pa.Array:
    """True for each document whose flag at this path marks it as a deletion of its key.

    ``overflow`` means that the flag may have no column, so the documents are read as well.
    """
    if overflow:
        flags = json_texts(path, columns, docs, rules, engine)
    else:
        flags = _quoted(_column(columns, "string", path))
        for tag in ("bool", "int", "float"):
            flags = pc.coalesce(flags, _column(columns, tag, path))
    return pc.is_in(pc.utf8_lower(flags), pa.array(sorted(rules.deleting)))


def _column(columns: pa.Table, tag: str, path: str) -> pa.Array:
    name = column_name(tag, path)
    if name not in columns.column_names:
        return pa.nulls(columns.num_rows, pa.string())
    return columns.column(name).combine_chunks().cast(pa.string())


def _quoted(texts: pa.Array) -> pa.Array:
    encoded = texts.dictionary_encode()
    quoted = [json.dumps(text, ensure_ascii=False) for text in encoded.dictionary.to_pylist()]
    return pa.array(quoted, pa.string()).take(encoded.indices)


def _completed(texts: pa.Array, path: str, docs: pa.Array, read: Read, engine: Engine) -> pa.Array:
    if not texts.null_count or path in RECORD_FIELDS:
        return texts
    missing = pc.is_null(texts)
    found = read(split(path), docs.filter(missing), engine)
    places = np.cumsum(missing.to_numpy(zero_copy_only=False)) - 1
    spread = found.take(pa.array(np.maximum(places, 0)))
    return pc.if_else(missing, spread, texts)
