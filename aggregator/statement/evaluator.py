"""Asks DuckDB for the values and types of expressions while a statement is planned."""

import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final

import duckdb
from duckdb.sqltypes import DuckDBPyType

from alder.errors import AlderError, Reason
from alder.sql import duckdb_engine
from alder_common.lru import LruCache
from alder_common.syntax import budget, tree
from alder_common.syntax.nodes import Expression, Star
from alder_common.syntax.parsing import EXPRESSION_DEPTH_MAX
from alder_common.syntax.printing import to_sql

_TYPES_MAX: Final = 4096
_CACHED_SQL_MAX: Final = 4 << 10


class Evaluator:
    """Evaluates constant expressions in the time zone of a statement. Not thread-safe."""

    def __init__(self) -> None:
        self._connection = duckdb_engine.connect(
            settings={"max_expression_depth": EXPRESSION_DEPTH_MAX}, zones=True
        )
        self.zone = ""
        """The time zone in which constants are evaluated; "" is UTC."""
        self._types: LruCache[str, DuckDBPyType] = LruCache(_TYPES_MAX)
        self._setting_zone = threading.Lock()

    def interrupt(self) -> None:
        """Interrupts the evaluation of a constant. Any thread may call this."""
        # An interrupted SET would leave this statement's zone to the next one.
        if self._setting_zone.acquire(blocking=False):
            try:
                self._connection.interrupt()
            finally:
                self._setting_zone.release()

    def close(self) -> None:
        """Closes the DuckDB connection."""
        self._connection.close()

    @contextmanager
    def in_zone(self, zone: str) -> Iterator[None]:
        """Sets the time zone while a statement, or a part of it, is planned."""
        before = self.zone
        if zone == before:
            yield
            return
        self._set_zone(zone)
        try:
            yield
        finally:
            self._set_zone(before)

    def _set_zone(self, zone: str) -> None:
        with self._setting_zone:
            duckdb_engine.set_zone(self._connection, zone)
        self.zone = zone

    def chosen(self, choice: Expression, names: Sequence[str]) -> list[str]:
        """Returns the column names that a COLUMNS(…) expression selects.

        ``choice`` is the argument of COLUMNS. It is evaluated with the list ``names`` in place of
        ``*``.
        """
        every = tree.function("list_value", *map(tree.string, names))
        chosen: list[str] = self._evaluate(tree.replace_outermost(choice, Star, lambda _: every))
        return chosen

    def type_of(self, sql: str) -> DuckDBPyType | None:
        """The type of a query's first column, without running it; None if DuckDB rejects it."""
        found = self._types.get(sql)
        if found is None:
            try:
                found = self._connection.sql(sql).types[0]
            except duckdb.Error:
                return None
            if len(sql) <= _CACHED_SQL_MAX:
                self._types.put(sql, found)
        return found

    def constant_text(self, constant: Expression) -> str | None:
        """Evaluates an expression without columns as text. Raises AlderError(WRONG_TYPE)."""
        text: str | None = self._evaluate(tree.cast(constant, "VARCHAR"))
        return text

    def regexp_replaced(self, value: str, pattern: str, replacement: str) -> str:
        """Replaces the first match of a pattern, using DuckDB's regular expressions."""
        return str(self._value("SELECT regexp_replace(?, ?, ?)", value, pattern, replacement))

    def moment_us(self, literal: Expression) -> int | None:
        """A DATE or TIMESTAMP in microseconds since 1970 UTC; None if it is infinite or invalid."""
        try:
            moment_us: int | None = self._value(f"SELECT epoch_us({to_sql(literal)})")
        except duckdb.ConversionException:
            return None
        return moment_us

    def _evaluate(self, constant: Expression) -> Any:
        try:
            return self._value(f"SELECT {to_sql(constant)}")
        except duckdb.Error as error:
            raise AlderError(Reason.WRONG_TYPE, str(error).splitlines()[0]) from error

    def _value(self, sql: str, *parameters: object) -> Any:
        """Runs a query that returns a single value."""
        budget.spend(1)
        return self._connection.execute(sql, list(parameters) or None).fetchall()[0][0]
