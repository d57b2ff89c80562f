"""Converts the W3C extended log format, which IIS, CloudFront and many proxies write."""

import re
from collections.abc import Collection
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder_common.arrays.json_tokens import escaped
from tailer.decode.model import Mask
from tailer.sources.files.logs import json_values
from tailer.sources.files.logs.lines import matches, split_columns

HEADER: Final = ("#Fields:",)
FIELDS_LINE: Final = r"^#Fields:(?:[ \t]+[\w()-]+){2,}$"
"""Exchange begins its CSV files in the same way, but with commas."""
_NUMERIC: Final = re.compile(r"status$|bytes|port$|time-t|-len$|^cached$|^count$|-range-")
_CELL: Final = r"""("(?:[^"]|"")*"|'[^']*'|[^ ]+)(?: +|$)"""


def w3c_documents(
    lines: pa.Array, header: str, text_fields: Collection[str]
) -> tuple[Mask, pa.Array]:
    """Which lines have as many cells as the header, and their documents."""
    names = header.removeprefix(HEADER[0]).split()
    lines = _with_tabs(lines)
    fits = np.asarray(pc.count_substring(lines, "\t")) + 1 == len(names)
    if not (fits.any() and len(set(names)) == len(names)):
        return np.zeros_like(fits), lines[:0]
    cells = split_columns(lines.filter(fits), "\t", len(names))
    columns = {
        name: json_values.present(_unquoted(one)) for name, one in zip(names, cells, strict=True)
    }
    if "date" in columns and "time" in columns and "timestamp" not in columns:
        # The format prescribes UTC.
        time = pc.binary_join_element_wise(columns["date"], "T", columns["time"], "Z", "")
        columns = {"timestamp": time} | columns
    typed = {name for name in names if _NUMERIC.search(name) and name not in text_fields}
    values = {
        name: json_values.inferred(texts) if name in typed else escaped(texts)
        for name, texts in columns.items()
    }
    return fits, json_values.objects(values, typed)


def _with_tabs(lines: pa.Array) -> pa.Array:
    """Separates the cells by tabs, in the lines that have spaces between them."""
    has_tabs, has_quotes = matches(lines, "\t"), matches(lines, "[\"']|  ")
    changed = pc.replace_substring(lines, " ", "\t")
    if has_quotes.any():
        cells = pc.replace_substring_regex(lines.filter(has_quotes), _CELL, "\\1\t")
        changed = pc.replace_with_mask(changed, has_quotes, pc.ascii_rtrim(cells, "\t"))
    return pc.if_else(has_tabs, lines, changed)


def _unquoted(cells: pa.Array) -> pa.Array:
    is_quoted = matches(cells, """^(?:".*"|'.*')$""")
    if not is_quoted.any():
        return cells
    inner = pc.replace_substring(pc.utf8_slice_codeunits(cells, 1, -1), '""', '"')
    return pc.if_else(is_quoted, inner, cells)
