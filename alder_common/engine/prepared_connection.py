"""Runs SELECTs over Arrow data in DuckDB, without repeating the work that they have in common.

Registering a table costs half a millisecond, and creating a relation parses and binds the statement
an extra time. Together that is half the time of a small query. So each table name is registered
once, as a placeholder whose rows are swapped, and relations are cached.
"""

from collections.abc import Hashable, Sequence
from typing import Final, NamedTuple, Protocol, cast

import duckdb
import pyarrow as pa

from alder.common_errors import invalid
from alder.sql import duckdb_engine
from alder_common.engine.row_streams import StreamSource
from alder_common.lru import LruCache

try:
    # Only through this private class can a source tell DuckDB its size, which decides join orders.
    from duckdb._sources import ArrowScanSource as _Source
except ImportError:
    _Source = object  # type: ignore[assignment,misc]

NAMES_MAX: Final = 64
_RELATIONS_MAX: Final = 64
_CACHED_SQL_MAX: Final = 1 << 14
"""Longer statements hold lists of values, and rarely repeat."""
_NO_ROWS: Final = pa.table({"nothing": pa.array([], pa.bool_())})


class Relation(Protocol):
    """The part of a DuckDB relation that Alder uses. The ``duckdb`` package declares no types."""

    columns: Sequence[str]
    types: Sequence[object]

    def limit(self, rows: int) -> "Relation": ...

    def to_arrow_table(self) -> pa.Table: ...

    def to_arrow_reader(self, batch_size: int) -> pa.RecordBatchReader: ...


class StatementSize(NamedTuple):
    """The columns of a statement's input tables or of its result, and the most rows it reads."""

    columns: int
    rows: int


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
        self._relations: LruCache[Hashable, tuple[object, Relation]] = LruCache(_RELATIONS_MAX)
        self._last_relation: Relation | None = None

    def set_zone(self, zone: str) -> None:
        """Sets the time zone of the next statements; "" is UTC."""
        if zone != self.zone:
            duckdb_engine.set_zone(self.duckdb, zone)
            self.zone = zone

    def attach(self, name: str, rows: pa.Table | StreamSource) -> None:
        """Makes rows available as a table, until :meth:`detach_all`."""
        if name not in self._tables:
            if len(self._tables) >= NAMES_MAX:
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
