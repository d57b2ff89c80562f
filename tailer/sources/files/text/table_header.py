"""Finds the header row, if there is one, among the first rows of a table.

Files made by people may have titles, comments and empty rows above the column names, and a row of
units below them. Files made by programs may have no column names at all.
"""

import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from alder.catalog.read_options import ReadOptions
from tailer.sources.files.text.value_forms import SPACES

Row = Sequence[str]
_YEAR: Final = re.compile(r"(1[89]|20)[0-9]{2}")
_TIME: Final = re.compile(r"[0-9][-+0-9.,:/ \u00a0\u202fTZ]*")
_UNIT: Final = (
    "(?:[€$£¥%]|EUR|USD|GBP|CHF|JPY|°C|°F|[kcmµ]?m|[kmµ]?g|[mµ]?s|min|h|[mc]?l|"
    "[km]?V|m?A|[kM]?Wh?|[kMG]?Hz|[kMGT]B|h?Pa|m?bar)"
)
_NUMBER: Final = re.compile(
    rf"[{SPACES}]*\(?[-−+]?{_UNIT}?[{SPACES}]?[-−]?[.,]?[0-9][0-9.,'’{SPACES}]*?"
    rf"(?:[eE][+-]?[0-9]+)?-?[{SPACES}]?{_UNIT}?\)?[{SPACES}]*"
)
"""A quantity, which is no column name, even if its column stays text because of the unit."""
_UNITS: Final = re.compile(rf"[\[(]?{_UNIT}(?:/{_UNIT})?[\])]?")
_NO_VALUE: Final = {"", "-"}
_COMMENTS: Final = ("#", "//", "```")
"""The prefixes of comment lines that programs and chat tools write above a table."""
_TITLED_COLUMNS: Final = 3
"""A first line without delimiters counts as a title only above at least this many columns.

What looks like two columns could be a single column of sentences that contain a comma.
"""


@dataclass(frozen=True, slots=True)
class Header:
    """The location of a table's header and of its data.

    ``names`` is the index of the header row, or None if there is no header. ``values`` is the index
    of the first data row. ``notes`` are warnings about guesses.
    """

    names: int | None
    values: int
    notes: tuple[str, ...] = ()


def find_header(rows: Sequence[Row], options: ReadOptions) -> Header:
    """Locates the header among the first rows of a table."""
    if options.header is False or not rows:
        return Header(None, 0)
    if options.skip is not None:
        return Header(0, 1)
    names = _names_row(rows)
    if names == 0 and (value := _value_in_names(rows[0], rows[1:])):
        note = (
            f"the first row was read as values, since {value!r} is not a column name; "
            "if it is one, use header=yes"
        )
        return Header(0, 1) if options.header else Header(None, 0, (note,))
    notes = []
    if names:
        above = next(cell.strip() for row in rows for cell in row if cell.strip())
        notes.append(
            f"the header was found below {above[:40]!r}, which was left out; "
            "if that is the header, use skip=0"
        )
    elif len(rows) > 1 and all(map(is_value, filter(str.strip, rows[0]))):
        notes.append("the first row is all numbers; if it is not the header, use header=no")
    unit = _unit_below(rows[names + 1 :])
    if unit:
        notes.append(
            f"the row below the header was left out, since {unit!r} is a unit; "
            "if it holds values, use skip=0"
        )
    return Header(names, names + 1 + bool(unit), tuple(notes))


def is_value(cell: str) -> bool:
    """Whether a cell holds a number, a date or a time."""
    if cell.isalpha():
        return False
    return bool(_TIME.fullmatch(cell.strip()) or _NUMBER.fullmatch(cell))


def filled(row: Row) -> int:
    """The number of cells in a row, not counting empty cells at its end."""
    if row and row[-1].strip():
        return len(row)
    return next((n for n in range(len(row), 0, -1) if row[n - 1].strip()), 0)


def commonest(widths: Sequence[int]) -> int:
    """Returns the most common of these row widths; on a tie, the largest."""
    counts = Counter(widths)
    return max(counts, key=lambda width: (counts[width], width), default=0)


def _names_row(rows: Sequence[Row]) -> int:
    """Returns the index of the likely header row.

    That is the first row that is as wide as the table, if its cells look like column names.
    Otherwise the result is 0.
    """
    widths = list(map(filled, rows))
    usual = commonest([width for width in widths if width])
    index = next((n for n, width in enumerate(widths) if width >= usual), 0)
    if index == 0 or not _are_names(rows[index][:usual]):
        return 0
    has_values = any(is_value(cell) for row in rows[index + 1 :] for cell in row)
    return index if has_values or _is_title(rows, index) else 0


def _is_title(rows: Sequence[Row], index: int) -> bool:
    """Whether the rows before ``index`` are a title, in a table that has only text."""
    if all(row[0].startswith(_COMMENTS) for row in rows[:index]):
        return True
    if filled(rows[0]) > 1:
        return False
    width = len(rows[index])
    table = rows[index:-1] if filled(rows[-1]) <= 1 else rows[index:]
    is_even = len(table) > 1 and all(len(row) == width for row in table)
    # In a single column of prose, commas are followed by spaces.
    is_text = any(cell.startswith(" ") for row in table for cell in row[1:])
    return len(rows[0]) == width or (width >= _TITLED_COLUMNS and is_even and not is_text)


def _are_names(cells: Row) -> bool:
    words = [cell for cell in cells if cell.strip() and not is_value(cell)]
    return bool(words) and all(cell in words or _YEAR.fullmatch(cell.strip()) for cell in cells)


def _value_in_names(first: Row, below: Sequence[Row]) -> str:
    """Looks for evidence that the first row of a table is data and not a header.

    Returns the cell that is the evidence, or an empty string if the row may be a header. The row
    may be a header if it has a word above a column of numbers or dates, or a date above a column of
    numbers. Years and consecutive numbers are also accepted as column names.
    """
    if not any(map(is_value, first)):
        return ""
    found = ""
    numbers = [int(cell) for cell in first if cell.isascii() and cell.isdecimal()]
    is_counted = len(numbers) > 1 and numbers == [*range(numbers[0], numbers[0] + len(numbers))]
    is_numbered = is_counted and (len(numbers) > 2 or numbers[0] in {0, 1})
    for place, cell in enumerate(first):
        others = [row[place].strip() for row in below if place < len(row) and row[place].strip()]
        if not cell.strip() or not others or not all(map(is_value, others)):
            continue
        are_numbers = all(map(_NUMBER.fullmatch, others))
        is_number = _NUMBER.fullmatch(cell.strip()) is not None
        if not is_value(cell) or is_number != are_numbers:
            return ""
        is_year = _YEAR.fullmatch(cell.strip()) and not all(map(_YEAR.fullmatch, others))
        if not (is_year or (is_numbered and is_number)):
            found = found or cell.strip()
    return found


def _unit_below(rows: Sequence[Row]) -> str:
    """Detects whether ``rows[0]`` is a row of units, such as kg, for the values below it.

    Returns one of the units, or an empty string if it is not such a row.
    """
    if len(rows) < 3:
        return ""
    units = {place: cell.strip() for place, cell in enumerate(rows[0]) if cell.strip()}
    named = [unit for unit in units.values() if unit not in _NO_VALUE]
    if not named or len(units) == len(rows[0]) or not all(map(_UNITS.fullmatch, named)):
        return ""
    for place in units:
        others = [row[place] for row in rows[1:] if place < len(row) and row[place].strip()]
        if not others or not all(map(is_value, others)):
            return ""
    return named[0]
