"""Points on Earth, in degrees of latitude and longitude.

A point is two numbers, or a list ``[longitude, latitude]`` as in GeoJSON (RFC 7946). Coordinates
that are out of range do not count as a point, so they are never inside any shape.
"""

from dataclasses import dataclass
from typing import Final

LATITUDE_MAX: Final = 90.0
LONGITUDE_MAX: Final = 180.0
OPERATOR: Final = "within"
"""The name of the filter operator that tests whether a point, stored as a list, lies in a box."""
LONGITUDE_PLACE: Final = 1
LATITUDE_PLACE: Final = 2
"""The positions of the two coordinates in a list, counted from 1 as in SQL."""


@dataclass(frozen=True, slots=True)
class Box:
    """An area between two latitudes and two longitudes, in degrees. The edges are inside the box.

    If ``west`` is greater than ``east``, the box crosses the antimeridian (longitude 180).
    """

    south: float
    west: float
    north: float
    east: float

    @property
    def is_on_earth(self) -> bool:
        """True if all four edges are in range."""
        lats = -LATITUDE_MAX <= self.south <= self.north <= LATITUDE_MAX
        return lats and all(abs(lon) <= LONGITUDE_MAX for lon in (self.west, self.east))

    @property
    def halves(self) -> tuple[Box, ...]:
        """The same area as one or two boxes that do not cross the antimeridian."""
        if self.west <= self.east:
            return (self,)
        return (
            Box(self.south, self.west, self.north, LONGITUDE_MAX),
            Box(self.south, -LONGITUDE_MAX, self.north, self.east),
        )
