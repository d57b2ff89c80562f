"""Reads exact decimals from JSON numbers that the client declared as decimals.

JSON numbers are first decoded as doubles. A decimal of up to 15 digits can be recovered exactly
from its double, so only documents with longer numbers are parsed again.
"""

from collections.abc import Mapping
from decimal import Context, Decimal
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.json as arrow_json

from alder.catalog.paths import split
from alder_common.records.sparse_columns import spread
from tailer.decode.engine import one_array

_CERTAIN: Final = 1e15
_POWER_MAX: Final = 22
"""The largest power of ten that a double represents exactly."""
_WIDE: Final = pa.decimal256(76, 38)
"""A type wide enough for the values of every decimal field type."""
_NUMBER: Final = r"\A-?[0-9]+(?:\.[0-9]+)?\z"


def decimals(
    found: Mapping[str, pa.Array], documents: pa.Array, path: str, kind: pa.DataType
) -> pa.Array:
    """Converts the numbers at a path to ``kind``, which is a decimal type or a list of decimals.

    Values that do not fit become null. ``found`` maps each type name to the column of values that
    were decoded as that type at the path.
    """
    made = pa.nulls(len(documents), kind)
    is_left = np.zeros(len(documents), dtype=np.bool_)
    for tag, values in found.items():
        if tag in ("int", "float") and pa.types.is_decimal(kind):
            made = pc.coalesce(made, _of_doubles(values.cast(pa.float64(), safe=False), kind))
        is_number = values.is_valid()
        if tag == "string":
            is_number = pc.match_substring_regex(values, _NUMBER).fill_null(False)
        is_left |= is_number.to_numpy(zero_copy_only=False)
    rows = np.flatnonzero(is_left & made.is_null().to_numpy(zero_copy_only=False))
    if not len(rows):
        return made
    exact = _of_documents(documents.take(pa.array(rows)), split(path), kind)
    return pc.coalesce(made, spread(rows, exact, len(documents)))


def _of_doubles(values: pa.Array, kind: pa.Decimal128Type) -> pa.Array:
    """Converts doubles to decimals; null where the exact decimal can't be recovered."""
    if kind.scale > _POWER_MAX:
        return pa.nulls(len(values), kind)
    doubles = pc.fill_null(values, np.nan).to_numpy(zero_copy_only=False)
    power = 10.0**kind.scale
    with np.errstate(over="ignore", invalid="ignore"):
        digits = np.rint(doubles * power)
        # False for NaN as well.
        certain = np.abs(digits) < min(_CERTAIN, 10.0**kind.precision)
        certain &= digits / power == doubles
    # A decimal is stored as an integer of 128 bits, the lower half first.
    halves = np.empty((len(digits), 2), dtype="<i8")
    halves[:, 0] = np.where(certain, digits, 0)
    halves[:, 1] = halves[:, 0] >> 63
    whole = pa.Array.from_buffers(kind, len(digits), [None, pa.py_buffer(halves)])
    return pc.if_else(pa.array(certain), whole, pa.scalar(None, kind))


def _of_documents(documents: pa.Array, keys: list[str], kind: pa.DataType) -> pa.Array:
    """Parses the decimals from the document texts. An unreadable value becomes null."""
    try:
        wide = _parsed(documents, keys, pa.list_(_WIDE) if pa.types.is_list(kind) else _WIDE)
    except pa.ArrowInvalid:
        if len(documents) == 1:
            return pa.nulls(1, kind)
        half = len(documents) // 2
        halves = documents.slice(0, half), documents.slice(half)
        return pa.concat_arrays([_of_documents(part, keys, kind) for part in halves])
    if not pa.types.is_list(kind):
        return _fitting(wide, kind)
    values = _fitting(wide.values, kind.value_type)
    is_lost = pc.and_(wide.values.is_valid(), values.is_null())
    lossy = np.zeros(len(wide), dtype=np.bool_)
    lossy[pc.list_parent_indices(wide).filter(is_lost).to_numpy()] = True
    lossy |= wide.is_null().to_numpy(zero_copy_only=False)
    return pa.ListArray.from_arrays(wide.offsets, values, kind, mask=pa.array(lossy))


def _parsed(documents: pa.Array, keys: list[str], kind: pa.DataType) -> pa.Array:
    """Parses the value at a path of each document as type ``kind``; null where it is absent.

    Raises ArrowInvalid if a value has another type.
    """
    inside = kind
    for key in reversed(keys[1:]):
        inside = pa.struct([(key, inside)])
    lines = pc.replace_substring(documents, "\n", " ")
    text = pc.binary_join(pa.ListArray.from_arrays([0, len(lines)], lines), "\n")[0].as_buffer()
    table = arrow_json.read_json(
        pa.BufferReader(text),
        arrow_json.ReadOptions(use_threads=False, block_size=text.size + 1),
        arrow_json.ParseOptions(
            explicit_schema=pa.schema([(keys[0], inside)]), unexpected_field_behavior="ignore"
        ),
    )
    column = one_array(table.column(0))
    for _ in keys[1:]:
        (column,) = column.flatten()
    return column


def _fitting(numbers: pa.Array, kind: pa.Decimal128Type) -> pa.Array:
    """Casts numbers to a decimal type. A number that would overflow or lose digits becomes null."""
    cut = numbers.cast(pa.decimal256(_WIDE.precision, kind.scale), safe=False)
    limit = pa.scalar(Decimal(10) ** (kind.precision - kind.scale), cut.type)
    # Arrow parses integers of more digits than the wide type allows, and a safe cast rejects them.
    fits = pc.and_(pc.equal(cut.cast(_WIDE, safe=False), numbers), pc.less(pc.abs(cut), limit))
    found = pc.if_else(fits, cut, pa.scalar(None, cut.type)).cast(kind)
    if not fits.false_count:
        return found
    # Arrow's division of wide decimals is wrong for some numbers, such as 2^64 - 1.
    is_refused = pc.invert(fits.fill_null(True))
    retried = [_rescale(one, kind) for one in numbers.filter(is_refused).to_pylist()]
    return pc.replace_with_mask(found, is_refused, pa.array(retried, kind))


def _rescale(number: Decimal, kind: pa.Decimal128Type) -> Decimal | None:
    """The number with the type's scale; None if it would overflow or lose digits."""
    scaled = number.quantize(Decimal(f"1e{-kind.scale}"), context=Context(kind.precision, traps=[]))
    return scaled if scaled == number else None
