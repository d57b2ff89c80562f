"""Compiles and runs transformations in DuckDB. Only worker processes create the engine.

The SQL that runs is generated from the validated syntax tree. Extra columns in that tree number the
records and sort the documents of each record: first by the SELECT within the union, then by the
element positions in the lists in FROM. This is necessary because DuckDB joins these lists in an
order that depends on the other rows. Lists in the select list keep their order.
"""

import os
import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import duckdb
import pyarrow as pa

from alder.catalog.field_types import quote
from alder.common_errors import invalid, over_limit
from alder.errors import AlderError, Reason
from alder.sql import duckdb_engine
from alder_common.sql.transformation_tree import (
    BRANCH,
    BRANCHES_MAX,
    INPUT,
    PLACES,
    ROW,
    add_order_columns,
    check_branches,
    count_lists,
    cut_at_nul,
    has_unnest,
    unsupported,
)
from alder_common.syntax import tree
from alder_common.syntax.nodes import Node, Query
from alder_common.syntax.parsing import parse_statement, too_deep
from alder_common.syntax.printing import quote_string, to_sql

DOCUMENT: Final = "_doc"
COLUMNS: Final = pa.schema(
    [
        (DOCUMENT, pa.string()),
        ("_source", pa.string()),
        ("_partition", pa.int32()),
        ("_offset", pa.int64()),
        ("_log_time", pa.timestamp("us")),
    ]
)
"""The columns of ``_input``; documents must be valid JSON."""
KAFKA_COLUMNS: Final = pa.schema([*COLUMNS, ("_key", pa.string()), ("_headers", pa.string())])
"""The columns of ``_input`` for a transformation that reads Kafka keys or headers."""
NO_RECORDS: Final = KAFKA_COLUMNS.append(pa.field(ROW, pa.int64())).empty_table()
MEMORY_BYTES: Final = 256_000_000
MADE_BYTES_MAX: Final = 16 << 20
"""The maximum size of the documents made from one record, and from one batch of records."""
_BATCH_ROWS: Final = 8_192
_REASON_CHARACTERS_MAX: Final = 300
_ALLOCATION_FAILED: Final = re.compile(
    r"MemoryError|std::bad_alloc|Out of Memory Error: .*(Allocation failure|bad allocation)"
)
"""The system refused memory, as opposed to DuckDB's own limit, which is the same everywhere."""


@dataclass(frozen=True, slots=True)
class Compiled:
    """The SQL to run, and the columns that sort its documents.

    ``explodes`` is True if one record may become several documents.
    """

    sql: str
    order: tuple[str, ...]
    explodes: bool

    @property
    def schema(self) -> pa.Schema:
        """The columns of the result."""
        return pa.schema([*((name, pa.int64()) for name in self.order), (DOCUMENT, pa.string())])


class TransformationEngine:
    """One DuckDB connection, which keeps nothing between calls and so serves all collections."""

    def __init__(self) -> None:
        self._connection = duckdb_engine.connect(memory_bytes=MEMORY_BYTES)
        # The first scan imports modules, which must not count against a record's CPU time.
        self.run(Compiled(f"SELECT {DOCUMENT} FROM records", (), False), NO_RECORDS)

    def compile(self, sql: str) -> Compiled:
        """Raises AlderError: SYNTAX, FORBIDDEN, UNSUPPORTED, WRONG_TYPE, LIMIT."""
        query = _parse_transformation(sql)
        branches = list(check_branches(query))
        explodes = len(branches) > 1 or any(map(has_unnest, branches))
        if len(branches) > BRANCHES_MAX:
            raise over_limit(
                f"a transformation may combine at most {BRANCHES_MAX} SELECTs with UNION ALL"
            )
        lists_max = max(map(count_lists, branches))
        order = ROW, BRANCH, *PLACES[:lists_max]
        try:
            select = to_sql(tree.replace_all(add_order_columns(query, lists_max), Node, cut_at_nul))
        except RecursionError as error:
            raise too_deep() from error
        try:
            return Compiled(self._build_sql(select, COLUMNS, order), order, explodes)
        except AlderError:
            # Add the Kafka columns only if needed: they would shadow aliases with the same names.
            return Compiled(self._build_sql(select, KAFKA_COLUMNS, order), order, explodes)

    def run(self, compiled: Compiled, records: pa.Table) -> pa.Table | str:
        """Returns the documents of all records, or the reason why the statement failed."""
        outcome = self._outcome(compiled, records)
        if isinstance(outcome, str) and _ALLOCATION_FAILED.match(outcome):
            # This depends on the machine, so it must count as an exceeded limit.
            os.abort()
        return outcome

    def _outcome(self, compiled: Compiled, records: pa.Table) -> pa.Table | str:
        try:
            return self._documents(compiled, records)
        except (duckdb.InternalException, duckdb.FatalException) as error:
            # DuckDB refuses all further statements after such an error.
            self._connection = duckdb_engine.connect(memory_bytes=MEMORY_BYTES)
            return _reason(error)
        except UnicodeDecodeError:
            # DuckDB shortens text in its messages, sometimes in the middle of a character.
            return "a value can't be converted"
        except (duckdb.Error, OSError, MemoryError) as error:
            # Arrow raises OSError for an error that DuckDB finds after the first batch.
            return _reason(error)

    def _documents(self, compiled: Compiled, records: pa.Table) -> pa.Table | str:
        self._connection.register("records", records)
        batches, size_bytes = [], 0
        with self._connection.sql(compiled.sql).to_arrow_reader(_BATCH_ROWS) as reader:
            for batch in reader:
                batches.append(batch)
                size_bytes += batch.nbytes
                if size_bytes > MADE_BYTES_MAX:
                    return f"it becomes more than {MADE_BYTES_MAX >> 20} MB of documents"
            return pa.Table.from_batches(batches, reader.schema).cast(compiled.schema)

    def _build_sql(self, select: str, columns: pa.Schema, order: Sequence[str]) -> str:
        """Generates the SQL to execute from the validated SELECT with its order columns.

        Raises AlderError if DuckDB can't run that SQL.
        """
        given = ", ".join(
            f"CAST({name} AS JSON) AS {name}" if name in {DOCUMENT, "_headers"} else name
            for name in columns.names
        )
        source = f"WITH {INPUT} AS (SELECT {given}, {ROW} FROM records)"
        self._connection.register("records", NO_RECORDS)
        try:
            outputs = self._connection.execute(f"DESCRIBE {source} {select}").fetchall()
        except duckdb.Error as error:
            raise AlderError(
                Reason.WRONG_TYPE, f"the transformation is invalid: {_reason(error)}"
            ) from error
        finally:
            self._connection.unregister("records")
        every = [str(name) for name, *_ in outputs]
        if len({name.lower() for name in every}) < len(every):
            raise invalid("the transformation names a column twice; use AS to rename one")
        names = [name for name in every if name not in order]
        quoted = [f"{quote_string(name)}, made.{quote(name)}" for name in names]
        whole = names == [DOCUMENT]
        document = f"made.{DOCUMENT}" if whole else f"json_object({', '.join(quoted)})"
        casts = ", ".join(f"CAST(made.{name} AS BIGINT) AS {name}" for name in order)
        return (
            f"SELECT {casts}, CAST({document} AS VARCHAR) AS {DOCUMENT} "
            f"FROM ({source} {select}) AS made"
        )


def _parse_transformation(sql: str) -> Query:
    try:
        # A stored transformation must keep its meaning, whatever the limits for queries are.
        return parse_statement(sql, verbatim=True).node
    except AlderError as error:
        if error.reason is Reason.INVALID_ARGUMENT:
            raise unsupported("it is not exactly one statement") from error
        if error.reason is not Reason.SYNTAX:
            raise unsupported(error.message) from error
        message = error.message
    except RecursionError as error:
        raise too_deep() from error
    except duckdb.Error as error:
        message = _reason(error)
    raise AlderError(Reason.SYNTAX, f"the transformation can't be parsed: {message}")


def _reason(error: Exception) -> str:
    line = (str(error).splitlines() or [type(error).__name__])[0]
    return line[:_REASON_CHARACTERS_MAX]
