"""Splits an aggregation that compares periods, such as this hour with the one before, by time.

Between two neighbouring bounds, each comparison of the time with a constant has one result. With
that result in its place, the fragment for a period has bounds only in its WHERE. So it is an
ordinary moving window, and the partials of all periods together are those of the whole fragment.
"""

import copy
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import pairwise
from typing import Final

from alder.v1 import leaf_pb2
from leaf.scan.conditions import microseconds
from leaf.scan.row_values import RowValue
from leaf.windows.ranges import ENDLESS, Span, conditions_of, is_stored_number, span_of

_TIME: Final = r"'\d{4}-[-\d :.T]+'"
_CONSTANT: Final = rf"({_TIME}|CAST\({_TIME} AS TIMESTAMP\))"
_COMPARISON: Final = re.compile(
    rf"\((\w+) (?:([<>]=?) {_CONSTANT}|BETWEEN {_CONSTANT} AND {_CONSTANT})\)"
)
"""As the aggregator prints it. It can't match within a string, whose quotes are doubled."""
_WHERE: Final = ' FROM "rows" WHERE '
_PERIODS_MAX: Final = 6
_EPOCH: Final = datetime(1970, 1, 1)
_YEARS: Final = range(-62_135_596_800 * 10**6, 253_402_300_799 * 10**6)


@dataclass(frozen=True, slots=True)
class Periods:
    """A fragment whose comparisons of a time ``column`` are true within these ``spans``, by SQL."""

    fragment: leaf_pb2.Fragment
    column: leaf_pb2.ColumnBinding
    spans: dict[str, Span]
    periods: list[Span]

    @property
    def shape(self) -> str:
        """The same for fragments that differ only in these bounds."""
        return _COMPARISON.sub(r"\1", self.fragment.sql)

    def fragments(self) -> Iterator[leaf_pb2.Fragment]:
        """The fragment for each period."""
        return map(self._fragment, self.periods)

    def _fragment(self, period: Span) -> leaf_pb2.Fragment:
        def decided(match: re.Match[str]) -> str:
            span = self.spans.get(match[0])
            return match[0] if span is None else str(period.within(span) == period).lower()

        made = copy.deepcopy(self.fragment)
        aggregation, conditions = made.aggregation, conditions_of(made)
        for at in reversed(range(len(conditions))):
            if conditions[at].value.sql in self.spans:
                del conditions[at]
        values = [one.value for one in aggregation.keys]
        values += [one.argument for one in aggregation.aggregates if one.HasField("argument")]
        filters = [one.filter for one in aggregation.aggregates if one.HasField("filter")]
        for value in values:
            value.sql = _COMPARISON.sub(decided, value.sql)
        for condition in (*filters, *conditions):
            if (sql := _COMPARISON.sub(decided, condition.value.sql)) != condition.value.sql:
                condition.value.sql = sql
                condition.ClearField("terms")
        bounds = [*self._bounds(period)]
        conditions.extend(bounds)
        where = "".join(f"{one.value.sql} AND " for one in bounds)
        made.sql = _COMPARISON.sub(decided, made.sql).replace(_WHERE, _WHERE + where)
        made.terms_exact = False
        return made

    def _bounds(self, period: Span) -> Iterator[leaf_pb2.RowCondition]:
        name, path = self.column.name, self.column.path
        for operator, end in zip((">=", "<"), period, strict=True):
            if abs(end) != ENDLESS:
                time = str(_EPOCH + timedelta(microseconds=end))
                sql = f"({name} {operator} CAST('{time}' AS TIMESTAMP))"
                term = leaf_pb2.Term(path=path, operator=operator, values_json=[json.dumps(time)])
                yield leaf_pb2.RowCondition(value={"columns": [name], "sql": sql}, terms=[term])


def find_periods(fragment: leaf_pb2.Fragment) -> Periods | None:
    """None unless the WHERE has a range of a stored time, which is also compared elsewhere."""
    sql = fragment.sql
    if not fragment.partial_aggregate or len(matches := [*_COMPARISON.finditer(sql)]) < 2:
        return None
    texts = {one.value.sql for one in conditions_of(fragment)}
    in_where = {one[0]: one[1] for one in matches if one[0] in texts}
    name = next(iter(in_where.values()), "")
    column = next((one for one in fragment.columns if one.name == name), None)
    own = [one for one in matches if one[1] == name]
    if not column or len(own) == [*in_where.values()].count(name) or sql.count(_WHERE) != 1:
        return None
    if column.sql_type != "TIMESTAMP" or not is_stored_number(RowValue((column,), "")):
        return None
    spans, window = dict[str, Span](), Span()
    for match in own:
        bounds = microseconds([one.split("'")[1] for one in match.groups()[2:] if one])
        if bounds is None or any(one not in _YEARS for one in bounds):
            return None
        span = Span()
        for operator, bound in zip([match[2]] if match[2] else [">=", "<="], bounds, strict=True):
            span = span.within(span_of(operator, bound))
        spans[match[0]] = span
        window = window.within(span) if match[0] in in_where else window
    inside = {end for one in spans.values() for end in one if window.low < end < window.high}
    if window.is_empty or len(inside) >= _PERIODS_MAX:
        return None
    return Periods(
        fragment, column, spans, [*map(Span._make, pairwise(sorted({*window, *inside})))]
    )
