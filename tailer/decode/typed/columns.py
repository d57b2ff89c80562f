"""Converts typed tables (Parquet, or CSV read as Arrow) to the same column layout as JSON.

Structs become dotted paths. Values are kept without loss. If some values of a column don't fit the
usual type (an unsigned integer above the largest signed one, a time with nanoseconds), those values
go to a second column of another type. Lists of scalars stay lists; other lists and maps become JSON
text. Unlike in JSON, NaN is allowed, because the source declares the column as float.
"""

from collections.abc import Iterator
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog import paths
from alder.catalog.arrow_types import is_list, plain, scalar_tag
from alder.catalog.field_types import arrow_type, column_name
from alder.common_errors import invalid
from alder.errors import AlderError, Reason
from tailer.decode.engine import Engine, one_array
from tailer.decode.model import Decoded, NewPath, rejected_rows
from tailer.decode.parts import Part, join_parts
from tailer.decode.typed.json_text import json_texts

_INT64_MAX: Final = 2**63 - 1
_DECIMAL_PRECISION_MAX: Final = 38


def decode_table(table: pa.Table, engine: Engine) -> Decoded:
    """Converts a typed table to one column per path and type.

    A row is rejected if one of its values does not fit the field type. Raises AlderError for a
    column type that Alder can't store, and for a duplicate column name.
    """
    parts: list[Part] = []
    known: dict[str, None] = {}
    reasons: dict[int, str] = {}
    start = 0
    for batch in table.to_batches():
        columns: dict[str, pa.Array] = {}
        misfits: dict[int, str] = {}
        for path, array in _leaves("", batch.schema, batch.columns):
            known[path] = None
            for tag, values in _typed(path, array, engine):
                if values.null_count < len(values):
                    fitting, bad = _as_physical(tag, values)
                    columns[column_name(tag, path)] = fitting
                    reason = f"{path}: a value of type {values.type} does not fit {tag}"
                    misfits |= dict.fromkeys(bad, reason)
        part = Part(np.arange(start, start + len(batch)), columns)
        if misfits:
            fits = np.ones(len(batch), np.bool_)
            fits[list(misfits)] = False
            part = part.filter(fits)
        parts.append(part)
        reasons |= {start + row: reason for row, reason in misfits.items()}
        start += len(batch)
    kept, joined = join_parts(parts)
    first = (NewPath(path, int(row), at) for row in kept[:1] for at, path in enumerate(known))
    return Decoded(joined, kept, rejected_rows(reasons), overflow=False, first_seen=tuple(first))


def leaf_paths(table: pa.Table) -> list[str]:
    """The paths of a table's columns; a struct is replaced by its fields."""
    return [path for path, _ in _leaves("", table.schema, list(map(one_array, table.columns)))]


def _leaves(
    parent: str, fields: pa.Schema | pa.StructType, columns: list[pa.Array]
) -> Iterator[tuple[str, pa.Array]]:
    """All columns with their paths; a struct is replaced by its fields."""
    names = fields.names
    for name, column in zip(names, columns, strict=True):
        path = paths.child(parent, name)
        if names.count(name) > 1:
            raise invalid(f"the column {path!r} occurs twice in the table; rename one of them")
        values = plain(column)
        if pa.types.is_struct(values.type) and values.type.num_fields:
            yield from _leaves(path, values.type, values.flatten())
        else:
            yield path, values


def _typed(path: str, column: pa.Array, engine: Engine) -> list[tuple[str, pa.Array]]:
    """Splits a column by Alder field type. Returns (type name, column) pairs of full length."""
    kind = column.type
    if is_list(kind):
        tag = _element_tag(column)
        if tag is not None:
            return [(f"list<{tag}>", column)]
    if is_list(kind) or pa.types.is_map(kind) or pa.types.is_struct(kind):
        return [("json", json_texts(column, engine))]
    if pa.types.is_null(kind):
        return []
    if pa.types.is_uint64(kind):
        small = pc.less_equal(column, pa.scalar(_INT64_MAX, pa.uint64()))
        return _split(column, small, "int", "decimal(38,0)")
    if pa.types.is_time64(kind) and kind.unit == "ns":
        whole = pc.equal(_remainder(column.cast(pa.int64()), 1_000), 0)
        return _split(column, whole, "time", "string")
    if pa.types.is_decimal256(kind) and kind.precision > _DECIMAL_PRECISION_MAX:
        return [("json", json_texts(column, engine))]
    tag = scalar_tag(kind)
    if tag is None:
        message = (
            f"the column {path!r} has the type {kind}, which Alder can't store; "
            "convert it to a number or a string in the source"
        )
        raise AlderError(Reason.UNSUPPORTED, message)
    return [(tag, column)]


def _split(column: pa.Array, fits: pa.Array, tag: str, other: str) -> list[tuple[str, pa.Array]]:
    nothing = pa.scalar(None, column.type)
    return [(tag, pc.if_else(fits, column, nothing)), (other, pc.if_else(fits, nothing, column))]


def _remainder(values: pa.Array, divisor: int) -> pa.Array:
    return pc.subtract(values, pc.multiply(pc.divide(values, divisor), divisor))


def _element_tag(column: pa.Array) -> str | None:
    """Returns the field type of the elements of a list column; None if no scalar type fits them."""
    element = column.type.value_type
    if pa.types.is_dictionary(element):
        element = element.value_type
    if pa.types.is_uint64(element):
        largest = pc.max(pc.list_flatten(column)).as_py()
        return "int" if (largest or 0) <= _INT64_MAX else None
    return scalar_tag(element)


def _as_physical(tag: str, values: pa.Array) -> tuple[pa.Array, list[int]]:
    """Casts values losslessly to the field type ``tag``.

    Returns the cast values, and the indices of the values that don't fit, which become null. An
    example is a time in seconds that overflows as microseconds. Raises AlderError(UNSUPPORTED) if
    Arrow has no such cast.
    """
    target = arrow_type(tag)
    try:
        return values.cast(target), []
    except pa.ArrowInvalid:
        if len(values) == 1:
            return pa.nulls(1, target), [0]
    except pa.ArrowNotImplementedError as error:
        message = f"values of type {values.type} can't be stored as {tag}: {error}"
        raise AlderError(Reason.UNSUPPORTED, message) from error
    half = len(values) // 2
    (first, bad), (second, later) = (
        _as_physical(tag, part) for part in (values.slice(0, half), values.slice(half))
    )
    return pa.concat_arrays([first, second]), bad + [half + row for row in later]
