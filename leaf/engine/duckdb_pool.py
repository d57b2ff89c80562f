"""Runs fragments over Arrow tables, on databases from :mod:`alder_common.engine.duckdb_pool`.

A fragment's input table is named ``rows``. It has no access to files, extensions or settings.
"""

import re
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from copy import copy
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import duckdb
import numpy as np
import pyarrow as pa

from alder.catalog.field_types import quote
from alder.common_errors import over_limit
from alder.errors import AlderError, Reason
from alder.system.resources import engine_threads
from alder_common.engine.duckdb_pool import Pool
from alder_common.engine.prepared_connection import (
    PREPARED_ROWS_MAX,
    PreparedConnection,
    PreparedResult,
    StatementSize,
)
from alder_common.engine.row_streams import RowStream, StreamSource, engine_error
from alder_common.sql.engine_errors import query_error
from alder_common.sql.integer_ranges import with_ranges
from leaf.engine.projection import TABLE

ROWS: Final = "rows"
"""The table that fragments read."""
BRIEF_ROWS: Final = 1 << 14
_BATCH_ROWS: Final = 1 << 14
Collect = Callable[[pa.Schema, Iterable[pa.RecordBatch]], pa.Table]
"""Makes a table of the batches of a result. Raises AlderError(LIMIT) if they are too large."""
BRIEF_BLOCKS: Final = 1 << 9
_NUMBER: Final = "row number"
_MAY_JOIN: Final = re.compile(r"\b(?:IN|SELECT|format_type)\b", re.IGNORECASE)
"""`format_type` is the only allowed macro of DuckDB that has a subquery."""


class NeedsThread(Exception):
    """A query that runs on the event loop has come to work that may take long."""


class Cancellation:
    """Lets another thread cancel a query, whether or not the query has started yet."""

    def __init__(self, brief: bool = False, blocks_max: int = BRIEF_BLOCKS) -> None:
        """``brief``: the query runs on the event loop, where nothing can cancel it.

        Reading more than ``blocks_max`` blocks from the disk counts as long work.
        """
        self._brief, self.is_long, self._blocks_left = brief, False, blocks_max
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

    def may_take_long(self) -> None:
        """Call this before work that may block, or read many rows. Raises NeedsThread."""
        if self._brief:
            raise NeedsThread
        self.is_long = True

    def will_process(self, rows: int) -> None:
        """Call this before work on rows or groups that are in memory. Raises NeedsThread."""
        if rows > BRIEF_ROWS:
            self.may_take_long()

    def will_read(self, blocks: int) -> None:
        """Call this before reading blocks that are not cached. Raises NeedsThread."""
        self._blocks_left -= blocks
        if self._blocks_left < 0:
            self.may_take_long()

    @contextmanager
    def running(self, connection: duckdb.DuckDBPyConnection) -> Iterator[None]:
        """Registers a connection during a statement, so that :meth:`cancel` can interrupt it."""
        self.may_take_long()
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


def _collect_all(schema: pa.Schema, batches: Iterable[pa.RecordBatch]) -> pa.Table:
    return pa.Table.from_batches(list(batches), schema)


class Engine:
    """Runs SQL in pooled DuckDB databases. Thread-safe; calls block."""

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
        threads = engine_threads(threads, memory_bytes)
        self.directory = directory
        self._for_tables = Pool(memory_bytes)
        self._for_streams = Pool(memory_bytes, threads, directory, spill_bytes_max)

    def limited_to(self, memory_bytes: int) -> Engine:
        """The engine for fragments under a memory quota. Does not block."""
        engine = copy(self)
        engine._for_tables = self._for_tables.limited_to(memory_bytes)
        engine._for_streams = self._for_streams.limited_to(memory_bytes)
        return engine

    def run(
        self,
        physical: pa.Table | RowStream,
        projection_sql: str,
        sql: str,
        cancellation: Cancellation,
        inputs: Sequence[EngineInput] = (),
        collect: Collect = _collect_all,
        zone: str = "",
    ) -> pa.Table:
        """Runs a fragment's ``sql`` in DuckDB, and returns the result.

        The table ``physical`` holds the stored columns. The query ``projection_sql`` converts these
        columns to the fragment's main input, the table ``rows``. ``inputs`` are any other tables
        that the fragment reads. ``zone`` is the time zone; "" is UTC. ``collect`` limits the result
        of a query over a stream.

        Raises the AlderError of :func:`query_error`, and the errors of streams.
        """
        streams = not isinstance(physical, pa.Table)
        tables = {entry.registered_as: entry.physical for entry in inputs} | {TABLE: physical}
        pool = self._for_streams if streams else self._for_tables
        out_of_memory: list[StatementSize] = []

        def attempt(chosen: Pool) -> pa.Table:
            with (
                _borrowed(chosen, pool.memory_bytes, cancellation) as connection,
                ExitStack() as sources,
                cancellation.running(connection.duckdb),
            ):
                connection.set_zone(zone)
                for name, rows in tables.items():
                    if not isinstance(rows, pa.Table):
                        rows = sources.enter_context(StreamSource(rows))
                    connection.attach(name, rows)
                try:
                    return _result(
                        connection, projection_sql, sql, inputs, collect if streams else None
                    )
                except duckdb.OutOfMemoryException:
                    out_of_memory.append(connection.statement_size())
                    raise

        try:
            return attempt(pool)
        except AlderError:
            if not out_of_memory or (wide := pool.for_wide_rows(out_of_memory[0])) is None:
                raise
        return attempt(wide)

    def map_rows(
        self,
        physical: pa.Table,
        projection_sql: str,
        select_list: str,
        cancellation: Cancellation,
        zone: str = "",
    ) -> pa.Table:
        """Like :meth:`run` for a select list, with the results in the order of the rows.

        DuckDB turns a long IN list or a subquery into a join, which may change that order.
        """
        columns = projection_sql.removeprefix("SELECT ")
        if not (_MAY_JOIN.search(select_list) or _MAY_JOIN.search(columns)):
            sql = f"SELECT {select_list} FROM {ROWS}"
            if len(physical) <= PREPARED_ROWS_MAX:
                whole = f"SELECT {select_list} FROM ({projection_sql}) AS {ROWS}"
                if result := self._run_prepared(physical, whole, cancellation, zone):
                    return result.table
            return self.run(physical, projection_sql, sql, cancellation, zone=zone)
        numbered = physical.append_column(_NUMBER, pa.array(np.arange(len(physical))))
        number = quote(_NUMBER)
        sql = f"SELECT {select_list}, {number} FROM {ROWS}"
        found = self.run(numbered, f"SELECT {number}, {columns}", sql, cancellation, zone=zone)
        numbers, found = np.asarray(found[_NUMBER]), found.drop_columns(_NUMBER)
        is_ordered = (numbers[1:] >= numbers[:-1]).all()
        return found if is_ordered else found.take(numbers.argsort(kind="stable"))

    def _run_prepared(
        self, physical: pa.Table, sql: str, cancellation: Cancellation, zone: str
    ) -> PreparedResult | None:
        pool = self._for_tables
        with (
            _borrowed(pool, pool.memory_bytes, cancellation) as connection,
            cancellation.running(connection.duckdb),
        ):
            connection.set_zone(zone)
            connection.attach(TABLE, physical)
            return connection.run_prepared(sql, {})

    def text(self, sql: str, parameters: Sequence[str], cancellation: Cancellation) -> str:
        """Runs a SELECT of one string, which reads no table. Raises what :meth:`run` raises."""
        pool = self._for_tables
        with (
            _borrowed(pool, pool.memory_bytes, cancellation) as connection,
            cancellation.running(connection.duckdb),
        ):
            return str(connection.duckdb.execute(sql, list(parameters)).fetchall()[0][0])

    def remove_leftovers(self) -> None:
        """Removes what a killed process has spilled. No query may be running."""
        self._for_streams.remove_leftovers()

    def close(self) -> None:
        """Closes the idle databases."""
        self._for_tables.close()
        self._for_streams.close()


@contextmanager
def _borrowed(
    pool: Pool, memory_bytes: int, cancellation: Cancellation
) -> Iterator[PreparedConnection]:
    """Reserves a database, and converts its errors. They report ``memory_bytes`` as the limit."""
    cancellation.may_take_long()  # Inside the block, NeedsThread would close the database.
    with pool.borrow() as database:
        try:
            yield database.prepared
        except duckdb.Error as error:
            raise query_error(error, memory_bytes, "a leaf") from error
        except pa.ArrowException as error:
            raise over_limit(
                f"the query result is too large ({error}); read fewer rows or columns"
            ) from error


def _result(
    connection: PreparedConnection,
    projection_sql: str,
    sql: str,
    inputs: Sequence[EngineInput],
    collect: Collect | None,
) -> pa.Table:
    """Defines the table ``rows`` and the input tables, runs ``sql``, and returns its result.

    The tables are defined as CTEs if ``sql`` starts with SELECT. Otherwise they are temporary
    views, which cost more. ``collect`` takes the result of a query over a stream; it is None for
    a query over a table.
    """
    tables = {entry.name: entry.query(collect is not None) for entry in inputs}
    tables[ROWS] = projection_sql
    plain = sql.startswith("SELECT ")
    if plain:
        made = ", ".join(f"{quote(name)} AS ({query})" for name, query in tables.items())
        sql = f"WITH {made} {sql}"
    else:
        for name, query in tables.items():
            connection.duckdb.execute(f"CREATE OR REPLACE TEMP VIEW {quote(name)} AS {query}")
    relation = connection.relation(sql, cached=plain)
    if collect is None:
        result: pa.Table = relation.to_arrow_table()
    else:
        try:
            reader = relation.to_arrow_reader(_BATCH_ROWS)
            result = collect(reader.schema, filter(len, reader))
        except (pa.ArrowException, OSError) as error:
            raise engine_error(error) from error
    if not plain:
        for name in reversed(tables):
            connection.duckdb.execute(f"DROP VIEW {quote(name)}")
    return result
