"""Converts the rows of COPY FROM STDIN to documents.

COPY data has no types. If a field already exists in the collection, its values get the field's
type. The type of a new field is inferred from its first values.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Final

import duckdb
import orjson
import pyarrow as pa
import pyarrow.compute as pc

from alder.arrow_take import take_rows
from alder.catalog import field_types, paths, sql_types
from alder.catalog.model import Collection
from alder.catalog.sql_types import SqlType
from alder.conversion import documents, tables
from alder.sql import duckdb_engine
from alder.v1 import query_pb2
from alder_common.records.lengths import check_lengths
from alder_server.gateways.postgres.copying.local_times import as_instants, in_zone
from alder_server.gateways.postgres.copying.options import Options
from alder_server.gateways.postgres.copying.splitting import Splitter
from alder_server.gateways.postgres.errors import PgError, State
from alder_server.gateways.postgres.types import Oid, oid_of
from alder_server.gateways.postgres.values.reading import read

WHOLE_DOCUMENT: Final = "_doc"
_KEYS_BYTES_MAX: Final = 4 << 20
_JSON: Final = pa.json_()
_NUMBER: Final = r"^-?(0|[1-9]\d*)(\.\d+)?([eE][+-]?\d+)?$"
_LONG_INTEGER: Final = r"^-?[1-9]\d{15,}$"
"""An integer that a float may round."""
_TRUTH: Final = r"^(?i:t|f|true|false)$"
_INTERVAL: Final = pa.month_day_nano_interval()
_READ_INTERVAL: Final = (
    "if(abs(hour(replace(x, '+', '')::INTERVAL)) >= 2562047, "
    "error('an interval must have fewer than 2562047 hours; use days'), "
    "replace(x, '+', '')::INTERVAL)"
)
"""DuckDB can't read the plus signs that PostgreSQL writes, and more hours overflow in Arrow."""
_WIDE_BYTES: Final = 8
_WIDENED: Final[dict[int, int]] = {Oid.INT2: Oid.INT8, Oid.INT4: Oid.INT8, Oid.FLOAT4: Oid.FLOAT8}
_DECLARED: Final = {
    "BOOLEAN": pa.bool_(), "SMALLINT": pa.int16(), "INTEGER": pa.int32(), "BIGINT": pa.int64(),
    "FLOAT": pa.float32(), "DOUBLE": pa.float64(), "VARCHAR": pa.string(), "BLOB": pa.binary(),
    "DATE": pa.date32(), "TIME": pa.time64("us"), "TIMESTAMP": pa.timestamp("us"),
    "TIMESTAMP_S": pa.timestamp("us"), "TIMESTAMP_MS": pa.timestamp("us"),
    "TIMESTAMP_NS": pa.timestamp("ns"), "INTERVAL": _INTERVAL,
}  # fmt: skip
_MIXED: Final = {
    "DOUBLE": pa.float64(),
    "DOUBLE[]": pa.list_(pa.float64()),
    "DECIMAL(38,0)": pa.decimal128(38, 0),
}


class Reader:
    """Converts the data of one COPY FROM STDIN statement to batches of documents."""

    def __init__(
        self,
        options: Options,
        names: Sequence[str],
        columns: Iterable[query_pb2.Column],
        collection: Collection | None = None,
        zone: str = "",
    ) -> None:
        """The argument ``names`` is the column list in the COPY statement, which may be empty.

        ``columns`` describes the columns that the collection already has. Rows must fit the
        constraints of ``collection``. A time without an offset is in ``zone``.
        """
        self._rows = 0
        self.binary = options.format == "binary"
        columns = list(columns)
        self._types = _top_level(columns)
        self._undeclared = {paths.split(one.path)[0] for one in columns if one.types}
        self._declared = collection.settings.columns if collection else ()
        self._required = [one.name for one in self._declared if one.required]
        self._required += collection.required_fields if collection else ()
        self._zone = zone
        self.names = self._known(names) or list(() if options.header else self._types)
        self._splitter = Splitter(options, self.names)
        if not self.names and not options.header:
            raise PgError(
                State.INVALID_VALUE,
                "COPY can't infer the columns: the collection has no fields yet, or you aren't "
                "allowed to query it; list the columns, as in COPY t (a, b), or send a HEADER line",
            )
        untyped = [name for name in self.names if self._types.get(name) is None]
        if self.binary and untyped and self.names != [WHOLE_DOCUMENT]:
            raise PgError(
                State.NOT_SUPPORTED,
                f"the binary format can't be used, because the field {untyped[0]!r} has no known "
                "type; use FORMAT text or FORMAT csv",
            )

    def batches(self, data: bytes, last: bool) -> Iterator[documents.Batch]:
        """Takes the next chunk of COPY data, and yields the rows completed so far as documents."""
        columns = self._splitter.columns(data, last)
        if not columns:
            return
        names = self._known(self._splitter.names)
        if names == [WHOLE_DOCUMENT]:
            batches = documents.batches(one.as_py() for one in columns[0].drop_null())
        else:
            for name in self._required:
                if name not in names or columns[names.index(name)].null_count:
                    raise PgError(State.INVALID_VALUE, f"every row needs a value for {name}")
            table = pa.table(list(map(self._typed, names, columns, strict=True)), names=names)
            check_lengths(self._declared, table)
            # A document includes the column names, so it may be far longer than its row.
            rows = table.to_reader(_KEYS_BYTES_MAX // sum(len(name) + 8 for name in names) + 1)
            converted = tables.documents_of(tables.batches_of(rows) or ())
            batches = (one for pair in converted for one in documents.batches_of_rows(*pair))
        self._rows += len(columns[0])
        yield from batches

    def _known(self, names: Sequence[str]) -> list[str]:
        """As in INSERT, a name means the field that differs from it only in letter case."""
        known = [paths.matching(name, self._types) or name for name in names]
        return known if len(set(known)) == len(known) else list(names)

    def _typed(self, name: str, column: pa.Array) -> pa.Array:
        if column.null_count == len(column):
            return pa.nulls(len(column), pa.string())
        kind = self._types.get(name)
        if kind is None:
            kind = self._types[name] = _inferred(column)
        if kind == _JSON and self.binary:
            column = pc.replace_substring_regex(column, r"^\x01", "")  # The version of jsonb.
        # A field that has had only integers so far may receive other numbers.
        if kind == _JSON or (kind == pa.int64() and not self.binary and _inferred(column) == _JSON):
            return _as_json(self._converted(name, column, pa.string()))
        is_seen_float = kind == pa.float64() and name in self._undeclared and not self.binary
        if is_seen_float and pc.match_substring_regex(column, _LONG_INTEGER).true_count:
            self._converted(name, column, kind)  # Refuses what is not a number.
            return _as_json(self._converted(name, column, pa.string()))
        if kind in (_INTERVAL, pa.list_(_INTERVAL)):
            as_text = pa.string() if kind == _INTERVAL else pa.list_(pa.string())
            return _intervals(name, self._converted(name, column, as_text, oid_of(kind)))
        values = self._converted(name, column, kind)
        if pa.types.is_floating(kind) and pc.is_nan(values).true_count:
            raise PgError(
                State.INVALID_TEXT,
                f"column {name!r} has NaN, which JSON can't represent; use NULL",
            )
        is_list = pa.types.is_list(kind)
        if not pa.types.is_timestamp(kind.value_type if is_list else kind):
            return values
        if self._zone and not self.binary:
            texts = self._converted(name, column, pa.list_(pa.string()) if is_list else pa.string())
            values = in_zone(values, texts, self._zone)
        declared = next((one.sql_type for one in self._declared if one.name == name), "")
        return as_instants(values, SqlType(declared).innermost)

    def _converted(self, name: str, column: pa.Array, kind: pa.DataType, oid: int = 0) -> pa.Array:
        """``oid`` is the type in which the values were sent, if it is not that of ``kind``."""
        oid = oid or oid_of(kind)
        if oid == Oid.TEXT or (not self.binary and oid != Oid.BYTEA):
            with suppress(pa.ArrowInvalid, pa.ArrowNotImplementedError):
                return column.cast(pa.string()).cast(kind)
        # Arrow can't parse this format, or a value is invalid: parse each distinct value singly.
        encoded = column.dictionary_encode()
        values = []
        for data in encoded.dictionary.to_pylist():
            # Queries report narrow numbers with 8 bytes, so asyncpg sends them like that.
            sent = _WIDENED.get(oid, oid) if self.binary and len(data) == _WIDE_BYTES else oid
            try:
                values.append(pa.scalar(read(data, sent, self.binary), kind))
            except (PgError, ValueError, TypeError, OverflowError) as error:
                row = self._rows + column.index(data).as_py() + 1
                raise PgError(
                    State.INVALID_BINARY if self.binary else State.INVALID_TEXT,
                    f"row {row}, column {name!r}: {data[:80].decode(errors='replace')!r} is not a "
                    f"valid {kind}",
                ) from error
        return take_rows(pa.array(values, kind), encoded.indices)


def _intervals(name: str, texts: pa.Array) -> pa.Array:
    """Parses strings, or lists of strings, as intervals. Arrow has no such cast."""
    is_list = pa.types.is_list(texts.type)
    value = f"list_transform(x, lambda x: {_READ_INTERVAL})" if is_list else _READ_INTERVAL
    try:
        with duckdb_engine.client_connection() as engine:
            engine.register("texts", pa.table({"x": texts}))
            return engine.sql(f"SELECT {value} FROM texts").to_arrow_table()[0].combine_chunks()
    except (duckdb.DataError, duckdb.InvalidInputException) as error:
        reason = str(error).splitlines()[0]
        raise PgError(State.INVALID_TEXT, f"column {name!r}: {reason}") from error


def _top_level(columns: Iterable[query_pb2.Column]) -> dict[str, pa.DataType | None]:
    """Returns the type of each top-level field. The type is None if the field was always null."""
    types: dict[str, pa.DataType | None] = {}
    for column in columns:
        if column.path.partition(".")[0] in paths.RECORD_FIELDS:
            continue
        key, *inner = paths.split(column.path)
        tags = [tag for tag in column.types if tag != field_types.EMPTY_LIST]
        if inner or key in types or column.sql_type in ("JSON", "VARIANT"):
            types[key] = _JSON
        elif len(tags) > 1:
            types[key] = _MIXED.get(column.sql_type, _JSON)
        elif column.types:
            types[key] = field_types.arrow_type(tags[0] if tags else "list<string>")
        else:
            types[key] = _declared(column.sql_type)
    return types


def _declared(sql_type: str) -> pa.DataType | None:
    """The type of a column of CREATE TABLE; None if its values decide."""
    sql = SqlType(sql_type)
    if sql.element is not None:
        return pa.list_(_declared(sql.element) or pa.string())
    if 0 < sql.precision <= sql_types.DIGITS_MAX:
        return pa.decimal128(sql.precision, sql.scale)
    return _DECLARED.get(sql_type.partition(" ")[0])


def _inferred(column: pa.Array) -> pa.DataType:
    """Infers the type of a new field from its values: number, boolean or string.

    Numbers get the type JSON, so that their text is copied as it is and no digits are lost.
    """
    if not pc.match_substring_regex(column, _NUMBER).false_count:
        return _JSON
    return pa.string() if pc.match_substring_regex(column, _TRUTH).false_count else pa.bool_()


def _as_json(texts: pa.Array) -> pa.Array:
    """Converts strings to JSON: valid JSON is kept as it is, and other text is quoted."""
    others = pc.invert(pc.match_substring_regex(texts, _NUMBER)).fill_null(False)
    if others.true_count:
        values = [_json_text(text) for text in texts.filter(others).to_pylist()]
        texts = pc.replace_with_mask(texts, others, pa.array(values))
    return pa.ExtensionArray.from_storage(_JSON, texts)


def _json_text(text: str) -> str:
    try:
        orjson.loads(text)
    except orjson.JSONDecodeError:
        return orjson.dumps(text).decode()
    return text
