"""The transformation of a collection: a SELECT over ``_input`` that turns records into documents.

``_input`` has one row per record: ``_doc`` (JSON), ``_source``, ``_partition``, ``_offset``,
``_log_time``, and for Kafka sources ``_key`` and ``_headers`` (JSON). Each row of the result
becomes a document: the column ``_doc`` if it is the only one, else an object with all columns. A
record may become several documents, by ``unnest`` of a list (in the select list or in FROM) or by
UNION ALL.

The documents of a record must depend on this record alone (invariant I1). So functions must depend
only on their arguments, and nothing may count, sort or join rows of different records. If one
record can't be transformed, the others are not affected.

The SQL that runs is generated from the validated syntax tree. Extra columns in that tree number the
records and sort the documents of each record: first by the SELECT within the union, then by the
element positions in the lists in FROM. This is necessary because DuckDB joins these lists in an
order that depends on the other rows. Lists in the select list keep their order.
"""

import itertools
import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

import duckdb
import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog.field_types import quote
from alder.common_errors import invalid, over_limit
from alder.errors import AlderError, Reason
from alder.runtime import duckdb_engine
from alder.sql.transformation_tree import (
    BRANCH,
    BRANCHES_MAX,
    INPUT,
    PLACES,
    ROW,
    Node,
    branches_of,
    lists_max,
    numbered,
    unnests,
    unsupported,
)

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
TEXT_CHARACTERS_MAX: Final = 16_384
MEMORY_BYTES: Final = 256_000_000
ORDINAL_BITS: Final = 10
"""The number of bits for numbering the documents made from one record, if there can be several."""
MADE_BYTES_MAX: Final = 16 << 20
"""The maximum size of the documents made from one record, and from one batch of records."""
_BATCH_ROWS: Final = 8_192
_REASON_CHARACTERS_MAX: Final = 300


@dataclass(frozen=True, slots=True)
class Transformed:
    """The documents that a transformation produced from a consecutive range of records.

    - ``end``: the index after the last record of the range. The range starts at the previous
      result's ``end``.
    - ``documents``: the documents, as strings.
    - ``rows``: for each document, the index of the record that it came from, ascending.
    - ``failed``: the reason for each record that could not be transformed, by record index.

    A record that is in neither ``rows`` nor ``failed`` produced no document: WHERE filtered it out,
    or the lists to unnest were empty.
    """

    end: int
    rows: NDArray[np.int64]
    documents: pa.Array
    failed: dict[int, str]


@dataclass(frozen=True, slots=True)
class _Run:
    """The outcome of transforming a range of records that ends before the index ``end``.

    The field ``made`` has the documents. The field ``failed`` has the reason for each record that
    could not be transformed.
    """

    end: int
    made: pa.Table
    failed: dict[int, str]


class Transformation:
    """A validated SELECT that turns records into documents, with its own DuckDB connection.

    Only one thread may use it at a time. ``explodes`` is True if one record may become several
    documents.
    """

    def __init__(self, sql: str, ordinal_bits: int = ORDINAL_BITS) -> None:
        """Checks the statement. A record may become at most ``2 ** ordinal_bits`` documents.

        Raises AlderError: SYNTAX, FORBIDDEN, UNSUPPORTED, WRONG_TYPE, LIMIT.
        """
        if len(sql) > TEXT_CHARACTERS_MAX:
            raise over_limit(f"a transformation may have at most {TEXT_CHARACTERS_MAX} characters")
        self._documents_max = 1 << ordinal_bits
        self._connection = duckdb_engine.connect(memory_bytes=MEMORY_BYTES)
        node = self._parsed(sql)
        branches = list(branches_of(node))
        self.explodes = len(branches) > 1 or any(map(unnests, branches))
        if len(branches) > BRANCHES_MAX:
            raise over_limit(
                f"a transformation may combine at most {BRANCHES_MAX} SELECTs with UNION ALL"
            )
        self._order = [ROW, BRANCH, *PLACES[: lists_max(branches)]]
        try:
            self._sql = self._prepared(node, COLUMNS)
        except AlderError:
            # Add the Kafka columns only if needed: they would shadow aliases with the same names.
            self._sql = self._prepared(node, KAFKA_COLUMNS)

    def apply(self, records: pa.Table) -> Iterator[Transformed]:
        """Converts records to documents, and yields the documents in batches of limited size.

        If the SQL uses a column of :data:`KAFKA_COLUMNS`, the table ``records`` must have that
        column.
        """
        numbered = records.append_column(ROW, pa.array(range(records.num_rows), pa.int64()))
        runs: list[_Run] = []
        size_bytes = 0
        for run in self._runs(numbered, records.num_rows):
            runs.append(run)
            size_bytes += run.made.nbytes
            if size_bytes > MADE_BYTES_MAX:
                yield self._joined(runs)
                runs, size_bytes = [], 0
        if runs:
            yield self._joined(runs)

    def _joined(self, runs: Sequence[_Run]) -> Transformed:
        made = pa.concat_tables([run.made for run in runs])
        by = self._order if self.explodes else [ROW]
        # The sort is stable, so elements of a list in the select list keep their order.
        made = made.sort_by([(name, "ascending") for name in by])
        failed = {row: reason for run in runs for row, reason in run.failed.items()}
        rows = made.column(ROW).to_numpy()
        documents = made.column(DOCUMENT).combine_chunks()
        failed.update(
            dict.fromkeys(
                rows[documents.is_null().to_numpy(zero_copy_only=False)].tolist(),
                "the transformation gives NULL in the place of a document",
            )
        )
        found, counts = np.unique(rows, return_counts=True)
        failed.update(
            (row, f"it becomes {count:,} documents, more than {self._documents_max:,}")
            for row, count in zip(found.tolist(), counts.tolist(), strict=True)
            if count > self._documents_max
        )
        if failed:
            kept = ~np.isin(rows, list(failed))
            rows, documents = rows[kept], documents.filter(pa.array(kept))
        return Transformed(runs[-1].end, rows, documents, failed)

    def _runs(self, records: pa.Table, end: int) -> Iterator[_Run]:
        """Transforms ``records``. If that fails, bisects them to isolate the records that fail.

        The records are a slice of a batch, and ``end`` is the exclusive end index of that slice.
        """
        if not records.num_rows:
            return
        try:
            yield _Run(end, self._run(records), {})
        except (duckdb.Error, _OutputTooLargeError) as error:
            if records.num_rows == 1:
                failed = {records.column(ROW)[0].as_py(): _reason(error)}
                yield _Run(end, self._nothing, failed)
                return
            middle = records.num_rows // 2
            yield from self._runs(records.slice(0, middle), end - records.num_rows + middle)
            yield from self._runs(records.slice(middle), end)

    def _run(self, records: pa.Table) -> pa.Table:
        """Runs the SQL. Raises _OutputTooLargeError as soon as the output exceeds its limit."""
        self._connection.register("records", records)
        try:
            batches, size_bytes = [], 0
            with self._connection.sql(self._sql).to_arrow_reader(_BATCH_ROWS) as reader:
                for batch in reader:
                    batches.append(batch)
                    size_bytes += batch.nbytes
                    if size_bytes > MADE_BYTES_MAX:
                        raise _OutputTooLargeError(
                            f"it becomes more than {MADE_BYTES_MAX >> 20} MB of documents"
                        )
                return pa.Table.from_batches(batches, reader.schema).cast(self._nothing.schema)
        except (duckdb.InternalException, duckdb.FatalException):
            # DuckDB refuses all further statements after such an error.
            self._connection = duckdb_engine.connect(memory_bytes=MEMORY_BYTES)
            raise
        except UnicodeDecodeError as error:
            # DuckDB shortens text in its messages, sometimes in the middle of a character.
            raise duckdb.InvalidInputException("a value can't be converted") from error

    @property
    def _nothing(self) -> pa.Table:
        order = [(name, pa.int64()) for name in self._order]
        return pa.schema([*order, (DOCUMENT, pa.string())]).empty_table()

    def _prepared(self, node: Node, columns: pa.Schema) -> str:
        """Generates the SQL to execute from the transformation's validated syntax tree.

        Raises AlderError if DuckDB can't run that SQL.
        """
        select = self._text(numbered(node, itertools.count(), len(self._order) - 2))
        given = ", ".join(
            f"CAST({name} AS JSON) AS {name}" if name in {DOCUMENT, "_headers"} else name
            for name in columns.names
        )
        source = f"WITH {INPUT} AS (SELECT {given}, {ROW} FROM records)"
        self._connection.register("records", _NO_RECORDS)
        try:
            found = self._connection.execute(f"DESCRIBE {source} {select}").fetchall()
        except duckdb.Error as error:
            raise AlderError(
                Reason.WRONG_TYPE, f"the transformation is invalid: {_reason(error)}"
            ) from error
        finally:
            self._connection.unregister("records")
        every = [str(name) for name, *_ in found]
        if len({name.lower() for name in every}) < len(every):
            raise invalid("the transformation names a column twice; use AS to rename one")
        names = [name for name in every if name not in self._order]
        quoted = [f"{_literal(name)}, made.{quote(name)}" for name in names]
        whole = names == [DOCUMENT]
        document = f"made.{DOCUMENT}" if whole else f"json_object({', '.join(quoted)})"
        order = ", ".join(f"CAST(made.{name} AS BIGINT) AS {name}" for name in self._order)
        return (
            f"SELECT {order}, CAST({document} AS VARCHAR) AS {DOCUMENT} "
            f"FROM ({source} {select}) AS made"
        )

    def _parsed(self, sql: str) -> Node:
        query = "SELECT json_serialize_sql(?::VARCHAR)"
        try:
            parsed: Node = json.loads(self._connection.execute(query, [sql]).fetchall()[0][0])
        except (duckdb.Error, RecursionError) as error:
            raise AlderError(
                Reason.SYNTAX, f"the transformation can't be parsed: {_reason(error)}"
            ) from error
        if parsed["error"]:
            message = str(parsed["error_message"]).splitlines()[0]
            raise AlderError(Reason.SYNTAX, f"the transformation can't be parsed: {message}")
        if len(parsed["statements"]) != 1:
            raise unsupported("it is not exactly one statement")
        node: Node = parsed["statements"][0]["node"]
        return node

    def _text(self, node: Node) -> str:
        tree = {"error": False, "statements": [{"node": node, "named_param_map": []}]}
        query = "SELECT json_deserialize_sql(?::JSON)"
        return str(self._connection.execute(query, [json.dumps(tree)]).fetchall()[0][0])


def ordinal_bits_of(sql: str) -> int:
    """Returns the number of bits to reserve for numbering the documents made from one record.

    ``sql`` is the collection's transformation, or empty. The result is 0 if a record yields at most
    one document. Raises AlderError if the transformation is invalid.
    """
    # DuckDB cuts strings at a NUL when it prints a tree. Only new transformations pass through
    # here; a stored one must keep making the same documents, or replays would differ.
    if "\0" in sql:
        raise AlderError(
            Reason.SYNTAX, "the transformation contains a NUL character; write it as chr(0)"
        )
    return ORDINAL_BITS if sql and Transformation(sql).explodes else 0


_NO_RECORDS: Final = KAFKA_COLUMNS.empty_table().append_column(ROW, pa.array([], pa.int64()))


class _OutputTooLargeError(Exception):
    """The total size of the documents made from a batch of records exceeds the limit."""


def _literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"


def _reason(error: Exception) -> str:
    line = (str(error).splitlines() or [type(error).__name__])[0]
    return line[:_REASON_CHARACTERS_MAX]
