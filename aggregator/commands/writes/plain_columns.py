"""The values of a plain INSERT by column, over all its rows and all its sets of parameters."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from aggregator.commands.writes.plain_json import INSTANT, NotPlain, Values, value_of
from aggregator.commands.writes.plain_values import NOW, PARAMETER, Cell
from aggregator.statement import parameters
from alder.v1.query_pb2 import ExecuteRequest, Parameter, ParameterColumn

_UNREADABLE: Final = "UNREADABLE"
"""The kind of a parameter that is not plain. No rule accepts it."""


class Given(NamedTuple):
    """A parameter's values: a kind and a text for each set, and the elements of those of lists."""

    kinds: list[str]
    texts: list[str]
    lists: dict[int, tuple[Values, ...]]


class Group(NamedTuple):
    """Values of one form, and the index of each one's document."""

    indexes: Sequence[int]
    values: Values
    cast: str
    is_clock: bool = False


def read_parameters(request: ExecuteRequest, sets_max: int) -> tuple[dict[str, Given], int]:
    """The values of a request's parameters by name, and the number of their sets.

    Further sets are left out unless they have the parameters of the first. Raises AlderError.
    """
    first, more = parameters.by_name(request.parameters), request.more_parameters
    given = {name: _read_values([parameter]) for name, parameter in first.items()}
    names = [Parameter(name=column.name) for column in more.columns]
    count = min(more.count, sets_max - 1)
    if count <= 0 or list(parameters.by_name(names)) != list(first):
        return given, 1
    columns = [_read_column(column, count) for column in more.columns]
    if any(len(column.kinds) != count for column in columns):
        return given, 1
    for own, column in zip(given.values(), columns, strict=True):
        own.kinds.extend(column.kinds)
        own.texts.extend(column.texts)
        own.lists.update({index + 1: elements for index, elements in column.lists.items()})
    return given, 1 + count


def _read_column(column: ParameterColumn, count: int) -> Given:
    """The values of the first ``count`` sets. A malformed column gives fewer."""
    nulls = {index for index in column.nulls[:count] if 0 <= index < count}
    wanted = slice(count - len(nulls))
    if column.others:
        given = _read_values(column.others[wanted])
    else:
        kind, texts = "STRING", column.strings[wanted]
        if column.floats:
            kind, texts = "NUMERIC", list(map(repr, column.floats[wanted]))
        elif column.ints:
            kind, texts = "INTEGER", list(map(str, column.ints[wanted]))
        given = Given([kind] * len(texts), texts, {})
    if not nulls or len(given.kinds) < wanted.stop:
        return given
    places = [index for index in range(count) if index not in nulls]
    spread = Given(["NULL"] * count, [""] * count, {places[k]: v for k, v in given.lists.items()})
    for index, kind, text in zip(places, given.kinds, given.texts, strict=True):
        spread.kinds[index], spread.texts[index] = kind, text
    return spread


def _read_values(values: Sequence[Parameter]) -> Given:
    given = Given([], [], {})
    for index, parameter in enumerate(values):
        try:
            kind, [text], elements = value_of(parameter)
        except NotPlain:
            kind, text = _UNREADABLE, ""
        given.kinds.append(kind)
        given.texts.append(text)
        if kind == "LIST":
            given.lists[index] = elements
    return given


def groups_of(
    cells: Sequence[Cell], given: Mapping[str, Given], sets: int, now_us: int
) -> Iterator[Group]:
    """Divides a column's values by their forms. ``cells`` has its entry in each row of the text.

    The documents are those of all rows for the first set, then for the second, and so on.
    """
    step, count = len(cells), len(cells) * sets
    alike: defaultdict[tuple[str, str, bool], tuple[list[int], list[str]]]
    alike = defaultdict(lambda: ([], []))
    for row, (kind, text, cast) in enumerate(cells):
        indexes = range(row, count, step)
        if kind != PARAMETER:
            is_clock = kind == NOW and not cast
            own = alike[INSTANT if is_clock else kind, cast, is_clock]
            own[0].extend(indexes)
            own[1].extend([str(now_us) if is_clock else text] * sets)
            continue
        kinds, texts, lists = given[text]
        if kinds[:sets].count(kinds[0]) == sets and not lists:
            own = alike[kinds[0], cast, False]
            own[0].extend(indexes)
            own[1].extend(texts[:sets])
            continue
        for number, index in enumerate(indexes):
            if number in lists:
                yield Group([index], Values("LIST", [""], lists[number]), cast)
            else:
                own = alike[kinds[number], cast, False]
                own[0].append(index)
                own[1].append(texts[number])
    for (kind, cast, is_clock), (places, own_texts) in alike.items():
        yield Group(places, Values(kind, own_texts), cast, is_clock)
