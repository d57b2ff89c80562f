"""Reads a value of each row of a segment or of a chunk of the memtable, as an Arrow array.

A value is a column of the fragment, or an SQL expression over some. DuckDB evaluates every
expression, so it means here what it means in a query that DuckDB runs alone.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from contextvars import copy_context
from dataclasses import dataclass, field
from functools import cached_property, partial, reduce
from itertools import chain
from operator import or_
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from alder.catalog.field_types import column_name, quote, single_sql_type
from alder.errors import AlderError, Reason
from alder.v1 import leaf_pb2
from alder_common.arrays.buffers import converted, single_array
from leaf.engine.duckdb_pool import Cancellation, Engine
from leaf.engine.projection import TABLE, Projection, engine_names, is_stored, projection
from leaf.remote.reading import CONTEXT
from leaf.rows.pushed_rows import column_type
from leaf.rows.row_ids import Streams
from leaf.scan.batches import Batch, Part
from leaf.scan.threads import ScanThreads
from leaf.scan.unsupported import Unsupported
from leaf.segment.read_counts import Blocks, Load
from leaf.segment.reader import Segment
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.selection import SelectedRows, selected_table, stored_column

SHARED_BLOCKS_MIN: Final = 24
"""Fewer blocks are read before it pays to wake another thread."""
_BRIEF_BLOCKS: Final = 1 << 8
PARALLEL_ROWS_MIN: Final = 1 << 19
_PLAIN_TAGS: Final = frozenset({"string", "int", "bool", "float", "timestamp", "date"})
_RESULT: Final = "result"
Rows = NDArray[np.intp]


@dataclass(frozen=True, slots=True)
class ShardPart:
    """A segment or a chunk of the memtable, with the partitions and the number of its replica.

    ``temporary``: it exists for one query only, so nothing is cached for it.
    """

    data: Segment | MemtableChunk
    streams: Streams
    replica: int
    temporary: bool = False


class RowValue:
    """A value per row: bindings, and the SQL over them ("": the only column). Immutable.

    ``zone`` is the time zone in which the SQL runs.
    """

    def __init__(
        self, bindings: tuple[leaf_pb2.ColumnBinding, ...], sql: str, zone: str = ""
    ) -> None:
        self.bindings: Final = bindings
        self.sql: Final = sql
        self.zone: Final = zone if sql else ""
        described = bindings if sql else map(_unnamed, bindings)
        texts = tuple(binding.SerializeToString(deterministic=True) for binding in described)
        self.key: Final = texts, sql, self.zone
        """Equal for values that mean the same."""
        self.stored: Final = plain_column(bindings[0]) if len(bindings) == 1 else None
        """The stored column, if the value reads exactly one and needs no cast; else None."""

    @property
    def expression(self) -> str:
        """The SQL of the value."""
        return self.sql or quote(self.bindings[0].name)

    @cached_property
    def is_byte_length(self) -> bool:
        """True for the length in bytes of a stored string."""
        is_string = (self.stored or "").startswith("string:")
        return is_string and self.sql == f"strlen({self.bindings[0].name})"

    @cached_property
    def column(self) -> RowValue:
        """The only column that it is computed from."""
        return RowValue(self.bindings, "") if self.sql else self


@dataclass(frozen=True, slots=True)
class ValueReader:
    """Reads values of rows for one query. Thread-safe; calls may block on the store and DuckDB.

    ``fields`` has the stored types by path. ``builds``: the purpose is to fill the caches, so the
    values of all rows are read.
    """

    engine: Engine
    fields: Mapping[str, Iterable[str]]
    keyed: bool
    cancellation: Cancellation
    builds: bool = False
    threads: ScanThreads | None = None
    finds_words: bool = True
    """False if conditions on words must be left to DuckDB."""
    word_paths: dict[tuple[int, str], None] = field(default_factory=dict)
    """The access paths that conditions on words have used, each with its segment's scope."""
    unique_keys: set[Hashable] = field(default_factory=set)
    """The groupings for which this query has chosen :mod:`leaf.kernels.unique_keys`."""

    def map[T, R](self, call: Callable[[T], R], items: Sequence[T], rows: int) -> list[R]:
        """Calls a function for each item, on all cores if the items have many ``rows`` in all."""
        if self.threads is None or self.builds or rows < PARALLEL_ROWS_MIN:
            return list(map(call, items))
        return list(self.threads.in_order(partial(copy_context().run, call, one) for one in items))

    def map_shared[T, R](self, call: Callable[[T], R], items: Sequence[T]) -> list[R]:
        """Like :meth:`map` for at least one costly item. It may be called by a job of that."""
        if self.threads is None or self.builds:
            return list(map(call, items))
        return list(chain(*self.threads.shared(lambda some: [*map(call, some)], items, 1)))

    def load(self, load: Load, keys: Sequence[int]) -> Blocks:
        """Loads blocks on all cores, because reading and decompressing them needs no GIL."""
        if len(keys) > _BRIEF_BLOCKS:
            self.cancellation.may_take_long()
        if self.threads is None or len(keys) < 2 * SHARED_BLOCKS_MIN or CONTEXT.get().reading:
            return load(keys)
        return reduce(or_, self.threads.shared(load, keys, SHARED_BLOCKS_MIN))

    def projection(self, bindings: Sequence[leaf_pb2.ColumnBinding]) -> Projection:
        """How DuckDB reads some columns."""
        return projection(bindings, self.fields, self.keyed)

    def kind(self, value: RowValue) -> pa.DataType:
        """The Arrow type of a value. Raises Unsupported, DEADLINE."""
        if value.stored is not None and not value.sql:
            return column_type(value.stored)
        plan = projection(value.bindings, {}, self.keyed)
        return self.run(plan.needs.schema().empty_table(), plan.sql, value).type

    def stored_codes(
        self, shard_part: ShardPart, value: RowValue
    ) -> tuple[pa.Array, NDArray[np.integer]] | None:
        """The terms and codes of a value's column, if the column is stored as such."""
        stored, segment = value.stored, shard_part.data
        if stored is None or not isinstance(segment, Segment) or not segment.has(stored):
            return None
        return segment.dictionary_codes(stored)

    def column(self, shard_part: ShardPart, value: RowValue, rows: Rows | None = None) -> pa.Array:
        """The value of each of the rows (None: all)."""
        selected = SelectedRows(shard_part.data, rows)
        if value.is_byte_length and (lengths := self._byte_lengths(shard_part, value, rows)):
            return lengths
        coded = self.stored_codes(shard_part, value) if value.sql and rows is None else None
        if coded is not None:
            results = self.of_terms(value, coded[0])
            if pa.types.is_primitive(results.type):
                return results.take(coded[1])
        if value.stored is not None:
            array = self._stored(selected, value.stored)
            return self.evaluated(value, array) if value.sql else _joined(array)
        plan = self.projection(value.bindings)
        if plan.watched:
            raise Unsupported
        table = selected_table(selected, shard_part.streams, plan.needs)
        return self.run(table, plan.sql, value)

    def _byte_lengths(self, part: ShardPart, value: RowValue, rows: Rows | None) -> pa.Array | None:
        """The lengths of strings that have no dictionary, for which none has to be built."""
        segment, name = part.data, str(value.stored)
        every = range(segment.rows) if rows is None else rows
        if not (isinstance(segment, Segment) and segment.has(name) and len(every)):
            return None
        if segment.is_coded(name):
            return None
        own = Part(segment, part.streams)

        def lengths(some: Rows | range) -> pa.Array:
            self.cancellation.check()
            _, begins, ends, valid = Batch(own, some).strings(name)
            return pa.array(ends - begins, mask=None if valid.all() else ~valid)

        found = self.map_shared(lengths, Batch(own, every).split([name]))
        return converted(pa.concat_arrays(found), pa.int64())

    def _stored(self, selected: SelectedRows, name: str) -> pa.ChunkedArray:
        segment = selected.part
        is_whole = selected.rows is None and column_type(name) != pa.string()
        if is_whole and isinstance(segment, Segment) and segment.is_narrow(name):
            return pa.chunked_array([converted(segment.whole(name), column_type(name))])
        return stored_column(selected, name)

    def of_terms(self, value: RowValue, terms: pa.Array) -> pa.Array:
        """The value's expression for NULL, and then for each term of its column's dictionary."""
        return self.evaluated(value, pa.chunked_array([pa.nulls(1, terms.type), terms]))

    def evaluated(self, value: RowValue, column: pa.Array | pa.ChunkedArray) -> pa.Array:
        """The value's expression over values of its only column, which is a stored one."""
        (name,) = engine_names(1)
        sql = f"SELECT {name} AS {quote(value.bindings[0].name)} FROM {TABLE}"
        return self.run(pa.table({name: column}), sql, value)

    def run(self, physical: pa.Table, projection_sql: str, value: RowValue) -> pa.Array:
        """Evaluates a value for each row of a table. Raises Unsupported if that fails."""
        physical = physical.rename_columns(engine_names(physical.num_columns))
        item = f"{value.expression} AS {_RESULT}"
        try:
            result = self.engine.map_rows(
                physical, projection_sql, item, self.cancellation, value.zone
            )
        except AlderError as error:
            if error.reason in {Reason.DEADLINE, Reason.CORRUPT, Reason.INTERNAL}:
                raise
            raise Unsupported(
                "an expression failed, perhaps on a row that is filtered out"
            ) from error
        if result.num_rows != physical.num_rows:
            raise Unsupported
        return _joined(result.column(_RESULT))


def _unnamed(binding: leaf_pb2.ColumnBinding) -> leaf_pb2.ColumnBinding:
    """A column's name depends on its position in a statement, so caches must ignore it."""
    unnamed = leaf_pb2.ColumnBinding()
    unnamed.CopyFrom(binding)
    unnamed.ClearField("name")
    return unnamed


def _joined(column: pa.ChunkedArray) -> pa.Array:
    if column.num_chunks > 1 and column.nbytes >= 1 << 31:
        raise Unsupported("a column is too large for one array")
    return single_array(column)


def plain_column(binding: leaf_pb2.ColumnBinding) -> str | None:
    """The stored column that has a binding's values without any conversion, if there is one."""
    tags = binding.types
    if binding.path == "_time" and not is_stored(binding):
        return "_time"
    if len(tags) != 1 or binding.overflow or tags[0] not in _PLAIN_TAGS:
        return None
    plain = single_sql_type(tags[0]) == binding.sql_type
    return column_name(tags[0], binding.path) if plain else None
