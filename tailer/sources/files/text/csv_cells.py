"""Splits a text table into fields, which are returned as bytes, and numbers its rows."""

import threading
import weakref
from collections.abc import Callable, Iterator
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.csv as pcsv
from numpy.typing import NDArray

from tailer.sources.files.text.table_layout import Layout
from tailer.sources.files.text_encoding import Utf8Stream, original
from tailer.sources.model import Quarantined

_BLOCK_MARGIN_BYTES: Final = 1 << 20
_RELEASE_S_MAX: Final = 10.0
_FIRST_ROW_NUMBER: Final = 1
"""The row number that pyarrow's CSV parser gives to the first row after the header."""


class RowNumbers:
    """Assigns offsets to the rows of a file, both parsed rows and rejected ones."""

    def __init__(self) -> None:
        self.next_row = 0
        self.good_rows = 0
        self._refused: dict[int, pcsv.InvalidRow] = {}

    def refuse(self, row: pcsv.InvalidRow) -> str:
        """Stores a row that has the wrong number of fields, and makes the parser skip that row.

        The parser may call this before :meth:`number` has counted the preceding rows.
        """
        self._refused[row.number - _FIRST_ROW_NUMBER] = row
        return "skip"

    def ends_refused(self, rows: int) -> bool:
        """Whether a rejected row comes after the next block of parsed rows.

        ``rows`` is the number of successfully parsed rows in that block.
        """
        return any(row >= self._offsets(rows)[-1] for row in self._refused) if rows else False

    def number(
        self, rows: int, last: bool, prefix_bytes_max: int
    ) -> tuple[NDArray[np.int64], list[Quarantined]]:
        """Assigns offsets to the next block of parsed rows. ``rows`` is the number of these rows.

        Returns the offsets, and quarantine entries for the rejected rows up to the end of the
        block. If ``last`` is true, the entries also cover all later rejected rows. Blank lines are
        not records.
        """
        offsets = self._offsets(rows)
        self.good_rows += rows
        if len(offsets):
            self.next_row = int(offsets[-1]) + 1
        if last:
            self.next_row = max([self.next_row, *(row + 1 for row in self._refused)])
        taken = sorted(row for row in self._refused if row < self.next_row)
        refused = []
        for row in taken:
            entry = self._refused.pop(row)
            reason = f"{entry.actual_columns} fields where the header has {entry.expected_columns}"
            value = original(entry.text.encode())
            if value.strip():
                refused.append(Quarantined(row, reason, value[:prefix_bytes_max], len(value)))
        return offsets, refused

    def _offsets(self, rows: int) -> NDArray[np.int64]:
        candidates = np.arange(self.next_row, self.next_row + rows + len(self._refused))
        refused = np.fromiter(self._refused, np.int64, len(self._refused))
        return candidates[~np.isin(candidates, refused)][:rows]


def read_cells(
    stream: Utf8Stream, layout: Layout, record_size_bytes_max: int, numbers: RowNumbers
) -> Iterator[pa.Table]:
    """Parses CSV into blocks of binary columns. An empty field is null if it is not quoted.

    Raises pa.ArrowException at the point where the file can't be parsed further.
    """
    if not stream.skip(layout.begin):
        return
    callbacks = _Callbacks(stream.read, numbers.refuse)
    is_released = threading.Event()
    weakref.finalize(callbacks, is_released.set).atexit = False
    reader = pcsv.open_csv(
        callbacks,
        read_options=pcsv.ReadOptions(
            use_threads=False,
            block_size=record_size_bytes_max + _BLOCK_MARGIN_BYTES,
            column_names=layout.names,
        ),
        parse_options=pcsv.ParseOptions(
            delimiter=layout.delimiter,
            newlines_in_values=True,
            invalid_row_handler=callbacks.refuse,
        ),
        convert_options=pcsv.ConvertOptions(
            column_types={name: pa.binary() for name in layout.names},
            null_values=[""],
            strings_can_be_null=True,
            quoted_strings_can_be_null=layout.quotes_all,
        ),
    )
    del callbacks
    try:
        for block in reader:
            yield _without_padding(pa.Table.from_batches([block]), layout)
    finally:
        # A pyarrow thread reads ahead. If it is still running when Python exits, the process
        # aborts.
        del reader
        is_released.wait(_RELEASE_S_MAX)


class _Callbacks:
    """Holds the callbacks that pyarrow's CSV reader calls.

    This object is finalized only when pyarrow's threads no longer use it, so its finalizer signals
    that those threads are done.
    """

    closed = False

    def __init__(
        self, read: Callable[[int], bytes], refuse: Callable[[pcsv.InvalidRow], str]
    ) -> None:
        self._read = read
        self._refuse = refuse

    def read(self, size: int) -> _Block:
        """Returns the next bytes of the file. The returned buffer keeps this object alive."""
        block = np.frombuffer(self._read(size), np.uint8).view(_Block)
        block.owner = self
        return block

    def refuse(self, row: pcsv.InvalidRow) -> str:
        """Passes a rejected CSV row to the callback.

        This object stays alive as long as pyarrow holds a reference to this bound method.
        """
        return self._refuse(row)


class _Block(np.ndarray):
    owner: _Callbacks


def _without_padding(cells: pa.Table, layout: Layout) -> pa.Table:
    """The cells without the spaces that follow the delimiters."""
    for name in layout.padded:
        bare = pc.replace_substring_regex(cells[name], "^ +", "")
        column = pc.if_else(pc.equal(bare, b""), pa.scalar(None, pa.binary()), bare)
        cells = cells.set_column(cells.column_names.index(name), name, column)
    return cells


def filled_rows(cells: pa.Table) -> int:
    """The number of rows in a block, not counting empty rows at its end."""
    size = 1
    while True:
        tail = cells.slice(max(0, cells.num_rows - size))
        filled = np.zeros(tail.num_rows, np.bool_)
        for column in tail.columns:
            filled |= pc.is_valid(column).to_numpy()
        if filled.any():
            return int(cells.num_rows - len(filled) + np.flatnonzero(filled)[-1] + 1)
        if size >= cells.num_rows:
            return 0
        size *= 8
