"""Runs SQL in an embedded DuckDB that has no access to files, settings or the network.

Each running query has its own database (:mod:`alder_common.engine.duckdb_pool`). Cached copies of
rows stay in a database from one query to the next, but a user's statement can't refer to them.
DuckDB's errors are shortened to one sentence that uses the user's column names.
"""

import re
import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from copy import copy
from dataclasses import dataclass, field, replace
from functools import partial
from operator import attrgetter
from pathlib import Path
from typing import Final
from weakref import WeakKeyDictionary

import duckdb
import pyarrow as pa

from aggregator.engine.conversions import converted, result_type
from aggregator.engine.copies import Copies
from aggregator.engine.small_statements import Evaluator, SmallStatement
from aggregator.engine.tables import with_tables
from alder.catalog.field_types import quote
from alder.common_errors import SPARK_ADVICE, unsupported
from alder.conversion.arrow_ipc import SQL_TYPE_KEY
from alder.errors import AlderError, Reason
from alder_common.engine.duckdb_pool import Database, Pool
from alder_common.engine.prepared_connection import (
    PREPARED_ROWS_MAX,
    PreparedConnection,
    PreparedSql,
)
from alder_common.engine.row_streams import RowStream, StreamSource, engine_error
from alder_common.engine.spill_files import TableStream, collect, is_in_file, table_of
from alder_common.fragments.fragment_answer import FixedRows
from alder_common.fragments.physical_plan import TABLE_ROWS_MAX
from alder_common.sql import integer_ranges
from alder_common.sql.engine_errors import plain_sentence, query_error

BATCH_ROWS: Final = 1 << 14
"""The number of rows that are fetched from DuckDB at once."""
_COPIES_SHARE: Final = 4
"""Cached copies of rows may use a query's memory limit divided by this number.

The copies are dropped if the query needs that memory.
"""
_ROWS: Final = "rows"
"""The name of the table that fragments read."""
_OURS: Final = re.compile(r'"?__t_*\d+"?\.')
_OUTER_JOIN: Final = re.compile(r"\b(LEFT|RIGHT)\s+(OUTER\s+)?JOIN\b", re.IGNORECASE)
_TOTAL: Final = re.compile(r"\b(sum|avg|mean)\b", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class EngineSettings:
    """The DuckDB limits for one query, in bytes, and its number of threads.

    ``spill_bytes_max``: the most data that may spill to disk. ``result_memory_bytes_max``: a larger
    result is kept in a file. ``result_bytes_max`` limits that file, and also the files of the rows
    that a query gathers.
    """

    memory_bytes_max: int = 1 << 30
    spill_bytes_max: int = 8 << 30
    result_bytes_max: int = 256 << 30
    result_memory_bytes_max: int = 64 << 20
    threads: int = 2


class StreamError(AlderError):
    """A leaf could not read the rows that it had handed over as a stream."""


@dataclass(frozen=True, slots=True)
class Pending:
    """A fragment that the aggregator must still run itself, together with its input rows.

    A leaf in the same process may return the input rows instead of running the fragment. ``sql`` is
    the text of the fragment. ``projection`` is the select list that turns the input rows into the
    table `rows`, which the fragment reads. If there is a ``stream``, it has the rows.
    """

    rows: pa.Table
    projection: str
    sql: str
    fixed: tuple[FixedRows, ...] = ()
    stream: RowStream | None = None


@dataclass(frozen=True, slots=True)
class Input:
    """A table that was gathered from the leaves, as input to the last step of a query.

    The table is the union of two parts. ``rows`` holds the rows that leaves have computed.
    ``pending`` holds the fragments that must still run to produce the other rows. ``columns`` has
    each column's name and the SQL type to cast it to; "" means no cast.
    """

    name: str
    columns: tuple[tuple[str, str], ...]
    rows: pa.Table | None
    pending: tuple[Pending, ...] = ()


@dataclass(frozen=True, slots=True)
class Session:
    """One query's access to DuckDB: a cursor, and the rows cached in the cursor's database.

    ``sources`` are the streams that the running statement reads. ``retries`` are the sessions that
    have taken over its statement; ``stack`` ends them together with this one.
    """

    prepared: PreparedConnection
    copies: Copies
    pool: Pool
    stack: ExitStack
    sources: list[StreamSource] = field(default_factory=list)
    retries: list[Session] = field(default_factory=list)

    @property
    def cursor(self) -> duckdb.DuckDBPyConnection:
        """The underlying cursor, which later queries use too."""
        return self.prepared.duckdb

    def attach(self, name: str, rows: pa.Table, ranges: bool) -> str:
        """Returns a FROM clause for some rows, optionally with the ranges of their integers."""
        if is_in_file(rows):
            return self.attach_stream(name, TableStream(rows))
        self.prepared.attach(name, rows)
        return integer_ranges.with_ranges(quote(name), rows) if ranges else quote(name)

    def attach_stream(self, name: str, stream: RowStream) -> str:
        """Returns a FROM clause for rows that are read while the statement runs."""
        self.sources.append(StreamSource(stream))
        self.prepared.attach(name, self.sources[-1])
        return quote(name)

    def interrupt(self) -> None:
        """Interrupts the running statement. Any thread may call it."""
        self.cursor.interrupt()
        for source in self.sources:
            source.interrupt()
        for retry in self.retries:
            retry.interrupt()

    def for_wide_rows(self) -> Session | None:
        """A session in which to retry the last statement; see :meth:`Pool.for_wide_rows`."""
        pool = self.pool.for_wide_rows(self.prepared.statement_size())
        if pool is None:
            return None
        prepared = self.stack.enter_context(pool.borrow()).prepared
        prepared.set_zone(self.prepared.zone)
        self.retries.append(Session(prepared, Copies(0), pool, self.stack))
        return self.retries[-1]

    def close_sources(self) -> None:
        """Ends the reading of all streams. Raises StreamError if one of them has failed."""
        try:
            with ExitStack() as closing:
                while self.sources:
                    closing.push(self.sources.pop())
        except AlderError as error:
            if error.reason is Reason.DEADLINE:
                raise
            raise StreamError(error.reason, error.message) from error


class Engine:
    """A pool of in-memory databases. Thread-safe. Its methods block, so call them in a thread."""

    def __init__(self, settings: EngineSettings, directory: Path | None = None) -> None:
        """``directory`` holds spilled data. If it is None, queries that need to spill fail."""
        self.settings = settings
        self.directory = directory
        self._pool = Pool(
            settings.memory_bytes_max, settings.threads, directory, settings.spill_bytes_max
        )
        self.evaluator = Evaluator()
        self._copies_bytes = settings.memory_bytes_max // _COPIES_SHARE
        self._copies: WeakKeyDictionary[Database, Copies] = WeakKeyDictionary()

    def limited_to(self, memory_bytes: int) -> Engine:
        """The engine for queries under a memory quota; 0 is no quota. Does not block.

        Its databases cache no rows, so that idle ones take little memory.
        """
        if (pool := self._pool.limited_to(memory_bytes)) is self._pool:
            return self
        engine, own = copy(self), self.settings
        engine._pool, engine._copies_bytes = pool, 0
        engine.settings = replace(
            own,
            memory_bytes_max=memory_bytes,
            result_memory_bytes_max=min(own.result_memory_bytes_max, memory_bytes),
        )
        return engine

    def start(self) -> None:
        """Empties the spill directory, where a killed process may have left files."""
        if self.directory is not None:
            shutil.rmtree(self.directory, ignore_errors=True)
            self.directory.mkdir(parents=True)

    @contextmanager
    def session(self, zone: str = "") -> Iterator[Session]:
        """Reserves a database for one query, and yields a session on it in a time zone.

        Another thread may interrupt the session.
        """
        with self._pool.borrow() as database, ExitStack() as stack:
            if database not in self._copies:
                self._copies[database] = Copies(self._copies_bytes)
            database.prepared.set_zone(zone)
            yield Session(database.prepared, self._copies[database], self._pool, stack)

    def close(self) -> None:
        """Closes the databases that are not in use."""
        self._pool.close()


def run(
    engine: Engine,
    session: Session,
    sql: str,
    inputs: Sequence[Input],
    user_names: Mapping[str, str],
    only_columns: bool = False,
    small: SmallStatement | None = None,
) -> pa.Table:
    """Runs a statement in DuckDB over the given input tables, and returns the result.

    Each field of the result has its SQL type as metadata. Columns whose types Arrow lacks are
    converted, such as VARIANT to JSON. ``small`` is the same statement, if it has few rows.
    Raises AlderError.
    """
    if not _may_read_copies(sql, inputs):
        inputs = [_without_copies(entry) for entry in inputs]
    to_copy = [(part, one.rows) for entry in inputs for one in entry.pending for part in one.fixed]
    while True:
        retry = None
        try:
            if small and (found := _prepared_result(engine, session, small)) is not None:
                return found
            small = None
            session.copies.prepare(session.cursor, to_copy)
            return _result(engine, session, sql, inputs, only_columns)
        except duckdb.Error as error:
            if isinstance(error, duckdb.OutOfMemoryException):
                # The next attempt gets the memory of the copies, and makes none.
                has_freed_memory, to_copy = session.copies.clear(session.cursor), []
                has_freed_memory |= session.prepared.free_statements()
                retry = session if has_freed_memory else session.for_wide_rows()
            if retry is None:
                raise translated(error, user_names, engine.settings) from error
        finally:
            session.close_sources()
        session = retry


def _may_read_copies(sql: str, inputs: Sequence[Input]) -> bool:
    """False if DuckDB's statistics of a copy would do harm, so that all rows come from Arrow.

    It turns minima and maxima into filters on the rows that a copy is joined with. On a large
    stream, these cost more than the copy saves. And if they show that an outer join has no matches,
    DuckDB 2.0 takes the join to be empty, and adds its integers in 64 bits, which wrap around.
    """
    pending = [one for entry in inputs for one in entry.pending]
    if any(one.stream and one.stream.rows_max > TABLE_ROWS_MAX for one in pending):
        return False
    text = " ".join([sql, *[one.sql for one in pending]])
    return not (_OUTER_JOIN.search(text) and _TOTAL.search(text))


def _without_copies(entry: Input) -> Input:
    return replace(entry, pending=(*[replace(one, fixed=()) for one in entry.pending],))


def build_small_statement(
    sql: str, inputs: Sequence[Input], prepared: PreparedSql | None
) -> SmallStatement | None:
    """The statement with parameters in place of its values; None unless its input has few rows."""
    pending = [one for entry in inputs for one in entry.pending]
    rows = sum([len(one.rows) for one in pending]) + sum([len(one.rows or ()) for one in inputs])
    if not prepared or rows > PREPARED_ROWS_MAX or any(map(attrgetter("stream"), pending)):
        return None
    texts, tables = dict(prepared.texts), dict[str, pa.Table]()

    def attach(name: str, source: pa.Table | Pending) -> str:
        tables[name] = source.rows if isinstance(source, Pending) else source
        return quote(name)

    queries = {entry.name: _query(entry, attach, texts) for entry in inputs}
    return SmallStatement(with_tables(texts.get(sql, sql), queries), tables, prepared.arguments)


def _prepared_result(engine: Engine, session: Session, small: SmallStatement) -> pa.Table | None:
    """Runs a statement over few rows with a plan that DuckDB has kept; None if that can't be."""
    for name, rows in small.tables.items():
        session.attach(name, rows, ranges=False)
    found = session.prepared.run_prepared(
        small.sql,
        dict(small.arguments),
        partial(_collected, engine),
        lambda types: not (converted("", types) or any("\0" in one for one in types)),
    )
    return found and _with_types(*found)


def _collected(engine: Engine, reader: pa.RecordBatchReader) -> pa.Table:
    settings = engine.settings
    in_memory, in_all = settings.result_memory_bytes_max, settings.result_bytes_max
    return collect(reader.schema, reader, in_memory, in_all, engine.directory)


def _with_types(table: pa.Table, columns: Sequence[tuple[str, str]]) -> pa.Table:
    """Gives the fields of a result their names, and their SQL types as metadata."""
    fields = [
        pa.field(name, kind, metadata={SQL_TYPE_KEY: result_type(sql_type).encode()})
        for (name, sql_type), kind in zip(columns, table.schema.types, strict=True)
    ]
    return table_of(table.columns, pa.schema(fields))


def _result(
    engine: Engine, session: Session, sql: str, inputs: Sequence[Input], only_columns: bool
) -> pa.Table:
    """Runs a statement. Raises duckdb.Error, and AlderError(LIMIT) if the result is too large."""
    pending = [one for entry in inputs for one in entry.pending]
    sizes = [one.stream.rows_max if one.stream else len(one.rows) for one in pending]
    sizes += [len(one.rows) for one in inputs if one.rows is not None]
    is_large_join = len(inputs) > 1 and max(sizes, default=0) >= integer_ranges.ROWS_MIN
    attach = partial(_source, session, is_large_join)
    sql = with_tables(sql, {one.name: _query(one, attach, {}) for one in inputs})
    try:
        relation = session.prepared.relation(sql)
        names = list(relation.columns)
        types = [str(entry) for entry in relation.types]
        if any("\0" in one for one in types):
            # DuckDB cuts the names of a struct's fields at a NUL when it exports Arrow.
            raise unsupported(
                "a struct in the result has a field name with a NUL character; convert the column "
                "with to_json"
            )
        if conversion := converted(sql, types):
            relation = session.prepared.relation(conversion)
        reader = (relation.limit(0) if only_columns else relation).to_arrow_reader(BATCH_ROWS)
        table = _collected(engine, reader)
    except (pa.ArrowException, OSError) as error:
        # While rows are fetched, DuckDB's errors arrive as Arrow errors.
        raise engine_error(error) from error
    return _with_types(table, [*zip(names, types, strict=True)])


def _query(
    entry: Input, attach: Callable[[str, pa.Table | Pending], str], texts: Mapping[str, str]
) -> str:
    """Returns the SELECT that produces an input table, with the SQL types it had on the leaf.

    ``attach`` returns the FROM clause for some rows. ``texts`` replaces the SQL of fragments.
    """
    parts = []
    if entry.rows is not None:
        parts.append(selected(entry.columns, attach(f"{entry.name}_raw", entry.rows)))
    for number, pending in enumerate(entry.pending):
        rows = f"SELECT {pending.projection} FROM {attach(f'{entry.name}_raw{number}', pending)}"
        query = with_tables(texts.get(pending.sql, pending.sql), {_ROWS: rows})
        alone = entry.rows is None and len(entry.pending) == 1
        parts.append(query if alone else selected(entry.columns, f"({query})"))
    return " UNION ALL ".join(parts)


def selected(columns: Sequence[tuple[str, str]], source: str) -> str:
    """Builds a SELECT that casts each named column to its SQL type; "" means no cast."""
    return f"SELECT {select_list(columns)} FROM {source}"


def select_list(columns: Sequence[tuple[str, str]]) -> str:
    """The select list of :func:`selected`."""
    return ", ".join(
        f"CAST({quote(name)} AS {sql_type}) AS {quote(name)}" if sql_type else quote(name)
        for name, sql_type in columns
    )


def _source(session: Session, ranges: bool, name: str, pending: pa.Table | Pending) -> str:
    """Builds the FROM clause for some rows, using cached copies where they exist."""
    if not isinstance(pending, Pending):
        return session.attach(name, pending, ranges)
    if pending.stream is not None:
        return session.attach_stream(name, pending.stream)
    rows, copied = pending.rows, list[str]()
    rest = [rows.slice(sum(fixed.rows for fixed in pending.fixed))]
    for fixed in pending.fixed:
        cached = session.copies.source(fixed, rows.column_names)
        if cached is None:
            rest.append(rows.slice(fixed.begin, fixed.rows))
        else:
            copied.append(cached)
    others = pa.concat_tables(rest) if copied else rows
    if not copied or others.num_rows:
        copied.append(session.attach(name, others, ranges))
    if len(copied) == 1:
        return copied[0]
    columns = ", ".join(map(quote, rows.column_names))
    return f"({' UNION ALL '.join(f'SELECT {columns} FROM {one}' for one in copied)})"


def translated(
    error: duckdb.Error, user_names: Mapping[str, str], settings: EngineSettings
) -> AlderError:
    """Converts a DuckDB error to an AlderError of one sentence, with the user's column names."""
    general = query_error(error, settings.memory_bytes_max, "the server")
    message = in_user_names(general.message, user_names)
    if isinstance(error, duckdb.OutOfMemoryException):
        message += f"; {SPARK_ADVICE}"
    return AlderError(general.reason, message, None, **general.metadata)


def in_user_names(sentence: str, user_names: Mapping[str, str]) -> str:
    """Replaces the plan's internal column names in a DuckDB message by the user's field paths."""
    text = _OURS.sub("", plain_sentence(sentence))
    for name in sorted(user_names, key=len, reverse=True):
        text = re.sub(rf'"?{re.escape(name)}\b"?', user_names[name].replace("\\", "\\\\"), text)
    return text
