"""Cursors: run one query at a time and fetch its rows as Python values, Arrow or data frames.

Rows are read from the server while the caller fetches them, so a large result does not have to fit
into memory. A query keeps running until its last row is fetched, so the time spent fetching counts
towards the query's time limit.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from copy import copy
from functools import lru_cache
from importlib.util import find_spec
from itertools import islice, takewhile
from typing import TYPE_CHECKING, Any, Final, Protocol

import pyarrow as pa

from alder.catalog.definitions import unpinned
from alder.catalog.index_settings import ACCESS_KINDS
from alder.client import frames
from alder.client.parts import Part, start_part
from alder.client.results import ResultInfo, ResultStream
from alder.client.settings import Change, Settings, leading, lsn_of, plan_class_of, policy_of
from alder.client.token import Token
from alder.client.token import merged as merged_token
from alder.conversion import parameters, tables
from alder.conversion.values import Row
from alder.dbapi_errors import (
    Error,
    InterfaceError,
    NotSupportedError,
    ProgrammingError,
    invalid_argument,
)
from alder.errors import Reason
from alder.rpc import plan_classes
from alder.sql.tokens import ROW_VERBS, verb_of
from alder.v1 import query_pb2

if TYPE_CHECKING:
    import pandas
    import polars

Description = list[tuple[str, pa.DataType, None, None, None, None, bool | None]]
_SETS_MAX: Final = 2_000
_SETS_BYTES_MAX: Final = 512 << 10
"""The limits for the sets of parameters that ``executemany`` sends in one request."""
_CONSISTENCIES: Final = {
    "cut": query_pb2.CONSISTENCY_CUT,
    "latest": query_pb2.CONSISTENCY_LATEST,
}


class Queries(Protocol):
    """The methods of a connection that a cursor uses."""

    @property
    def settings(self) -> Settings:
        """The settings of the connection's queries."""
        ...

    def change(self, changes: Iterable[Change]) -> None:
        """Changes the connection's settings. Raises InterfaceError if the connection is closed."""
        ...

    def run(self, request: query_pb2.ExecuteRequest, timeout_s: float | None) -> ResultStream:
        """Starts a query. Raises InterfaceError once the connection is closed."""
        ...


class Cursor:
    """A DB-API 2.0 cursor. Threads must not share a cursor; they may share a connection."""

    def __init__(self, connection: Queries) -> None:
        self.connection = connection
        self.arraysize = 1
        self._result: ResultStream | None = None
        self._rows: Iterator[Row] = iter(())
        self._closed = False

    def execute(
        self,
        sql: str,
        params: parameters.Parameters = None,
        *,
        min_positions: Token | Iterable[Token] | None = None,
        as_of: Token | str | None = None,
        timeout_s: float | None = None,
        consistency: str | None = None,
        plan_class: str | None = None,
        policy: str | None = None,
        min_lsn: str | None = None,
    ) -> "Cursor":
        """Runs one statement and returns this cursor, from which the rows can be fetched.

        SET and RESET change the settings of the connection and have no result. SET and RESET
        statements may also precede a query, separated by semicolons. The arguments of this call
        take precedence over the settings.

        ``params``: values for the statement's parameters: a list for ``?``, a dict for ``$name``.

        ``min_positions``: one or more position tokens, for example from ``append``. The server
        waits until the result can include all records that the tokens cover.

        ``min_lsn``: a result of PostgreSQL's ``pg_current_wal_lsn()``. In collections that follow
        its tables, the query sees every commit up to there, and only whole transactions.

        ``as_of``: a position token, or its text. The query reads the data as it was at the token's
        positions. An ``AS OF`` in the statement takes precedence. To read the next page of a result
        from the same data, pass the :attr:`positions` of the previous page.

        ``consistency``: with ``"cut"``, the default, all shards are read at the same log positions;
        with ``"latest"`` each shard returns its newest data.

        ``timeout_s``: the time limit in seconds, for the query and for fetching its rows.

        ``plan_class``: forces an execution strategy, for tests and comparisons. The leaves send
        partial aggregates (``"partials"``), candidate result rows (``"rows"``), or filtered rows
        over which the aggregator runs the statement (``"gather"``). With ``"auto"`` the planner
        chooses.

        ``policy``: whether shards may be missing from the result, such as ``"COVERAGE >= 0.8"``.
        The default, ``"ALL"``, requires every shard.

        Raises a subclass of Error.
        """
        self._check_open()
        if not isinstance(sql, str):
            raise invalid_argument("the statement must be a string")
        if consistency is not None and consistency not in _CONSISTENCIES:
            raise invalid_argument(f"consistency must be 'cut' or 'latest', not {consistency!r}")
        script = leading(_sendable(sql))
        settings = script.changed(self.connection.settings)
        request = request_of(settings, params, consistency, plan_class, as_of, policy, min_lsn)
        request.sql = script.rest
        if min_positions is not None:
            request.min_positions.extend(merged_token(min_positions).to_proto())
        deadline_s = settings.timeout_s if timeout_s is None else timeout_s
        if script.changes:
            self.connection.change(script.changes)
        self._forget()
        if script.changes and not script.rest:
            return self
        self._result = self.connection.run(request, deadline_s)
        self._rows = self._result.rows()
        return self

    def callproc(
        self, procname: str, params: parameters.Parameters = None
    ) -> parameters.Parameters:
        """Runs a saved query: ``"name"`` for its newest version, ``"name@2"`` for version 2.

        ``params`` is a list of values in the order of the query's parameters, or a dict of values
        by parameter name. A parameter without a value gets its default. Returns ``params``, as
        DB-API 2.0 requires; use the fetch methods to get the rows.
        """
        self._check_open()
        name, version = unpinned(procname)
        settings = self.connection.settings
        request = request_of(settings, params)
        request.saved_query.name = name
        request.saved_query.version = version or 0
        self._forget()
        self._result = self.connection.run(request, settings.timeout_s)
        self._rows = self._result.rows()
        return params

    def read_part(self, part: Part, timeout_s: float | None = None) -> "Cursor":
        """Reads one of :meth:`Connection.parts`, and returns this cursor to fetch its rows.

        ``timeout_s`` limits the time for the query and for fetching. Raises a subclass of Error.
        """
        self._check_open()
        self._forget()
        limit_s = self.connection.settings.timeout_s if timeout_s is None else timeout_s
        self._result = start_part(self.connection.run, part, limit_s)
        self._rows = self._result.rows()
        return self

    def executemany(self, sql: str, params: Sequence[parameters.Parameters]) -> None:
        """Runs a write once for each set of values.

        The server stores many sets of an ``INSERT ... VALUES`` at once. If a set fails, all earlier
        ones are stored, and no later one is. Raises NotSupportedError for any other statement.
        """
        if verb_of(sql) not in ROW_VERBS:
            raise NotSupportedError(
                Reason.UNSUPPORTED,
                "executemany runs only writes; use execute for queries and append for documents",
            )
        if verb_of(sql) == "INSERT":
            self._insert_many(sql, params)
        else:
            for values in params:
                self.execute(sql, values)
        self._forget()

    def _insert_many(self, sql: str, params: Iterable[parameters.Parameters]) -> None:
        self._check_open()
        self._forget()
        waiting: list[parameters.Parameters] = []
        try:
            for values in params:
                # A copy, because a generator may yield one list again and again.
                waiting.append(copy(values))
                if len(waiting) == _SETS_MAX:
                    full, waiting = waiting, []
                    self._insert_sets(sql, full)
        except Exception:
            self._insert_sets(sql, waiting)  # The sets before the generator's failure.
            raise
        self._insert_sets(sql, waiting)

    def _insert_sets(self, sql: str, sets: Sequence[parameters.Parameters]) -> None:
        """A result has a row for each set that was used."""
        settings, done, count = self.connection.settings, 0, len(sets)
        while done < len(sets):
            request = request_of(settings, sets[done])
            request.sql = _sendable(sql)
            request.more_parameters.CopyFrom(_sets_like(sets[done], sets[done + 1 : done + count]))
            with closing(self.connection.run(request, settings.timeout_s)) as result:
                used = max(1, sum(batch.num_rows for batch in result))
            # Sets that the server did not use were sent in vain, so the next offer is smaller.
            done, count = done + used, 2 * used

    @property
    def description(self) -> Description | None:
        """Describes the result's columns as DB-API 2.0 requires; None if there is no result.

        Each column is a tuple of seven items: the name, the Arrow type, and five that are None.
        """
        if self._result is None:
            return None
        return [
            (field.name, field.type, None, None, None, None, None) for field in self._result.schema
        ]

    @property
    def rowcount(self) -> int:
        """The number of rows in the result; -1 until all rows have been fetched."""
        info = None if self._result is None else self._result.info
        return -1 if info is None else info.rows

    @property
    def trailer(self) -> ResultInfo:
        """Reports which data the query read and how. Available once all rows have been fetched."""
        info = self._open_result().info
        if info is None:
            raise invalid_argument("cursor.trailer is not available yet; fetch all rows first")
        return info

    @property
    def positions(self) -> Token:
        """The log positions up to which the query read. Available once all rows have been fetched.

        To run another query on exactly the same data, for example for the next page, pass the
        positions to :meth:`execute` as ``as_of``, or use their text in ``AS OF POSITION``. The
        positions of a collection are omitted if the statement has an ``AS OF`` clause for that
        collection.
        """
        return self.trailer.token

    def fetchone(self) -> Row | None:
        """Returns the next row; None after the last one."""
        self._open_result()
        return next(self._rows, None)

    def fetchmany(self, size: int | None = None) -> list[Row]:
        """Returns the next rows, at most ``size`` (default: ``arraysize``)."""
        self._open_result()
        rows = self.arraysize if size is None else size
        if rows < 0:
            raise invalid_argument("the size for fetchmany must not be negative")
        return list(islice(self._rows, rows))

    def fetchall(self) -> list[Row]:
        """Returns all rows that have not been fetched yet."""
        self._open_result()
        return list(self._rows)

    def __iter__(self) -> Iterator[Row]:
        self._open_result()
        return self._rows

    def __next__(self) -> Row:
        self._open_result()
        return next(self._rows)

    def fetch_record_batch(self) -> pa.RecordBatchReader:
        """Returns the result as a stream of Arrow batches.

        Don't mix this method with ``fetchone``, ``fetchmany`` or ``fetchall`` on the same result.
        """
        result = self._open_result()
        return pa.RecordBatchReader.from_batches(result.schema, iter(result))

    def fetch_arrow_table(self) -> pa.Table:
        """Returns the result as an Arrow table. JSON columns have the type ``arrow.json``."""
        result = self._open_result()
        return pa.Table.from_batches(list(result), schema=result.schema)

    def __arrow_c_stream__(self, requested_schema: object | None = None) -> object:
        """The result as an Arrow C stream (PyCapsule).

        Raises ProgrammingError if a column name contains NUL, at which the stream would cut it.
        """
        tables.check_exportable(column[0] for column in self.description or ())
        return self.fetch_record_batch().__arrow_c_stream__(requested_schema)

    def df(self) -> "pandas.DataFrame":
        """Returns the result as a pandas data frame.

        JSON columns hold text. A column of 128-bit integers becomes int64 if all its values fit.
        Times that neither pandas nor Python can represent become strings.
        """
        if find_spec("pandas") is None:
            raise _missing("df()", "pandas")
        return frames.to_pandas(self.fetch_arrow_table())

    def pl(self) -> "polars.DataFrame":
        """Returns the result as a Polars data frame.

        JSON columns hold text, and 128-bit integers have the type Int128. Raises DataError for
        values that Polars can't hold: unions, the time 24:00:00, and intervals that have months or
        are nested.
        """
        if find_spec("polars") is None:
            raise _missing("pl()", "polars")
        return frames.to_polars(self.fetch_arrow_table())

    def setinputsizes(self, sizes: Sequence[object]) -> None:
        """Does nothing; DB-API 2.0 requires this method."""

    def setoutputsize(self, size: int, column: int | None = None) -> None:
        """Does nothing; DB-API 2.0 requires this method."""

    def close(self) -> None:
        """Cancels the running query and closes the cursor permanently."""
        self._forget()
        self._closed = True

    def __enter__(self) -> "Cursor":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _forget(self) -> None:
        if self._result is not None:
            self._result.close()
        self._result = None
        self._rows = iter(())

    def _check_open(self) -> None:
        if self._closed:
            raise InterfaceError(Reason.INVALID_ARGUMENT, "the cursor is closed; create a new one")

    def _open_result(self) -> ResultStream:
        self._check_open()
        if self._result is None:
            raise invalid_argument("there is no result yet; call execute first, with a query")
        return self._result


def request_of(
    settings: Settings,
    params: parameters.Parameters,
    consistency: str | None = None,
    plan_class: str | None = None,
    as_of: Token | str | None = None,
    policy: str | None = None,
    min_lsn: str | None = None,
) -> query_pb2.ExecuteRequest:
    """Builds the request for a query. Explicit arguments override ``settings``."""
    request = query_pb2.ExecuteRequest(parameters=parameters.to_proto(params))
    request.MergeFrom(_options(settings, consistency, plan_class, policy, min_lsn))
    if moment := settings.as_of if as_of is None else as_of:
        request.as_of.extend(_moment(moment).to_proto())
    return request


@lru_cache(maxsize=8)
def _options(
    settings: Settings,
    consistency: str | None,
    plan_class: str | None,
    policy: str | None,
    min_lsn: str | None,
) -> query_pb2.ExecuteRequest:
    """The fields that rarely change from one query to the next. Callers share the message."""
    planned = plan_class_of(plan_class) if plan_class else settings.plan_class
    return query_pb2.ExecuteRequest(
        consistency=_CONSISTENCIES[consistency or settings.consistency],
        plan_class="" if planned == "auto" else plan_classes.CODES.get(planned, planned),
        min_lsn=lsn_of(settings.min_lsn if min_lsn is None else min_lsn),
        no_memoised_partials=not settings.memoise_partials,
        no_code_kernels=not settings.code_kernels,
        no_direct_lookup=not settings.direct_lookup,
        no_index_kinds=[kind for kind in ACCESS_KINDS if kind not in settings.index_kinds],
        join_strategy="" if settings.join_strategy == "auto" else settings.join_strategy,
        time_zone="" if settings.timezone == "UTC" else settings.timezone,
        policy=(settings.policy if policy is None else policy_of(policy)).to_proto(),
    )


def _sets_like(first: parameters.Parameters, sets: Sequence[Any]) -> query_pb2.ParameterSets:
    """The leading sets that have the parameters of the first, can be converted, and are small."""
    if isinstance(first, Mapping):
        names = list(first)
        alike = takewhile(lambda own: isinstance(own, Mapping) and own.keys() == first.keys(), sets)
        rows = [[own[name] for name in names] for own in alike]
    else:
        names, count = [], len(first or ())
        rows = list(
            takewhile(lambda own: isinstance(own, list | tuple) and len(own) == count, sets)
        )
    while True:
        with suppress(Error):  # It is raised when that set's turn comes.
            if (converted := parameters.to_sets(rows, names)).ByteSize() <= _SETS_BYTES_MAX:
                return converted
        rows = rows[: len(rows) // 2]


def _moment(as_of: Token | str) -> Token:
    if isinstance(as_of, Token):
        return as_of
    return Token.from_text(as_of) if as_of else Token()


def _sendable(sql: str) -> str:
    try:
        sql.encode()
    except UnicodeEncodeError as error:
        raise ProgrammingError(
            Reason.SYNTAX, "the statement has an unpaired Unicode surrogate; remove that character"
        ) from error
    return sql


def _missing(method: str, package: str) -> NotSupportedError:
    return NotSupportedError(
        Reason.UNSUPPORTED,
        f"{method} needs {package}, which is not installed; run: pip install {package}",
    )
