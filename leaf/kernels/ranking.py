"""Remembers the best groups of a cached partial for the next query with ORDER BY and LIMIT.

Such a query then looks only at these groups and at those that live tails changed. No other group
can be among the first ones.
"""

from dataclasses import dataclass
from typing import Final

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from leaf.kernels.grouping import Numbers
from leaf.kernels.top_groups import ordering_values, worst_of

RANKED_MAX: Final = 1 << 16
"""The limit on the groups of a ranking, which take 24 bytes each."""


@dataclass(frozen=True, slots=True)
class Ranking:
    """The best groups, in order.

    ``groups`` has their numbers and ``numbers`` their ordering values. Groups with equal values
    form a run; ``ends`` has for each group where its run ends. ``whole``: no group with an ordering
    value is missing. ``worst`` is the ordering value of the last of all groups, if it is an
    integer.
    """

    groups: NDArray[np.intp]
    ends: NDArray[np.intp]
    numbers: Numbers
    whole: bool
    worst: int | None

    @property
    def size_bytes(self) -> int:
        """Bytes in memory."""
        return int(self.groups.nbytes + self.ends.nbytes + self.numbers.nbytes)

    def best(self, rows: int) -> NDArray[np.intp] | None:
        """The best ``rows`` groups and their ties; None if the ranking is too short."""
        if not 0 < rows <= len(self.groups):
            return None
        return self.groups[: self.ends[rows - 1]]

    def best_unchanged(self, rows: int, changed: NDArray[np.bool_]) -> NDArray[np.intp] | None:
        """Like :meth:`best`, but groups that have changed don't count: they may be worse now."""
        first = self.groups[: rows + np.count_nonzero(changed)]
        places = np.flatnonzero(~changed[first])
        return self.best(int(places[rows - 1]) + 1) if 0 < rows <= len(places) else None

    def up_to(self, threshold: int, descending: bool) -> NDArray[np.intp] | None:
        """The groups that are at least as good as a threshold; None if the ranking is too short."""
        if descending:
            count = len(self.numbers) - np.searchsorted(self.numbers[::-1], threshold, "left")
        else:
            count = np.searchsorted(self.numbers, threshold, "right")
        return None if count == len(self.groups) and not self.whole else self.groups[:count]


NO_RANKING: Final = Ranking(
    np.empty(0, dtype=np.intp), np.empty(0, dtype=np.intp), np.empty(0, np.int64), False, None
)


def ranking_of(order: pa.Array, descending: bool, ranked_max: int = RANKED_MAX) -> Ranking:
    """Ranks groups by their ordering values. Groups with NULL are left out, and no run is cut.

    Raises Unsupported for ordering values that are not numbers.
    """
    values = ordering_values(order)
    numbers = values.numbers if values.valid is None else values.numbers[values.valid]
    ranks = np.argsort(numbers, kind="stable")
    ranks = (ranks[::-1] if descending else ranks)[: ranked_max + 1]
    best = numbers[ranks]
    changes = np.flatnonzero(best[1:] != best[:-1]) + 1
    starts = np.concatenate([np.zeros(1, np.intp), changes])
    ends = np.append(changes, len(best))
    kept = starts[-1] if len(best) > ranked_max else len(best)
    groups = ranks if values.valid is None else np.flatnonzero(values.valid)[ranks]
    return Ranking(
        groups[:kept].astype(np.intp),
        np.repeat(ends, ends - starts)[:kept].astype(np.intp),
        best[:kept],
        len(ranks) == len(numbers) and kept == len(best),
        worst_of(values, descending),
    )
