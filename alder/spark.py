"""The data source ``alder`` for PySpark, whose tasks read the parts of a result at one cut.

    alder.spark.register(spark)
    events = spark.read.format("alder").option("server", "host:7700").load("events")

The reader has no ``pushFilters``. Spark keeps only the last filters that it has pushed for a loaded
data frame, and applies them to all its scans, so an unfiltered scan would lose rows. The options
``where`` and ``columns`` are pushed down instead.
"""

import time
import warnings
from collections.abc import Iterator, Mapping, MutableMapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import pyarrow as pa

from alder.catalog.field_types import quote
from alder.client import Connection, Cursor, Part, Token, connect
from alder.client.channel import resolve_target
from alder.conversion.json_type import is_json, with_schema
from alder.dbapi_errors import invalid_argument
from alder.errors import AlderError, Reason

try:
    from pyspark.sql import SparkSession
    from pyspark.sql.datasource import DataSource, DataSourceReader, InputPartition
    from pyspark.sql.pandas.types import from_arrow_schema
    from pyspark.sql.types import StructType
except ImportError as error:
    raise ImportError(
        "alder.spark needs PySpark 4.1 or newer; install Alder or its client with the extra `spark`"
    ) from error

TASK_TIMEOUT_S: Final = 3_600.0
"""A task fetches rows only as fast as Spark consumes them, which counts towards its timeout."""
_RESTART_S_MAX: Final = 60.0
_RETRY_S: Final = 0.5
_CREDENTIALS: Final = ("token", "tls_ca", "tls_cert", "tls_key")
_OPTIONS: Final = (
    *("server", *_CREDENTIALS, "timeout_s", "path", "query", "columns", "where", "parts"),
    *("cut", "as_of", "min_positions", "min_lsn"),
)
_INSTANT: Final = pa.timestamp("us", "UTC")
_CONVERTED: Final = {
    pa.null(): pa.string(),
    pa.large_string(): pa.string(),
    pa.string_view(): pa.string(),
    pa.large_binary(): pa.binary(),
    pa.binary_view(): pa.binary(),
    pa.uint8(): pa.int16(),
    pa.uint16(): pa.int32(),
    pa.uint32(): pa.int64(),
    pa.uint64(): pa.decimal128(20, 0),
}
_KEPT: Final = frozenset(
    {pa.bool_(), pa.float32(), pa.float64(), pa.string(), pa.binary(), pa.date32()}
)


def register(spark: SparkSession) -> None:
    """Makes ``spark.read.format("alder")`` available in a session."""
    spark.dataSource.register(AlderSource)


@dataclass(frozen=True, slots=True)
class _Server:
    """How to connect. Credentials that no option gives are those of each process's environment."""

    address: str
    timeout_s: float
    credentials: Mapping[str, str] = field(repr=False)

    def connect(self) -> Connection:
        return connect(self.address, timeout_s=self.timeout_s, **self.credentials)


class AlderSource(DataSource):  # type: ignore[misc]
    """Takes the cut during ``load()``, so that all actions on a data frame read the same rows."""

    def __init__(self, options: MutableMapping[str, str]) -> None:
        super().__init__(options)
        if unknown := sorted({*options} - {*_OPTIONS}):
            raise invalid_argument(f"there is no option {unknown[0]}; use {', '.join(_OPTIONS)}")
        server = _Server(
            resolve_target(options.get("server")),
            _parse_count(options, "timeout_s") or TASK_TIMEOUT_S,
            {name: options[name] for name in _CREDENTIALS if name in options},
        )
        with server.connect() as connection:
            parts, columns = _plan_parts(connection, options)
        for warning in parts[0].warnings:
            warnings.warn(warning, stacklevel=1)
        self._reader = _Reader(server, parts, columns)

    @classmethod
    def name(cls) -> str:
        """The argument of ``spark.read.format``."""
        return "alder"

    def schema(self) -> StructType:
        """The columns at the cut."""
        return from_arrow_schema(self._reader.columns)

    def reader(self, schema: StructType) -> DataSourceReader:
        """Raises ProgrammingError if the user has asked for other columns."""
        if schema.simpleString() != self.schema().simpleString():
            raise invalid_argument(
                f"the columns are {self.schema().simpleString()}; instead of a schema, use the "
                "option `columns` to choose and cast them"
            )
        return self._reader


@dataclass
class _Reader(DataSourceReader):  # type: ignore[misc]
    server: _Server
    parts: Sequence[Part]
    columns: pa.Schema

    def partitions(self) -> list[InputPartition]:
        return [InputPartition(part.number) for part in self.parts]

    def read(self, partition: InputPartition) -> Iterator[pa.RecordBatch]:
        with self.server.connect() as connection:
            for batch in _begin(connection, self.parts[partition.value]).fetch_record_batch():
                yield with_schema(batch, self.columns)


def _begin(connection: Connection, part: Part) -> Cursor:
    """Waits for a server that restarts, because Spark repeats a failed task without a pause."""
    until_s = time.monotonic() + _RESTART_S_MAX
    while True:
        try:
            return connection.read_part(part)
        except AlderError as error:
            if error.reason is not Reason.UNAVAILABLE or time.monotonic() > until_s:
                raise
        time.sleep(_RETRY_S)


def _plan_parts(connection: Connection, options: Mapping[str, str]) -> tuple[list[Part], pa.Schema]:
    """The parts that the options ask for, and their columns with the types that Spark gets."""
    sql, count = _build_sql(options), _parse_count(options, "parts")
    least = options.get("min_positions")
    parts = connection.parts(
        sql,
        count=count,
        cut=options.get("cut"),
        min_positions=Token.from_text(least) if least else None,
        as_of=options.get("as_of"),
        min_lsn=options.get("min_lsn"),
    )
    names, types = parts[0].schema.names, [*map(_convert_type, parts[0].schema.types)]
    if None in types:
        # Columns are chosen by position, because a field may have any name.
        aliases = ", ".join(f"c{at}" for at in range(len(types)))
        items = ", ".join(f"c{at}" if one else f"c{at}::VARCHAR" for at, one in enumerate(types))
        sql = f"SELECT {items} FROM (\n{sql}\n) AS t({aliases})"
        parts = connection.parts(sql, count=count, cut=parts[0].cut)
    return parts, pa.schema(zip(names, [one or pa.string() for one in types], strict=True))


def _build_sql(options: Mapping[str, str]) -> str:
    table, query = options.get("path"), options.get("query", "").rstrip("; \t\r\n")
    if bool(table) == bool(query):
        raise invalid_argument(
            "pass either the name of a collection or view to load(), or a SELECT as the option "
            "`query`"
        )
    if not (table or "columns" in options or "where" in options):
        return query
    # Each text ends its line, because it may end with a comment.
    source = quote(table) if table else f"(\n{query}\n)"
    where = f" WHERE (\n{options['where']}\n)" if "where" in options else ""
    return f"SELECT {options.get('columns', '*')}\nFROM {source}{where}"


def _parse_count(options: Mapping[str, str], name: str) -> int | None:
    if (text := options.get(name)) is None:
        return None
    if not text.isdecimal() or not int(text):
        raise invalid_argument(f"the option {name} must be a positive integer, not {text!r}")
    return int(text)


def _convert_type(kind: pa.DataType) -> pa.DataType | None:
    """The Arrow type in which Spark gets values; None if Spark has no type that holds them."""
    types = pa.types
    if isinstance(kind, pa.BaseExtensionType):
        return pa.string() if is_json(kind) else None
    if types.is_timestamp(kind):
        return None if kind.unit == "ns" else _INSTANT
    if types.is_list(kind):
        element = _convert_type(kind.value_type)
        return element and pa.list_(pa.field("element", element))
    if types.is_map(kind):
        key, item = _convert_type(kind.key_type), _convert_type(kind.item_type)
        return key and item and pa.map_(key, item)
    if types.is_struct(kind):
        members = [(one.name, _convert_type(one.type)) for one in kind]
        return pa.struct(members) if all(one for _, one in members) else None
    if kind in _KEPT or types.is_signed_integer(kind) or types.is_decimal128(kind):
        return kind
    return _CONVERTED.get(kind)
