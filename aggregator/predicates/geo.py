"""Finds the bounding boxes in a fragment's conditions that a geo index can look up.

A geo index is for a column with lists of two numbers. The boxes are recognised by the form of their
SQL, so conditions that a user wrote in the same form use the index too.
"""

from collections.abc import Iterable
from typing import Final

import orjson

from aggregator.predicates.model import Columns, Lookup, Rank
from alder.v1 import leaf_pb2
from alder_common.sql.geo_points import (
    LATITUDE_PLACE,
    LONGITUDE_MAX,
    LONGITUDE_PLACE,
    OPERATOR,
    Box,
)
from alder_common.syntax.nodes import (
    Between,
    Cast,
    ColumnRef,
    Comparison,
    Constant,
    Expression,
    Operator,
    Or,
    TypeName,
)

_LISTS: Final = frozenset({"DOUBLE[]", "BIGINT[]"})
_NUMBERS: Final = frozenset({"INTEGER", "NUMERIC"})
_PLACES: Final = {str(place): place for place in (LONGITUDE_PLACE, LATITUDE_PLACE)}
Range = tuple[str, int, float, float]
"""A column of lists, an index in them, and the bounds of the number there."""


def look_up_boxes(conditions: Iterable[Expression], columns: Columns) -> Lookup:
    """Terms for indexes from conditions on lists of coordinates, all of which must hold."""
    ranges = [found for one in conditions if (found := _range(one)) is not None]
    lats = {column: (low, high) for column, place, low, high in ranges if place == LATITUDE_PLACE}
    lons = [(column, low, high) for column, place, low, high in ranges if place == LONGITUDE_PLACE]
    # The index lacks longitudes that are out of range, so a condition must exclude them. A range
    # across the antimeridian does not do that by itself.
    bounded = {
        column: (west, east)
        for column, west, east in lons
        if -LONGITUDE_MAX <= west <= east <= LONGITUDE_MAX
    }
    crossing = {column: (west, east) for column, west, east in lons if west > east}
    made = []
    for column, (south, north) in lats.items():
        entry = columns.field_of(column)
        if entry is None or entry.overflow or entry.sql_type not in _LISTS or column not in bounded:
            continue
        west, east = crossing.get(column, bounded[column])
        if Box(south, west, north, east).is_on_earth:
            values = [orjson.dumps(one).decode() for one in (south, west, north, east)]
            made.append(leaf_pb2.Term(path=entry.path, operator=OPERATOR, values_json=values))
    return Lookup(made, rank=Rank.GEO)


def _range(node: Expression) -> Range | None:
    """The range that a condition sets for one number in a list; None for other conditions."""
    match node:
        case Between(value, Constant() as low, Constant() as high):
            crosses = False
        case Or(
            [
                Comparison(">=", value, Constant() as low),
                Comparison("<=", other, Constant() as high),
            ]
        ):
            if not (crosses := _coordinate(value) == _coordinate(other)):
                return None
        case _:
            return None
    coordinate = _coordinate(value)
    if coordinate is None or not {low.kind, high.kind} <= _NUMBERS:
        return None
    if (float(low.text) > float(high.text)) != crosses or (
        crosses and coordinate[1] == LATITUDE_PLACE
    ):
        return None
    return (*coordinate, float(low.text), float(high.text))


def _coordinate(node: Expression) -> tuple[str, int] | None:
    """The column and the index of a coordinate in a list."""
    match node:
        # Other casts may round the coordinate.
        case Operator(
            "INDEX",
            [
                ColumnRef(names) | Cast(ColumnRef(names), TypeName(_, [TypeName("DOUBLE")])),
                Constant(_, index),
            ],
        ):
            return (names[-1], _PLACES[index]) if index in _PLACES else None
    return None
