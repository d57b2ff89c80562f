"""What a sink needs of its target: to store a batch and its mark together, or neither."""

from dataclasses import dataclass, field
from typing import Final, Protocol

import pyarrow as pa
import pyarrow.compute as pc

from aggregator.engine.engine import Input
from aggregator.execution.queries import Queries
from alder.conversion import json_rows, json_type
from alder.conversion.arrow_ipc import SQL_TYPE_KEY
from alder.v1.alert_pb2 import SinkMark

CHANGE: Final = "_change"
BATCH: Final = "_batch"
RESET: Final = "reset"
_NO_TEXTS: Final = pa.array([], pa.large_string())


@dataclass(frozen=True, slots=True)
class Changes:
    """The rows that left a result, and those that entered it.

    ``replaces``: ``added`` is the whole result, and the target may have other rows. For a sink
    with a key, ``keys`` are those of the added rows as JSON objects, and ``gone`` those that have
    no row any more.
    """

    removed: pa.Table
    added: pa.Table
    replaces: bool
    keys: pa.Array = field(default_factory=lambda: _NO_TEXTS)
    gone: pa.Array = field(default_factory=lambda: _NO_TEXTS)

    @classmethod
    def of(cls, labelled: pa.Table, replaces: bool) -> Changes:
        """Splits the rows of a subscription's batch."""
        last = labelled.num_columns - 1
        count = pc.sum(pc.equal(labelled.column(last), "removed"), min_count=0).as_py()
        rows = labelled.remove_column(last)
        return cls(rows[:count], rows[count:], replaces)

    def as_log(self, sequence: int) -> pa.Table:
        """All rows with their ``_change`` and ``_batch``. A reset is a first row of NULLs."""
        schema = self.added.schema
        nulls = pa.table([pa.nulls(int(self.replaces), one.type) for one in schema], schema=schema)
        parts = {RESET: nulls, "removed": self.removed, "added": self.added}
        rows = pa.concat_tables(parts.values())
        labels = pa.chunked_array([pa.repeat(label, len(part)) for label, part in parts.items()])
        rows = rows.append_column(typed_field(CHANGE, pa.string(), "VARCHAR"), labels)
        numbers = pa.repeat(pa.scalar(sequence, pa.int64()), len(rows))
        return rows.append_column(typed_field(BATCH, pa.int64(), "BIGINT"), numbers)


class Target(Protocol):
    """One connection to a target. After an error, a new one is needed. Methods raise AlderError."""

    async def open(self) -> SinkMark | None:
        """Returns the mark of the last batch; None if the target knows none."""
        ...

    async def write(self, changes: Changes, mark: SinkMark) -> None:
        """Stores a batch, unless another process has stored one since the last call."""
        ...

    def close(self) -> None:
        """Gives up a write that is under way."""


def typed_field(name: str, arrow_type: pa.DataType, sql_type: str) -> pa.Field:
    """A field like those of a query's result."""
    return pa.field(name, arrow_type, metadata={SQL_TYPE_KEY: sql_type.encode()})


async def as_json(queries: Queries, rows: pa.Table) -> pa.Array:
    """Each row as a JSON object, in their order."""
    if not rows.num_rows:
        return _NO_TEXTS
    schema = pa.schema(map(json_type.marked, rows.schema))
    columns = json_rows.column_names(schema)
    types = [one.metadata[SQL_TYPE_KEY].decode() for one in schema]
    numbered = rows.rename_columns(columns).append_column("n", pa.arange(0, rows.num_rows))
    table = Input("sent", (*zip(columns, types, strict=True), ("n", "")), numbered)
    sql = f"SELECT {json_rows.json_object(schema, columns)} FROM sent ORDER BY n"
    return (await queries.combined(sql, [table], ""))[0].cast(pa.large_string()).combine_chunks()


def without(keys: pa.Array, others: pa.Array) -> pa.Array:
    """The distinct keys that are not among the others."""
    keys = keys.cast(pa.large_string()).unique()
    return keys.filter(pc.invert(pc.is_in(keys, others)))
