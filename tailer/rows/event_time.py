"""Finds each row's event time: the value at the collection's time path.

The result depends only on the record. Typed times are used as they are; strings and numbers are
parsed. A row with any other value, with a time out of range or without the field has no event time.

The time of arrival is used only where no field claims to be the time: without a time path, and
under ``auto`` for a document that has none of the usual fields.
"""

import logging
from collections.abc import Iterable
from functools import lru_cache
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from alder.catalog import paths
from alder.catalog.field_types import split_column_name
from alder.catalog.time_paths import AUTO, PARTS, joins_parts, usual_paths
from tailer.decode.engine import Engine, sql_text
from tailer.decode.equal_values import text_at
from tailer.rows.epochs import Times, database_times, epoch_times
from tailer.rows.zoned_times import times_in_any_format
from tailer.sources.model import TimesUs

logger = logging.getLogger(__name__)

DAY_US: Final = 86_400_000_000
_RECENT_US: Final = np.array(["1990", "2100"], "datetime64[us]").astype(np.int64)
_PLAUSIBLE_US: Final = np.array(["1000", "9999"], "datetime64[us]").astype(np.int64)
"""Excludes the years 1 and 9999, which programs write for an unknown time."""
_TYPED: Final = ("timestamp", "timestamp_ns", "date")
_NUMBER: Final = r"^\s*[+-]?\d+(\.\d*)?([eE][+-]?\d+)?\s*$"


def event_times(
    columns: pa.Table,
    time_path: str,
    engine: Engine,
    docs: pa.Array | None = None,
    zone: str = "",
    of_database: bool = False,
) -> Times:
    """Returns each decoded row's time in microseconds since 1970 UTC, and which rows have one.

    ``docs`` has the JSON text of each row. Without it, typed times ignore ``zone``, which is the
    zone of times that have none. ``of_database`` is true if the rows come from change events.
    """
    times, is_missing = np.zeros(len(columns), np.int64), np.ones(len(columns), np.bool_)
    if not time_path:
        return times, ~is_missing
    fields = [(*split_column_name(name), name) for name in columns.column_names]
    searches = time_path == AUTO
    for wanted in usual_paths(path for _, path, _ in fields) if searches else [time_path]:
        is_open = is_missing.copy()
        own = [one for one in fields if one[1] == wanted]
        if "." in wanted:  # As in SQL, a key with a dot is found too.
            own[:0] = sorted(
                one for one in fields if one[1].replace("\\.", ".") == wanted != one[1]
            )
        for tag, path, name in own if is_open.any() else ():
            column = columns.column(name).combine_chunks()
            found, is_time = _times_of(tag, column, zone, of_database, engine)
            if zone and tag in _TYPED and docs is not None:
                # A typed column does not tell whether its values had a zone, but their text does.
                texts = text_at(paths.split(path), docs, engine)
                local, is_local = _filled(times_in_any_format(texts, engine, zone))
                found = np.where(is_local, local, found)
            if searches:
                is_time = is_time & is_open & _is_plausible(tag, column, found)
            times[is_time] = found[is_time]
            is_missing &= ~is_time
    # The two parts lack a zone, so a search prefers any whole time.
    may_join = joins_parts(time_path) and (is_missing.any() or not searches)
    if may_join and (joined := _joined_parts(columns, fields)) is not None:
        found, is_time = _filled(times_in_any_format(joined, engine, zone))
        if searches:
            is_time = is_time & is_missing & _is_plausible("string", joined, found)
        times[is_time] = found[is_time]
        is_missing &= ~is_time
    return times, ~is_missing


def time_column(
    found: Times,
    time_path: str,
    arrivals_us: TimesUs,
    docs: pa.Array | None,
    keys: Iterable[str],
    engine: Engine,
) -> pa.Array:
    """Builds ``_time`` from the result of :func:`event_times`.

    ``keys`` must include the top-level keys of the documents, even those whose value is null.
    ``docs`` is None for the rows of a table, which all have all the keys.
    """
    times_us, has_time = found
    if not time_path:
        return pa.array(arrivals_us).view(pa.timestamp("us"))
    if has_time.all():
        return pa.array(times_us).view(pa.timestamp("us"))
    is_null = ~has_time
    if time_path == AUTO:
        if not (names := usual_paths(keys)):
            is_null[:] = False
        elif docs is not None:
            is_null[is_null] = _has_any_key(docs.filter(is_null), names, engine)
        times_us = np.where(has_time, times_us, arrivals_us)
    return pa.array(times_us, mask=is_null).view(pa.timestamp("us"))


def _has_any_key(docs: pa.Array, keys: list[str], engine: Engine) -> NDArray[np.bool_]:
    """Columns can't tell this, because null and an object have no column at their own path."""
    # The usual names have no special characters, and most documents need not be parsed.
    has_key = np.array(pc.match_substring_regex(docs, rf'"(?:{"|".join(keys)})"|\\u00[3-7]'))
    if has_key.any():
        test = f"list_has_any(json_keys(v), [{', '.join(map(sql_text, keys))}])"
        has_key[has_key] = np.asarray(engine.map(test, docs.filter(has_key)))
    return has_key


def _joined_parts(columns: pa.Table, fields: list[tuple[str, str, str]]) -> pa.Array | None:
    """Each row's date, followed by its time of day. None if the rows lack one of the fields."""
    parts = []
    for part in PARTS:
        own = sorted(one for one in fields if one[1].lower() == part and one[0] in {"string", part})
        if not own:
            return None
        texts = (columns.column(name).combine_chunks().cast(pa.string()) for *_, name in own)
        parts.append(pc.coalesce(*texts))
    date, time = parts
    is_clock = pc.match_substring_regex(time, r"^\d\d?:\d\d?(?:\D|$)")
    return pc.binary_join_element_wise(date, pc.if_else(is_clock, time, None), " ")


def is_recent(times_us: TimesUs) -> NDArray[np.bool_]:
    """True for times in the years 1990 to 2099. Few ids and durations are such Unix times."""
    return np.asarray((times_us >= _RECENT_US[0]) & (times_us < _RECENT_US[1]))


def _is_plausible(tag: str, column: pa.Array, times_us: TimesUs) -> NDArray[np.bool_]:
    """Any number is a valid Unix time, so it must be recent. A date may be older."""
    is_plausible = is_recent(times_us)
    if tag == "string" or tag in _TYPED:
        is_date = ~is_plausible & (times_us >= _PLAUSIBLE_US[0]) & (times_us < _PLAUSIBLE_US[1])
        if tag == "string" and is_date.any():
            is_number = pc.match_substring_regex(column.filter(is_date), _NUMBER)
            is_date[is_date] = ~np.asarray(pc.fill_null(is_number, True))
        is_plausible |= is_date
    return is_plausible


def warn_if_missing(columns: pa.Table, time_path: str, collection: str) -> None:
    """Logs a warning if no row has the time path, which may be misspelled."""
    found = (split_column_name(name)[1] for name in columns.column_names)
    if all(time_path not in {path, path.replace("\\.", ".")} for path in found):
        _warn_once(time_path, collection)


@lru_cache(1_024)
def _warn_once(time_path: str, collection: str) -> None:
    logger.warning(
        "events of %s have no field %r, so their _time is NULL; check the --time path",
        collection,
        time_path,
    )


def _times_of(tag: str, column: pa.Array, zone: str, of_database: bool, engine: Engine) -> Times:
    number_times = database_times if of_database else epoch_times
    if tag == "int":
        return number_times(column)
    if tag == "float" or tag.startswith("decimal("):
        return number_times(column.cast(pa.float64()))
    if tag == "string":
        return _filled(times_in_any_format(column, engine, zone))
    if tag == "timestamp":
        return _filled(column.cast(pa.int64()))
    if tag == "timestamp_ns":
        nanoseconds, is_time = _filled(column.cast(pa.int64()))
        return nanoseconds // 1_000, is_time
    if tag == "date":
        days, is_time = _filled(column.cast(pa.int32()).cast(pa.int64()))
        return days * DAY_US, is_time
    return np.zeros(len(column), np.int64), np.zeros(len(column), np.bool_)


def _filled(column: pa.Array) -> Times:
    is_value = column.is_valid().to_numpy(zero_copy_only=False)
    values = pc.fill_null(column, 0).to_numpy(zero_copy_only=False)
    return values.astype(np.int64), is_value
