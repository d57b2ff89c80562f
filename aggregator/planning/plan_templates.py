"""Fills the values of one query into a plan that was built with placeholders.

The marks are looked for in every string of the plan, once, so no field can be forgotten. Each query
then copies only the parts that have marks.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import fields, is_dataclass
from typing import Any, Final

from google.protobuf.message import Message

from aggregator.reads.plan import Plan
from aggregator.statement.placeholders import JSON_MARK, SQL_MARK, Filling
from alder_common.syntax import masking

_KEPT_CHARACTERS_MAX: Final = 1_024

Fillings = Mapping[int, Filling]
_Fill = Callable[[Fillings], Any]
_Edit = tuple[tuple[str | int, ...], str, _Fill]
"""The path to a part of a message, the name of a field there, and the field's new value."""


def compile_template(plan: Plan) -> Callable[[Fillings], Plan]:
    """Returns the function that makes the plan for the values of the placeholders."""
    if (fill := _compile(plan)) is None:
        return lambda _: plan
    last: tuple[Fillings | None, Plan] = None, plan

    def filled(values: Fillings) -> Plan:
        """A dashboard sends the same values again, so the last plan is kept if they are short."""
        nonlocal last
        if values == last[0]:
            return last[1]
        made: Plan = fill(values)
        if sum([len(one.sql) for one in values.values()]) <= _KEPT_CHARACTERS_MAX:
            last = values, made
        return made

    return filled


def _compile(value: object) -> _Fill | None:
    """None for a value without marks, which all queries can share."""
    if isinstance(value, str):
        return _compile_text(value)
    if isinstance(value, Message):
        return _compile_message(value)
    if isinstance(value, tuple):
        parts = [(part, _compile(part)) for part in value]
        if len(parts) == 1 and (only := parts[0][1]):
            return lambda values: (only(values),)
        if any(fill for _, fill in parts):
            return lambda values: tuple([fill(values) if fill else part for part, fill in parts])
    elif is_dataclass(value):
        own = {field.name: getattr(value, field.name) for field in fields(value)}
        if fills := {name: fill for name, part in own.items() if part and (fill := _compile(part))}:
            build: Any = type(value)
            return lambda values: build(
                **own | {name: fill(values) for name, fill in fills.items()}
            )
    return None


def _compile_text(text: str) -> _Fill | None:
    if masking.SECRET not in text:
        return None
    is_sql = SQL_MARK.search(text) is not None
    pieces = (SQL_MARK if is_sql else JSON_MARK).split(text)
    form = "sql" if is_sql else "json"
    pieces[::2] = [one.replace("{", "{{").replace("}", "}}") for one in pieces[::2]]
    pieces[1::2] = [f"{{0[{number}].{form}}}" for number in pieces[1::2]]
    return "".join(pieces).format


def _compile_message(message: Message) -> _Fill | None:
    edits = list(_find_edits(message, ()))

    def fill(values: Fillings) -> Message:
        copy = type(message)()
        copy.CopyFrom(message)
        for path, name, fill_field in edits:
            part: Any = copy
            for step in path:
                part = getattr(part, step) if isinstance(step, str) else part[step]
            if isinstance(value := fill_field(values), str):
                setattr(part, name, value)
            else:
                getattr(part, name)[:] = value
        return copy

    return fill if edits else None


def _find_edits(message: Message, path: tuple[str | int, ...]) -> Iterator[_Edit]:
    if masking.SECRET.encode() not in message.SerializeToString():
        return
    for field, value in message.ListFields():
        if not field.message_type:
            if fill := _compile(tuple(value) if field.is_repeated else value):
                yield path, field.name, fill
        elif not field.is_repeated:
            yield from _find_edits(value, (*path, field.name))
        else:
            for position, part in enumerate(value):
                yield from _find_edits(part, (*path, field.name, position))
