"""Gives one text to all spellings of a key that its declared type makes equal.

In a ``bigint`` column, ``3``, ``"3"`` and ``"3.0"`` are all read as 3, so they must be one key. The
text comes from the conversion that queries use (:mod:`alder_common.sql.declared_types`). A key that
does not fit its type keeps its own text.

Stored keys depend on these texts, so a change of them needs a step in :mod:`upgrade.steps`.
"""

import threading
from functools import cache, lru_cache
from typing import TYPE_CHECKING, Final, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog import paths, sql_types
from alder.catalog.model import Collection
from alder.catalog.sql_types import SqlType
from alder_common.sql.declared_types import conversion, target_of

if TYPE_CHECKING:
    import duckdb

_INTEGER: Final = r"0|-?[1-9][0-9]*"
_DAY: Final = r"\d{4}-\d\d-\d\d"
_DAY_US: Final = 86_400_000_000
_CLOCK: Final = r"([01]\d|2[0-3]):[0-5]\d:[0-5]\d(\.\d{0,5}[1-9])?"
_CANONICAL: Final = {
    sql_types.BIGINT: _INTEGER,
    sql_types.DOUBLE: r"0|-?[1-9][0-9]{0,14}",
    sql_types.UUID: r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}",
    sql_types.BOOLEAN: "true|false",
    sql_types.DATE: _DAY,
    sql_types.TIME: _CLOCK,
    sql_types.TIMESTAMP: f"{_DAY}T{_CLOCK}Z",
    sql_types.TIMESTAMP_NS: f"{_DAY}T{_CLOCK}Z",
}
"""Patterns for the usual keys, which keep their text and so need no query."""
_DATABASE_LOCK: Final = threading.Lock()


class KeyTypes(NamedTuple):
    """The types in which the key and the shard key are compared; empty for a comparison as text."""

    key: SqlType = sql_types.UNKNOWN
    shard_key: SqlType = sql_types.UNKNOWN


UNTYPED: Final = KeyTypes()


def declared_key_types(collection: Collection) -> KeyTypes:
    """The types that the declared columns give to the fields which identify a document."""
    settings = collection.settings
    # With a transformation or an envelope, the columns describe the records, not the documents.
    if not (collection.keyed and settings.columns) or settings.converts_records:
        return UNTYPED
    declared = {column.name: column.sql_type for column in settings.columns}

    def type_at(path: str) -> SqlType:
        name, *inside = paths.split(path)
        if inside or path in paths.RECORD_FIELDS:
            return sql_types.UNKNOWN
        return compared_type(declared.get(paths.matching(name, declared) or "", ""))

    return KeyTypes(type_at(collection.key_path), type_at(collection.sharded_by))


@lru_cache(maxsize=256)
def compared_type(declared: str) -> SqlType:
    """The type in which the keys of a column are compared. It is safe inside SQL."""
    target = target_of(declared, {""})
    return sql_types.UNKNOWN if target == sql_types.VARCHAR else target


def typed_texts(texts: pa.Array, target: SqlType) -> pa.Array:
    """The canonical text of each key in a type of :class:`KeyTypes`. Nulls stay null."""
    if not target:
        return texts
    pattern = _canonical_pattern(target)
    is_odd = texts.is_valid()
    if pattern:
        is_odd = pc.invert(pc.match_substring_regex(texts, f"^({pattern})$")).fill_null(False)
    if pattern and target == sql_types.UUID and is_odd.true_count:
        # Some platforms write all their UUIDs in upper case.
        is_usual = pc.match_substring_regex(lowered := pc.ascii_lower(texts), f"^({pattern})$")
        texts, is_odd = pc.if_else(is_usual, lowered, texts), pc.invert(is_usual).fill_null(False)
    if not is_odd.true_count:
        return texts
    with _DATABASE_LOCK:
        cursor = _database().cursor()
    with cursor:
        cursor.register("keys", pa.table({"a0": texts.filter(is_odd)}))
        converted = cursor.sql(_query(target)).to_arrow_table().column(0)
    return pc.replace_with_mask(texts, is_odd, converted.combine_chunks().cast(texts.type))


def _canonical_pattern(target: SqlType) -> str:
    if target.is_list or not target.is_decimal:
        return _CANONICAL.get(target, "")
    if not target.scale:
        return _INTEGER
    return rf"{_INTEGER}|-?(0|[1-9][0-9]*)\.[0-9]{{0,{target.scale - 1}}}[1-9]"


@lru_cache(maxsize=256)
def _query(target: SqlType) -> str:
    if target.element is None:
        source, value, text = "a0", conversion(sql_types.VARCHAR, target), _text_sql("v", target)
    else:
        source = "CASE WHEN starts_with(a0, '[') THEN try_cast(a0 AS JSON) END"
        value = conversion(sql_types.JSON, target)
        text = f"to_json(list_transform(v, lambda e: {_text_sql('e', target.element)}))::VARCHAR"
    converted = f"SELECT sent, {value} AS v FROM (SELECT a0 AS sent, {source} AS a0 FROM keys)"
    return f"SELECT coalesce({text}, sent) FROM ({converted})"


def _text_sql(value: str, target: SqlType) -> str:
    """SQL for the text of a converted value. Converting that text gives the same value again."""
    if target.is_timestamp:
        return f"replace({value}::VARCHAR, ' ', 'T') || 'Z'"
    if target == sql_types.BLOB:
        return rf"'\x' || lower(hex({value}))"
    if target == sql_types.INTERVAL:
        # SQL compares intervals by their length, in which a month has 30 days.
        days, rest = (f"epoch_us({value}) {sign} {_DAY_US}" for sign in ("//", "%"))
        return f"TRY(to_days(({days})::INTEGER) + to_microseconds({rest}))::VARCHAR"
    if target.is_float:
        # Adding zero turns -0.0 into 0.0.
        return rf"regexp_replace(({value} + 0)::VARCHAR, '\.0$', '')"
    if target.is_decimal and target.scale:
        # DuckDB omits the zero before the point in some types.
        digits = rf"regexp_replace({value}::VARCHAR, '^(-?)\.', '\10.')"
        return f"rtrim(rtrim({digits}, '0'), '.')"
    return f"{value}::VARCHAR"


@cache
def _database() -> duckdb.DuckDBPyConnection:
    # DuckDB takes long to import, and most processes never see a key in an unusual spelling.
    from alder.sql import duckdb_engine

    return duckdb_engine.connect()
