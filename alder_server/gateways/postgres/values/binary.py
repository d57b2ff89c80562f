"""Encodes whole columns in PostgreSQL's binary format, in which all numbers are big-endian."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder_server.gateways.postgres.types import ELEMENTS, EPOCH_DAYS, EPOCH_US, Oid
from alder_server.gateways.postgres.values import arrays
from alder_server.gateways.postgres.values.text import concatenated, texts

NEGATIVE: Final = 0x4000
"""The sign field of a negative numeric."""
_GROUPS: Final = 11
"""The number of base-10,000 digits that hold 38 decimal digits at any scale."""


def binaries(column: pa.Array, oid: int) -> pa.Array:
    """Encodes each value of a column in the binary format of ``oid``. Null stays null."""
    if column.null_count == len(column):
        return pa.nulls(len(column), pa.binary())
    if oid in ELEMENTS:
        return arrays.with_nulls(_arrays(column, ELEMENTS[oid]), column)
    if oid in _WRITERS:
        return arrays.with_nulls(_WRITERS[oid](column), column)
    return texts(column, oid).view(pa.binary())


def _numbers(kind: pa.DataType, code: str, column: pa.Array) -> pa.Array:
    values = arrays.numbers(column if column.type == kind else column.cast(kind, safe=False), code)
    return arrays.packed(values.astype(">" + code))


def _since_2000(values: NDArray[Any], epoch: int) -> pa.Array:
    bounds = np.iinfo(values.dtype)
    moved = values - epoch
    moved[values == bounds.max] = bounds.max
    moved[values == -bounds.max] = bounds.min
    return arrays.packed(moved.astype(values.dtype.newbyteorder(">")))


def _timestamps(column: pa.Array) -> pa.Array:
    return _since_2000(arrays.microseconds(column), EPOCH_US)


def _intervals(column: pa.Array) -> pa.Array:
    values = arrays.numbers(column, arrays.INTERVAL)
    sent = np.empty(len(column), [("us", ">i8"), ("days", ">i4"), ("months", ">i4")])
    sent["us"] = values["ns"] // 1000
    sent["days"] = values["days"]
    sent["months"] = values["months"]
    return arrays.packed(sent)


def _uuids(column: pa.Array) -> pa.Array:
    digits = pc.replace_substring(texts(column, Oid.UUID), "-", "").fill_null("0" * 32)
    data = bytes.fromhex(str(arrays.content(digits), "ascii"))
    return arrays.cut(data, np.arange(len(column) + 1) * 16)


def _decimals(column: pa.Array) -> pa.Array:
    """Encodes a decimal column in the binary format of PostgreSQL's ``numeric`` type.

    Each value has a header (digit count, weight, sign, scale), followed by base-10,000 digits.
    """
    negative, digits, scale = arrays.decimal_digits(column)
    padded = pc.ascii_lpad(concatenated(digits, "0" * (-scale % 4)), _GROUPS * 4, "0")
    figures = np.frombuffer(arrays.content(padded), np.uint8).reshape(-1, _GROUPS, 4) - ord("0")
    groups = figures @ np.array([1000, 100, 10, 1], np.int16)
    filled = groups != 0
    # Leading and trailing zero digits are omitted.
    kept = (
        np.logical_or.accumulate(filled, 1) & np.logical_or.accumulate(filled[:, ::-1], 1)[:, ::-1]
    )
    counts = kept.sum(axis=1)
    heads = np.empty((len(column), 4), ">i2")
    heads[:, 0] = counts
    heads[:, 1] = np.where(counts, _GROUPS - 1 - (scale + 3) // 4 - filled.argmax(axis=1), 0)
    heads[:, 2] = negative.to_numpy(zero_copy_only=False) * NEGATIVE
    heads[:, 3] = scale
    bodies = arrays.cut(groups[kept].astype(">i2"), np.r_[0, np.cumsum(counts)] * 2)
    return arrays.joined(arrays.packed(heads), bodies)


def _arrays(lists: pa.Array, oid: int) -> pa.Array:
    """Encodes a list column in PostgreSQL's binary array format.

    Each value has a header (number of dimensions, null flag, element OID, length, lower bound),
    followed by the elements.
    """
    flat = lists.flatten()
    elements = binaries(flat, oid)
    if len(elements):
        elements = arrays.joined(arrays.packed(arrays.lengths(elements).astype(">i4")), elements)
    grouped = arrays.regrouped(elements, lists)
    bounds = grouped.offsets.to_numpy()
    counts = np.diff(bounds)
    nulls = np.diff(np.r_[0, np.cumsum(flat.is_null().to_numpy(zero_copy_only=False))][bounds])
    heads = np.column_stack([counts > 0, nulls > 0, np.full_like(counts, oid)]).astype(">i4")
    extents = np.column_stack([counts, np.ones_like(counts)]).astype(">i4")
    return arrays.joined(
        arrays.packed(heads),
        pc.if_else(counts > 0, arrays.packed(extents), arrays.NOTHING),
        pc.binary_join(grouped, arrays.NOTHING),
    )


_WRITERS: Final[Mapping[int, Callable[[pa.Array], pa.Array]]] = {
    Oid.BOOL: partial(_numbers, pa.uint8(), "u1"),
    Oid.INT2: partial(_numbers, pa.int16(), "i2"),
    Oid.INT4: partial(_numbers, pa.int32(), "i4"),
    Oid.INT8: partial(_numbers, pa.int64(), "i8"),
    Oid.OID: partial(_numbers, pa.uint32(), "u4"),
    Oid.FLOAT4: partial(_numbers, pa.float32(), "f4"),
    Oid.FLOAT8: partial(_numbers, pa.float64(), "f8"),
    Oid.TIME: partial(_numbers, pa.time64("us"), "i8"),
    Oid.NUMERIC: _decimals,
    Oid.BYTEA: lambda column: column.cast(pa.binary()),
    Oid.DATE: lambda column: _since_2000(arrays.numbers(column, "i4"), EPOCH_DAYS),
    Oid.TIMESTAMP: _timestamps,
    Oid.TIMESTAMPTZ: _timestamps,
    Oid.INTERVAL: _intervals,
    Oid.UUID: _uuids,
    Oid.JSONB: lambda column: concatenated("\x01", texts(column, Oid.JSONB)).view(pa.binary()),
}
