"""The rule for strings that are compared as times, such as ``ts > now() - INTERVAL 1 HOUR``.

Indexes and zone maps order strings by their bytes. If all times of a column begin with their date,
a range of times lies within a slightly wider range of strings.
"""

from collections.abc import Callable
from datetime import datetime
from typing import Final

from aggregator.predicates.comparisons import MIRRORED, time_literal
from aggregator.predicates.model import Columns, Lookup, Rank
from aggregator.statement.instants import TextTime
from aggregator.statement.placeholders import Placeholder, TextBound
from alder.catalog import sql_types
from alder.v1 import leaf_pb2
from alder_common.sql.spellings import Spellings, begins_with_date, layout_of
from alder_common.syntax.nodes import Comparison, Expression

_DATE: Final = len("2026-03-01")
_SECONDS: Final = len("2026-03-01T08:00:00")
_UTC: Final = ("+00:00", "Z", " UTC")
_AFTER_ALL: Final = "~"
"""Sorts after every character of a time."""


def look_up(node: Expression, columns: Columns) -> Lookup | None:
    """Returns the range of strings for a comparison of their times with a literal."""
    match node:
        case Comparison(operator, TextTime(_, [column]), value):
            pass
        case Comparison(operator, value, TextTime(_, [column])):
            operator = MIRRORED.get(operator, operator)
        case _:
            return None
    field, write = columns.stored(column), _bound_writer(value)
    if not (field and write) or field.sql != sql_types.VARCHAR:
        return None
    terms = [
        leaf_pb2.Term(path=field.path, operator=sign, values_json=[write(bound)])
        for sign, bound in _list_bounds(operator, columns.spellings_of(field))
    ]
    return Lookup(terms, rank=Rank.TEXT_TIMES) if terms else None


def _bound_writer(value: Expression) -> Callable[[TextBound], str] | None:
    """The function that writes a bound for this time as JSON; None if the value is no time."""
    if isinstance(value, Placeholder):
        return value.bound_mark if value.is_typed_time else None
    try:
        moment = datetime.fromisoformat((time_literal(value) or ("", ""))[1])
    except ValueError:
        return None
    if moment.tzinfo or not 1 < moment.year < datetime.max.year:
        return None
    return lambda bound: bound.format_json(moment)


def _list_bounds(operator: str, spellings: Spellings) -> list[tuple[str, TextBound]]:
    if operator not in MIRRORED.keys() - {"<>"} or not begins_with_date(spellings):
        return []
    layout = layout_of(spellings)
    for zone in _UTC:
        layout = layout.removesuffix(zone)
    if len(layout) > _DATE and not set(layout[_DATE + 1 :]) - set("0:."):
        low = high = TextBound(0, layout[_DATE], min(len(layout), _SECONDS))
    else:
        # An offset from UTC is less than a day.
        low, high = TextBound(-1, " ", _DATE), TextBound(1, " ", _DATE)
    bounds = [] if "<" in operator else [(">=", low)]
    return bounds if ">" in operator else [*bounds, ("<", high._replace(suffix=_AFTER_ALL))]
