"""Reads Excel and LibreOffice spreadsheets, by converting a sheet to a text table.

Titles above the header are therefore detected as in CSV files. Text cells stay text, unless every
cell of the sheet is text, which is how some programs export data. The sheet must fit in memory.
"""

import csv
import io
import zipfile
from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import date, datetime, timedelta
from itertools import islice
from typing import TYPE_CHECKING, Final

from tailer.sources.files.damage import UnreadableError
from tailer.sources.files.storage import MemoryText, StoredFile
from tailer.sources.files.text.csv import CsvRows
from tailer.sources.files.text.table_layout import read_layout
from tailer.sources.files.text.value_forms import NULLS

if TYPE_CHECKING:
    from python_calamine import CalamineSheet

SIZE_BYTES_MAX: Final = 512 << 20
"""The limit on the uncompressed size of a spreadsheet."""
_NO_VALUES: Final = frozenset(NULLS.to_pylist())
_OTHERS_NAMED: Final = 5


def as_text_table(rows: CsvRows) -> CsvRows:
    """Makes a reader read its file as a spreadsheet. Raises UnreadableError and OSError."""
    options = rows.rules.options
    sheet, notes = _load_sheet(rows.file, options.sheet)

    def filled_rows() -> Iterator[Sequence[object]]:
        below = islice(sheet.iter_rows(), options.skip, None)
        return (row for row in below if row.count("") < len(row))

    clock_columns, last_text, is_typed = set[int](), dict[int, int](), False
    for number, row in enumerate(filled_rows()):
        for column, cell in enumerate(row):
            if type(cell) is not str:
                is_typed = True
                if type(cell) is datetime:
                    clock_columns.add(column)
            elif cell not in _NO_VALUES:
                last_text[column] = number

    def write(decimal_columns: set[int]) -> MemoryText:
        text = io.StringIO()
        csv.writer(text, delimiter="\t", lineterminator="\n").writerows(
            [_field(cell, n in clock_columns, n in decimal_columns) for n, cell in enumerate(row)]
            for row in filled_rows()
        )
        return MemoryText(rows.file.name, text.getvalue().encode(errors="surrogatepass"))

    skip = None if options.skip is None else 0
    of_table = replace(options, encoding="utf-8", delimiter="\t", skip=skip)
    table, texts = write(set()), None
    if is_typed:
        layout = read_layout(table, of_table)
        lines = islice(
            io.TextIOWrapper(io.BytesIO(table.data), "utf-8", "replace"), layout.lines_above
        )
        rows_above = len(list(csv.reader(lines, delimiter="\t")))
        columns = {column for column, last in last_text.items() if last >= rows_above}
        texts = {name for column, name in enumerate(layout.names) if column in columns}
        if columns and (options.decimal == "," or options.thousands == "."):
            table = write(columns)  # Numbers among text cells must be written like those.
    rules = replace(rows.rules, options=of_table, texts=texts)
    return replace(rows, file=table, rules=rules, notes=notes)


def _load_sheet(file: StoredFile, wanted: str | None) -> tuple[CalamineSheet, tuple[str, ...]]:
    """Returns the wanted sheet or else the first with values, and a note about the others."""
    # Imported here, so that only readers of spreadsheets pay for the import.
    from python_calamine import CalamineError, PasswordError, load_workbook

    with file.open() as opened:
        size_bytes = opened.seek(0, io.SEEK_END)
        opened.seek(0)
        content = io.BytesIO(opened.read() if size_bytes <= SIZE_BYTES_MAX else b"")
    if zipfile.is_zipfile(content):
        size_bytes = sum(part.file_size for part in zipfile.ZipFile(content).infolist())
    if size_bytes > SIZE_BYTES_MAX:
        raise UnreadableError(
            f"it has {size_bytes >> 20:,} MiB without compression, and a spreadsheet has to be in "
            f"memory, so at most {SIZE_BYTES_MAX >> 20} MiB are read; save the sheet as CSV"
        )
    content.seek(0)
    try:
        workbook = load_workbook(content)
    except PasswordError as error:
        raise UnreadableError("it has a password; save it without one") from error
    except CalamineError as error:
        raise UnreadableError(f"it is no whole spreadsheet: {error}") from error
    names = workbook.sheet_names
    if wanted is not None:
        by_number = {str(number): name for number, name in enumerate(names, 1)}
        if (name := wanted if wanted in names else by_number.get(wanted)) is None:
            raise UnreadableError(f"there is no sheet {wanted!r}; it has {_listed(names)}")
        return workbook.get_sheet_by_name(name, load_merged_cells=False), ()
    for name in names:
        if (sheet := workbook.get_sheet_by_name(name, load_merged_cells=False)).height:
            others = _listed([other for other in names if other != name])
            return sheet, (
                f"sheet {name!r} was read; for {others} use sheet=NAME",
            ) if others else ()
    raise UnreadableError("no sheet has a value")


def _listed(names: Sequence[str]) -> str:
    more = ", ..." if len(names) > _OTHERS_NAMED else ""
    return ", ".join(map(repr, names[:_OTHERS_NAMED])) + more


def _field(cell: object, has_clock: bool, has_decimal_comma: bool) -> str:
    """Formats a cell. In a column that mixes dates and timestamps, all become timestamps."""
    if isinstance(cell, float):
        text = str(int(cell) if cell.is_integer() and abs(cell) < 2**53 else cell)
        return text.replace(".", ",") if has_decimal_comma else text
    if isinstance(cell, bool):
        return str(cell).lower()
    if has_clock and type(cell) is date:
        return f"{cell} 00:00:00"
    if isinstance(cell, timedelta):
        minutes, seconds = divmod(cell.total_seconds(), 60)
        return f"{int(minutes // 60):02}:{int(minutes % 60):02}:{seconds:02g}"
    return str(cell)
