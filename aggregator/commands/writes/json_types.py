"""Finds the types to declare for a statement's JSON values, which JSON itself does not show.

These are the long fractions in any JSON value, and the dates, decimals and the like inside an
object that the statement copies from a collection.
"""

import json
from collections.abc import Container, Iterator
from typing import Any, Final

import pyarrow as pa

from aggregator.commands.writes.columns import sql_type
from aggregator.commands.writes.kept_types import NOT_IN_JSON, KeptTypes
from aggregator.commands.writes.literals import DIGITS_MAX, is_float
from aggregator.execution.model import Run
from alder.catalog import paths
from alder.errors import AlderError, Reason
from alder_common.catalog.schema import Schema
from alder_common.syntax import tree
from alder_common.syntax.nodes import Expression, Function, Query, Select

MEMBER_TYPES: Final = b"alder.member_types"
"""The key in a column's metadata of a declaration whose paths are relative to that column."""


class _Number(str):
    """The text of a JSON number."""

    __slots__ = ()


_DECODER: Final = json.JSONDecoder(parse_float=_Number, parse_int=_Number, parse_constant=_Number)


def long_fraction_types(text: str, path: str, known: Container[str]) -> dict[str, str]:
    """The types that keep the fractions in a JSON value which a float would round.

    The ``known`` paths have a type already. Raises AlderError(OUT_OF_RANGE) for too many digits.
    """
    return dict(_fraction_types(_DECODER.decode(text), path, known))


def _fraction_types(value: Any, path: str, known: Container[str]) -> Iterator[tuple[str, str]]:
    if isinstance(value, dict):
        for key, member in value.items():
            yield from _fraction_types(member, paths.child(path, key), known)
    elif path not in known and _has_long_fraction(value):
        if not isinstance(value, list):
            yield path, _decimal_tag([value], path)
        elif all(isinstance(one, _Number | None) for one in value):
            yield path, f"list<{_decimal_tag([*filter(None, value)], path)}>"
        else:
            yield path, "json"


def _has_long_fraction(value: Any) -> bool:
    if isinstance(value, dict | list):
        return any(map(_has_long_fraction, value.values() if isinstance(value, dict) else value))
    is_fraction = isinstance(value, _Number) and "." in value and "e" not in value.lower()
    return is_fraction and not is_float(value)


def _decimal_tag(numbers: list[str], path: str) -> str:
    parts = [number.lstrip("-0").partition(".") for number in numbers]
    before, scale = (max(len(one[at]) for one in parts) for at in (0, 2))
    if before + scale > DIGITS_MAX or not "".join(map("".join, parts)).replace(".", "").isdigit():
        raise AlderError(
            Reason.OUT_OF_RANGE,
            f"the numbers in {path}, such as {max(numbers, key=len):.80}, do not fit a decimal of "
            f"{DIGITS_MAX} digits; round them, or cast them to DOUBLE or VARCHAR",
        )
    return f"decimal({DIGITS_MAX},{scale})"


def copied_types(run: Run, query: Query, result: pa.Schema) -> list[dict[str, str]]:
    """For each column of a query's result, the types of the members of the object that it copies.

    Raises AlderError(WRONG_TYPE) if a column may have members whose types are not known.
    """
    copied: list[dict[str, str]] = [{} for _ in result]
    if "JSON" not in map(sql_type, result) or not (objects := _objects_read(run)):
        return copied
    items = query.items if isinstance(query, Select) else []
    by_name = {item.alias or tree.last_name(item): item for item in items}
    untraced, needs_types = {path for path, _ in objects}, False
    for at, field in enumerate(result):
        item = by_name.get(field.name, tree.column(field.name))
        if isinstance(item, Function) and item.name == "to_json":
            inside = tree.walk(item)
            untraced -= {path for path, _ in objects if any(_names(one, path) for one in inside)}
        elif sql_type(field) == "JSON":
            needs_types = True
            for path, schema in objects:
                if _names(item, path):
                    _add_types(copied[at], path, schema)
                    untraced.discard(path)
    for path, schema in objects if needs_types else ():
        for member, tags in schema.fields.items() if path in untraced else ():
            if any(map(NOT_IN_JSON.search, tags)):
                raise _lost_type(path, member)
    return copied


def _objects_read(run: Run) -> list[tuple[str, Schema]]:
    """The path of each object that the query has read whole, with the schema of its members."""
    assert run.prepared is not None
    at, objects = run.prepared.at, []
    for read in run.prepared.plan.reads:
        fields = at.states[at.collections[read.collection].collection_id].schema.fields
        for path in {one.path for one in read.fragment.columns}:
            if members := {name: fields[name] for name in fields if name.startswith(f"{path}.")}:
                objects.append((path, Schema(fields=members)))
    return objects


def _names(node: object, path: str) -> bool:
    """True if a node is a reference to this path, perhaps after the name of its table."""
    names = [one.lower() for one in tree.names_of(node)] if isinstance(node, Expression) else []
    keys = paths.split(path.lower())
    return bool(names) and keys in (names, names[1:])


def _add_types(types: dict[str, str], path: str, members: Schema) -> None:
    kept = KeptTypes.of(members, ())
    for tag, member in kept.varying:
        if NOT_IN_JSON.search(tag):
            raise _lost_type(path, member)
    for member, tag in kept.same.items():
        if types.setdefault(member.removeprefix(f"{path}."), tag) != tag:
            raise _lost_type(path, member)


def _lost_type(path: str, member: str) -> AlderError:
    key = paths.split(member)[-1]
    return AlderError(
        Reason.WRONG_TYPE,
        f"nothing was written, because {member} would lose its type in a copy of {path}; list the "
        f"members, as in {{'{key}': {member}}}, or write to_json({path}) to store plain JSON",
    )
