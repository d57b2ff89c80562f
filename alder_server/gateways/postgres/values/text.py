"""Encodes whole columns in PostgreSQL's text format."""

import re
from collections.abc import Callable, Mapping
from datetime import datetime
from functools import cache
from typing import Any, Final
from zoneinfo import ZoneInfo

import duckdb
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.catalog.arrow_types import is_string, plain
from alder.conversion.json_rows import json_text
from alder.sql import duckdb_engine
from alder_server.gateways.postgres.errors import PgError, State
from alder_server.gateways.postgres.types import DIALECT_KEY, ELEMENTS, Oid, oid_of_field
from alder_server.gateways.postgres.values import arrays

_FIRST_DAY: Final = -719_162
_DAY_AFTER_LAST: Final = 2_932_897
"""The bounds of the years 1 to 9999, in days since 1970.

Within these bounds, Arrow formats dates the same way as PostgreSQL.
"""
_DAY_US: Final = 86_400_000_000
_QUARTER_HOUR_S: Final = 900
_LISTED_RULES_END_US: Final = 2_114_380_800_000_000
"""The start of 2037, the last year for which the time zone database lists each clock change."""
_ANY_SCALE: Final = pa.decimal128(38, 18)
"""In PostgreSQL's dialect, the type of a ``numeric`` whose scale is not known."""
_PLAIN_SCALE_MAX: Final = 6
"""Arrow formats decimals with a larger scale in exponent notation."""


def texts(column: pa.Array, oid: int) -> pa.Array:
    """Encodes each value of a column in the text format of ``oid``. Null stays null."""
    if column.null_count == len(column):
        return pa.nulls(len(column), pa.string())
    if oid in ELEMENTS:
        return _arrays(column, ELEMENTS[oid])
    write = _WRITERS.get(oid)
    return plain(column).cast(pa.string()) if write is None else write(column)


def texts_of(field: pa.Field, column: pa.Array) -> pa.Array:
    """Like :func:`texts`, for a column of a result."""
    oid = oid_of_field(field)
    if DIALECT_KEY in (field.metadata or ()):
        if column.type == _ANY_SCALE:
            return pc.ascii_rtrim(pc.ascii_rtrim(texts(column, oid), "0"), ".")
        if oid == Oid.TIMESTAMPTZ and column.type.tz != "UTC":
            return _local_timestamps(column)
    return texts(column, oid)


def concatenated(*parts: pa.Array | str) -> pa.Array:
    """Concatenates string columns row by row. The result is null if any part is null."""
    return pc.binary_join_element_wise(*parts, "")


def _floats(column: pa.Array) -> pa.Array:
    written = column.cast(pa.string())
    if np.isfinite(arrays.numbers(column, f"f{column.type.byte_width}")).all():
        return written
    return pc.replace_substring(pc.replace_substring(written, "inf", "Infinity"), "nan", "NaN")


def _decimals(column: pa.Array) -> pa.Array:
    if getattr(column.type, "scale", 0) <= _PLAIN_SCALE_MAX:
        return column.cast(pa.string())
    negative, digits, scale = arrays.decimal_digits(column)
    pointed = pc.binary_replace_slice(pc.ascii_lpad(digits, scale + 1, "0"), -scale, -scale, ".")
    return arrays.with_nulls(concatenated(pc.if_else(negative, "-", ""), pointed), column)


def _bytes(column: pa.Array) -> pa.Array:
    column = column.cast(pa.binary())
    bounds = arrays.offsets(column)
    digits = arrays.cut(arrays.content(column).hex().encode(), (bounds - bounds[0]) * 2)
    return arrays.with_nulls(concatenated("\\x", digits.view(pa.string())), column)


def _without_zeros(times: pa.Array) -> pa.Array:
    """Formats time values as text, without trailing zeros in the fractional seconds."""
    return pc.ascii_rtrim(pc.ascii_rtrim(times.cast(pa.string()), "0"), ".")


def _dates(column: pa.Array) -> pa.Array:
    days = arrays.numbers(column, "i4")
    far = (days < _FIRST_DAY) | (days >= _DAY_AFTER_LAST)
    return arrays.with_nulls(_with_outliers(column.cast(pa.string()), days, far, ""), column)


def _timestamps(column: pa.Array) -> pa.Array:
    us = arrays.microseconds(column)
    written = _without_zeros(pa.array(us, pa.timestamp("us")))
    zone = "" if column.type.tz is None else "+00"
    if zone:
        written = concatenated(written, zone)
    far = (us < _FIRST_DAY * _DAY_US) | (us >= _DAY_AFTER_LAST * _DAY_US)
    if column.null_count:
        far &= column.is_valid().to_numpy(zero_copy_only=False)
    return arrays.with_nulls(_with_outliers(written, us, far, zone), column)


def _local_timestamps(column: pa.Array) -> pa.Array:
    """Formats instants in their column's time zone. Those outside its rules stay in UTC."""
    us = arrays.microseconds(column)
    known = (us > (_FIRST_DAY + 1) * _DAY_US) & (us < (_DAY_AFTER_LAST - 1) * _DAY_US)
    us = np.where(known, us, 0)
    local = _local_times(us, column.type.tz)
    offsets, codes = np.unique(arrays.numbers(local, "i8") - us, return_inverse=True)
    clocks = pc.replace_substring_regex(_clock(np.abs(offsets)), "(:00)+$", "")
    zones = concatenated(pc.if_else(offsets < 0, "-", "+"), clocks).take(codes)
    written = concatenated(_without_zeros(local), zones)
    written = written if known.all() else pc.if_else(known, written, _timestamps(column))
    return arrays.with_nulls(written, column)


def _local_times(us: NDArray[Any], zone: str) -> pa.Array:
    """What the clocks of a time zone show at these instants."""
    local = pc.local_timestamp(pa.array(us, pa.timestamp("us", zone)))
    late = us >= _LISTED_RULES_END_US
    if not late.any():
        return local
    # Arrow ignores the recurring rules that follow the listed changes, and so has no summer time.
    # These rules change the clocks only on quarter hours.
    quarters, places = np.unique(us[late] // (_QUARTER_HOUR_S * 10**6), return_inverse=True)
    rules = ZoneInfo(zone)
    starts = (datetime.fromtimestamp(one * _QUARTER_HOUR_S, rules) for one in quarters.tolist())
    offsets = np.array([one.utcoffset() for one in starts], "timedelta64[us]").view("i8")
    corrected = pa.array(us[late] + offsets[places], local.type)
    return pc.replace_with_mask(local, pa.array(late), corrected)


def _with_outliers(
    written: pa.Array, values: NDArray[Any], far: NDArray[Any], zone: str
) -> pa.Array:
    """Corrects the formatted text of dates or timestamps that are outside the years 1 to 9999.

    Arrow formats these rare values differently from PostgreSQL, so each distinct value is formatted
    in Python. ``far`` is a boolean mask that selects these values.
    """
    if not far.any():
        return written
    distinct, places = np.unique(values[far], return_inverse=True)
    others = pa.array([_outlier(value, zone) for value in distinct])
    return pc.replace_with_mask(written, pa.array(far), others.take(places))


def _outlier(value: np.int32 | np.int64, zone: str) -> str:
    if abs(int(value)) >= np.iinfo(value.dtype.name).max:
        return "infinity" if value > 0 else "-infinity"
    text = str(value.astype("M8[D]" if value.itemsize == 4 else "M8[us]")).replace("T", " ")
    year, month, rest = re.sub(r"\.0+$|(\.\d+?)0+$", r"\1", text).rsplit("-", 2)
    if int(year) > 0:
        return f"{year}-{month}-{rest}{zone}"
    return f"{1 - int(year):04}-{month}-{rest}{zone} BC"


def _times(column: pa.Array) -> pa.Array:
    us = arrays.numbers(column.cast(pa.time64("us"), safe=False), "i8")
    return arrays.with_nulls(_clock(us), column)


def _clock(us: NDArray[Any]) -> pa.Array:
    """Formats microseconds as HH:MM:SS with a fraction. The hours may be 24 or more."""
    hours, rest = np.divmod(us, 3_600_000_000)
    minutes = pc.binary_replace_slice(_without_zeros(pa.array(rest, pa.time64("us"))), 0, 2, "")
    return concatenated(pc.ascii_lpad(pa.array(hours).cast(pa.string()), 2, "0"), minutes)


def _intervals(column: pa.Array) -> pa.Array:
    values = arrays.numbers(column, arrays.INTERVAL)
    months, us = np.fmod(values["months"], 12), values["ns"] // 1_000
    counts = {"year": (values["months"] - months) // 12, "mon": months, "day": values["days"]}
    parts = []
    previous = np.zeros(len(column), np.int32)
    for unit, count in counts.items():
        sign = pc.if_else((previous < 0) & (count > 0), "+", "")
        name = pc.if_else(count == 1, f" {unit} ", f" {unit}s ")
        part = concatenated(sign, pa.array(count).cast(pa.string()), name)
        parts.append(pc.if_else(count != 0, part, ""))
        previous = np.where(count != 0, count, previous)
    sign = pc.if_else(us < 0, "-", pc.if_else(previous < 0, "+", ""))
    time = pc.if_else((us != 0) | (previous == 0), concatenated(sign, _clock(np.abs(us))), "")
    return arrays.with_nulls(pc.ascii_rtrim(concatenated(*parts, time), " "), column)


def _arrays(lists: pa.Array, oid: int) -> pa.Array:
    elements = texts(lists.flatten(), oid)
    unclear = pc.match_substring_regex(elements, r'^$|^(?i:null)$|[{},"\\\s\v]')
    if unclear.true_count:
        escaped = pc.replace_substring(pc.replace_substring(elements, "\\", "\\\\"), '"', '\\"')
        elements = pc.if_else(unclear, concatenated('"', escaped, '"'), elements)
    inside = pc.binary_join(arrays.regrouped(elements.fill_null("NULL"), lists), ",")
    return arrays.with_nulls(concatenated("{", inside, "}"), lists)


@cache
def _engine() -> duckdb.DuckDBPyConnection:
    return duckdb_engine.connect()


def _json(column: pa.Array) -> pa.Array:
    if is_string(column.type):
        return column.cast(pa.string())
    try:
        with _engine().cursor() as cursor:
            rows = cursor.from_arrow(pa.table({"c": column})).project(json_text(column.type, "c"))
            return rows.to_arrow_table().column(0).combine_chunks()
    except duckdb.Error as error:
        _engine.cache_clear()  # After an internal error, DuckDB refuses all further queries.
        message = f"a column of type {column.type} can't be sent; cast it to VARCHAR"
        raise PgError(State.NOT_SUPPORTED, message) from error


_WRITERS: Final[Mapping[int, Callable[[pa.Array], pa.Array]]] = {
    Oid.BOOL: lambda column: pc.if_else(column, "t", "f"),
    Oid.FLOAT4: _floats,
    Oid.FLOAT8: _floats,
    Oid.NUMERIC: _decimals,
    Oid.BYTEA: _bytes,
    Oid.DATE: _dates,
    Oid.TIME: _times,
    Oid.TIMESTAMP: _timestamps,
    Oid.TIMESTAMPTZ: _timestamps,
    Oid.INTERVAL: _intervals,
    Oid.JSON: _json,
    Oid.JSONB: _json,
}
