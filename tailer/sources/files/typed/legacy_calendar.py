"""Converts the dates and times of Spark's and Hive's legacy calendar to the Gregorian calendar.

The legacy calendar is that of ``java.sql.Date``: it is Julian before 1582-10-15, and a time zone
has its present standard offset before 1900. A converted value keeps its local date and time, as
when Spark reads the file. A leap day that only the Julian calendar has becomes March 1.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

import duckdb
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from tailer.decode.engine import Engine, sql_text

_FIRST_GREGORIAN_DAY: Final = -141_427
FIRST_ZONED_S: Final = -2_208_988_800
"""1900-01-01. Later values are the same in both calendars."""
_JULIAN_MARCH_0: Final = -719_470
"""March 1 of the Julian year 0. Years that begin in March end with their leap day."""
_DAY_S: Final = 86_400
_PER_SECOND: Final = {"s": 1, "ms": 10**3, "us": 10**6, "ns": 10**9}
_FIXED_ZONE: Final = re.compile(r"(?:UTC?|GMT|Z)?(?:([+-])(\d\d?):?(\d\d)?(?::?\d\d)?)?")
_SPARK: Final = "org.apache.spark."
Numbers = NDArray[np.int64]
Rebase = Callable[[pa.Array], pa.Array]
"""Converts an array that is not nested."""


@dataclass(frozen=True, slots=True)
class LegacyCalendar:
    """Which values of a file have the legacy calendar, and the writer's time zone.

    ``instants`` are timestamps with a zone. ``wall_times`` are those without, and Parquet's INT96.
    """

    dates: bool = False
    instants: bool = False
    wall_times: bool = False
    zone: str = "UTC"

    def __bool__(self) -> bool:
        return self.dates or self.instants or self.wall_times

    def rebase(self, values: pa.Array) -> pa.Array:
        """Converts an array that is not nested. Raises pa.ArrowInvalid for an unknown zone."""
        kind = values.type
        if pa.types.is_date32(kind) and self.dates:
            return _shift(values, pa.int32(), _FIRST_GREGORIAN_DAY, _day_shifts)
        if pa.types.is_timestamp(kind) and (self.instants if kind.tz else self.wall_times):
            unit = _PER_SECOND[kind.unit]
            end = FIRST_ZONED_S * unit
            return _shift(values, pa.int64(), end, lambda old: self._shifts_s(old // unit) * unit)
        return values

    def _shifts_s(self, seconds: Numbers) -> Numbers:
        if fixed := _FIXED_ZONE.fullmatch(self.zone):
            offset = int(f"{fixed[1] or ''}{int(fixed[2] or 0) * 60 + int(fixed[3] or 0)}") * 60
            return _day_shifts((seconds + offset) // _DAY_S) * _DAY_S
        offset = standard_offset_s(self.zone)
        local = seconds + offset + _day_shifts((seconds + offset) // _DAY_S) * _DAY_S
        return _instants_s(local, self.zone) - seconds


def calendar_of(metadata: Mapping[str, str]) -> LegacyCalendar:
    """The calendar that Spark or Hive have marked in the metadata of a Parquet or Avro file."""
    if (version := metadata.get(f"{_SPARK}version")) is not None:
        release = tuple(map(int, re.findall(r"\d{1,9}", version)[:2]))
        is_legacy = release < (3, 0) or f"{_SPARK}legacyDateTime" in metadata
        has_legacy_int96 = release < (3, 1) or f"{_SPARK}legacyINT96" in metadata
        zone = metadata.get(f"{_SPARK}timeZone", "UTC")
        return LegacyCalendar(is_legacy, is_legacy, has_legacy_int96, zone)
    if (proleptic := metadata.get("writer.date.proleptic")) is not None:
        # Hive's setting for Parquet covers only dates.
        return LegacyCalendar(dates=proleptic == "false", wall_times=True)
    is_legacy = metadata.get("writer.proleptic") == "false"
    return LegacyCalendar(is_legacy, is_legacy)


def rebase_batch(batch: pa.RecordBatch, rebase: Rebase) -> pa.RecordBatch:
    """Calls ``rebase`` for each column that is not nested, at any depth, in the schema's order."""
    columns = [map_leaves(column, rebase) for column in batch.columns]
    return pa.RecordBatch.from_arrays(columns, schema=batch.schema) if columns else batch


def has_old_values(values: pa.Array) -> bool:
    """Whether an array has a date or timestamp that the calendars may disagree about."""
    if pa.types.is_date32(values.type):
        return bool(pc.less(values.view(pa.int32()), _FIRST_GREGORIAN_DAY).true_count)
    if not pa.types.is_timestamp(values.type):
        return False
    end = (FIRST_ZONED_S + _DAY_S) * _PER_SECOND[values.type.unit]
    return bool(pc.less(values.view(pa.int64()), end).true_count)


@lru_cache(maxsize=16)
def standard_offset_s(zone: str) -> int:
    """A zone's present offset from UTC without daylight saving time."""
    january_and_july = np.array([2_000_000_000 - 130 * _DAY_S, 2_000_000_000 + 50 * _DAY_S])
    return int((january_and_july - _instants_s(january_and_july, zone)).min())


def _instants_s(local_s: Numbers, zone: str) -> Numbers:
    """Converts local times to UTC, with DuckDB's zones, which are the same on every machine."""
    expression = f"epoch_ms(timezone({sql_text(zone)}, make_timestamp_ms(v * 1000))) // 1000"
    try:
        return np.asarray(Engine().map(expression, pa.array(local_s)), np.int64)
    except duckdb.Error as error:
        raise pa.ArrowInvalid(f"a time before 1900 in the zone {zone!r}: {error}") from error


def leaves(values: pa.Array) -> list[pa.Array]:
    """The arrays inside a column that are not nested."""
    found: list[pa.Array] = []

    def collect(leaf: pa.Array) -> pa.Array:
        found.append(leaf)
        return leaf

    map_leaves(values, collect)
    return found


def map_leaves(values: pa.Array, rebase: Rebase) -> pa.Array:
    """Replaces the :func:`leaves` of a column by arrays of the same types."""
    kind = values.type
    if pa.types.is_struct(kind) and kind.num_fields:
        fields = [map_leaves(values.field(at), rebase) for at in range(kind.num_fields)]
        mask = values.is_null() if values.null_count else None
        return pa.StructArray.from_arrays(fields, fields=list(kind), mask=mask)
    if isinstance(values, pa.ListArray | pa.LargeListArray | pa.FixedSizeListArray):
        buffers, items = values.buffers()[: kind.num_buffers], map_leaves(values.values, rebase)
        return pa.Array.from_buffers(kind, len(values), buffers, -1, values.offset, [items])
    return rebase(values)


def _shift(
    values: pa.Array, storage: pa.DataType, end: int, shifts: Callable[[Numbers], Numbers]
) -> pa.Array:
    numbers = values.view(storage)
    is_old = pc.less(numbers, end).fill_null(False)
    if not is_old.true_count:
        return values
    old = numbers.filter(is_old).to_numpy().astype(np.int64)
    return pc.replace_with_mask(numbers, is_old, pa.array(old + shifts(old), storage)).view(
        values.type
    )


def _day_shifts(days: Numbers) -> Numbers:
    """The days to add, so that a Julian date has the same year, month and day as a Gregorian."""
    years = (4 * (days - _JULIAN_MARCH_0) + 3) // 1461
    return np.where(days < _FIRST_GREGORIAN_DAY, 2 - years // 100 + years // 400, 0)
