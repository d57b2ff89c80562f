"""Turns the rows of data files into records for the log. Does no I/O of its own."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.conversion import log_records
from tailer.decode import TableDecoder
from tailer.decode.engine import Engine
from tailer.sources.connector import BATCH_BYTES, FindErased
from tailer.sources.lake.model import ReadFile, json_rows
from tailer.sources.lake.row_hashes import NEW, ROW, Rows, hashed, notes_of
from tailer.sources.model import ReadLimits

_CELLS_MAX: Final = 1 << 19
"""Limits the values that are converted at once, because JSON repeats the names even of NULLs."""
_FILES_MAX: Final = 200
FileNumbers = NDArray[np.int64]


class Append(NamedTuple):
    """The records of new rows, and then a note for each of ``files``, which are indexes.

    ``claiming`` has the files that also had rows which the log already has.
    """

    records: pa.Table
    files: list[int]
    claiming: list[int]


class RecordWriter:
    """Builds the records of one source. Not thread-safe."""

    def __init__(
        self,
        limits: ReadLimits,
        mark: bytes,
        key_paths: Sequence[str],
        version_path: str = "",
        find_erased: FindErased = lambda *_: None,
    ) -> None:
        """``mark`` becomes the key of each record, unless it is empty."""
        self._limits = limits
        self._mark = mark
        self._find_erased = find_erased
        self._paths = key_paths, version_path
        self._decoder = TableDecoder()
        self._engine = Engine()

    def appends(
        self, files: Iterable[ReadFile], generation: int, claim: Callable[[Rows], None]
    ) -> Iterator[Append]:
        """Reads files in order. ``claim`` sets the offsets of the rows that are not new."""
        for table, numbers in self._tables(files):
            texts, types = json_rows(table) or self._decoder.typed_documents(table)
            if (is_erased := self._find_erased(texts, types)) is not None:
                texts, numbers = texts.filter(~is_erased), numbers[~is_erased]
                if not len(numbers):
                    continue
            claim(rows := hashed(texts, generation, *self._paths, self._engine))
            added = len(types or "") + log_records.FIXED_BYTES
            sizes = (pc.binary_length(texts).to_numpy() + added) * (rows["offset"] == NEW)
            firsts = _run_starts(np.cumsum(sizes + ROW.itemsize) // BATCH_BYTES)
            for part in map(slice, firsts, [*firsts[1:], len(rows)], strict=False):
                yield self._append(texts[part], types, rows[part], numbers[part])

    def _tables(self, files: Iterable[ReadFile]) -> Iterator[tuple[pa.Table, FileNumbers]]:
        """Divides large batches, and combines small files, since a conversion has an overhead."""
        batches: list[pa.RecordBatch] = []
        numbers: list[int] = []
        share = 0.0

        def combined() -> tuple[pa.Table, FileNumbers]:
            table = pa.Table.from_batches(batches).combine_chunks()
            return table, np.repeat(numbers, [len(one) for one in batches])

        for number, read in enumerate(files):
            for batch in read():
                most = self._limits.rows_per_read(batch.nbytes, len(batch))
                most = max(1, min(most, _CELLS_MAX // batch.num_columns))
                for part in (batch.slice(begin, most) for begin in range(0, len(batch), most)):
                    own_share = max(len(part) / most, 1 / _FILES_MAX)
                    if batches and (share + own_share > 1 or part.schema != batches[0].schema):
                        yield combined()
                        batches, numbers, share = [], [], 0.0
                    batches.append(part)
                    numbers.append(number)
                    share += own_share
        if batches:
            yield combined()

    def _append(self, texts: pa.Array, types: str | None, rows: Rows, files: FileNumbers) -> Append:
        is_new, firsts = rows["offset"] == NEW, _run_starts(files)
        values = texts.filter(is_new).cast(pa.binary())
        columns = {log_records.VALUE: values}
        sizes = pc.binary_length(values).cast(pa.int64())
        if (is_large := pc.greater(sizes, self._limits.record_size_bytes_max)).true_count:
            prefixes = pc.binary_slice(values, 0, self._limits.prefix_bytes_max)
            columns[log_records.VALUE] = pc.if_else(is_large, prefixes, values)
            columns[log_records.ORIGINAL_SIZE_BYTES] = pc.if_else(is_large, sizes, None)
        if types:
            columns[log_records.TYPES.name] = pa.repeat(types, len(values))
        if self._mark:
            columns[log_records.KEY] = pa.repeat(self._mark, len(values))
        notes = pa.table({log_records.VALUE: notes_of(rows, firsts)})
        records = pa.concat_tables([pa.table(columns), notes], promote_options="default")
        claiming = np.unique(files[~is_new]).tolist()
        return Append(records.combine_chunks(), files[firsts].tolist(), claiming)


def _run_starts(ascending: NDArray[np.int64]) -> list[int]:
    """The index of the first occurrence of each value."""
    starts: list[int] = np.flatnonzero(np.diff(ascending, prepend=-1)).tolist()
    return starts
