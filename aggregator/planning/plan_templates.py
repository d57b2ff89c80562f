"""Fills the values of one query into a plan that was built for all values.

Such a plan has a mark wherever a value belongs. The marks are looked for in every field of the
plan, once, so no field can be forgotten. Each query then copies only the parts that have marks.

The mark of a placeholder or a search word is a string. LIMIT and OFFSET are planned as random
numbers instead, because the planner adds them up and puts them into integer fields.
"""

import re
import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import fields, is_dataclass, replace
from operator import itemgetter
from typing import Any, Final

from google.protobuf.message import Message

from aggregator.planning.clock_times import ClockTime
from aggregator.planning.prepared_sql import with_parameters
from aggregator.planning.shapes import Role
from aggregator.reads.plan import Plan
from aggregator.statement import placeholders, search_marks, words
from aggregator.statement.placeholders import ROWS_MAX, Filling, Fillings, Placeholder, ValuesNeeded
from alder_common.syntax import masking, tree
from alder_common.syntax.nodes import Expression, Node, Query

_KEPT_CHARACTERS_MAX: Final = 1_024
_LIMIT: Final = ROWS_MAX // 2 + secrets.randbelow(ROWS_MAX // 2)
_OFFSET: Final = ROWS_MAX // 4 + secrets.randbelow(ROWS_MAX // 4)
ROW_COUNT_MARKS: Final[Mapping[Role, Expression]] = {
    Role.LIMIT: tree.integer(_LIMIT),
    Role.OFFSET: tree.integer(_OFFSET),
}
_SUMMANDS: Final = {
    _LIMIT: {Role.LIMIT},
    _OFFSET: {Role.OFFSET},
    _LIMIT + _OFFSET: {Role.LIMIT, Role.OFFSET},
}
_ROW_COUNT_MARK: Final = re.compile("|".join(map(str, _SUMMANDS)))
_VALUE_MARK: Final = re.compile(f"{placeholders.MARK}|{search_marks.MARK}")
_ANY_MARK: Final = re.compile(f"{_VALUE_MARK.pattern}|{_ROW_COUNT_MARK.pattern}")
_PARAMETER: Final = re.compile(placeholders.SQL_MARK)
_PARAMETER_OR_ROW_COUNT: Final = re.compile(f"{_PARAMETER.pattern}|{_ROW_COUNT_MARK.pattern}")
_VALUE_SIGN: Final = re.compile(masking.SECRET[1:])
_ANY_SIGN: Final = re.compile(f"{_VALUE_SIGN.pattern}|{_ROW_COUNT_MARK.pattern}")
"""A sign is a part of a mark that survives any quoting."""

_Fill = Callable[[Sequence[str | int]], Any]
"""Makes a part of a plan from the replacements of all marks."""
_Edit = tuple[tuple[str | int, ...], str, _Fill]
"""The path to a part of a message, the name of a field there, and the field's new value."""


def build_mark(number: int, role: Role, kind: str) -> Expression:
    """What is planned in place of a value."""
    if role is Role.SEARCH:
        return search_marks.build_marked_query(number, kind)
    return ROW_COUNT_MARKS.get(role) or Placeholder(number, kind)


def has_other_row_counts(query: Query) -> bool:
    """True if a bound statement has the number of a mark anywhere but in its own LIMIT."""
    return _ROW_COUNT_MARK.search(repr(query.replace(limit=None))) is not None


class PlanTemplate:
    """A plan with marks. Raises ValuesNeeded if a mark is in a place that can't be filled.

    ``roles`` and ``clock_times`` describe the placeholders, by their numbers.
    """

    def __init__(
        self, plan: Plan, roles: Mapping[int, Role], clock_times: Mapping[int, ClockTime]
    ) -> None:
        self._clock_times = clock_times
        self._row_counts = {at: role for at, role in roles.items() if role in ROW_COUNT_MARKS}
        self._mark = _ANY_MARK if self._row_counts else _VALUE_MARK
        self._sign = _ANY_SIGN if self._row_counts else _VALUE_SIGN
        self._positions: dict[str, int] = {}
        self._replacements: list[Callable[[Fillings], str | int]] = []
        self._fill = None
        if roles or clock_times:
            marks = _PARAMETER_OR_ROW_COUNT if self._row_counts else _PARAMETER
            self._fill = self._compile(with_parameters(plan, marks))
        self._last: tuple[Fillings | None, Plan] = None, plan

    def fill(self, values: Fillings, now_us: int) -> Plan:
        """The plan for these values of the placeholders, and for this value of now()."""
        if not self._clock_times:
            return self._fill_values(values)
        times: dict[int, Filling] = {
            at: placeholders.describe_moment(time.compute(now_us))
            for at, time in self._clock_times.items()
        }
        return replace(self._fill_values({**values, **times}), now_us=now_us)

    def _fill_values(self, values: Fillings) -> Plan:
        """A dashboard sends the same values again, so the last plan is kept if they are short."""
        if self._fill is None or values == self._last[0]:
            return self._last[1]
        plan: Plan = self._fill([replacement(values) for replacement in self._replacements])
        if sum([len(one.sql) for one in values.values()]) <= _KEPT_CHARACTERS_MAX:
            self._last = values, plan
        return plan

    def _position_of(self, mark: str) -> int:
        if mark not in self._positions:
            self._positions[mark] = len(self._replacements)
            if mark.isdecimal():
                added = [
                    at for at, role in self._row_counts.items() if role in _SUMMANDS[int(mark)]
                ]
                self._replacements.append(lambda values: sum([int(values[at].sql) for at in added]))
            elif words.MARKED in mark:
                self._replacements.append(search_marks.replacement_of(mark))
            else:
                self._replacements.append(placeholders.replacement_of(mark))
        return self._positions[mark]

    def _compile(self, value: object) -> _Fill | None:
        """None for a value without marks, which all queries can share."""
        if isinstance(value, str):
            return self._compile_text(value) if self._sign.search(value) else None
        if isinstance(value, int):
            is_mark = self._row_counts and value in _SUMMANDS
            return itemgetter(self._position_of(str(value))) if is_mark else None
        if isinstance(value, Message):
            return self._compile_message(value)
        if type(value) is tuple:
            return self._compile_tuple(value)
        if is_dataclass(value):
            return self._compile_dataclass(value)
        if isinstance(value, Node) or self._sign.search(repr(value)):
            raise ValuesNeeded
        return None

    def _compile_text(self, text: str) -> _Fill:
        escaped = text.replace("{", "{{").replace("}", "}}")
        pattern = self._mark.sub(lambda mark: f"{{0[{self._position_of(mark[0])}]}}", escaped)
        if _VALUE_SIGN.search(pattern):
            raise ValuesNeeded
        return pattern.format

    def _compile_tuple(self, value: tuple[object, ...]) -> _Fill | None:
        parts = [(part, self._compile(part)) for part in value]
        if len(parts) == 1 and (only := parts[0][1]):
            return lambda values: (only(values),)
        if not any(fill for _, fill in parts):
            return None
        return lambda values: tuple([fill(values) if fill else part for part, fill in parts])

    def _compile_dataclass(self, value: Any) -> _Fill | None:
        own = {field.name: getattr(value, field.name) for field in fields(value)}
        fills = {name: fill for name, part in own.items() if part and (fill := self._compile(part))}
        if not fills:
            return None
        build = type(value)
        return lambda values: build(**own | {name: fill(values) for name, fill in fills.items()})

    def _compile_message(self, message: Message) -> _Fill | None:
        edits = list(self._find_edits(message, ()))

        def fill(values: Sequence[str | int]) -> Message:
            copy = type(message)()
            copy.CopyFrom(message)
            for path, name, fill_field in edits:
                part: Any = copy
                for step in path:
                    part = getattr(part, step) if isinstance(step, str) else part[step]
                if isinstance(value := fill_field(values), tuple):
                    getattr(part, name)[:] = value
                else:
                    setattr(part, name, value)
            return copy

        return fill if edits else None

    def _find_edits(self, message: Message, path: tuple[str | int, ...]) -> Iterator[_Edit]:
        if not self._sign.search(str(message)):
            return
        for field, value in message.ListFields():
            if not field.message_type:
                if fill := self._compile(tuple(value) if field.is_repeated else value):
                    yield path, field.name, fill
            elif not field.is_repeated:
                yield from self._find_edits(value, (*path, field.name))
            elif field.message_type.GetOptions().map_entry:
                self._compile(dict(value))  # Only checks that it has no mark.
            else:
                for position, part in enumerate(value):
                    yield from self._find_edits(part, (*path, field.name, position))
