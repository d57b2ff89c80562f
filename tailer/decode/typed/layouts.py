"""Chooses the typed rows that are sent with a layout instead of their JSON text.

A row keeps its text if a leaf could not write the same text from the row's columns. The choice is
part of the row's digest. So it depends only on the row and the table's types (invariant I1), and
changing it needs a new rules version.
"""

from collections.abc import Sequence
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.catalog import paths
from alder.catalog.arrow_types import is_list, plain, scalar_tag
from alder.catalog.field_types import column_name
from alder_common.records.row_layout import Entry, Layout, columns_of, encode_layout
from tailer.decode.engine import one_array
from tailer.decode.model import Decoded, Mask

_TEXT_BYTES_MAX: Final = 240 << 10
"""A row whose text may be longer keeps it, so that a page of written texts fits into one array."""
_SCALAR_BYTES_MAX: Final = 48
_ESCAPE_BYTES_MAX: Final = 6
_DAYS: Final = (-719_162, 2_932_897)
"""The years 1 to 9999, in days since 1970."""
_TIME_RANGES: Final = {
    pa.date32(): _DAYS,
    pa.timestamp("us"): (_DAYS[0] * 86_400_000_000, _DAYS[1] * 86_400_000_000),
    pa.timestamp("ns"): (-9 * 10**18, 9 * 10**18),
}


class _NoLayoutError(Exception):
    """The table has a type or a name that layouts can't express."""


def row_layouts(table: pa.Table, decoded: Decoded, wanted: Mask) -> pa.DictionaryArray | None:
    """The layout of each decoded row; null if the row needs its text or is not ``wanted``.

    Returns None if no row has a layout.
    """
    finder = _LayoutFinder(decoded)
    try:
        entries = finder.entries("", table.column_names, list(map(one_array, table.columns)))
    except _NoLayoutError:
        return None
    layout = encode_layout(entries)
    chosen = wanted & (finder.text_bytes + len(layout.encode()) <= _TEXT_BYTES_MAX)
    if not chosen.any():
        return None
    codes = pa.array(np.zeros(len(chosen), np.int32), mask=~chosen)
    return pa.DictionaryArray.from_arrays(codes, pa.array([layout]), safe=False)


class _LayoutFinder:
    """Derives a table's layout, and an upper bound on the length of each row's text.

    A value that a leaf can't write counts as too long.
    """

    def __init__(self, decoded: Decoded) -> None:
        self._kept = decoded.kept
        self._stored = dict(zip(decoded.batch.column_names, decoded.batch.columns, strict=True))
        self.text_bytes = np.zeros(len(decoded.kept), np.int64)

    def entries(self, parent: str, keys: Sequence[str], columns: Sequence[pa.Array]) -> Layout:
        """The layout of a struct with these fields."""
        if not _are_usual(keys):
            raise _NoLayoutError
        self.text_bytes += _SCALAR_BYTES_MAX * len(keys)
        return tuple(
            self._entry(key, paths.child(parent, key), plain(column))
            for key, column in zip(keys, columns, strict=True)
        )

    def _entry(self, key: str, path: str, values: pa.Array) -> Entry:
        kind = values.type
        if pa.types.is_null(kind):
            return Entry(key)
        if pa.types.is_struct(kind):
            entry = Entry(key, entries=self.entries(path, kind.names, values.flatten()))
        else:
            zone = getattr(kind.value_type if is_list(kind) else kind, "tz", None)
            entry = Entry(key, column_name(_tag(kind), path), zone is not None)
        if entry.column in self._stored:
            stored = one_array(self._stored[entry.column])
            self.text_bytes += _extra_bytes(stored, entry.column.startswith("json:"))
        if entry.entries or pa.types.is_uint64(kind):
            # A struct of nulls, or an integer that went to a decimal column, would become null.
            lost = np.asarray(values.is_valid())[self._kept]
            for name in self._stored.keys() & columns_of((entry,)):
                lost &= self._stored[name].is_null().to_numpy()
            self.text_bytes[lost] += _TEXT_BYTES_MAX
        return entry


def _tag(kind: pa.DataType) -> str:
    """The field type of a column other than a struct. Raises _NoLayoutError."""
    if pa.types.is_uint64(kind):
        return "int"
    if not _is_supported(kind):
        raise _NoLayoutError
    if not is_list(kind):
        return str(scalar_tag(kind))
    element = scalar_tag(kind.value_type)
    return f"list<{element}>" if element else "json"


def _is_supported(kind: pa.DataType) -> bool:
    if is_list(kind):
        # Lookups read lists as Python objects, which have no nanoseconds.
        return _is_supported(kind.value_type) and scalar_tag(kind.value_type) != "timestamp_ns"
    if pa.types.is_struct(kind):
        return _are_usual(kind.names) and all(_is_supported(one.type) for one in kind)
    if pa.types.is_decimal(kind):
        return bool(pa.types.is_decimal128(kind) and 0 <= kind.scale <= kind.precision)
    return scalar_tag(kind) not in (None, "binary") and not pa.types.is_float16(kind)


def _are_usual(keys: Sequence[str]) -> bool:
    """False for keys whose struct is written in another way: empty, or equal except for case."""
    return 0 < len(keys) == len({key.lower() for key in keys if key and "\0" not in key})


def _extra_bytes(values: pa.Array, is_json: bool = False) -> NDArray[np.int64] | int:
    """How much longer than a number the text of each stored value may be."""
    kind = values.type
    if pa.types.is_list(kind):
        lengths = np.asarray(pc.list_value_length(values).fill_null(0), np.int64)
        sums = np.zeros(lengths.sum() + 1, np.int64)
        sums[1:] = _extra_bytes(values.flatten()) + _SCALAR_BYTES_MAX
        ends: NDArray[np.int64] = np.cumsum(sums)[np.cumsum(lengths)]
        return np.diff(ends, prepend=0)
    if pa.types.is_string(kind):
        sizes: NDArray[np.int64] = np.asarray(pc.binary_length(values).fill_null(0), np.int64)
        if not is_json:
            return sizes * _ESCAPE_BYTES_MAX
        return sizes + _too_long(pc.match_substring_regex(values, '"-?(?:NaN|Infinity)"'))
    if pa.types.is_floating(kind):
        return _too_long(pc.invert(pc.is_finite(values)))
    if kind in _TIME_RANGES:
        low, end = (pa.scalar(bound, kind) for bound in _TIME_RANGES[kind])
        return _too_long(pc.or_(pc.less(values, low), pc.greater_equal(values, end)))
    return 0


def _too_long(flags: pa.Array) -> NDArray[np.int64] | int:
    if not flags.true_count:
        return 0
    return np.asarray(flags.fill_null(False)).astype(np.int64) * _TEXT_BYTES_MAX
