"""Maps the recent LSNs of a database to offsets of the log, for queries that wait for an LSN."""

from bisect import bisect_right
from collections.abc import Iterable
from operator import itemgetter
from typing import Final

POINTS_MAX: Final = 100_000
Point = tuple[int, int]
"""An LSN between two transactions, and the offset after the changes committed up to there."""


class Commits:
    """Consecutive points between transactions. An offset holds until the LSN of the next point."""

    def __init__(self) -> None:
        self._points: list[Point] = []
        self.newest: Point | None = None

    def add(self, points: Iterable[Point], exact_from: int) -> None:
        """Adds the next points. Rows are not exact before ``exact_from``, which leaves a gap."""
        for point in points:
            if point[0] < exact_from:
                self._points, self.newest = [], None
                continue
            if not self._points or self._points[-1][1] != point[1]:
                self._points.append(point)
            self.newest = point
        if len(self._points) > POINTS_MAX:
            del self._points[: POINTS_MAX // 2]

    def find(self, lsn: int, offset: int, earliest: bool) -> Point | None:
        """The newest or the earliest known point that is not before ``lsn`` and ``offset``."""
        if self.newest is None or self.newest[0] < lsn or self.newest[1] < offset:
            return None
        at = bisect_right(self._points, lsn, key=itemgetter(0))
        if earliest and at and self._points[at - 1][1] >= offset:
            return lsn, self._points[at - 1][1]
        return self.newest
