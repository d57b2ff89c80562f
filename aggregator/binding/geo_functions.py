"""Rewrites calls of `geo_distance` and `geo_within_...` to plain SQL.

DuckDB evaluates that SQL, so a call has the same result in every plan class, with and without an
index. Each condition begins with the bounding box of its shape. For two columns, the box gives
ordinary range terms; for a column of lists,
:mod:`aggregator.predicates.geo` finds it.
"""

import math
from collections.abc import Mapping, Sequence
from typing import Final

from aggregator.binding.geo_coordinates import Coordinates, Typed, first_complete, forms, of_list
from aggregator.functions import geo_shapes, wkt
from aggregator.functions.allowed import DISTANCE, WITHIN_BOX, WITHIN_POLYGON, WITHIN_RADIUS
from aggregator.statement import templates
from alder.common_errors import invalid
from alder_common.sql.geo_points import Box
from alder_common.syntax import tree
from alder_common.syntax.nodes import Call, Cast, Expression

_AFTER_THE_POINT: Final[Mapping[str, tuple[str, ...]]] = {
    DISTANCE: ("lat", "lon"),
    WITHIN_RADIUS: ("lat", "lon", "metres"),
    WITHIN_BOX: ("south", "west", "north", "east"),
    WITHIN_POLYGON: ("'POLYGON((lon lat, ...))'",),
}
_POINTS: Final = "__points"


def bind_geo_call(call: Call, typed: Typed) -> Expression:
    """The plain SQL for a call of one of the functions, as a tree.

    Raises AlderError: INVALID_ARGUMENT, LIMIT, SYNTAX, WRONG_TYPE.
    """
    name = call.name
    arguments = tree.arguments(call)
    point_arguments = len(arguments) - len(_AFTER_THE_POINT[name])
    if point_arguments not in {1, 2}:
        rest = ", ".join(_AFTER_THE_POINT[name])
        raise invalid(
            f"{name} takes a point and then {rest}; a point is lat, lon as two arguments, a list "
            "[lon, lat], or an object with the members lat and lon"
        )
    point = forms(name, arguments[:point_arguments], typed)
    after = arguments[point_arguments:]
    other = None
    if name == DISTANCE:
        [other] = forms(name, after, typed)
        sql = geo_shapes.distance("lat2", "lon2")
    elif name == WITHIN_POLYGON:
        sql = geo_shapes.in_polygons(wkt.polygons(_text(after[0])))
    elif name == WITHIN_BOX:
        sql = geo_shapes.in_box(Box(*(_constant(name, one) for one in after)))
    else:
        sql = geo_shapes.in_radius(*(_constant(name, one) for one in after))
    return _over(point, other, sql)


def _over(point: Sequence[Coordinates], other: Coordinates | None, sql: str) -> Expression:
    """Parses SQL, and fills in ``lat`` and ``lon``, and ``lat2`` and ``lon2`` from ``other``."""
    if len(point) == 1:
        named = point[0]._asdict()
        if other is not None:
            named |= {"lat2": other.lat, "lon2": other.lon}
        return templates.substitute(sql, named.__getitem__)
    # The SQL uses each coordinate many times, so a lambda gives the long expressions a short name.
    lists = [first_complete(point), *([other.as_list] if other else [])]
    first, second = (
        of_list((templates.substitute(f"{_POINTS}[{index}]", tree.column), "DOUBLE[]"))
        for index in (1, 2)
    )
    named = {
        "points": tree.function("list_value", *lists),
        "body": tree.lambda_of(_POINTS, _over([first], second, sql)),
    }
    return templates.substitute("list_transform([points], body)[1]", named.__getitem__)


def _constant(name: str, argument: Expression) -> float:
    """The value of a literal; parameters are literals by now."""
    inner = argument.child if isinstance(argument, Cast) else argument
    found = tree.literal(inner)
    try:
        value = float(found[1]) if found is not None else math.nan
    except ValueError:
        value = math.nan
    if not math.isfinite(value):
        raise invalid(
            f"{name} takes numbers after the point: literals or parameters, in degrees and metres"
        )
    return value


def _text(argument: Expression) -> str:
    found = tree.literal(argument)
    if found is None or found[0] != "STRING":
        raise invalid(
            f"{WITHIN_POLYGON} takes a point and a text 'POLYGON((lon lat, lon lat, ...))'"
        )
    return found[1]
