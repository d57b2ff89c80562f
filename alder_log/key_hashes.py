"""Hashes the keys of records, so that the log can tell whether two records may share a key.

Tailers decide what a record's key is. These hashes only promise that equal keys get equal hashes
under every version of the tailers' rules, so that a conflict is never missed.
"""

import re
from collections.abc import Iterable, Sequence
from functools import cache, reduce
from operator import getitem
from typing import TYPE_CHECKING, Final, NamedTuple

import numpy as np
import orjson
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.catalog import paths, sql_types
from alder.conversion.log_records import EMPTY_KEY, KEY, VALUE
from alder_common.catalog.key_types import compared_type, typed_texts

if TYPE_CHECKING:
    import duckdb

_HASHES: Final = r"""
SELECT hash(CASE WHEN regexp_matches(k, '^\s*[{[]') THEN '{'
    ELSE coalesce((try_cast(k AS DOUBLE) + 0)::VARCHAR, k) END) AS h FROM (SELECT %s AS k FROM t)
"""
"""A number has many spellings, and an object many orders of its members."""
_DOCUMENT_KEY: Final = "try(decode(v) ->> $pointer)"
_REPEATS_KEY: Final = (
    "SELECT bool_or(len(list_filter(try(json_keys(decode(v))), lambda k: k = $name)) > 1) FROM t"
)


_INTEGER: Final = rb"0|-?[1-9][0-9]{0,14}"
_NO_NUMBER: Final = rb"(?is:(?!inf|nan|0x|0b)(?=[a-z0-9])(?=.*([a-df-z]|[0-9]-))[ -~]*)"
_PLAIN: Final = {
    sql_types.UNKNOWN: re.compile(_INTEGER + b"|" + _NO_NUMBER),
    sql_types.BIGINT: re.compile(_INTEGER),
    sql_types.UUID: re.compile(rb"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"),
}
"""By the type in which keys are compared, those that are equal to no other key of the pattern."""


class Hashed(NamedTuple):
    """Hashes, each with the index of the key or record that it belongs to."""

    hashes: NDArray[np.int64]
    indexes: NDArray[np.int64]


def of_keys(keys: pa.Array | pa.ChunkedArray, key_path: str = "", key_type: str = "") -> Hashed:
    """The hash of each key, which is given as text or as its bytes.

    A key that is paired with a shard key is an object. The hash of its member at ``key_path``
    is added, because documents are hashed by that alone.
    """
    keys = keys.cast(pa.binary())
    hashes = _hashes("try(decode(v))", keys, {}, key_type)
    objects = np.flatnonzero(pc.starts_with(keys, "{"))
    if not (key_path and len(objects)):
        return Hashed(hashes, np.arange(len(keys)))
    member = {"pointer": paths.json_pointer([key_path])}
    hashes = np.append(hashes, _hashes(_DOCUMENT_KEY, keys.take(objects), member, key_type))
    return Hashed(hashes, np.append(np.arange(len(keys)), objects))


def of_records(records: pa.Table, key_path: str, key_type: str = "") -> Hashed | None:
    """The hashes of the keys of documents and deletions; None if a record may have any key."""
    if not key_path:
        return None
    keys = paths.split(key_path)
    is_deletion = pc.equal(pc.binary_length(records[VALUE]), 0)
    documents = records[VALUE].filter(pc.invert(is_deletion))
    # DuckDB reads the first value of a repeated member, but the document gets the last.
    if _query(_REPEATS_KEY, documents, {"name": keys[0]})[0].as_py():
        return None
    hashes = _hashes(_DOCUMENT_KEY, documents, {"pointer": paths.json_pointer(keys)}, key_type)
    indexes, deletions = np.flatnonzero(pc.invert(is_deletion)), np.flatnonzero(is_deletion)
    if not len(deletions):
        return Hashed(hashes, indexes)
    deleted = records[KEY].take(deletions)
    hashed = of_keys(pc.if_else(pc.equal(deleted, EMPTY_KEY), b"", deleted), key_path, key_type)
    return Hashed(np.append(hashes, hashed.hashes), np.append(indexes, deletions[hashed.indexes]))


def plain_keys(keys: Iterable[bytes | None], key_type: str) -> list[bytes] | None:
    """The keys, if each has only one spelling; else None. Such keys are equal only as bytes.

    Comparing a few of them takes microseconds, and hashing them some milliseconds.
    """
    pattern = _PLAIN.get(compared_type(key_type))
    plain = []
    for key in keys:
        if pattern is None or key is None or not pattern.fullmatch(key):
            return None
        plain.append(key)
    return plain


def plain_keys_of_records(records: pa.Table, key_path: str, key_type: str) -> list[bytes] | None:
    """Like :func:`plain_keys`, for the key of each document and deletion."""
    if not key_path:
        return None
    members = paths.split(key_path)
    pairs = zip(records[VALUE].to_pylist(), records[KEY].to_pylist(), strict=True)
    return plain_keys((_key_in(value, members) if value else key for value, key in pairs), key_type)


def _key_in(document: bytes, members: Sequence[str]) -> bytes | None:
    try:
        value = reduce(getitem, members, orjson.loads(document))
    except ValueError, KeyError, TypeError:
        return None
    return str(value).encode() if type(value) in (int, str) else None


def _hashes(
    key_sql: str, values: pa.ChunkedArray, parameters: dict[str, str], key_type: str
) -> NDArray[np.int64]:
    if target := compared_type(key_type):
        texts = _query(f"SELECT {key_sql} FROM t", values, parameters).combine_chunks()
        key_sql, values, parameters = "v", pa.chunked_array([typed_texts(texts, target)]), {}
    hashes: NDArray[np.uint64] = _query(_HASHES % key_sql, values, parameters).to_numpy()
    return hashes.view(np.int64)


def _query(sql: str, values: pa.ChunkedArray, parameters: dict[str, str]) -> pa.ChunkedArray:
    with _database().cursor() as cursor:
        cursor.register("t", pa.table({"v": values}))
        return cursor.sql(sql, params=parameters).to_arrow_table().column(0)


@cache
def _database() -> duckdb.DuckDBPyConnection:
    # DuckDB takes long to import, and a log that gets no UPDATE never needs it.
    from alder.sql import duckdb_engine

    return duckdb_engine.connect()
