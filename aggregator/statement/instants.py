"""Stored timestamps as TIMESTAMPTZ, for statements that run under a time zone.

Leaves store instants as TIMESTAMP in UTC. Under a time zone, a statement reads each of them through
a conversion to TIMESTAMPTZ, and DuckDB does everything else that depends on the zone.

The conversion keeps order and equality. So comparisons, sorting, grouping and subqueries may look
through it, and indexes and kernels then see the stored column as they do in UTC. That is only an
optimization: any code that does not know about the conversion gets a true TIMESTAMPTZ.
"""

from collections.abc import Mapping
from datetime import date, timedelta
from typing import Final

from aggregator.statement import templates
from aggregator.statement.templates import Template
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression, Operator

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
_MICROSECONDS: Final = len("2026-03-01T08:00:00.000000")


class Instant(Template, frozen=True):
    """The conversion of its only argument, a timestamp in UTC."""


def from_utc(node: Expression, sql_type: str, finite: bool = False) -> Expression:
    """Converts a timestamp in UTC, or a list of them. ``sql_type`` is the type of ``node``."""
    if sql_type.endswith("[]"):
        element = _CONVERSIONS[sql_type.removesuffix("[]")].replace("a0", "__lz")
        return templates.fill_template(f"list_transform(a0, lambda __lz: {element})", node)
    return Instant.fill(_FINITE if finite else _CONVERSIONS[sql_type], node)


def strip_conversion(node: Expression) -> Expression:
    """The timestamp in UTC inside a conversion; any other expression as it is."""
    return node.arguments[0] if isinstance(node, Instant) else node


def converted_like(example: Expression, node: Expression) -> Expression:
    """Converts ``node``, which stands for the unconverted ``example``, as ``example`` is."""
    return Instant.fill(example.sql, node) if isinstance(example, Instant) else node


class TextTime(Template, frozen=True):
    """Its only argument, a string, read as a time in UTC."""


class TextKey(Template, frozen=True):
    """The sort key of its only argument, a string. Times in one layout sort as their bytes do."""


class UnreadableTime(Template, frozen=True):
    """A message if its first argument, a string, only looks like a time; else NULL."""


class AsTimeOrText(Operator, frozen=True):
    """A COALESCE that ends with a string's comparison with a literal as times, and then as text."""


def days_around(operator: str, string: Expression, moment: str) -> list[Expression]:
    """Conditions that indexes can serve, and that hold for matching times with any offset."""
    if not "0002" < moment < "9999":
        return []
    day = date.fromisoformat(moment[:10])
    found = []
    if operator in {"=", ">", ">="}:
        first = tree.string(str(day - timedelta(days=1)))
        found.append(tree.comparison(">=", string, first))
    if operator in {"=", "<", "<="}:
        after = tree.string(str(day + timedelta(days=2)))
        found.append(tree.comparison("<", string, after))
    return found


def without_nanoseconds(moment: str) -> str:
    """The canonical form of a time, rounded down to a microsecond."""
    return moment[:_MICROSECONDS] + "000Z"


def time_literal(text: str, moment: str) -> Expression:
    """A literal in UTC for a time whose canonical form is ``moment``.

    A plain date stays a string, so that DuckDB gives it the type of the other side.
    """
    if text == moment[:10]:
        return tree.string(text)
    has_nanoseconds = moment[_MICROSECONDS:] != "000Z"
    written = moment[:-1] if has_nanoseconds else moment[:_MICROSECONDS].removesuffix(".000000")
    literal = tree.string(written.replace("T", " "))
    return tree.cast(literal, "TIMESTAMP_NS" if has_nanoseconds else "TIMESTAMP")
