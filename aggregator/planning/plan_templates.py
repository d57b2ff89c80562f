"""Fills the values of one query into a plan that was built for all values.

Such a plan has a mark wherever a value belongs. The marks are looked for in every field of the
plan, once, so no field can be forgotten. Each query then copies only the parts that have marks.

The mark of a placeholder or a search word is a string. LIMIT and OFFSET are planned as random
numbers instead, because the planner adds them up and puts them into integer fields.
"""

import re
import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, fields, is_dataclass, replace
from operator import attrgetter, itemgetter
from typing import Any, Final, cast

from google.protobuf.message import Message

from aggregator.planning.clock_times import ClockTime
from aggregator.planning.prepared_sql import with_parameters
from aggregator.planning.shapes import Role
from aggregator.reads.plan import Plan, Read
from aggregator.statement import placeholders, search_marks, words
from aggregator.statement.placeholders import (
    LIMIT_MARK,
    OFFSET_MARK,
    Fillings,
    Placeholder,
    ValuesNeeded,
)
from alder.v1.leaf_pb2 import Term
from alder_common.fragments.lookup_call import values_of
from alder_common.syntax import masking, tree
from alder_common.syntax.nodes import Expression, Node, Query

ROW_COUNT_MARKS: Final[Mapping[Role, Expression]] = {
    Role.LIMIT: tree.integer(LIMIT_MARK),
    Role.OFFSET: tree.integer(OFFSET_MARK),
}
_SUMMANDS: Final = {
    LIMIT_MARK: {Role.LIMIT},
    OFFSET_MARK: {Role.OFFSET},
    LIMIT_MARK + OFFSET_MARK: {Role.LIMIT, Role.OFFSET},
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
_Path = tuple[Callable[[Any], Any], ...]
_Edit = tuple[_Path, str | int, _Fill]
"""The path to a part of a message, a field or a position in that part, and its new value."""


def build_mark(number: int, role: Role, kind: str) -> Expression:
    """What is planned in place of a value."""
    if role is Role.SEARCH:
        return search_marks.build_marked_query(number, kind)
    return ROW_COUNT_MARKS.get(role) or Placeholder(number, kind)


def has_other_row_counts(query: Query) -> bool:
    """True if a bound statement has the number of a mark anywhere but in its own LIMIT."""
    return _ROW_COUNT_MARK.search(repr(query.replace(limit=None))) is not None


@dataclass(slots=True)
class LookupTemplate:
    """All that varies in a plan whose only fragment may be a lookup on its leaves.

    ``fill`` gives the JSON of each term's values, the fragment's limit, and the plan's ``direct``.
    ``is_kept``: the last leaves that got the fragment have kept it as a lookup. ``pause_runs``:
    so many runs of a join don't try it.
    """

    plan_id: int
    fill: _Fill
    is_kept: bool = False
    pause_runs: int = 0


class BoundPlan:
    """A plan and the values of one query, which are filled in only where they are needed.

    The ``outline`` still has marks. It serves for all that does not depend on the values.
    """

    __slots__ = ("_fill", "_plan", "join", "lookup", "now_us", "outline", "values")

    def __init__(
        self,
        outline: Plan,
        fill: _Fill | None = None,
        values: Sequence[str | int] = (),
        now_us: int | None = None,
        lookup: LookupTemplate | None = None,
        join: JoinTemplate | None = None,
    ) -> None:
        self.outline, self.values, self.lookup, self.join = outline, values, lookup, join
        self.now_us = outline.now_us if now_us is None else now_us
        self._fill, self._plan = fill, None if fill else outline

    @property
    def plan(self) -> Plan:
        """The plan with all values."""
        if self._plan is None:
            self._plan = cast(_Fill, self._fill)(self.values)
        return self._plan

    def lookup_terms(self) -> Sequence[Term]:
        """The terms of a plan that has a ``lookup``, without filling in all the rest."""
        terms = self.outline.reads[0].fragment.terms
        values = cast(LookupTemplate, self.lookup).fill(self.values)[0]
        return [
            Term(path=one.path, operator=one.operator, values_json=own)
            for one, own in zip(terms, values, strict=True)
        ]


@dataclass(frozen=True, slots=True)
class JoinTemplate:
    """The plan to run if one table of a join is read by a lookup, and the others are small.

    ``lookups`` has the tables with an equality.
    """

    outline: Plan
    fill: _Fill | None
    lookups: Mapping[str, LookupTemplate]

    def bind(self, usual: BoundPlan) -> BoundPlan:
        """The plan with the values that the usual plan has."""
        return BoundPlan(self.outline, self.fill, usual.values, usual.now_us)


def _sends_once(plan: Plan) -> bool:
    """True if each fragment of a plan can be sent once and unchanged."""
    in_rounds = any(read.search or read.distinct_column or read.any_groups for read in plan.reads)
    return not (in_rounds or plan.local)


def _has_equality(read: Read) -> bool:
    return any(term.operator in ("=", "in") for term in read.fragment.terms)


def _may_be_lookup(plan: Plan) -> bool:
    """True for a plan with one fragment, which has an equality or aggregates a range."""
    if len(plan.reads) != 1 or plan.preaggregation or not _sends_once(plan):
        return False
    fragment = plan.reads[0].fragment
    return _has_equality(plan.reads[0]) or bool(fragment.terms and fragment.HasField("aggregation"))


def _join_by_lookup(plan: Plan) -> Plan | None:
    """The form of a join in which its large table sends the fewest rows."""
    if len(plan.reads) < 2 or not any(map(_has_equality, plan.reads)):
        return None
    other = plan.preaggregation
    if other and len(other.inputs) == 1 and other.reads[0].fragment.HasField("aggregation"):
        plan = plan.with_preaggregation()
    plan = replace(plan, reductions=(), broadcasts=(), colocated=(), preaggregation=None)
    return plan if _sends_once(plan) else None


def _new_lookup(fill: _Fill = tuple) -> LookupTemplate:
    return LookupTemplate(1 + secrets.randbits(63), fill)


class PlanTemplate:
    """A plan with marks. Raises ValuesNeeded if a mark is in a place that can't be filled.

    ``roles`` and ``clock_times`` describe the placeholders, by their numbers.
    """

    def __init__(
        self, plan: Plan, roles: Mapping[int, Role], clock_times: Mapping[int, ClockTime]
    ) -> None:
        self._plan, self._clock_times = plan, clock_times
        self._row_counts = {at: role for at, role in roles.items() if role in ROW_COUNT_MARKS}
        self._mark = _ANY_MARK if self._row_counts else _VALUE_MARK
        self._sign = _ANY_SIGN if self._row_counts else _VALUE_SIGN
        self._positions: dict[str, int] = {}
        self._replacements: list[Callable[[Fillings], str | int]] = []
        self._has_marks = bool(roles or clock_times)
        self._fill = self._compile_plan(plan)
        self.lookup: LookupTemplate | None = None
        self._join = None
        if _may_be_lookup(plan):
            parts = *values_of(plan.reads[0].fragment), plan.direct
            self.lookup = _new_lookup(self._compile(parts) or (lambda _: parts))
        elif join := _join_by_lookup(plan):
            lookups = {read.table: _new_lookup() for read in join.reads if _has_equality(read)}
            self._join = JoinTemplate(join, self._compile_plan(join), lookups)

    def _compile_plan(self, plan: Plan) -> _Fill | None:
        if not self._has_marks:
            return None
        marks = _PARAMETER_OR_ROW_COUNT if self._row_counts else _PARAMETER
        # The value of now() comes after the replacements of all marks.
        others: dict[str, _Fill] = {"now_us": itemgetter(-1)} if self._clock_times else {}
        return self._compile_dataclass(with_parameters(plan, marks), others)

    def bind(self, values: Fillings, now_us: int) -> BoundPlan:
        """The plan for these values of the placeholders, and for this value of now()."""
        if self._clock_times:
            values = dict(values)
            for at, time in self._clock_times.items():
                values[at] = placeholders.describe_moment(time.compute(now_us))
        texts = [*[replacement(values) for replacement in self._replacements], now_us]
        read_us = now_us if self._clock_times else self._plan.now_us
        return BoundPlan(self._plan, self._fill, texts, read_us, self.lookup, self._join)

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
            return self._compile_dataclass(value, {})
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

    def _compile_dataclass(self, value: Any, others: Mapping[str, _Fill]) -> _Fill | None:
        build, names = type(value), [field.name for field in fields(value)]
        own = [getattr(value, name) for name in names]
        fills = [
            (position, fill)
            for position, part in enumerate(own)
            if (fill := self._compile(part) if part else others.get(names[position]))
        ]

        def fill_fields(values: Sequence[str | int]) -> object:
            parts = own.copy()
            for position, fill in fills:
                parts[position] = fill(values)
            return build(*parts)

        return fill_fields if fills else None

    def _compile_message(self, message: Message) -> _Fill | None:
        edits = list(self._find_edits(message, ()))

        def fill(values: Sequence[str | int]) -> Message:
            copy = type(message)()
            copy.CopyFrom(message)
            for path, target, fill_field in edits:
                part: Any = copy
                for step in path:
                    part = step(part)
                if isinstance(target, str):
                    setattr(part, target, fill_field(values))
                else:
                    part[target] = fill_field(values)
            return copy

        return fill if edits else None

    def _find_edits(self, message: Message, path: _Path) -> Iterator[_Edit]:
        if not self._sign.search(str(message)):
            return
        for field, value in message.ListFields():
            inner: _Path = (*path, attrgetter(field.name))
            if field.message_type and field.message_type.GetOptions().map_entry:
                self._compile(dict(value))  # Only checks that it has no mark.
            elif field.is_repeated:
                for position, part in enumerate(value):
                    if field.message_type:
                        yield from self._find_edits(part, (*inner, itemgetter(position)))
                    elif fill := self._compile(part):
                        yield inner, position, fill
            elif field.message_type:
                yield from self._find_edits(value, inner)
            elif fill := self._compile(value):
                yield path, field.name, fill
