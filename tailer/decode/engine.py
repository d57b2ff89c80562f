"""A private DuckDB connection that evaluates SQL expressions over one column of a batch.

DuckDB invalidates its database after an internal error. So after an error, callers use ``reset`` to
get a new connection.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import duckdb
import pyarrow as pa

from alder.sql import duckdb_engine


class Engine:
    """Evaluates SQL expressions over a column named ``v``, and keeps the row order.

    The connection is opened on first use, because connecting takes longer than decoding a small
    batch, and many engines are never used.
    """

    def __init__(self) -> None:
        self._takes: dict[tuple[str, pa.DataType], bool] = {}
        self._opened: duckdb.DuckDBPyConnection | None = None

    def project(self, expressions: Sequence[str], column: pa.Array) -> list[pa.Array]:
        """The value of each expression for each row. Raises duckdb.Error."""
        selected = ", ".join(f"{text} AS c{index}" for index, text in enumerate(expressions))
        self._connection.register("cells", pa.table({"v": column}))
        try:
            table = self._connection.sql(f"SELECT {selected} FROM cells").to_arrow_table()
        except duckdb.OutOfMemoryException as error:
            # Callers take a duckdb.Error for a bad record, but a refused allocation is temporary.
            if "allocation" in str(error).partition("\n")[0].lower():
                raise MemoryError(str(error)) from error
            raise
        except UnicodeDecodeError as error:
            # DuckDB truncates the input that it includes in an error, even inside a character.
            raise duckdb.InvalidInputException("a text can't be read as JSON") from error
        finally:
            self._connection.unregister("cells")
        return [one_array(part) for part in table.columns]

    def map(self, expression: str, column: pa.Array) -> pa.Array:
        """The value of one expression for each row. Raises duckdb.Error."""
        return self.project([expression], column)[0]

    def takes(self, expression: str, kind: pa.DataType) -> bool:
        """Whether DuckDB accepts a SQL expression for a column of type ``kind``.

        An accepted expression may still fail on some values.
        """
        key = (expression, kind)
        if key not in self._takes:
            try:
                self.map(expression, pa.array([], kind))
                self._takes[key] = True
            except duckdb.Error:
                self.reset()
                self._takes[key] = False
        return self._takes[key]

    @contextmanager
    def in_zone(self, zone: str) -> Iterator[None]:
        """Evaluates expressions in a time zone while the ``with`` block runs; "" is UTC."""
        if zone:
            duckdb_engine.set_zone(self._connection, zone)
        try:
            yield
        finally:
            if zone:
                duckdb_engine.set_zone(self._connection, "")

    def reset(self) -> None:
        """Closes the connection; the next call opens a new one."""
        if self._opened is not None:
            self._opened.close()
        self._opened = None

    @property
    def _connection(self) -> duckdb.DuckDBPyConnection:
        if self._opened is None:
            self._opened = duckdb_engine.connect(zones=True)
        return self._opened


def one_array(column: pa.ChunkedArray) -> pa.Array:
    """Combines the chunks of a column into one array."""
    return column.chunk(0) if column.num_chunks == 1 else column.combine_chunks()


def sql_text(text: str) -> str:
    """Quotes a string as a SQL literal."""
    return "'" + text.replace("'", "''") + "'"
