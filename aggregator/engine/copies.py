"""Caches immutable rows as DuckDB tables when they are used repeatedly.

For Arrow data, DuckDB knows only the row count, and converts the rows on every scan. DuckDB's own
tables have statistics for join ordering, and min/max values for skipping rows. The rows of sealed
segments never change, so a copy never becomes stale. The least recently used copies are dropped
first.

Making a copy costs about as much as a few scans, so a column is copied only when it is used for the
second time.
"""

import itertools
import uuid
from collections.abc import Hashable, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass
from typing import Final

import duckdb
import pyarrow as pa

from alder.catalog.field_types import quote
from alder_common.fragments.fragment_answer import FixedRows
from alder_common.lru import LruCache
from alder_common.telemetry.metrics import Cache

_ASKED_MAX: Final = 4096
_COLUMN_BYTES_MIN: Final = 1 << 16
"""The minimum memory that DuckDB uses for a column, however few rows it has."""
_SOURCE: Final = "copied"


@dataclass(frozen=True, slots=True)
class _Copy:
    """A DuckDB table that caches immutable rows. ``columns``: the leaf's column names, in order."""

    table: str
    columns: tuple[str, ...]
    size_bytes: int


class Copies:
    """A size-limited cache of immutable rows, which are copied into tables of one DuckDB database.

    Only one statement at a time may use the cache.
    """

    def __init__(self, bytes_max: int) -> None:
        self._numbers = itertools.count()
        self._asked: LruCache[tuple[Hashable, str], None] = LruCache(_ASKED_MAX)
        self._copies: LruCache[Hashable, _Copy] = LruCache(bytes_max, Cache.TABLE_COPIES)

    def prepare(
        self,
        cursor: duckdb.DuckDBPyConnection,
        wanted: Sequence[tuple[FixedRows, pa.Table]],
    ) -> None:
        """Copies a statement's input columns into DuckDB tables, except on their first use.

        The copies are not evicted before the next statement. Raises duckdb.Error if the cursor is
        interrupted.
        """
        missing: dict[Hashable, dict[str, pa.ChunkedArray]] = {}
        for fixed, rows in wanted:
            columns = missing.setdefault(fixed.name, {})
            self._copies.get(fixed.name)  # Marks the copy as recently used.
            for column, values in zip(fixed.columns, rows.columns, strict=True):
                if (fixed.name, column) in self._asked and not self._has(fixed.name, [column]):
                    columns[column] = values.slice(fixed.begin, fixed.rows)
        for fixed, _ in wanted:
            for column in fixed.columns:
                self._asked.put((fixed.name, column), None)
        for name, columns in missing.items():
            if columns:
                self._add(cursor, name, columns, keep=missing.keys())

    def source(self, fixed: FixedRows, names: Sequence[str]) -> str | None:
        """Returns a FROM clause that reads the cached copy of some rows; None if there is none.

        The clause renames the requested columns to ``names``.
        """
        copy = self._copies.peek(fixed.name)
        if copy is None or not self._has(fixed.name, fixed.columns):
            return None
        called = dict(zip(fixed.columns, names, strict=True))
        aliases = [called.get(column, f"other{at}") for at, column in enumerate(copy.columns)]
        return f"{copy.table} AS physical ({', '.join(map(quote, aliases))})"

    def clear(self, cursor: duckdb.DuckDBPyConnection) -> bool:
        """Drops all copies. Returns true if there were any."""
        copies = self._copies.items()
        for name, copy in copies:
            self._drop(cursor, name, copy)
        return bool(copies)

    def _has(self, name: Hashable, columns: Iterable[str]) -> bool:
        copy = self._copies.peek(name)
        return copy is not None and all(column in copy.columns for column in columns)

    def _add(
        self,
        cursor: duckdb.DuckDBPyConnection,
        name: Hashable,
        columns: Mapping[str, pa.ChunkedArray],
        keep: Set[Hashable],
    ) -> None:
        """Copies columns into the cached table ``name``, creating the table if necessary.

        The tables in ``keep`` are never evicted. If the columns don't fit, the method does nothing.
        """
        begun = self._copies.peek(name)
        added = pa.table(list(columns.values()), names=[f"n{next(self._numbers)}" for _ in columns])
        size_bytes = sum(max(column.nbytes, _COLUMN_BYTES_MIN) for column in added.columns)
        kept_bytes = sum(one.size_bytes for key, one in self._copies.items() if key in keep)
        if size_bytes + kept_bytes > self._copies.size_max:
            return
        # Evict here, not in the cache: tables must be dropped before the new one needs memory.
        for other, copy in self._copies.items():
            if other not in keep and self._copies.size + size_bytes > self._copies.size_max:
                self._drop(cursor, other, copy)
        # The name is random so that another user's statement can't shadow the copy with a CTE.
        table = f"copy{uuid.uuid4().hex}"
        source = _SOURCE if begun is None else f"{begun.table} POSITIONAL JOIN {_SOURCE}"
        cursor.register(_SOURCE, added)
        try:
            cursor.execute(f"CREATE TABLE {table} AS SELECT * FROM {source}").fetchall()
        except duckdb.OutOfMemoryException:
            return
        finally:
            cursor.unregister(_SOURCE)
        known: tuple[str, ...] = ()
        if begun is not None:
            known = begun.columns
            size_bytes += begun.size_bytes
            self._drop(cursor, name, begun)
        self._copies.put(name, _Copy(table, (*known, *columns), size_bytes), size_bytes)

    def _drop(self, cursor: duckdb.DuckDBPyConnection, name: Hashable, copy: _Copy) -> None:
        self._copies.remove(name)
        cursor.execute(f"DROP TABLE {copy.table}").fetchall()
