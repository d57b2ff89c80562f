"""Generations of key versions, which let TRUNCATE forget the versions of a collection.

TRUNCATE appends one record to every partition of the log, in a single commit. That record deletes
the earlier rows of its partition, and begins a new generation there. A version of a later
generation wins over all versions of earlier ones, whatever their numbers.

The generation of a version follows from its own partition alone. So it does not matter in which
order the partitions reach a shard (invariant I1).
"""

from bisect import bisect
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import numpy as np
from numpy.typing import NDArray

from leaf.rows.row_ids import PLACE_BITS, RowIds, streams_of


@dataclass(frozen=True, slots=True)
class Generations:
    """Where the generations of a shard begin. Rows before any TRUNCATE have generation 0."""

    starts: Sequence[int] = ()
    """The row ids of the records of TRUNCATE, in ascending order."""
    numbers: Mapping[int, int] = field(default_factory=dict)
    """For each of these row ids, the generation of the rows that follow in its partition."""

    def __bool__(self) -> bool:
        return bool(self.starts)

    @classmethod
    def of(cls, by_stream: Iterable[Iterable[tuple[int, int]]]) -> Generations:
        """Builds them from the position and the proposed number of each partition's records."""
        numbers = {}
        for stream, proposals in enumerate(by_stream):
            number = 0
            for place, proposed in proposals:
                # A proposal is the time of an aggregator, whose clock may be behind another's.
                number = numbers[stream << PLACE_BITS | place] = max(proposed, number + 1)
        return cls(tuple(numbers), numbers)

    def of_row(self, row_id: int) -> int:
        """The generation of a row or a deletion."""
        if not (count := bisect(self.starts, row_id)):
            return 0
        start = self.starts[count - 1]
        return self.numbers[start] if start >> PLACE_BITS == row_id >> PLACE_BITS else 0

    def of_rows(self, row_ids: RowIds) -> NDArray[np.int64]:
        """The generation of each row or deletion."""
        starts = np.asarray([-1, *self.starts], np.int64)
        numbers = np.asarray([0, *self.numbers.values()], np.int64)
        found = np.searchsorted(starts, row_ids, "right") - 1
        return np.where(streams_of(starts[found]) == streams_of(row_ids), numbers[found], 0)

    def newest(self, stream: int) -> int:
        """The generation of the next rows of a partition."""
        return self.of_row(((stream + 1) << PLACE_BITS) - 1)


NEVER_TRUNCATED: Final = Generations()
