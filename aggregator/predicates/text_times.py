"""The rule for strings that are compared as times, such as ``ts > now() - INTERVAL 1 HOUR``.

Indexes and zone maps order strings by their bytes. If all times of a column begin with their date,
a range of times lies within a slightly wider range of strings.
"""

from collections.abc import Iterator
from datetime import datetime, timedelta
from typing import Final

import orjson

from aggregator.predicates.comparisons import MIRRORED, time_literal
from aggregator.predicates.model import Columns, Lookup, Rank
from aggregator.statement.instants import TextTime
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
    field, literal = columns.stored(column), time_literal(value)
    if not (
        field and field.sql_type == "VARCHAR" and literal
    ) or operator not in MIRRORED.keys() - {"<>"}:
        return None
    terms = [*_terms(field.path, operator, literal[1], columns.spellings_of(field))]
    return Lookup(terms, rank=Rank.TEXT_TIMES) if terms else None


def _terms(path: str, operator: str, time: str, spellings: Spellings) -> Iterator[leaf_pb2.Term]:
    try:
        moment = datetime.fromisoformat(time)
    except ValueError:
        return
    if not begins_with_date(spellings) or moment.tzinfo or not 1 < moment.year < datetime.max.year:
        return
    layout = layout_of(spellings)
    for zone in _UTC:
        layout = layout.removesuffix(zone)
    if len(layout) > _DATE and not set(layout[_DATE + 1 :]) - set("0:."):
        low = high = moment.isoformat(layout[_DATE])[: min(len(layout), _SECONDS)]
    else:
        # An offset from UTC is less than a day.
        low, high = (str(moment.date() + timedelta(days)) for days in (-1, 1))
    bounds = [] if "<" in operator else [(">=", low)]
    bounds += [] if ">" in operator else [("<", high + _AFTER_ALL)]
    for sign, text in bounds:
        yield leaf_pb2.Term(path=path, operator=sign, values_json=[orjson.dumps(text).decode()])
