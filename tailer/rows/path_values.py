"""Reads the value at one path of each row as text, for keys, shard routing and deletion flags.

The text depends only on the document. Strings, integers and booleans are taken from the decoded
columns. Other values are read from the document itself: objects, lists, floats, and any value whose
path got no column because the collection has too many fields.
"""

import json
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.arrow_take import take_rows
from alder.catalog.baseline import KeyForm
from alder.catalog.field_types import column_name
from alder.catalog.model import DEBEZIUM_DELETED
from alder.catalog.paths import RECORD_FIELDS, split
from alder_common.catalog.sharding import Sharding
from tailer.decode.engine import Engine
from tailer.decode.key_forms import KeyReader, Read, key_reader
from tailer.decode.model import Mask

_SIMPLE_TAGS: Final = ("string", "int", "bool")
_OTHER_FLAG_TAGS: Final = ("bool", "int", "float")
_DELETING: Final = ("true", '"true"', "1", '"1"')
"""The lowercase JSON texts that mark a deletion."""


def key_texts(
    path: str, columns: pa.Table, docs: pa.Array, reader: KeyReader, engine: Engine
) -> pa.Array:
    """The value at a path: strings unquoted, other values as JSON; null if absent or null."""
    texts = pa.nulls(len(docs), pa.string())
    for tag in _SIMPLE_TAGS:
        texts = pc.coalesce(texts, _column(columns, tag, path))
    return _completed(texts, path, docs, reader.text_at, engine)


def json_texts(
    path: str, columns: pa.Table, docs: pa.Array, reader: KeyReader, engine: Engine
) -> pa.Array:
    """The value at a path as JSON text, so ``1`` and ``"1"`` differ; null if absent or null."""
    texts = _quoted(_column(columns, "string", path))
    for tag in _SIMPLE_TAGS[1:]:
        texts = pc.coalesce(texts, _column(columns, tag, path))
    return _completed(texts, path, docs, reader.value_at, engine)


def shard_by_texts(
    sharding: Sharding, columns: pa.Table, docs: pa.Array, engine: Engine
) -> pa.Array | None:
    """The value of the shard key as it is hashed; None if there is none besides the key."""
    if sharding.path == sharding.key_path:
        return None
    read = json_texts if sharding.hashes_json else key_texts
    return read(sharding.path, columns, docs, key_reader(sharding.key_form), engine)


def deletes_key(
    path: str, columns: pa.Table, docs: pa.Array, overflow: bool, engine: Engine
) -> pa.Array:
    """Returns a mask of the documents whose deletion flag, at ``path``, is set.

    ``overflow`` is true if the limit on fields was reached. The deletion flag may then have no
    column, so the flag is also looked up in the document texts.
    """
    names = {column_name(tag, path) for tag in ("string", *_OTHER_FLAG_TAGS)}
    # Every collection with a key has a flag, but the documents of most never name it.
    may_be_named = overflow and (
        path != DEBEZIUM_DELETED or pc.match_substring(docs, path).true_count
    )
    if not may_be_named and names.isdisjoint(columns.column_names):
        return pa.repeat(False, len(docs))
    if may_be_named:
        flags = json_texts(path, columns, docs, key_reader(KeyForm.NORMAL), engine)
    else:
        flags = _quoted(_column(columns, "string", path))
        for tag in _OTHER_FLAG_TAGS:
            flags = pc.coalesce(flags, _column(columns, tag, path))
    return pc.is_in(pc.utf8_lower(flags), pa.array(_DELETING))


def has_simple_value(path: str, columns: pa.Table) -> Mask:
    """The rows whose value at a path is read from a column, and not from the document."""
    found = np.zeros(columns.num_rows, np.bool_)
    for name in {column_name(tag, path) for tag in _SIMPLE_TAGS} & set(columns.column_names):
        found |= columns.column(name).is_valid().to_numpy()
    return found


def _column(columns: pa.Table, tag: str, path: str) -> pa.Array:
    name = column_name(tag, path)
    if name not in columns.column_names:
        return pa.nulls(columns.num_rows, pa.string())
    return columns.column(name).combine_chunks().cast(pa.string())


def _quoted(texts: pa.Array) -> pa.Array:
    encoded = texts.dictionary_encode()
    quoted = [json.dumps(text, ensure_ascii=False) for text in encoded.dictionary.to_pylist()]
    return take_rows(pa.array(quoted, pa.string()), encoded.indices)


def _completed(texts: pa.Array, path: str, docs: pa.Array, read: Read, engine: Engine) -> pa.Array:
    if not texts.null_count or path in RECORD_FIELDS:
        return texts
    missing = pc.is_null(texts)
    found = read(split(path), docs.filter(missing), engine)
    is_missing = missing.to_numpy(zero_copy_only=False)
    spread = take_rows(found, pa.array(np.cumsum(is_missing) - 1, mask=~is_missing))
    return pc.if_else(missing, spread, texts)
