"""The SQLAlchemy dialect for ``alder://host:port``: queries and reflection over Alder's client.

DuckDB's SQL is close to PostgreSQL's, so the dialect generates SQL with SQLAlchemy's compilers for
PostgreSQL. The dialect works with SQLAlchemy 1.4 and 2.
"""

import json
import re
from contextlib import suppress
from datetime import timedelta
from itertools import islice
from typing import Any, Final

from sqlalchemy import __version__, cast, exc, types
from sqlalchemy.dialects.postgresql import INTERVAL
from sqlalchemy.dialects.postgresql.base import (
    RESERVED_WORDS,
    PGCompiler,
    PGIdentifierPreparer,
    PGTypeCompiler,
)
from sqlalchemy.engine import URL, Connection, interfaces
from sqlalchemy.engine.default import DefaultDialect

import alder
from alder.catalog.paths import system_column
from alder.catalog.sql_types import SqlType
from alder.errors import Reason
from alder.sql.tokens import tokens

_IS_VERSION_1: Final = __version__.startswith("1.")
_SCHEMA: Final = "main"
_OPTIONS: Final = {"timeout_s": float, "tls_ca": str, "tls_cert": str, "tls_key": str}
_RESERVED: Final = {
    "anti", "asof", "at", "by", "collation", "columns", "concurrently", "describe", "generated",
    "glob", "lambda", "lateral", "map", "pivot", "pivot_longer", "pivot_wider", "positional",
    "qualify", "semi", "show", "struct", "summarize", "tablesample", "try_cast", "tuple", "unpack",
    "unpivot",
}  # fmt: skip
"""Words that need quotes in DuckDB, but that SQLAlchemy does not quote for PostgreSQL."""
_TYPES: Final[dict[str, types.TypeEngine[Any]]] = {
    **dict.fromkeys(("TINYINT", "UTINYINT", "SMALLINT"), types.SMALLINT()),
    **dict.fromkeys(("USMALLINT", "INTEGER"), types.INTEGER()),
    **dict.fromkeys(("UINTEGER", "BIGINT", "UBIGINT", "HUGEINT"), types.BIGINT()),
    **dict.fromkeys(("VARCHAR", "UUID"), types.VARCHAR()),
    "BOOLEAN": types.BOOLEAN(),
    "FLOAT": types.REAL(),
    "DOUBLE": types.Float() if _IS_VERSION_1 else types.DOUBLE(),
    "JSON": types.JSON(),
    "BLOB": types.BLOB(),
    "INTERVAL": types.Interval(),
    "DATE": types.DATE(),
    "TIME": types.TIME(),
    "TIMESTAMP": types.TIMESTAMP(),
    "TIMESTAMP WITH TIME ZONE": types.TIMESTAMP(timezone=True),
}
_WRITES: Final = re.compile(
    r"(POSTGRES )?(INSERT|UPDATE|DELETE|TRUNCATE|ALTER TABLE"
    r"|(CREATE|CREATE OR REPLACE|DROP) (TABLE|COLLECTION))"
)


class _Preparer(PGIdentifierPreparer):
    reserved_words = RESERVED_WORDS | _RESERVED


class _TypeCompiler(PGTypeCompiler):
    def visit_float(self, type_: Any, **options: Any) -> str:
        """Writes Float as DOUBLE, because FLOAT has only 32 bits in DuckDB."""
        return "DOUBLE"


class _Compiler(PGCompiler):
    def visit_floordiv_binary(self, binary: Any, operator: Any, **options: Any) -> str:
        """In DuckDB, only ``//`` divides integers to an integer."""
        left, right = (self.process(one, **options) for one in (binary.left, binary.right))
        if all(isinstance(one.type, types.Integer) for one in (binary.left, binary.right)):
            return f"{left} // {right}"
        return f"FLOOR({left} / {right})"


class _Version1Compiler(PGCompiler):
    """Writes parameters as ``$name``, because SQLAlchemy 1.4 has no style with dollar signs."""

    # The base class assigns its own template, so the setter ignores it.
    bindtemplate = property(lambda _: "$%(name)s", lambda *_: None)

    def bindparam_string(self, name: str, *arguments: Any, **options: Any) -> str:
        """Escapes a parameter's name so that the name is valid after ``$``.

        SQLAlchemy names parameters after columns, and column names may contain any character.
        """
        valid = re.sub(r"[^a-z0-9_]|^[0-9]", lambda found: f"x{ord(found[0]):x}_", name)
        if valid != name:
            options["escaped_from"] = name
        return super().bindparam_string(valid, *arguments, **options)


class _Interval(INTERVAL):
    """Sends interval parameters as strings, because the client has no interval parameters."""

    @classmethod
    def adapt_emulated_to_native(cls, *arguments: Any, **options: Any) -> "_Interval":
        return cls()

    def bind_expression(self, value: Any) -> Any:
        return cast(value, INTERVAL)

    def bind_processor(self, dialect: Any) -> Any:
        return lambda span: None if span is None else f"{span // span.resolution} microseconds"

    def result_processor(self, dialect: Any, coltype: object) -> Any:
        """Converts intervals to timedelta; a month counts as 30 days."""
        return lambda span: (
            span and timedelta(30 * span.months + span.days, microseconds=span.nanoseconds // 1000)
        )


_COLUMN_TYPES: Final[dict[Any, Any]] = {types.Interval: _Interval}
if not _IS_VERSION_1:

    class _Uuid(types.Uuid[Any]):
        """Sends UUIDs with hyphens, as in documents. By default, SQLAlchemy omits the hyphens."""

        def bind_processor(self, dialect: Any) -> None:
            return None

    _COLUMN_TYPES[types.Uuid] = _Uuid


class AlderDialect(DefaultDialect):
    """The dialect. It presents collections as tables without keys, indexes or transactions."""

    name = "alder"
    driver = "grpc"
    if _IS_VERSION_1:
        statement_compiler: type[PGCompiler] = _Version1Compiler
        type_compiler: Any = _TypeCompiler
        dbapi: Any = classmethod(lambda _: alder)
    else:
        statement_compiler = _Compiler
        type_compiler_cls = _TypeCompiler
        bind_typing = interfaces.BindTyping.RENDER_CASTS
    preparer = _Preparer
    supports_statement_cache = True
    supports_native_boolean = True
    supports_native_decimal = True
    div_is_floordiv = False
    _backslash_escapes = False
    _json_serializer = None

    def __init__(self, **options: Any) -> None:
        # With `?`, one value in SELECT and GROUP BY would be two different parameters.
        style = "named" if _IS_VERSION_1 else "numeric_dollar"
        super().__init__(**{"paramstyle": style, **options})
        self.colspecs = _COLUMN_TYPES
        self._json_deserializer = _decoded

    @classmethod
    def import_dbapi(cls) -> Any:
        return alder

    def create_connect_args(self, url: URL) -> tuple[list[Any], dict[str, Any]]:
        """Converts an ``alder://`` URL to the arguments of ``connect``.

        A URL with credentials is rejected, because URLs end up in logs. For the same reason, the
        error message does not include the URL.
        """
        if url.username or url.password or url.query.keys() - _OPTIONS.keys():
            raise exc.ArgumentError(
                f"an alder:// URL takes a host, a port and the options {', '.join(_OPTIONS)}; "
                "pass an access token in ALDER_TOKEN or connect_args={'token': ...}"
            )
        options = {key: _OPTIONS[key](texts[-1]) for key, texts in url.normalized_query.items()}
        if url.host:
            options["target"] = str(URL.create("alder", host=url.host, port=url.port))
        return [], options

    def do_execute(self, cursor: Any, statement: str, parameters: Any, context: Any = None) -> None:
        """Refuses to write, because SQLAlchemy would assume that it can roll the change back."""
        if _WRITES.match(" ".join(one.word for one in islice(tokens(statement), 5))):
            raise alder.NotSupportedError(
                Reason.UNSUPPORTED, "this dialect is read-only; write through the PostgreSQL port"
            )
        cursor.execute(statement, parameters)

    def do_executemany(
        self, cursor: Any, statement: str, parameters: Any, context: Any = None
    ) -> None:
        """Like :meth:`do_execute`, for several sets of values."""
        for values in parameters:
            self.do_execute(cursor, statement, values)

    def do_rollback(self, dbapi_connection: Any) -> None:
        """Does nothing, because this dialect only reads. SQLAlchemy calls this routinely."""

    def _get_default_schema_name(self, connection: Connection) -> str:
        return _SCHEMA

    def get_schema_names(self, connection: Connection, **options: Any) -> list[str]:
        return [_SCHEMA]

    def get_table_names(
        self, connection: Connection, schema: str | None = None, **options: Any
    ) -> list[str]:
        return list(_shown(connection, "TABLES", schema, options))

    def get_view_names(
        self, connection: Connection, schema: str | None = None, **options: Any
    ) -> list[str]:
        return list(_shown(connection, "VIEWS", schema, options))

    def get_view_definition(
        self, connection: Connection, view_name: str, schema: str | None = None, **options: Any
    ) -> str:
        view = _shown(connection, "VIEWS", schema, {}).get(view_name)
        if view is None:
            raise exc.NoSuchTableError(view_name)
        return str(view.sql or "")

    def has_table(
        self, connection: Connection, table_name: str, schema: str | None = None, **options: Any
    ) -> bool:
        lists = (self.get_table_names, self.get_view_names)
        return any(table_name in names(connection, schema, **options) for names in lists)

    def get_columns(
        self, connection: Connection, table_name: str, schema: str | None = None, **options: Any
    ) -> list[Any]:
        """Returns the columns of ``SELECT *``, plus ``_id`` and ``_time`` for a collection."""
        if not self.has_table(connection, table_name, schema, **options):
            raise exc.NoSuchTableError(table_name)
        is_view = table_name in self.get_view_names(connection, schema, **options)
        items = "*" if is_view else f"*, {system_column('_id')}, {system_column('_time')}"
        table = self.identifier_preparer.quote_identifier(table_name)
        try:
            rows = connection.exec_driver_sql(f"DESCRIBE SELECT {items} FROM {table}").all()
        except exc.DBAPIError as error:
            if getattr(error.orig, "reason", None) is Reason.FORBIDDEN:
                raise exc.UnreflectableTableError(str(error.orig)) from error
            raise
        return [
            {"name": name, "type": _type_of(kind), "nullable": True, "default": None}
            for name, kind, *_ in rows
        ]

    def get_pk_constraint(self, *arguments: Any, **options: Any) -> Any:
        return {"name": None, "constrained_columns": []}

    def get_indexes(self, *arguments: Any, **options: Any) -> list[Any]:
        return []

    get_foreign_keys = get_unique_constraints = get_check_constraints = get_indexes


def _shown(
    connection: Connection, what: str, schema: str | None, options: dict[str, Any]
) -> dict[str, Any]:
    """Returns the rows of SHOW TABLES or SHOW VIEWS, keyed by name.

    The rows are cached for as long as SQLAlchemy's current schema reflection lasts.
    """
    if schema not in {None, _SCHEMA}:
        return {}
    cache = options.get("info_cache")
    results: dict[str, dict[str, Any]] = {} if cache is None else cache.setdefault(__name__, {})
    if what not in results:
        results[what] = {row.name: row for row in connection.exec_driver_sql(f"SHOW {what}")}
    return results[what]


def _decoded(value: object) -> Any:
    """Parses JSON objects and lists. The client has already decoded JSON scalars."""
    if isinstance(value, str) and value.startswith(("{", "[")):
        with suppress(ValueError):
            return json.loads(value)
    return value


def _type_of(name: str) -> types.TypeEngine[Any]:
    """Returns the SQLAlchemy type for an SQL type.

    Types without an equivalent, such as structs, get NullType, which leaves values unchanged.
    """
    sql = SqlType(name)
    if sql.is_list:
        return types.ARRAY(_type_of(sql.innermost))
    if sql.precision:
        return types.DECIMAL(sql.precision, sql.scale)
    return _TYPES.get(name, types.NullType())
