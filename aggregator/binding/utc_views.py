"""Views that hide data are evaluated in UTC, whatever the time zone of their reader.

Otherwise a reader could choose a zone that moves a condition such as ``ts::DATE = current_date``,
and see other rows. DuckDB runs a whole statement in one zone, but that zone matters only to values
of the types with a time zone. So such a view is bound as if there were no zone, with plain
timestamps in UTC, and its reader converts them as it converts those of a collection. A view that
computes a value with a time zone by itself is refused.
"""

import re
from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from aggregator.functions.allowed import GAP_FILL
from aggregator.statement import open_pivots, security
from aggregator.statement.barriers import Barrier
from aggregator.values import time_zones
from aggregator.values.context import Context
from aggregator.values.types import Kind, Type
from aggregator.values.value import Value
from alder.catalog.table_copy import LOCAL_TIME
from alder.common_errors import forbidden
from alder_common.syntax import tree
from alder_common.syntax.nodes import Call, Expression, Node, Query, TypeName
from alder_common.syntax.printing import to_sql

REFUSAL: Final = (
    "a view that keeps totals, or hides data from you, computes with time zones, so you can read "
    "it only in UTC; run RESET TimeZone, or ask its publisher to use plain timestamps in it"
)
ZONED_FUNCTIONS: Final = frozenset(
    {
        "make_timestamptz", "timetz_byte_comparable", "timezone", "to_timestamp",
        "uuid_extract_timestamp",
        # These take the name of a type in a string.
        "from_json", "from_json_strict", "json_transform", "json_transform_strict", "make_type",
    }
)  # fmt: skip
"""The functions that return a value with a time zone, or convert their argument to one."""
_ZONED_TYPE: Final = re.compile("tz|with time zone", re.IGNORECASE)
_ZONED_SQL: Final = re.compile(
    "|".join([_ZONED_TYPE.pattern, "strptime", *sorted(ZONED_FUNCTIONS)]), re.IGNORECASE
)


def check_written(view: Query) -> None:
    """Raises AlderError(FORBIDDEN) if a view, as it is written, makes a value with a time zone."""
    if any(map(_makes_zoned_value, tree.walk(view))):
        raise forbidden(REFUSAL)


def check_bound(nodes: Iterable[Node], is_postgres: bool) -> None:
    """Raises AlderError(FORBIDDEN) if the bound parts of a view depend on the time zone.

    PostgreSQL's dialect computes with TIMESTAMPTZ even in UTC, without naming the type.
    """
    for node in nodes:
        if is_postgres and _ZONED_SQL.search(to_sql(node)):
            raise forbidden(REFUSAL)
        if _reads_local_clock(node):
            raise forbidden(REFUSAL)


def check_pivots(statement: Query) -> None:
    """Raises AlderError(FORBIDDEN) if a view that hides data has a PIVOT without IN.

    A separate query finds the values of such a PIVOT, outside the view and in the reader's zone.
    """
    if any(map(open_pivots.first_open, tree.find_all(Barrier, statement))):
        raise forbidden(
            "a view that hides data from you has a PIVOT that queries its values, so you can read "
            "it only in UTC; run RESET TimeZone, or ask its publisher to list the values"
        )


def for_reader(context: Context, value: Value) -> Value:
    """A column of a view that was bound in UTC, with its timestamps as instants."""
    column = value.type.column
    if column and column.source_type == LOCAL_TIME:
        return value
    if (converted := time_zones.from_utc(value)) is not value:
        return converted
    read_member, stored = value.member, value.subtree

    def member(key: str) -> Value | None:
        with context.in_utc():  # The view's expressions are bound for a member on its first use.
            found = read_member and read_member(key)
        return found and for_reader(context, found)

    if stored:
        derive = stored.derive
        stored = replace(stored, derive=lambda derived: time_zones.from_utc(derive(derived)))
    return replace(
        value, type=_with_zoned_members(value.type), member=read_member and member, stored=stored
    )


def _with_zoned_members(known: Type) -> Type:
    if known.kind is not Kind.OBJECT:
        return known
    return replace(
        known,
        fields=lambda: {
            key: _with_zoned_members(time_zones.zoned_type(one))
            for key, one in known.fields().items()
        },
    )


def _makes_zoned_value(node: Node) -> bool:
    if isinstance(node, TypeName):
        return bool(_ZONED_TYPE.search(node.name))
    if not isinstance(node, Call):
        return False
    # In `ts.f(x)`, the qualifier is the first argument.
    name, count = node.name.lower(), len(node.arguments) + bool(node.qualifier)
    if name in {"strptime", "try_strptime"}:
        pattern = tree.string_value(node.arguments[-1]) if node.arguments else None
        return pattern is None or "z" in pattern.lower()
    # The argument after the width and the time may be the name of a zone.
    has_alignment = name in {"time_bucket", GAP_FILL} and count % 2 == 1
    return has_alignment or name in ZONED_FUNCTIONS


def _reads_local_clock(node: Node) -> bool:
    if isinstance(node, Expression) and tree.named(node, "") == security.UTC_NOW:
        return False
    return security.reads_clock([node]) or any(map(_reads_local_clock, tree.children(node)))
