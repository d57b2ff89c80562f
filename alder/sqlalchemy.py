"""The SQLAlchemy dialect for ``alder://host:port``: queries and reflection over Alder's client.

DuckDB's SQL is close to PostgreSQL's, so SQLAlchemy's compilers for PostgreSQL write it.
"""

import json
import re
from contextlib import suppress
from datetime import timedelta
from typing import Any, Final

from sqlalchemy import exc, types
from sqlalchemy.dialects.postgresql import INTERVAL
from sqlalchemy.dialects.postgresql.base import (
    RESERVED_WORDS,
    PGCompiler,
    PGIdentifierPreparer,
    PGTypeCompiler,
)
from sqlalchemy.engine import URL, Connection, reflection
from sqlalchemy.engine.default import DefaultDialect
from sqlalchemy.engine.interfaces import BindTyping, ReflectedColumn, ReflectedPrimaryKeyConstraint

import alder
from alder.errors import Reason

_SCHEMA: Final = "main"
_OPTIONS: Final = {"timeout_s": float, "tls_ca": str, "tls_cert": str, "tls_key": str}
_RESERVED: Final = {
    "anti", "asof", "at", "by", "collation", "columns", "concurrently", "describe", "generated",
    "glob", "lambda", "lateral", "map", "pivot", "pivot_longer", "pivot_wider", "positional",
    "qualify", "semi", "show", "struct", "summarize", "tablesample", "try_cast", "tuple", "unpack",
    "unpivot",
}  # fmt: skip
"""Words that need quotes in DuckDB and that SQLAlchemy does not quote for PostgreSQL."""
_TYPES: Final[dict[str, types.TypeEngine[Any]]] = {
    **dict.fromkeys(("TINYINT", "UTINYINT", "SMALLINT"), types.SMALLINT()),
    **dict.fromkeys(("USMALLINT", "INTEGER"), types.INTEGER()),
    **dict.fromkeys(("UINTEGER", "BIGINT", "UBIGINT", "HUGEINT"), types.BIGINT()),
    **dict.fromkeys(("VARCHAR", "UUID"), types.VARCHAR()),
    "BOOLEAN": types.BOOLEAN(),
    "FLOAT": types.REAL(),
    "DOUBLE": types.DOUBLE(),
    "JSON": types.JSON(),
    "BLOB": types.BLOB(),
    "INTERVAL": types.Interval(),
    "DATE": types.DATE(),
    "TIME": types.TIME(),
    "TIMESTAMP": types.TIMESTAMP(),
    "TIMESTAMP WITH TIME ZONE": types.TIMESTAMP(timezone=True),
}


class _Preparer(PGIdentifierPreparer):
    reserved_words = RESERVED_WORDS | _RESERVED


class _TypeCompiler(PGTypeCompiler):
    def visit_float(self, type_: Any, **options: Any) -> str:
        """FLOAT has only 32 bits in DuckDB."""
        return "DOUBLE"


class _Uuid(types.Uuid[Any]):
    """Documents have UUIDs as text with hyphens, which SQLAlchemy would leave out."""

    def bind_processor(self, dialect: Any) -> None:
        return None


class _Interval(INTERVAL):
    """The client has no parameters of this type, so they travel as text."""

    render_bind_cast = True

    @classmethod
    def adapt_emulated_to_native(cls, *arguments: Any, **options: Any) -> "_Interval":
        return cls()

    def bind_processor(self, dialect: Any) -> Any:
        return lambda span: None if span is None else f"{span // span.resolution} microseconds"

    def result_processor(self, dialect: Any, coltype: object) -> Any:
        """A month counts as 30 days."""
        return lambda span: (
            span and timedelta(30 * span.months + span.days, microseconds=span.nanoseconds // 1000)
        )


class AlderDialect(DefaultDialect):
    """Collections are tables without keys, indexes and transactions."""

    name = "alder"
    driver = "grpc"
    statement_compiler = PGCompiler
    type_compiler_cls = _TypeCompiler
    preparer = _Preparer
    supports_statement_cache = True
    supports_native_boolean = True
    supports_native_decimal = True
    div_is_floordiv = False
    bind_typing = BindTyping.RENDER_CASTS
    _backslash_escapes = False
    _json_serializer = None

    def __init__(self, **options: Any) -> None:
        # With `?`, one value in SELECT and GROUP BY would be two different parameters.
        super().__init__(**{"paramstyle": "numeric_dollar", **options})
        self.colspecs = {types.Interval: _Interval, types.Uuid: _Uuid}
        self._json_deserializer = _decoded

    @classmethod
    def import_dbapi(cls) -> Any:
        return alder

    def create_connect_args(self, url: URL) -> tuple[list[Any], dict[str, Any]]:
        """URLs end up in logs, so they can't carry a token, and errors don't repeat them."""
        if url.username or url.password or url.query.keys() - _OPTIONS.keys():
            raise exc.ArgumentError(
                f"an alder:// URL takes a host, a port and the options {', '.join(_OPTIONS)}; "
                "give a token by ALDER_TOKEN or connect_args={'token': ...}"
            )
        options = {key: _OPTIONS[key](texts[-1]) for key, texts in url.normalized_query.items()}
        if url.host:
            options["target"] = str(URL.create("alder", host=url.host, port=url.port))
        return [], options

    def do_rollback(self, dbapi_connection: Any) -> None:
        """SQLAlchemy rolls back after each use of a connection; there is nothing to undo."""

    def _get_default_schema_name(self, connection: Connection) -> str:
        return _SCHEMA

    def get_schema_names(self, connection: Connection, **options: Any) -> list[str]:
        return [_SCHEMA]

    def get_table_names(
        self, connection: Connection, schema: str | None = None, **options: Any
    ) -> list[str]:
        return list(self._shown(connection, "TABLES", schema, info_cache=options.get("info_cache")))

    def get_view_names(
        self, connection: Connection, schema: str | None = None, **options: Any
    ) -> list[str]:
        return list(self._shown(connection, "VIEWS", schema, info_cache=options.get("info_cache")))

    def get_view_definition(
        self, connection: Connection, view_name: str, schema: str | None = None, **options: Any
    ) -> str:
        view = self._shown(connection, "VIEWS", schema).get(view_name)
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
    ) -> list[ReflectedColumn]:
        """Those of ``SELECT *``; for a collection also ``_id`` and ``_time``."""
        if not self.has_table(connection, table_name, schema, **options):
            raise exc.NoSuchTableError(table_name)
        is_view = table_name in self.get_view_names(connection, schema, **options)
        items = "*" if is_view else "*, _id, _time"
        table = self.identifier_preparer.quote_identifier(table_name)
        try:
            rows = connection.exec_driver_sql(f"DESCRIBE SELECT {items} FROM {table}").all()
        except exc.DBAPIError as error:
            if getattr(error.orig, "reason", None) is Reason.FORBIDDEN:
                raise exc.UnreflectableTableError(str(error.orig)) from error
            raise
        return [
            ReflectedColumn(name=name, type=_type_of(kind), nullable=True, default=None)
            for name, kind, *_ in rows
        ]

    def get_pk_constraint(self, *arguments: Any, **options: Any) -> ReflectedPrimaryKeyConstraint:
        return ReflectedPrimaryKeyConstraint(name=None, constrained_columns=[])

    def get_indexes(self, *arguments: Any, **options: Any) -> list[Any]:
        return []

    get_foreign_keys = get_unique_constraints = get_check_constraints = get_indexes

    @reflection.cache
    def _shown(
        self, connection: Connection, what: str, schema: str | None, **options: Any
    ) -> dict[str, Any]:
        if schema not in {None, _SCHEMA}:
            return {}
        return {row.name: row for row in connection.exec_driver_sql(f"SHOW {what}")}


def _decoded(value: object) -> Any:
    """The client has decoded all but objects and lists."""
    if isinstance(value, str) and value.startswith(("{", "[")):
        with suppress(ValueError):
            return json.loads(value)
    return value


def _type_of(name: str) -> types.TypeEngine[Any]:
    """Values of types that SQLAlchemy lacks, such as structs, pass as the client gives them."""
    if name.endswith("[]"):
        return types.ARRAY(_type_of(name.rstrip("[]")))
    if decimal := re.fullmatch(r"DECIMAL\((\d+), ?(\d+)\)", name):
        return types.DECIMAL(int(decimal[1]), int(decimal[2]))
    return _TYPES.get(name, types.NullType())
