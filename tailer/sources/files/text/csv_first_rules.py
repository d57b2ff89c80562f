"""Reads CSV files that were registered under version 0 of :data:`formats.RULES`.

A rebuilt shard must get the same rows that the collection already has. So these files keep the old
behaviour: UTF-8, a header in the first line, and only machine-style numbers and dates.
"""

import re
from typing import Final

import pyarrow as pa
import pyarrow.csv as pcsv

from tailer.sources.files.storage import StoredFile
from tailer.sources.files.streams import format_suffix
from tailer.sources.files.text.column_forms import ColumnForms
from tailer.sources.files.text.csv_survey import Survey, read_columns
from tailer.sources.files.text.table_layout import Layout, unique_names
from tailer.sources.files.text_encoding import UTF_8, Utf8Stream
from tailer.sources.files.value_forms import EXACT_FORMS
from tailer.sources.model import ReadLimits

_HEADER_BYTES: Final = 1 << 16
_DELIMITERS: Final = ",;\t|"
_QUOTED: Final = re.compile(rb'"[^"]*"')
_LINE: Final = re.compile(rb"[^\r\n]*(?:\r\n|\r|\n)")
_ALL_ROWS: Final = 1 << 62
_NULLS: Final = pa.array(["", "NA"])


def survey_by_first_rules(file: StoredFile, limits: ReadLimits) -> Survey:
    """Infers a CSV file's layout and column types under version 0 of the reading rules.

    Reads the whole file. Raises OSError, and pa.ArrowInvalid if the header can't be read.
    """
    layout = _layout(file)
    columns = {name: ColumnForms(EXACT_FORMS, _NULLS, strips=False) for name in layout.names}
    with Utf8Stream(file, UTF_8) as stream:
        read_columns(stream, layout, limits, columns)
    forms = {
        name: next(iter(column.readings()), None) if column.has_values else None
        for name, column in columns.items()
    }
    return Survey(UTF_8, stream.is_damaged, layout, forms, _ALL_ROWS, _NULLS)


def _layout(file: StoredFile) -> Layout:
    with Utf8Stream(file, UTF_8) as stream:
        head = stream.read(_HEADER_BYTES)
    start = head.lstrip(b"\r\n")
    header, line_feed, _ = start.partition(b"\n")
    first_line = _LINE.match(head)
    if not line_feed or first_line is None:
        if len(start) >= _HEADER_BYTES // 2:
            raise pa.ArrowInvalid(f"the header is longer than {_HEADER_BYTES} bytes")
        # Nothing follows the header.
        return Layout(",", ("column0",), len(head))
    unquoted = _QUOTED.sub(b"", header)
    delimiter = max(_DELIMITERS, key=lambda sign: unquoted.count(sign.encode()))
    if format_suffix(file.name) == ".tsv":
        delimiter = "\t"
    parse = pcsv.ParseOptions(delimiter=delimiter, newlines_in_values=True)
    cells = pcsv.read_csv(pa.BufferReader(header + line_feed), parse_options=parse).column_names
    return Layout(delimiter, unique_names(cells), first_line.end())
