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
        self._lsn = 0

    def add(self, points: Iterable[Point]) -> None:
        """Adds the next points."""
        for point in points:
            if not self._points or self._points[-1][1] != point[1]:
                self._points.append(point)
            self._lsn = point[0]
        if len(self._points) > POINTS_MAX:
            del self._points[: POINTS_MAX // 2]

    def find(self, lsn: int, offset: int, earliest: bool, exact: range) -> Point | None:
        """The newest or the earliest known point that is not before ``lsn`` and ``offset``.

        Only at the LSNs in ``exact`` are the rows those of the database.
        """
        first, last = max(lsn, exact.start), min(self._lsn, exact.stop - 1)
        for wanted in (first, last) if earliest else (last,):
            at = bisect_right(self._points, wanted, key=itemgetter(0))
            if first <= last and at and self._points[at - 1][1] >= offset:
                return wanted, self._points[at - 1][1]
        return None
