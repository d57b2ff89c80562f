"""The private DuckDB instance that runs system catalog queries."""

import json
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

import duckdb
import pyarrow as pa
from duckdb.func import SPECIAL

from alder.common_errors import over_limit
from alder.errors import AlderError, Reason
from alder.sql import duckdb_engine
from alder_common.lru import LruCache
from alder_common.telemetry.metrics import Cache
from alder_server.gateways.postgres.catalog.functions import BARE, Context
from alder_server.gateways.postgres.catalog.model import (
    CANCELLED_KEY,
    SETTINGS_KEY,
    Column,
    Relation,
    SessionInfo,
)
from alder_server.gateways.postgres.catalog.tables import DEFINITIONS
from alder_server.gateways.postgres.catalog.translation import Translation, Translator
from alder_server.gateways.postgres.catalog.type_names import TYPE_OIDS, TYPES
from alder_server.gateways.postgres.types import OID_KEY

MEMORY_BYTES_MAX: Final = 128 << 20
RESULT_BYTES_MAX: Final = 32 << 20
_PLACEHOLDERS: Final = (
    Column("_id", TYPE_OIDS["text"]),
    Column("_time", TYPE_OIDS["timestamp"]),
)
_REASONS: Final[dict[type[Exception], Reason]] = {
    duckdb.OutOfMemoryException: Reason.LIMIT,
    MemoryError: Reason.LIMIT,
    RecursionError: Reason.LIMIT,
    duckdb.ParserException: Reason.SYNTAX,
    duckdb.ConversionException: Reason.WRONG_TYPE,
}


class Engine:
    """Runs queries of PostgreSQL's system catalog in a private DuckDB instance.

    The class is not thread-safe. Its methods raise AlderError.
    """

    def __init__(self) -> None:
        settings = {"integer_division": "true"}
        self._database = duckdb_engine.connect(1, MEMORY_BYTES_MAX, settings, zones=True)
        self._database.execute(DEFINITIONS).fetchall()
        self._fill("types", list(TYPES.values()))
        for name, acts in (("postgres", False), ("postgres_action", True)):
            self._database.create_function(
                name,
                self._call,
                ["VARCHAR", "VARCHAR[]"],
                "VARCHAR",
                null_handling=SPECIAL,
                side_effects=acts,
            )
        words = self._database.execute("SELECT word FROM pg_get_keywords WHERE catcode <> 'U'")
        self._keywords = BARE | {word for (word,) in words.fetchall()}
        columns = self._database.execute(
            "SELECT column_name, replace(lower(data_type), 'uinteger', 'oid') "
            "FROM duckdb_columns() WHERE database_name = 'memory' AND NOT internal"
        )
        types = {name: TYPE_OIDS.get(kind, 0) for name, kind in columns.fetchall()}
        self._translator = Translator(types)
        self._translations: LruCache[str, Translation] = LruCache(100, Cache.CATALOG_QUERIES)
        self._context: Context | None = None
        self._failure: AlderError | None = None

    def _translate(self, sql: str) -> Translation:
        if (found := self._translations.get(sql)) is None:
            with self._errors():
                found = self._translator.translate(sql)
            self._translations.put(sql, found)
        return found

    def inputs(self, sql: str) -> set[str]:
        """Returns the names of the metadata tables that must be filled before the query can run.

        Examples are ``relations`` and ``columns``. The system tables are built on these tables.
        """
        return self._translate(sql).inputs

    def describe(self, sql: str) -> tuple[list[int], pa.Schema]:
        """Returns the parameter types and result schema, by running the query on empty tables."""
        query = self._translate(sql)
        types = [query.parameters.get(at + 1, 0) for at in range(max(query.parameters, default=0))]
        with self._errors():
            return types, self._result(query, [None] * len(types)).schema

    def run(
        self,
        sql: str,
        parameters: Sequence[object],
        session: SessionInfo,
        relations: Sequence[Relation],
    ) -> pa.Table:
        """Runs a system catalog query, using only the metadata that the caller may see.

        The metadata is inserted in a transaction that is rolled back afterwards, so the next caller
        can't see it.
        """
        query = self._translate(sql)
        context = Context(session, relations, self._keywords)
        inputs: dict[str, Sequence[Sequence[object]]] = {
            "session": [(session.user, session.database)],
            "activity": session.activity,
            "settings": list(context.settings.items()),
            "relations": [(one.oid, one.name, one.definition) for one in relations],
            "columns": [
                (relation.oid, number, one.name, one.type_oid, one.modifier)
                for relation in relations
                for number, one in enumerate(relation.columns, 1)
            ],
        }
        with self._errors():
            duckdb_engine.set_zone(self._database, session.zone)
            self._database.begin()
            try:
                self._context = context
                for name in query.inputs & inputs.keys():
                    self._fill(name, inputs[name])
                result = self._result(query, parameters)
                effects = {
                    CANCELLED_KEY: " ".join(context.cancelled),
                    SETTINGS_KEY: json.dumps(context.changed_settings),
                }
                return result.replace_schema_metadata(effects)
            finally:
                self._context = None
                self._database.rollback()

    def first_shown(
        self,
        sql: str,
        parameters: Sequence[object],
        session: SessionInfo,
        relations: Sequence[Relation],
        unknown: Sequence[str],
    ) -> str | None:
        """Checks whether a query's result depends on relations whose columns could not be read.

        ``unknown`` contains the names of those relations. The query runs first with no columns in
        those relations, and then with placeholder columns. The results are compared. Returns the
        first relation that changes the result, or None if no relation does.
        """

        def rows(count: int) -> list[str]:
            names = set(unknown[:count])
            filled = [
                replace(one, columns=_PLACEHOLDERS) if one.name in names else one
                for one in relations
            ]
            columns = self.run(sql, parameters, session, filled).columns
            return sorted(map(repr, zip(*(one.to_pylist() for one in columns), strict=True)))

        without = rows(0)
        if rows(len(unknown)) == without:
            return None
        return unknown[bisect_left(range(1, len(unknown)), True, key=lambda n: rows(n) != without)]

    def _fill(self, table: str, rows: Sequence[Sequence[object]]) -> None:
        if rows:
            columns = {str(at): list(values) for at, values in enumerate(zip(*rows, strict=True))}
            self._database.from_arrow(pa.table(columns)).insert_into(f"input.{table}")

    def _result(self, query: Translation, parameters: Sequence[object]) -> pa.Table:
        values = {str(at): one for at, one in enumerate(parameters, 1) if at in query.parameters}
        batches, size_bytes = [], 0
        with self._database.sql(query.sql, params=values).to_arrow_reader(2048) as reader:
            for batch in reader:
                batches.append(batch)
                size_bytes += batch.nbytes
                if size_bytes > RESULT_BYTES_MAX:
                    raise over_limit(
                        f"the result of a system catalog query exceeds {RESULT_BYTES_MAX >> 20} "
                        "MiB; select less data"
                    )
            table = pa.Table.from_batches(batches, reader.schema)
        return pa.table(table.columns, schema=pa.schema(map(_marked, table.schema)))

    def _call(self, name: str, arguments: list[str | None]) -> str | None:
        try:
            return self._context.call(name, arguments) if self._context else None
        except AlderError as error:
            # DuckDB passes on only the text of an exception, so the original is kept here.
            self._failure = error
            raise

    @contextmanager
    def _errors(self) -> Iterator[None]:
        self._failure = None
        try:
            yield
        except (duckdb.Error, OSError, MemoryError, RecursionError) as error:
            message = "in the system catalog: " + (str(error) or "out of memory").splitlines()[0]
            reason = _REASONS.get(type(error), Reason.INVALID_ARGUMENT)
            raise self._failure or AlderError(reason, message) from error


def _marked(column: pa.Field) -> pa.Field:
    """Adds field metadata to OID columns, so that the gateway sends them with the type ``oid``."""
    for kind, name in ((pa.uint32(), "oid"), (pa.list_(pa.uint32()), "oid[]")):
        if column.type == kind:
            return column.with_metadata({OID_KEY: str(TYPE_OIDS[name])})
    return column
