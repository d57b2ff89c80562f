"""Chooses among the overloads in DuckDB's catalog, to find what a call's arguments must be.

Each way to pass an argument to a parameter has a cost, and the cheapest overloads win. A string or
a dynamic value prefers to stay a string; otherwise it becomes a number, and otherwise a time.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cache, lru_cache
from typing import Final, NamedTuple

from aggregator.functions.engine_functions import EngineFunction, engine_functions
from aggregator.values import types
from aggregator.values.coercions import spelled_number
from aggregator.values.types import Kind, Type, named_type
from aggregator.values.value import Value
from alder.catalog import sql_types

_GENERIC: Final = re.compile(r"\b(ANY|[TKV]|LIST|STRUCT|TUPLE|MAP|UNION|ARRAY|INVALID)\b(?!\])")
_ANY: Final = frozenset({"ANY", "T", "K", "V", "LAMBDA"})
_COERCION_COSTS: Final = {Kind.TEXT: 2, Kind.NUMBER: 4, Kind.TIME: 5, Kind.BOOLEAN: 6, Kind.LIST: 7}
_UNLIKELY: Final = 20
_IMPOSSIBLE: Final = 1000


class Argument(NamedTuple):
    """What the choice of an overload depends on.

    ``literal``: for a string literal, the kind that it parses as. ``also``: another kind that the
    value fits as well as its own. ``is_date``: None if the SQL type of a time is not known.
    """

    kind: Kind
    literal: Kind | None = None
    also: Kind | None = None
    is_date: bool | None = None

    @classmethod
    def of(cls, value: Value) -> Argument:
        """Describes a value."""
        known = value.type
        if value.literal is not None:
            is_number = spelled_number(value.literal) is not None
            is_time = not is_number and known.may_hold_times
            return cls(Kind.TEXT, Kind.NUMBER if is_number else Kind.TIME if is_time else Kind.TEXT)
        if known.kind is Kind.TIME:
            return cls(Kind.TIME, is_date=known.sql == sql_types.DATE if known.sql else None)
        if known.is_dynamic:
            also = Kind.LIST if known.element else Kind.STRUCT if known.fields() else None
            return cls(Kind.MIXED, also=also)
        return cls(known.kind, also=Kind.INTERVAL if value.as_interval else None)


@dataclass(frozen=True, slots=True)
class Choice:
    """The parameters and the result of the cheapest overloads.

    A parameter is None if the overloads disagree about it. ``result`` is None if it depends on the
    types of the arguments.
    """

    parameters: tuple[Type | None, ...]
    result: Type | None


def is_generic(parameter: Type) -> bool:
    """True if a parameter takes any type, or a container of any type."""
    return _GENERIC.search(parameter.sql) is not None


@cache
def overloads() -> Mapping[str, list[EngineFunction]]:
    """All functions by name. The names of table functions begin with "table "."""
    found: dict[str, list[EngineFunction]] = {}
    for one in engine_functions():
        found.setdefault(f"table {one.name}" if one.kind == "table" else one.name, []).append(one)
    return found


@lru_cache(4096)
def choose(name: str, arguments: tuple[Argument, ...], prefer: Kind | None = None) -> Choice | None:
    """The choice for a call; None if no overload fits. Coercions to ``prefer`` are the cheapest."""
    ranked: dict[int, list[tuple[list[Type], str | None]]] = {}
    for one in overloads().get(name, []):
        extra = len(arguments) - len(one.parameters)
        if extra == 0 or (extra > 0 and one.rest):
            parameters = [named_type(sql or "ANY") for sql in one.parameters + [one.rest] * extra]
            pairs = zip(arguments, parameters, strict=True)
            cost = sum(_cost(argument, parameter, prefer) for argument, parameter in pairs)
            ranked.setdefault(cost, []).append((parameters, one.result))
    if not ranked or min(ranked) >= _IMPOSSIBLE:
        return None
    best = ranked[min(ranked)]
    places = zip(*(parameters for parameters, _ in best), strict=True)
    return Choice(tuple(map(_parameter, places)), _result({result or "ANY" for _, result in best}))


def _cost(argument: Argument, parameter: Type, prefer: Kind | None) -> int:
    kind, wanted = argument.kind, parameter.kind
    if kind is Kind.NULL:
        return 0
    if parameter.sql in _ANY or (parameter.is_dynamic and kind in {Kind.TEXT, Kind.MIXED}):
        return int(parameter.sql in _ANY or kind is Kind.TEXT)
    if argument.literal is not None:
        if wanted is Kind.TEXT or wanted is argument.literal:
            return int(wanted is not Kind.TEXT)
        return _UNLIKELY if wanted in {Kind.NUMBER, Kind.TIME, Kind.LIST} else 2
    if wanted is kind:
        if parameter.sql == sql_types.DATE and not argument.is_date:
            return _UNLIKELY if argument.is_date is None else _IMPOSSIBLE
        return 0
    if wanted is argument.also:
        return 0 if kind is Kind.MIXED else 3
    if kind is Kind.MIXED or (kind is Kind.TEXT and wanted in {Kind.NUMBER, Kind.TIME}):
        if parameter.sql == sql_types.DATE:
            return _UNLIKELY
        return 1 if wanted is prefer else _COERCION_COSTS.get(wanted, _IMPOSSIBLE)
    if wanted is Kind.TEXT:
        return _UNLIKELY // 2
    return _UNLIKELY if parameter.is_dynamic else _IMPOSSIBLE


def _parameter(candidates: Sequence[Type]) -> Type | None:
    """The type to coerce to, among those that the overloads have at one position."""
    by_name: dict[str, Type] = {one.sql: one for one in candidates}
    if len({one.kind for one in candidates}) > 1:
        # DuckDB can't choose among several kinds of times for a column that has only NULLs.
        kinds = {one.kind for one in candidates}
        is_time = Kind.TIME in kinds and kinds <= {Kind.TIME, Kind.TIME_OF_DAY, Kind.INTERVAL}
        return types.TIMESTAMP if is_time else None
    preferred = ("DOUBLE", "DECIMAL", "BIGINT", "INTEGER", "TIMESTAMP", "DOUBLE[]", "DOUBLE[ANY]")
    return next((by_name[sql] for sql in preferred if sql in by_name), candidates[0])


def _result(names: set[str]) -> Type | None:
    if any(_GENERIC.search(name) for name in names):
        return None
    results = [named_type(name) for name in names]
    if len({one.kind for one in results}) > 1:
        return None
    common = types.common_type(results)
    return (
        common
        if not common.sql.innermost.is_decimal
        else types.NUMBER
        if not common.element
        else None
    )
