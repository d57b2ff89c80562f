"""Reads Excel and LibreOffice spreadsheets, by converting a sheet to CSV and reading that CSV.

Titles above the header are therefore detected as in CSV files. Text cells stay text, unless every
cell of the sheet is text, which is how some programs export data. Empty rows are skipped. The whole
sheet must fit in memory.
"""

import csv
import io
import zipfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import date, datetime, timedelta
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Final

import pyarrow as pa

from alder.catalog.read_options import ReadOptions
from tailer.sources.files.storage import StoredFile
from tailer.sources.files.text.column_forms import NULLS
from tailer.sources.files.text.csv import CsvRows
from tailer.sources.files.text.table_layout import HEAD_BYTES, find_layout
from tailer.sources.model import RawBatch, ReadLimits, gap

if TYPE_CHECKING:
    from python_calamine import CalamineSheet, CalamineWorkbook

SIZE_BYTES_MAX: Final = 512 << 20
"""The limit on the uncompressed size of a spreadsheet."""
_ROWS_AT_ONCE: Final = 1_000
_EXACT_INTEGERS: Final = 2**53
_NO_VALUES: Final = frozenset(NULLS.to_pylist())
_OTHERS_NAMED: Final = 5


class SpreadsheetError(Exception):
    """A spreadsheet that can't be read; the message says why, and what to do."""


@dataclass(eq=False)
class SpreadsheetRows:
    """Reads the sheet that the read options specify, or else the first sheet that has values."""

    file: StoredFile
    log_time_us: int
    limits: ReadLimits
    options: ReadOptions
    notes: tuple[str, ...] = ()
    """Warnings about guesses that were made; available once reading has begun."""

    def batches(self, offset: int) -> Iterator[RawBatch]:
        """Yields consecutive batches for the whole sheet, including those before ``offset``."""
        try:
            sheet, note = _chosen_sheet(_workbook(self.file), self.options.sheet)
        except SpreadsheetError as error:
            yield gap(0, 1, f"{self.file.name} can't be read: {error}")
            return
        written = _Written(sheet, self.options)
        table = _SheetText(self.file.name, written.text)
        options = written.options()
        texts = written.texts(options)
        rows = CsvRows(table, self.log_time_us, self.limits, options, texts=texts)
        for batch in rows.batches(offset):
            self.notes = (note, *rows.notes) if note else rows.notes
            yield batch


@dataclass(frozen=True, slots=True)
class _SheetText:
    """Presents the CSV text of a sheet as an in-memory file. Implements StoredFile."""

    name: str
    text: bytes

    def identity(self) -> str:
        """Returns the name as the version identifier, because the text never changes."""
        return self.name

    def open(self) -> pa.NativeFile:
        """Opens the text."""
        return pa.BufferReader(self.text)


def _workbook(file: StoredFile) -> CalamineWorkbook:
    """Loads a workbook. Raises SpreadsheetError, and OSError if the file can't be reached."""
    # Imported here, so that only readers of spreadsheets pay for the import.
    from python_calamine import CalamineError, PasswordError, load_workbook

    with file.open() as opened:
        size = opened.seek(0, io.SEEK_END)
        _check_size(size)
        opened.seek(0)
        content = io.BytesIO(opened.read())
    if zipfile.is_zipfile(content):
        _check_size(sum(part.file_size for part in zipfile.ZipFile(content).infolist()))
    content.seek(0)
    try:
        return load_workbook(content)
    except PasswordError as error:
        raise SpreadsheetError("it has a password; save it without one") from error
    except CalamineError as error:
        raise SpreadsheetError(f"it is no whole spreadsheet: {error}") from error


def _check_size(size_bytes: int) -> None:
    if size_bytes > SIZE_BYTES_MAX:
        raise SpreadsheetError(
            f"it has {size_bytes >> 20:,} MiB without compression, and a spreadsheet has to be in "
            f"memory, so at most {SIZE_BYTES_MAX >> 20} MiB are read; save the sheet as CSV"
        )


def _chosen_sheet(workbook: CalamineWorkbook, wanted: str | None) -> tuple[CalamineSheet, str]:
    """Returns the sheet to read, and a note about the other sheets. Raises SpreadsheetError."""
    names = workbook.sheet_names
    read = partial(workbook.get_sheet_by_name, load_merged_cells=False)
    if wanted is not None:
        if wanted in names:
            return read(wanted), ""
        if wanted.isdecimal() and 1 <= int(wanted) <= len(names):
            return read(names[int(wanted) - 1]), ""
        raise SpreadsheetError(f"there is no sheet {wanted!r}; it has {_listed(names)}")
    for name in names:
        sheet = read(name)
        if sheet.height:
            others = [other for other in names if other != name]
            note = f"sheet {name!r} was read; for {_listed(others)} use sheet=NAME"
            return sheet, note if others else ""
    raise SpreadsheetError("no sheet has a value")


def _listed(names: Sequence[str]) -> str:
    more = ", ..." if len(names) > _OTHERS_NAMED else ""
    return ", ".join(map(repr, names[:_OTHERS_NAMED])) + more


@dataclass(slots=True)
class _Column:
    """What a first pass found in one column of a sheet.

    ``has_clock`` is true if any cell has a date with a time of day. ``last_text`` is the index of
    the last row that has a text cell, or -1; texts that mean NULL don't count.
    """

    has_clock: bool = False
    last_text: int = -1


class _Written:
    """A sheet converted to CSV. If a column mixes dates and timestamps, all become timestamps."""

    def __init__(self, sheet: CalamineSheet, options: ReadOptions) -> None:
        self._sheet = sheet
        self._options = options
        # Write numbers with the decimal sign that is used to parse the sheet's text cells.
        self._decimal = options.decimal or ("," if options.thousands == "." else ".")
        self._columns = [_Column() for _ in range(sheet.total_width + 1)]
        self._is_typed = False
        self._survey()
        self.text = self._write()

    def options(self) -> ReadOptions:
        """The read options for the generated CSV."""
        skip = None if self._options.skip is None else 0
        return replace(self._options, encoding="utf-8", delimiter=",", skip=skip)

    def texts(self, options: ReadOptions) -> frozenset[str]:
        """Returns the names of the columns that have text cells and must therefore stay text.

        The result is empty if every cell of the sheet is text. All column types are then inferred.
        """
        if not self._is_typed:
            return frozenset()
        is_whole = len(self.text) <= HEAD_BYTES
        layout = find_layout(self.text[:HEAD_BYTES], is_whole, False, options)
        above = io.StringIO(self.text[: layout.begin].decode(errors="surrogatepass"), newline="")
        first = sum(1 for _ in csv.reader(above))
        return frozenset(
            name
            for name, column in zip(layout.names, self._columns, strict=False)
            if column.last_text >= first
        )

    def _rows(self) -> Iterator[Sequence[Sequence[object]]]:
        """Yields the non-empty rows in blocks."""
        rows = islice(self._sheet.iter_rows(), self._options.skip or 0, None)
        while block := list(islice(rows, _ROWS_AT_ONCE)):
            yield [row for row in block if any(cell != "" for cell in row)]

    def _survey(self) -> None:
        begin = 0
        for rows in self._rows():
            for column, cells in zip(self._columns, zip(*rows, strict=True), strict=False):
                kinds = set(map(type, cells))
                column.has_clock |= datetime in kinds
                self._is_typed |= kinds != {str}
                if str in kinds:
                    texts = (n for n, cell in enumerate(cells) if _is_text(cell))
                    column.last_text = max(texts, default=column.last_text - begin) + begin
            begin += len(rows)

    def _write(self) -> bytes:
        target = io.BytesIO()
        text = io.TextIOWrapper(target, "utf-8", "surrogatepass", newline="")
        writer = csv.writer(text, lineterminator="\n")
        for rows in self._rows():
            writer.writerows(map(self._text, row, self._columns, strict=False) for row in rows)
        text.flush()
        return target.getvalue()

    def _text(self, cell: object, column: _Column) -> str:
        """Formats a cell as a CSV field."""
        if isinstance(cell, float):
            is_whole = cell.is_integer() and abs(cell) < _EXACT_INTEGERS
            return str(int(cell)) if is_whole else _written(cell).replace(".", self._decimal)
        if isinstance(cell, bool):
            return str(cell).lower()
        if isinstance(cell, date) and column.has_clock:
            return str(cell) if isinstance(cell, datetime) else f"{cell} 00:00:00"
        if isinstance(cell, timedelta):
            minutes, seconds = divmod(cell.total_seconds(), 60)
            return f"{int(minutes // 60):02}:{int(minutes % 60):02}:{seconds:02g}"
        return str(cell)


def _written(number: float) -> str:
    """Formats a float so that its decimal point can't be mistaken for a thousands separator."""
    digits, exponent, power = str(number).partition("e")
    has_three = len(digits.partition(".")[2]) == 3
    return f"{digits}{'0' * has_three}{exponent}{power}"


def _is_text(cell: object) -> bool:
    return isinstance(cell, str) and cell not in _NO_VALUES
