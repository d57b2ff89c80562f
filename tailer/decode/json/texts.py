"""Checks the bytes of a batch of JSON documents, and prepares them for DuckDB."""

from dataclasses import dataclass
from typing import Final

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tailer.decode.json.extract import text_buffer
from tailer.decode.json.quote_scan import Bytes, Positions, mark_nulls, scan, skip_space
from tailer.decode.json.strict_parser import (
    EMPTY_REASON,
    deep_reason,
    fields_reason,
    size_reason,
)
from tailer.decode.json.survey import survey
from tailer.decode.model import DecodeLimits, Mask, RowIndices

_UNCLOSED_REASON: Final = "not valid JSON: a string has no closing quote"


@dataclass(frozen=True, slots=True)
class Texts:
    """The documents of a batch, prepared for both the row-by-row parser and DuckDB.

    The row-by-row parser reads ``original``. DuckDB reads ``marked``, in which JSON nulls are
    replaced by a marker string (see ``mark_nulls``). Only the rows in the mask ``fast`` may be
    given to DuckDB. ``keys`` and ``quotes`` count the keys and quote characters of each row.
    ``quotes`` is correct only for the rows in the mask ``plain``, which contain no backslash.
    """

    original: pa.Array
    marked: pa.Array
    keys: npt.NDArray[np.int64]
    quotes: npt.NDArray[np.int64]
    fast: Mask
    plain: Mask

    def at(self, rows: RowIndices) -> pa.Array:
        """Returns the documents at these ascending row indices, in the form that DuckDB reads."""
        return self.marked if len(rows) == len(self.keys) else self.marked.take(pa.array(rows))


def prepare(
    values: pa.Array, limits: DecodeLimits, distinct_paths: bool
) -> tuple[Texts, dict[int, str]]:
    """Checks the raw bytes. Returns the prepared texts, and the reasons for rejected rows."""
    data, offsets = text_buffer(values)
    first, stuck = skip_space(data, offsets[:-1])
    fast = ~(stuck | (data[first] != ord("{")))
    seen = survey(data, offsets, limits.depth_max)
    keys, quotes, nulls = seen.keys, seen.quotes, [seen.nulls]
    unclosed = (quotes & 1).astype(np.bool_)
    deep = np.zeros(len(values), dtype=np.bool_)
    odd = np.flatnonzero(~seen.plain)
    if len(odd):
        odd_data, odd_offsets = text_buffer(values.take(pa.array(odd)))
        found = scan(odd_data, odd_offsets, limits.depth_max)
        keys[odd], unclosed[odd], deep[odd] = found.keys, found.unclosed, found.deep
        fast[odd] &= ~found.strict
        row = np.searchsorted(odd_offsets, found.nulls, side="right") - 1
        nulls.append(found.nulls + (offsets[odd] - odd_offsets[:-1])[row])
    marked = _marked(data, offsets, np.concatenate(nulls))
    many_keys = keys > limits.document_fields_max
    # Only the strict parser can tell how many of the keys have distinct paths.
    fast &= ~many_keys
    return Texts(values, marked, keys, quotes, fast, seen.plain), {
        **_reasons(many_keys & (not distinct_paths), fields_reason(limits)),
        **_reasons(unclosed, _UNCLOSED_REASON),
        **_reasons(deep, deep_reason(limits)),
    }


def _marked(data: Bytes, offsets: Positions, nulls: Positions) -> pa.Array:
    """Returns the documents as a string column, with JSON nulls replaced by ``NULL_MARK``."""
    marked = mark_nulls(data, nulls)
    buffers = [None, pa.py_buffer(offsets.astype(np.int32)), pa.py_buffer(marked)]
    return pa.StringArray.from_buffers(len(offsets) - 1, buffers[1], buffers[2])


def unreadable(values: pa.Array, limits: DecodeLimits) -> dict[int, str]:
    """Returns a quarantine reason for each row that is empty, too long or not UTF-8."""
    lengths = pc.binary_length(values)
    sizes = (lengths.fill_null(0) if lengths.null_count else lengths).to_numpy()
    reasons = {int(row): EMPTY_REASON for row in np.flatnonzero(sizes == 0)}
    for row in np.flatnonzero(sizes > limits.document_size_bytes_max):
        reasons[int(row)] = size_reason(int(sizes[row]), limits)
    rest = rows_without(len(values), reasons)
    readable = values.take(rest) if reasons else values
    try:
        readable.cast(text_type(values))
    except pa.ArrowInvalid:
        for row, value in zip(rest.tolist(), readable, strict=True):
            try:
                value.as_py().decode()
            except UnicodeDecodeError as error:
                reasons[row] = f"invalid UTF-8 at byte {error.start}"
    return reasons


def text_type(values: pa.Array) -> pa.DataType:
    """The string type with the layout of a binary column."""
    return pa.large_string() if pa.types.is_large_binary(values.type) else pa.string()


def rows_without(row_count: int, rows: dict[int, str]) -> RowIndices:
    """The indices of the rows that have no reason for rejection."""
    if not rows:
        return np.arange(row_count)
    stay = np.ones(row_count, dtype=np.bool_)
    stay[list(rows)] = False
    return np.flatnonzero(stay)


def _reasons(mask: Mask, reason: str) -> dict[int, str]:
    return {int(row): reason for row in np.flatnonzero(mask)}
