"""A pool of in-memory DuckDB databases, which leaves and aggregators use to run queries.

Each running query has its own database, because DuckDB limits memory and disk per database. So no
query can use up the memory of another query or see that query's tables. Opening a database costs
more than a small query, so databases are reused.
"""

import shutil
import threading
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

import duckdb

from alder.errors import AlderError, Reason
from alder.sql import duckdb_engine
from alder.system.resources import engine_threads
from alder_common.engine.prepared_connection import PreparedConnection, StatementSize

_SPILL_PREFIX: Final = "spill-"
_TOP_N_COLUMN_BYTES: Final = 1 << 20
"""About what DuckDB's top-N operator reserves for each column, however few rows it gets."""
_VECTOR_COLUMN_BYTES: Final = 256 << 10
"""What other operators reserve for each column in all: each has vectors for 2,048 rows."""
_FEW_ROWS: Final = 512
"""So few rows leave most of each vector untouched, and untouched pages take no memory."""
_EXTRA_STEP_BYTES: Final = 128 << 20
_EXTRA_BYTES_MAX: Final = 1 << 30


@dataclass(eq=False)
class Database:
    """One database of a pool. Queries use ``prepared``, a cursor that is replaced after errors."""

    connection: duckdb.DuckDBPyConnection
    prepared: PreparedConnection


@dataclass(eq=False)
class Pool:
    """Databases with equal limits. Thread-safe; its methods block, except :meth:`limited_to`.

    Data that does not fit into memory spills to ``directory``. Without one, such a query fails.
    """

    memory_bytes: int
    threads: int = 1
    directory: Path | None = None
    spill_bytes_max: int | None = None
    is_quota: bool = False
    has_top_n: bool = True
    _lock: threading.Lock = field(default_factory=threading.Lock, init=False)
    _idle: list[Database] = field(default_factory=list, init=False)
    _limited: dict[int, Pool] = field(default_factory=dict, init=False)
    _wide: dict[int, Pool] = field(default_factory=dict, init=False)

    def limited_to(self, memory_bytes: int) -> Pool:
        """The pool for queries under a memory quota; 0 is no quota.

        Each quota needs its own databases, because their settings are locked.
        """
        if not 0 < memory_bytes < self.memory_bytes:
            return self
        threads = engine_threads(self.threads, memory_bytes)
        pool = replace(self, memory_bytes=memory_bytes, threads=threads, is_quota=True)
        return self._limited.setdefault(memory_bytes, pool)

    def for_wide_rows(self, size: StatementSize) -> Pool | None:
        """The pool in which to retry a statement that ran out of memory; None if none would help.

        DuckDB reserves memory for each column, and counts it against the limit even if it stays
        unused. So hundreds of columns can exceed the limit with a single row. The databases of
        the returned pool sort instead of using the top-N operator, which reserves the most. For a
        few rows they also get a higher limit, unless the limit is a user's quota.
        """
        if not self.has_top_n or 2 * size.columns * _TOP_N_COLUMN_BYTES < self.memory_bytes:
            return None
        extra_bytes = 0
        if size.rows <= _FEW_ROWS and not self.is_quota:
            steps = -(-size.columns * _VECTOR_COLUMN_BYTES // _EXTRA_STEP_BYTES)
            extra_bytes = min(steps * _EXTRA_STEP_BYTES, _EXTRA_BYTES_MAX)
        # Each thread would have vectors of its own.
        pool = replace(
            self, memory_bytes=self.memory_bytes + extra_bytes, threads=1, has_top_n=False
        )
        return self._wide.setdefault(extra_bytes, pool)

    @contextmanager
    def borrow(self) -> Iterator[Database]:
        """Reserves a database for one query. The block must convert DuckDB's errors."""
        with self._lock:
            database = self._idle.pop() if self._idle else None
        database, is_healthy = database or self._connect(), False
        prepared = database.prepared
        try:
            yield database
            is_healthy = True
        except AlderError as error:
            # An internal error of DuckDB may have invalidated the database. Any other failed query
            # may have left its result open, or its temporary views behind.
            if error.reason is not Reason.INTERNAL:
                prepared.duckdb.close()
                database.prepared = PreparedConnection(database.connection.cursor())
                is_healthy = True
            raise
        finally:
            prepared.detach_all()
            if is_healthy:
                with self._lock:
                    self._idle.append(database)
            else:
                database.connection.close()

    def remove_leftovers(self) -> None:
        """Removes what a killed process has spilled. No query may be running."""
        for path in self.directory.glob(f"{_SPILL_PREFIX}*") if self.directory else ():
            shutil.rmtree(path, ignore_errors=True)

    def close(self) -> None:
        """Closes the databases that are not in use."""
        for pool in [*self._limited.values(), *self._wide.values()]:
            pool.close()
        with self._lock:
            while self._idle:
                self._idle.pop().connection.close()

    def _connect(self) -> Database:
        settings = {}
        if self.spill_bytes_max is not None:
            spill = self.directory and self.directory / f"{_SPILL_PREFIX}{uuid.uuid4().hex}"
            settings = duckdb_engine.spilling(spill, self.spill_bytes_max)
        if not self.has_top_n:
            settings["disabled_optimizers"] = "top_n"
        connection = duckdb_engine.connect(
            threads=self.threads, memory_bytes=self.memory_bytes, settings=settings, zones=True
        )
        return Database(connection, PreparedConnection(connection.cursor()))
