"""Turns the rows of a data file into records for the log. Does no I/O of its own."""

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.conversion import log_records
from alder_common.records.lake_commits import HISTORY_KEY
from tailer.decode import TableDecoder
from tailer.decode.engine import Engine
from tailer.sources.connector import BATCH_BYTES
from tailer.sources.lake.row_hashes import NEW, ROW, Rows, hashed, note_of
from tailer.sources.model import ReadLimits

_CELLS_MAX: Final = 1 << 19
"""Limits the values that are converted at once, because JSON repeats the names even of NULLs."""


class Documents(NamedTuple):
    """Rows for one append: their JSON, the declaration of its types, and their hashes."""

    texts: pa.Array
    types: str | None
    rows: Rows


class RecordWriter:
    """Builds the records of one source. Not thread-safe."""

    def __init__(self, limits: ReadLimits, is_history: bool) -> None:
        self._limits = limits
        self._is_history = is_history
        self._decoder = TableDecoder()
        self._engine = Engine()

    def documents(self, batches: Iterable[pa.RecordBatch], generation: int) -> Iterator[Documents]:
        """Converts batches to JSON, in parts that each fit into an append."""
        for batch in batches:
            most = self._limits.rows_per_read(batch.nbytes, len(batch))
            most = max(1, min(most, _CELLS_MAX // batch.num_columns))
            for begin in range(0, len(batch), most):
                table = pa.Table.from_batches([batch.slice(begin, most)])
                texts, types = self._decoder.typed_documents(table)
                rows = hashed(texts, generation, self._engine)
                added = len(types or "") + log_records.FIXED_BYTES + ROW.itemsize
                parts = np.cumsum(pc.binary_length(texts).to_numpy() + added) // BATCH_BYTES
                firsts = np.flatnonzero(np.diff(parts, prepend=-1)).tolist()
                for first, end in zip(firsts, [*firsts[1:], len(rows)], strict=True):
                    yield Documents(texts[first:end], types, rows[first:end])

    def records(self, documents: Documents) -> pa.Table:
        """A record for each new row, and then a note that lists all rows."""
        values = documents.texts.filter(documents.rows["offset"] == NEW).cast(pa.binary())
        columns = {log_records.VALUE: values}
        sizes = pc.binary_length(values).cast(pa.int64())
        if (is_large := pc.greater(sizes, self._limits.record_size_bytes_max)).true_count:
            prefixes = pc.binary_slice(values, 0, self._limits.prefix_bytes_max)
            columns[log_records.VALUE] = pc.if_else(is_large, prefixes, values)
            columns[log_records.ORIGINAL_SIZE_BYTES] = pc.if_else(is_large, sizes, None)
        if documents.types:
            columns[log_records.TYPES.name] = pa.repeat(documents.types, len(values))
        if self._is_history:
            columns[log_records.KEY] = pa.repeat(HISTORY_KEY, len(values))
        note = pa.table({log_records.VALUE: [note_of(documents.rows)]})
        return pa.concat_tables(
            [pa.table(columns), note], promote_options="default"
        ).combine_chunks()
