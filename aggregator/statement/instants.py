"""Stored timestamps as TIMESTAMPTZ, for statements that run under a time zone.

Leaves store instants as TIMESTAMP in UTC. Under a time zone, a statement reads each of them through
a conversion to TIMESTAMPTZ, and DuckDB does everything else that depends on the zone.

The conversion keeps order and equality. So comparisons, sorting, grouping and subqueries may look
through it, and indexes and kernels then see the stored column as they do in UTC. That is only an
optimization: any code that does not know about the conversion gets a true TIMESTAMPTZ.
"""

from collections.abc import Mapping
from typing import Final

from aggregator.statement import templates, tree

TYPES: Final[Mapping[str, str]] = {
    "TIMESTAMP": "TIMESTAMP WITH TIME ZONE",
    "TIMESTAMP_NS": "TIMESTAMPTZ_NS",
}
"""The type under a time zone for each type of stored timestamps."""
_FINITE: Final = "make_timestamptz(epoch_us(a0))"
"""This is forty times as fast as ``timezone('UTC', a0)``, but gives NULL for infinity."""
_CONVERSIONS: Final = {
    "TIMESTAMP": f"coalesce({_FINITE}, CAST(a0 AS TIMESTAMPTZ))",
    "TIMESTAMP_NS": "timezone('UTC', a0)",
}
_MARK: Final = "converts_utc"


def from_utc(node: tree.Node, sql_type: str, finite: bool = False) -> tree.Node:
    """Converts a timestamp in UTC, or a list of them. ``sql_type`` is the type of ``node``."""
    if sql_type.endswith("[]"):
        element = _CONVERSIONS[sql_type.removesuffix("[]")].replace("a0", "__lz")
        return templates.filled(f"list_transform(a0, lambda __lz: {element})", node)
    return {**templates.filled(_FINITE if finite else _CONVERSIONS[sql_type], node), _MARK: True}


def is_conversion(node: tree.Node) -> bool:
    """True for a timestamp from :func:`from_utc`."""
    return _MARK in node


def unconverted(node: tree.Node) -> tree.Node:
    """The timestamp in UTC inside a conversion; any other expression as it is."""
    inner: tree.Node = node["children"][0] if is_conversion(node) else node
    return inner


def converted_like(example: tree.Node, node: tree.Node) -> tree.Node:
    """Converts ``node``, which stands for the unconverted ``example``, as ``example`` is."""
    return templates.refilled({**example, "children": [node]}) if is_conversion(example) else node
