"""The index filter for all parts of a shard: which of their rows can meet a fragment's conditions.

Each segment is searched by itself (:mod:`leaf.query.index_filter`), so no query builds anything for
later ones. The live tail has no index, so its ids and values are compared.
"""

import time
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import wait
from contextlib import suppress
from contextvars import copy_context
from dataclasses import dataclass
from itertools import islice
from typing import Final

import numpy as np

from alder_common.arrays.buffers import single_array
from leaf.format.segment_meta import Index
from leaf.query.alternatives import candidate_rows
from leaf.query.index_filter import CandidateRows, IndexScope, stored_equality
from leaf.remote.reading import CONTEXT, NO_WAITING, ObjectStorage, WouldWait, reading_for
from leaf.remote.requests import AT_ONCE
from leaf.scan.checks import Comparison
from leaf.scan.conditions import Condition
from leaf.scan.row_values import ValueReader
from leaf.segment.reader import Segment
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.selection import Rows, SelectedRows
from leaf.snapshot.view import ShardView

LARGE_ROWS_MIN: Final = 1 << 18
COSTLY_S: Final = 0.002
"""A lookup in a large segment takes this much CPU time if it has to decode a dictionary."""


@dataclass(frozen=True, slots=True)
class Filtering:
    """A fragment's conditions for indexes, and the kinds of index that are not used."""

    wanted: Sequence[Condition]
    reader: ValueReader
    excluded_indexes: frozenset[str] = frozenset()
    decides: bool = False
    """True if every row that meets the conditions is in the fragment's input."""


class ShardFilter:
    """Conditions on one shard. For one query. Methods raise AlderError: CORRUPT, DEADLINE."""

    def __init__(self, view: ShardView, filtering: Filtering) -> None:
        self._segments, self._reader = view.segments, filtering.reader
        self.wanted: Final = filtering.wanted
        self.scope: Final = IndexScope(
            view.schema.fields, self._reader.keyed, view.streams, filtering.excluded_indexes
        )
        self.expected: Iterable[int] = ()
        """The positions of the segments that may be searched ahead of need."""
        self._costly_lookups = 0
        self._equalities: dict[Condition, Comparison | None] = {}
        self._found: dict[Segment, CandidateRows] = {}
        self._compared: dict[tuple[MemtableChunk, Condition], Rows | None] = {}

    def of_segment(self, segment: Segment) -> CandidateRows:
        """The candidate rows of a segment. Its indexes are searched only once.

        For each costly lookup so far, one more segment is searched in parallel. So a query that
        stops early, at a LIMIT, has made at most twice the lookups that it needed.
        """
        if segment not in self._found:
            if segment.blocks.location and segment.blocks.storage:
                self._search_remote(segment, segment.blocks.storage)
            else:
                some = [segment, *islice(self._others(segment), self._costly_lookups)]
                rows = sum(one.rows for one in some[1:])
                self._costly_lookups += sum(self._reader.map(self._search, some, rows))
        return self._found[segment]

    def known_rows(self, segment: Segment) -> Rows | None:
        """The candidate rows of a segment, if it has been searched; None stands for all rows."""
        # A plan for reading ahead calls this under its lock, so reading an index must bypass it.
        with reading_for(CONTEXT.get().reading):
            return self._found[segment].rows if segment in self._found else None

    def _others(self, segment: Segment) -> Iterator[Segment]:
        expected = map(self._segments.__getitem__, self.expected)
        return (one for one in expected if one is not segment and one not in self._found)

    def _search_remote(self, segment: Segment, storage: ObjectStorage) -> None:
        """If a search has to wait for object storage, that of other segments waits with it."""
        reading = CONTEXT.get().reading
        with suppress(WouldWait), reading_for(reading, NO_WAITING):
            self._search(segment)
            return
        others = (one for one in self._others(segment) if one.blocks.location)
        with reading_for(reading):
            searches = [
                storage.searches.submit(copy_context().run, self._search, one)
                for one in (segment, *islice(others, AT_ONCE - 1))
            ]
        wait(searches)
        # The error of another segment is raised if that segment turns out to be needed.
        searches[0].result()

    def _search(self, segment: Segment) -> bool:
        check = self._reader.cancellation.check
        check()
        begin_s = time.thread_time()
        self._found[segment] = candidate_rows(segment, self.wanted, self.scope, check)
        return segment.rows >= LARGE_ROWS_MIN and time.thread_time() - begin_s >= COSTLY_S

    def matching(self, selected: SelectedRows) -> tuple[SelectedRows, bool]:
        """Those of the rows that may meet all conditions, and whether all of them surely do."""
        part = selected.part
        if isinstance(part, Segment):
            found = self.of_segment(part)
            exact = found.exact and found.count == (
                part.rows if found.rows is None else len(found.rows)
            )
            return selected.narrowed(found.rows), exact
        exact = True
        for condition in self.wanted:
            if selected.rows_count:
                if (part, condition) not in self._compared:
                    self._compared[part, condition] = self._rows_of_chunk(part, condition)
                rows = self._compared[part, condition]
                selected, exact = selected.narrowed(rows), exact and rows is not None
        return selected, exact

    def _rows_of_chunk(self, chunk: MemtableChunk, condition: Condition) -> Rows | None:
        """Exactly the rows that meet an equality; None for other conditions."""
        row_ids = self.scope.row_ids_of(condition)
        if row_ids is not None:
            return chunk.rows_with_ids(row_ids)
        if condition not in self._equalities:
            self._equalities[condition] = stored_equality(condition, self.scope)
        equality = self._equalities[condition]
        if equality is None or Index.TERMS in self.scope.excluded_indexes:
            return None
        if not chunk.has(equality.column):
            return np.empty(0, dtype=np.int64)
        return np.flatnonzero(equality.of(single_array(chunk.column(equality.column, None))))
