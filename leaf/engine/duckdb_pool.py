"""A pool of DuckDB connections, which run fragments over Arrow tables.

Each connection has its own in-memory database and runs one query at a time, so concurrent queries
never see each other's input table, which is named ``rows``. A connection has no access to files,
extensions or settings. Opening a connection costs more than a small query, so connections are
reused. A connection is closed after an error that may have broken it.
"""

import shutil
import threading
import uuid
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import duckdb
import pyarrow as pa

from alder.catalog.field_types import quote
from alder.common_errors import forbidden, invalid, over_limit, over_memory
from alder.errors import AlderError, Reason
from alder.runtime import duckdb_engine
from alder.runtime.prepared_connection import PreparedConnection
from alder.runtime.resources import engine_threads
from alder.runtime.row_streams import RowStream, StreamSource, bounded_table, engine_error
from alder.sql.integer_ranges import with_ranges
from alder.sql.size_bounds import TOO_LARGE
from leaf.engine.projection import TABLE

ROWS: Final = "rows"
"""The table that fragments read."""
_SPILL_PREFIX: Final = "spill-"
_BATCH_ROWS: Final = 1 << 16


class Cancellation:
    """Lets another thread cancel a query, whether or not the query has started yet."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._running: list[duckdb.DuckDBPyConnection] = []
        self._cancelled = False

    def cancel(self) -> None:
        """Marks the query as cancelled, and interrupts it if it is running.

        Call this repeatedly until the query ends, because a statement that is just about to start
        can miss a single interrupt.
        """
        with self._lock:
            self._cancelled = True
            for connection in self._running:
                connection.interrupt()

    def resume(self) -> None:
        """Allows work again after :meth:`cancel`, for a scan that is started a second time."""
        self._cancelled = False

    def check(self) -> None:
        """Raises AlderError(DEADLINE) if the query has been cancelled."""
        if self._cancelled:
            raise AlderError(Reason.DEADLINE, "the query was cancelled or its deadline passed")

    @contextmanager
    def running(self, connection: duckdb.DuckDBPyConnection) -> Iterator[None]:
        """Registers a connection during a statement, so that :meth:`cancel` can interrupt it."""
        self.check()
        with self._lock:
            self._running.append(connection)
        try:
            yield
        finally:
            with self._lock:
                self._running.remove(connection)


@dataclass(frozen=True, slots=True)
class EngineInput:
    """A table that a fragment reads in addition to the shard's rows, such as one side of a join.

    ``select_list`` is the SQL select list that gives the table's columns their names and types.
    """

    name: str
    physical: pa.Table | RowStream
    select_list: str

    @property
    def registered_as(self) -> str:
        """The name under which the Arrow table is registered with DuckDB."""
        return f"{TABLE}:{self.name}"

    def query(self, joins_stream: bool) -> str:
        """The SELECT that defines the table."""
        source = quote(self.registered_as)
        if joins_stream and isinstance(self.physical, pa.Table):
            source = with_ranges(source, self.physical)
        return f"SELECT {self.select_list} FROM {source}"


class Engine:
    """A pool of DuckDB connections. Thread-safe; calls block."""

    def __init__(
        self,
        memory_bytes: int,
        threads: int = 1,
        directory: Path | None = None,
        spill_bytes_max: int = 0,
    ) -> None:
        """A query over a stream spills to ``directory``, if given.

        It uses ``threads`` threads, or fewer if ``memory_bytes`` is too small for them.
        """
        self._memory_bytes = memory_bytes
        self._threads = engine_threads(threads, memory_bytes)
        self._directory = directory
        self._spill_bytes_max = spill_bytes_max
        self._lock = threading.Lock()
        self._idle: dict[bool, list[PreparedConnection]] = {False: [], True: []}
        """The connections for tables (False) and for streams (True)."""
        self._limited: dict[int, Engine] = {}

    def limited_to(self, memory_bytes: int) -> "Engine":
        """The pool for fragments under a memory quota. Does not block.

        Each quota needs its own connections, because their settings are locked.
        """
        if memory_bytes >= self._memory_bytes:
            return self
        engine = Engine(memory_bytes, self._threads, self._directory, self._spill_bytes_max)
        return self._limited.setdefault(memory_bytes, engine)

    def run(
        self,
        physical: pa.Table | RowStream,
        projection_sql: str,
        sql: str,
        cancellation: Cancellation,
        inputs: Sequence[EngineInput] = (),
        result_bytes_max: int = 1 << 62,
        zone: str = "",
    ) -> pa.Table:
        """Runs a fragment's ``sql`` in DuckDB, and returns the result.

        The table ``physical`` holds the stored columns. The query ``projection_sql`` converts these
        columns to the fragment's main input, the table ``rows``. ``inputs`` are any other tables
        that the fragment reads. ``zone`` is the time zone; "" is UTC.

        Raises AlderError: WRONG_TYPE if a value can't be converted, LIMIT if the query needs too
        much memory, DEADLINE if it is cancelled, INVALID_ARGUMENT if the statement can't be run,
        and the errors of streams.
        """
        streams = not isinstance(physical, pa.Table)
        tables = {entry.registered_as: entry.physical for entry in inputs} | {TABLE: physical}
        with (
            self._borrowed(streams) as connection,
            ExitStack() as sources,
            cancellation.running(connection.duckdb),
        ):
            connection.set_zone(zone)
            for name, rows in tables.items():
                if not isinstance(rows, pa.Table):
                    rows = sources.enter_context(StreamSource(rows))
                connection.attach(name, rows)
            bytes_max = result_bytes_max if streams else None
            return _result(connection, projection_sql, sql, inputs, bytes_max)

    def text(self, sql: str, parameters: Sequence[str], cancellation: Cancellation) -> str:
        """Runs a SELECT of one string, which reads no table. Raises what :meth:`run` raises."""
        with self._borrowed(False) as connection, cancellation.running(connection.duckdb):
            return str(connection.duckdb.execute(sql, list(parameters)).fetchall()[0][0])

    @contextmanager
    def _borrowed(self, streams: bool) -> Iterator[PreparedConnection]:
        with self._lock:
            connection = self._idle[streams].pop() if self._idle[streams] else None
        connection = connection or self._connect(streams)
        healthy = False
        try:
            yield connection
            healthy = True
        except duckdb.Error as error:
            raise query_error(error, self._memory_bytes) from error
        except pa.ArrowException as error:
            raise over_limit(
                f"the query result is too large ({error}); read fewer rows or columns"
            ) from error
        finally:
            connection.detach_all()
            if healthy:
                with self._lock:
                    self._idle[streams].append(connection)
            else:
                connection.duckdb.close()

    def remove_leftovers(self) -> None:
        """Removes what a killed process has spilled. No query may be running."""
        for path in self._directory.glob(f"{_SPILL_PREFIX}*") if self._directory else ():
            shutil.rmtree(path, ignore_errors=True)

    def close(self) -> None:
        """Closes the idle connections."""
        for engine in list(self._limited.values()):
            engine.close()
        with self._lock:
            for idle in self._idle.values():
                while idle:
                    idle.pop().duckdb.close()

    def _connect(self, streams: bool) -> PreparedConnection:
        if streams:
            spill = self._directory and self._directory / f"{_SPILL_PREFIX}{uuid.uuid4().hex}"
            connection = duckdb_engine.connect(
                threads=self._threads,
                memory_bytes=self._memory_bytes,
                settings=duckdb_engine.spilling(spill, self._spill_bytes_max),
                zones=True,
            )
        else:
            connection = duckdb_engine.connect(memory_bytes=self._memory_bytes, zones=True)
        return PreparedConnection(connection)


def _result(
    connection: PreparedConnection,
    projection_sql: str,
    sql: str,
    inputs: Sequence[EngineInput],
    bytes_max: int | None,
) -> pa.Table:
    """Defines the table ``rows`` and the input tables, runs ``sql``, and returns its result.

    The tables are defined as CTEs if ``sql`` starts with SELECT. Otherwise they are temporary
    views, which cost more. ``bytes_max`` limits the result of a query over a stream; it is None for
    a query over a table.
    """
    tables = {entry.name: entry.query(bytes_max is not None) for entry in inputs}
    tables[ROWS] = projection_sql
    plain = sql.startswith("SELECT ")
    if plain:
        made = ", ".join(f"{quote(name)} AS ({query})" for name, query in tables.items())
        sql = f"WITH {made} {sql}"
    else:
        for name, query in tables.items():
            connection.duckdb.execute(f"CREATE OR REPLACE TEMP VIEW {quote(name)} AS {query}")
    relation = connection.relation(sql, cached=plain)
    if bytes_max is None:
        result: pa.Table = relation.to_arrow_table()
    else:
        try:
            reader = relation.to_arrow_reader(_BATCH_ROWS)
            result = bounded_table(reader.schema, reader, bytes_max)
        except (pa.ArrowException, OSError) as error:
            raise engine_error(error) from error
    if not plain:
        for name in reversed(tables):
            connection.duckdb.execute(f"DROP VIEW {quote(name)}")
    return result


def query_error(error: duckdb.Error, memory_bytes: int) -> AlderError:
    """Converts a DuckDB error to an AlderError with a matching reason and a one-line message."""
    kind, separator, rest = str(error).partition(": ")
    sentence = " ".join((rest if separator else kind).split("\n\nLINE")[0].split())
    if TOO_LARGE in sentence:
        return over_limit(TOO_LARGE)
    if isinstance(error, duckdb.InterruptException):
        return AlderError(Reason.DEADLINE, "the query was cancelled or its deadline passed")
    if isinstance(error, duckdb.OutOfMemoryException):
        advice = f"than a leaf allows; read fewer rows ({sentence})"
        if "max_temp_directory_size" in str(error):
            return over_limit(f"the query needs more disk space {advice}")
        return over_memory(f"the query needs more memory {advice}", memory_bytes)
    if isinstance(error, duckdb.PermissionException):
        return forbidden(sentence)
    if isinstance(error, (duckdb.DataError, duckdb.TypeMismatchException, duckdb.BinderException)):
        return AlderError(Reason.WRONG_TYPE, sentence)
    if isinstance(error, (duckdb.InternalException, duckdb.FatalException)):
        return AlderError(Reason.INTERNAL, f"the query engine failed: {sentence}")
    return invalid(sentence)
