"""Reads the times of COPY FROM in the session's time zone, with DuckDB's rules as INSERT does."""

from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from alder.sql import duckdb_engine
from alder_server.gateways.postgres.values.reading import HAS_OFFSET

_UNITS: Final = {"TIMESTAMP_S": "second", "TIMESTAMP_MS": "millisecond"}
_SHIFT_US: Final = "epoch_us(timezone('{}', x::TIMESTAMP)) - epoch_us(x::TIMESTAMP)"


def as_instants(times: pa.Array, sql_type: str) -> pa.Array:
    """Rounds times to their declared type, and marks them as UTC.

    Without the mark, a collection with a time zone would read its event time in that zone.
    """
    if pa.types.is_list(times.type):
        elements = as_instants(times.values, sql_type)
        return pa.ListArray.from_arrays(times.offsets, elements, mask=times.is_null())
    if unit := _UNITS.get(sql_type):
        times = pc.round_temporal(times, unit=unit)
    return times.cast(pa.timestamp(times.type.unit, "UTC"))


def in_zone(times: pa.Array, texts: pa.Array, zone: str) -> pa.Array:
    """Corrects the times, or lists of times, that were read as UTC from texts without an offset.

    ``zone`` must come from ``checked_zone``.
    """
    if pa.types.is_list(times.type):
        elements = in_zone(times.values, texts.values, zone)
        return pa.ListArray.from_arrays(times.offsets, elements, mask=times.is_null())
    local = pc.if_else(pc.match_substring_regex(texts, HAS_OFFSET.pattern), None, times)
    with duckdb_engine.client_connection() as engine:
        engine.register("times", pa.table({"x": local}))
        result = engine.sql(f"SELECT coalesce({_SHIFT_US.format(zone)}, 0) FROM times")
        shifts = result.to_arrow_table()[0].combine_chunks()
    return pc.add(times, shifts.cast(pa.duration("us"))).cast(times.type)
