"""Parses polygons in well-known text (OGC Simple Feature Access, ISO 19125).

    POLYGON((lon lat, lon lat, ...), (a hole), ...)
    MULTIPOLYGON(((...)), ((...)), ...)

The length of the text is checked before GEOS parses it, because a longer text needs more memory to
parse.
"""

import math
from typing import Final

import numpy as np
import shapely

from alder.common_errors import over_limit
from alder.errors import AlderError, Reason

CHARACTERS_MAX: Final = 1 << 16
CORNERS_MAX: Final = 512
_CORNERS_MIN: Final = 3
Corner = tuple[float, float]
"""Longitude and latitude."""
Ring = tuple[Corner, ...]
"""The vertices of a closed ring. The last one equals the first."""
Polygon = tuple[Ring, ...]
"""The outer ring, followed by the holes."""


def polygons(text: str) -> list[Polygon]:
    """Returns a polygon, or the parts of a multipolygon. Raises AlderError: SYNTAX, LIMIT."""
    if len(text) > CHARACTERS_MAX:
        raise over_limit(
            f"a WKT shape may have at most {CHARACTERS_MAX} characters; simplify the shape"
        )
    with np.errstate(all="ignore"):
        shape = shapely.from_wkt(text, on_invalid="fix")
    if not isinstance(shape, shapely.Polygon | shapely.MultiPolygon) or shape.is_empty:
        raise _malformed(text, "it is not of the form POLYGON((lon lat, lon lat, ...))")
    if shapely.get_num_coordinates(shape) > CORNERS_MAX:
        raise over_limit(f"a polygon may have at most {CORNERS_MAX} corners; simplify it")
    parts = shape.geoms if isinstance(shape, shapely.MultiPolygon) else (shape,)
    return [tuple(_ring(text, ring) for ring in (one.exterior, *one.interiors)) for one in parts]


def _ring(text: str, ring: shapely.LinearRing) -> Ring:
    corners = tuple((float(lon), float(lat)) for lon, lat, *_ in ring.coords)
    if not all(math.isfinite(lon) and math.isfinite(lat) for lon, lat in corners):
        raise _malformed(text, "a coordinate is not finite")
    if len(set(corners)) < _CORNERS_MIN:
        raise _malformed(text, "a ring needs at least three corners")
    return corners


def _malformed(text: str, why: str) -> AlderError:
    shown = text if len(text) <= 80 else text[:79] + "…"
    return AlderError(Reason.SYNTAX, f"invalid shape {shown!r}: {why}")
