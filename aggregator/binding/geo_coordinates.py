"""Binds the point that a geo function takes, in each of the forms that documents use.

A point is two numbers, a list ``[lon, lat]``, or an object. The members of an object are bound like
any other path, so a stored object is read from its columns, and their indexes apply.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple

from alder.catalog import paths, sql_types
from alder.catalog.field_types import NULL_TYPE
from alder.errors import AlderError, Reason
from alder_common.sql.geo_points import LATITUDE_PLACE, LONGITUDE_PLACE
from alder_common.syntax import tree
from alder_common.syntax.nodes import And, Expression, OperatorKind

_MEMBERS: Final = (("lat", "lon"), ("lat", "lng"), ("latitude", "longitude"))
_GEOJSON: Final = "coordinates"
"""Only in a GeoJSON Point is this member a list of numbers, so the type needs no check."""
_ANY_VALUE: Final = frozenset({"JSON", "VARIANT", ""})
Bound = tuple[Expression, str]
"""A bound expression and its SQL type, "" if that is not known."""
Typed = Callable[[Expression], Bound]
"""Binds an expression. Raises AlderError(UNKNOWN_COLUMN) for a member that an object never had."""


class Coordinates(NamedTuple):
    """The expressions for the coordinates of a point, each a DOUBLE."""

    lat: Expression
    lon: Expression

    @property
    def as_list(self) -> Expression:
        """The expression ``[lon, lat]``."""
        return tree.function("list_value", self.lon, self.lat)


def forms(function: str, arguments: Sequence[Expression], typed: Typed) -> list[Coordinates]:
    """Returns one or more forms that the point may have. A row's first complete form counts.

    Raises AlderError(WRONG_TYPE) if the argument can't be a point.
    """
    if len(arguments) == 2:
        return [Coordinates(*(_number(typed(one)) for one in arguments))]
    [written] = arguments
    whole = node, sql_type = typed(written)
    if sql_type.endswith("[]"):
        return [of_list(whole)]
    if sql_type in {sql_types.JSON, sql_types.VARIANT}:
        objects = list(_of_object(lambda key: _member(written, key, typed)))
        first = _step("INDEX", written, tree.integer(1))
        only_objects = objects and _if_stored(first, typed) is None
        return objects if only_objects else [of_list(whole), *objects]
    if sql_type in {"", NULL_TYPE} or sql_type.startswith(("STRUCT", "MAP")):
        # DuckDB refuses a member that a struct or a list lacks, while in JSON it is NULL.
        json = tree.cast(node, "JSON", attempt=True)
        return [of_list(whole), *_of_object(lambda key: _json_member(json, key))]
    raise AlderError(
        Reason.WRONG_TYPE,
        f"{function} can't read a point from the type {sql_type}; pass lat, lon as two arguments, "
        "a list [lon, lat], or an object with the members lat and lon",
    )


def _number(bound: Bound) -> Expression:
    """A coordinate as a DOUBLE. A string that parses as a number counts; other values are NULL."""
    node, sql_type = bound
    if sql_type == sql_types.DOUBLE:
        return node
    # A direct cast would read true as 1.
    if sql_type == sql_types.JSON:
        node = tree.function("json_extract_string", node, tree.string("$"))
    elif sql_type in {sql_types.VARIANT, sql_types.BOOLEAN}:
        node = tree.cast(node, "VARCHAR")
    return tree.cast(node, "DOUBLE", attempt=True)


def of_list(bound: Bound) -> Coordinates:
    """The coordinates in a list ``[lon, lat]``; NULL for a value that is not a list."""
    node, sql_type = bound
    if sql_type != "DOUBLE[]":
        node = tree.cast(node, "DOUBLE[]", attempt=True)
    indexes = (tree.integer(one) for one in (LATITUDE_PLACE, LONGITUDE_PLACE))
    return Coordinates(*(_step("INDEX", node, index) for index in indexes))


def first_complete(candidates: Sequence[Coordinates]) -> Expression:
    """A list ``[lon, lat]`` from the first form that has both coordinates; NULL if none has."""
    lists = []
    for form in candidates:
        present = (tree.operation("IS NOT NULL", one) for one in form)
        both = And(tuple(present))
        lists.append(tree.when(both, form.as_list))
    return tree.first_of(lists)


def _of_object(member: Callable[[str], Bound | None]) -> Iterator[Coordinates]:
    for lat_key, lon_key in _MEMBERS:
        if (lat := member(lat_key)) and (lon := member(lon_key)):
            yield Coordinates(_number(lat), _number(lon))
    listed = member(_GEOJSON)
    if listed and (listed[1].endswith("[]") or listed[1] in _ANY_VALUE):
        yield of_list(listed)


def _member(written: Expression, key: str, typed: Typed) -> Bound | None:
    return _if_stored(_step("MEMBER", written, tree.string(key)), typed)


def _json_member(json: Expression, key: str) -> Bound:
    pointer = tree.string(paths.json_pointer([key]))
    return tree.function("json_extract", json, pointer), "JSON"


def _if_stored(access: Expression, typed: Typed) -> Bound | None:
    """Binds a member or an element; None if the binder knows that no document has it."""
    try:
        found = typed(access)
    except AlderError as error:
        if error.reason is not Reason.UNKNOWN_COLUMN:
            raise
        return None
    return None if found[1] == NULL_TYPE else found


def _step(kind: OperatorKind, value: Expression, index: Expression) -> Expression:
    return tree.operation(kind, tree.named(value, ""), index)
