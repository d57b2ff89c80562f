"""Runs SELECTs over Arrow data in DuckDB, without repeating the work that they have in common.

Registering a table costs half a millisecond, and creating a relation parses and binds the statement
an extra time. Together that is half the time of a small query. So each table name is registered
once, as a placeholder whose rows are swapped, and relations are cached.

A relation is still planned for every run, which takes most of the time if it has few rows. So is a
prepared statement, unless it was prepared without the optimizer (:meth:`run_prepared`).
"""

import time
from collections import deque
from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple, Protocol, cast

import duckdb
import pyarrow as pa

from alder.common_errors import invalid
from alder.sql import duckdb_engine
from alder_common.engine.row_streams import StreamSource, engine_error
from alder_common.lru import LruCache
from alder_common.telemetry.metrics import Cache

try:
    # Only through this private class can a source tell DuckDB its size, which decides join orders.
    from duckdb._sources import ArrowScanSource as _Source
except ImportError:
    _Source = object  # type: ignore[assignment,misc]

NAMES_MAX: Final = 64
PREPARED_ROWS_MAX: Final = 1 << 12
"""Up to this many rows, the optimizer costs more than it can save."""
KEPT_RUN_S_MAX: Final = 0.025
"""A kept plan holds the sorted rows and hash tables of its last run. A brief run has few."""
_RELATIONS_MAX: Final = 64
_CACHED_SQL_MAX: Final = 1 << 14
"""Longer statements hold lists of values, and rarely repeat."""
_BATCH_ROWS: Final = 1 << 16
_NO_ROWS: Final = pa.table({"nothing": pa.array([], pa.bool_())})


class Relation(Protocol):
    """The part of a DuckDB relation that Alder uses. The ``duckdb`` package declares no types."""

    columns: Sequence[str]
    types: Sequence[object]

    def limit(self, rows: int) -> Relation: ...

    def to_arrow_table(self) -> pa.Table: ...

    def to_arrow_reader(self, batch_size: int) -> pa.RecordBatchReader: ...


class StatementSize(NamedTuple):
    """The columns of a statement's input tables or of its result, and the most rows it reads."""

    columns: int
    rows: int


@dataclass(frozen=True, slots=True)
class PreparedSql:
    """The SQL of a plan with parameters in place of its values.

    ``texts``: pairs of some SQL in the plan, and the same with parameters. ``arguments``: the name
    of each parameter, and its value as SQL.
    """

    texts: tuple[tuple[str, str], ...] = ()
    arguments: tuple[tuple[str, str], ...] = ()


class PreparedResult(NamedTuple):
    """The rows of a prepared statement, and the name and SQL type of each column."""

    table: pa.Table
    columns: Sequence[tuple[str, str]]


@dataclass(slots=True)
class _Statement:
    """A prepared statement for tables with these ``schemas``. Its first run sets ``columns``."""

    name: str
    schemas: Mapping[str, pa.Schema]
    parameters: Collection[str] = ()
    columns: Sequence[tuple[str, str]] = ()
    is_refused: bool = True


class _Placeholder(_Source):
    """A registered table. DuckDB asks for its current schema and rows in every statement."""

    def __init__(self, current: pa.Table | StreamSource) -> None:
        self.obj = self
        self.current = current

    def rows(self) -> int:
        return int(self.current.num_rows)

    def __arrow_c_schema__(self) -> object:
        return self.current.schema.__arrow_c_schema__()

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        return self.current.__arrow_c_stream__(requested_schema)


class PreparedConnection:
    """A DuckDB connection for one query at a time. Methods raise duckdb.Error."""

    def __init__(self, connection: duckdb.DuckDBPyConnection) -> None:
        self.duckdb: Final = connection
        self.zone = ""
        self._tables: dict[str, _Placeholder] = {}
        self._schemas: dict[str, pa.Schema] = {}
        self._relations: LruCache[Hashable, tuple[object, Relation]] = LruCache(
            _RELATIONS_MAX, Cache.RELATIONS
        )
        self._last_relation: Relation | None = None
        self._seen: deque[int] = deque(maxlen=_RELATIONS_MAX)
        self._statements: LruCache[Hashable, _Statement] = LruCache(
            _RELATIONS_MAX, Cache.PREPARED_STATEMENTS
        )

    def set_zone(self, zone: str) -> None:
        """Sets the time zone of the next statements; "" is UTC."""
        if zone != self.zone:
            duckdb_engine.set_zone(self.duckdb, zone)
            self.zone = zone

    def attach(self, name: str, rows: pa.Table | StreamSource) -> None:
        """Makes rows available as a table, until :meth:`detach_all`."""
        if name not in self._tables:
            if len(self._tables) >= NAMES_MAX:
                self.free_statements()  # Their plans refer to the tables.
                for unused in self._tables.keys() - self._schemas.keys():
                    self.duckdb.unregister(unused)
                    del self._tables[unused]
            placeholder = _Placeholder(rows)
            self.duckdb.register(name, placeholder)
            self._tables[name] = placeholder
        self._tables[name].current = rows
        self._schemas[name] = rows.schema

    def detach_all(self) -> None:
        """Empties all tables, so that the next query can't read this one's rows."""
        for name in self._schemas:
            self._tables[name].current = _NO_ROWS
        self._schemas, self._last_relation = {}, None

    def statement_size(self) -> StatementSize:
        """The size of the statement that was prepared last, over the attached tables."""
        result_columns = 0 if self._last_relation is None else len(self._last_relation.columns)
        columns = max(sum(map(len, self._schemas.values())), result_columns)
        return StatementSize(columns, sum(self._tables[name].rows() for name in self._schemas))

    def relation(self, sql: str, cached: bool = True) -> Relation:
        """Prepares a SELECT, which reads the tables that are attached at the time when it runs.

        Pass ``cached=False`` if it reads a view whose definition changes. Raises
        AlderError(INVALID_ARGUMENT) for a statement without a result.
        """
        key = sql, self.zone
        known = self._relations.get(key) if cached else None
        if known is not None and known[0] == self._schemas:
            self._last_relation = known[1]
            return known[1]
        relation = self.duckdb.sql(sql)
        if relation is None:
            raise invalid("the SQL of a fragment must be a SELECT statement")
        # Any other kind of relation has already run, and would return the same rows again.
        if cached and len(sql) <= _CACHED_SQL_MAX and relation.type == "QUERY_RELATION":
            self._relations.put(key, (dict(self._schemas), cast(Relation, relation)))
        self._last_relation = cast(Relation, relation)
        return self._last_relation

    def run_prepared(
        self,
        sql: str,
        arguments: Mapping[str, str],
        collect: Callable[[pa.RecordBatchReader], pa.Table] = pa.RecordBatchReader.read_all,
        accepts: Callable[[Sequence[str]], bool] = bool,
    ) -> PreparedResult | None:
        """Runs a SELECT over few rows, with a plan that is kept for its next run.

        ``arguments`` has the SQL of the parameters' values, and may have more. Returns None if the
        caller must run the statement as a relation: when it is new, if the caller never ``accepts``
        the types of its columns, and after an error, which the optimizer might have avoided.
        """
        if len(sql) > _CACHED_SQL_MAX or not hasattr(self.duckdb, "_submit"):
            return None
        statement = self._statements.get((sql, self.zone))
        if statement is None and hash(sql) not in self._seen:
            self._seen.append(hash(sql))  # Preparing pays only for a statement that comes again.
            return None
        try:
            if statement is None or statement.schemas != self._schemas:
                statement = self._prepare(sql, statement)
            if statement.is_refused:
                return None
            begun_s = time.monotonic()
            found = self._execute(statement, arguments, collect, accepts)
            if time.monotonic() - begun_s > KEPT_RUN_S_MAX:
                self._free(statement)
            return found
        except (duckdb.Error, pa.ArrowException, OSError) as error:
            cause = error if isinstance(error, duckdb.Error) else engine_error(error)
            if isinstance(cause, duckdb.InterruptException):
                raise cause from None
            if statement is not None and not statement.is_refused:
                self._free(statement)
            return None

    def free_statements(self) -> bool:
        """Frees the memory that prepared statements hold. False if there are none."""
        kept = [one for _, one in self._statements.items() if one.schemas and not one.is_refused]
        for statement in kept:
            self._free(statement)
        return bool(kept)

    def _free(self, statement: _Statement) -> None:
        statement.schemas = {}  # Its next run prepares it again.
        self.duckdb.execute(f"DEALLOCATE {statement.name}").fetchall()

    def _execute(
        self,
        statement: _Statement,
        arguments: Mapping[str, str],
        collect: Callable[[pa.RecordBatchReader], pa.Table],
        accepts: Callable[[Sequence[str]], bool],
    ) -> PreparedResult | None:
        values = ", ".join([f"{name} := {arguments[name]}" for name in statement.parameters])
        execute = f"EXECUTE {statement.name}{values and f'({values})'}"
        # The public methods pass the rows of an EXECUTE through a second statement.
        result = self.duckdb._submit(execute, None, "stream", _BATCH_ROWS)
        if not statement.columns:
            statement.columns = [(one[0], str(one[1])) for one in result.description]
            statement.is_refused = not accepts([kind for _, kind in statement.columns])
        if statement.is_refused:
            result.close()
            self.duckdb.execute(f"DEALLOCATE {statement.name}").fetchall()
            return None
        with result.arrow_reader() as reader:
            return PreparedResult(collect(reader), statement.columns)

    def _prepare(self, sql: str, replaced: _Statement | None) -> _Statement:
        """A statement takes the name of the one that it replaces or evicts, which frees that."""
        if replaced is None and len(self._statements) >= _RELATIONS_MAX:
            replaced = self._statements.items()[0][1]
        name = replaced.name if replaced else f"statement{len(self._statements)}"
        statement = _Statement(name, dict(self._schemas))
        self._statements.put((sql, self.zone), statement)
        parsed, *others = self.duckdb.extract_statements(sql)
        if others or parsed.type != duckdb.StatementType.SELECT:
            return statement
        try:
            self.duckdb.execute(f"SET SESSION enable_optimizer = false; PREPARE {name} AS {sql}")
        finally:
            self.duckdb.execute("SET SESSION enable_optimizer = true").fetchall()
        statement.parameters, statement.is_refused = parsed.named_parameters, False
        return statement
