"""Labels the instants of a result with the connection's time zone. The values stay in UTC."""

import zoneinfo
from collections.abc import Sequence

import pyarrow as pa

from alder.sql.zone_names import checked_zone


def in_zone(result: pa.Table, positions: Sequence[int], name: str) -> pa.Table:
    """The result in which the timestamps of the columns at ``positions`` have a time zone."""
    if not positions:
        return result
    zone = checked_zone(name)
    try:
        zoneinfo.ZoneInfo(zone)
    except zoneinfo.ZoneInfoNotFoundError:
        zone = "UTC"  # DuckDB has some names, such as PST, that clients could not look up.
    for at in positions:
        field = result.field(at)
        labelled = _labelled(field, zone)
        if labelled != field:
            result = result.set_column(at, labelled, result.column(at).cast(labelled.type))
    return result


def _labelled(field: pa.Field, zone: str) -> pa.Field:
    kind = field.type
    if pa.types.is_timestamp(kind):
        return field.with_type(pa.timestamp(kind.unit, zone))
    if pa.types.is_list(kind):
        return field.with_type(pa.list_(_labelled(kind.value_field, zone)))
    if pa.types.is_struct(kind):
        return field.with_type(pa.struct([_labelled(one, zone) for one in kind]))
    return field
