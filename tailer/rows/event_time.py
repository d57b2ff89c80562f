"""Finds each row's event time: the value at the collection's time path, else the log time.

The result depends only on the value. Typed times are used as they are; strings and numbers are
parsed by the collection's rules. Any other value, or a time out of range, counts as missing.
"""

import logging
from functools import lru_cache
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.field_types import split_column_name
from tailer.decode.engine import Engine
from tailer.rows.epochs import Times
from tailer.rows.rules import Rules
from tailer.sources.model import TimesUs

logger = logging.getLogger(__name__)

_DAY_US: Final = 86_400_000_000


def event_times(
    columns: pa.Table, time_path: str, log_times_us: TimesUs, rules: Rules, engine: Engine
) -> TimesUs:
    """Returns the event time of each decoded row, in microseconds since 1970 UTC (int64)."""
    times = log_times_us
    if not time_path:
        return times
    times = times.copy()
    for name in columns.column_names:
        tag, path = split_column_name(name)
        if path == time_path:
            column = columns.column(name).combine_chunks()
            found, is_time = _times_of(tag, column, rules, engine)
            times[is_time] = found[is_time]
    return times


def warn_if_missing(columns: pa.Table, time_path: str, collection: str) -> None:
    """Logs a warning if no row has the time path, which may be misspelled."""
    if all(split_column_name(name)[1] != time_path for name in columns.column_names):
        _warn_once(time_path, collection)


@lru_cache(1_024)
def _warn_once(time_path: str, collection: str) -> None:
    logger.warning(
        "events of %s have no field %r, so their _time is the log time; check the --time path",
        collection,
        time_path,
    )


def _times_of(tag: str, column: pa.Array, rules: Rules, engine: Engine) -> Times:
    if tag == "int":
        return rules.number_times(column)
    if tag == "float" or tag.startswith("decimal("):
        return rules.number_times(column.cast(pa.float64()))
    if tag == "string":
        return _filled(rules.text_times(column, engine))
    if tag == "timestamp":
        return _filled(column.cast(pa.int64()))
    if tag == "timestamp_ns":
        nanoseconds, is_time = _filled(column.cast(pa.int64()))
        return nanoseconds // 1_000, is_time
    if tag == "date":
        days, is_time = _filled(column.cast(pa.int32()).cast(pa.int64()))
        return days * _DAY_US, is_time
    return np.zeros(len(column), np.int64), np.zeros(len(column), np.bool_)


def _filled(column: pa.Array) -> Times:
    is_value = column.is_valid().to_numpy(zero_copy_only=False)
    values = pc.fill_null(column, 0).to_numpy(zero_copy_only=False)
    return values.astype(np.int64), is_value
