"""Finds the few rows of a shard's segments that an equality leaves, for all segments at once.

The calls of a search depend on its conditions, and not on the number of segments. If too many
rows are left, operators search each segment by itself (:mod:`leaf.query.index_filter`).
"""

from collections.abc import Sequence
from functools import reduce
from math import inf, prod
from operator import and_
from typing import Any, Final, TypeGuard, cast

import numpy as np
from numpy.typing import NDArray

from alder_common.arrays.buffers import numbers_of, single_array
from leaf.compiled.page_loops import Malformed
from leaf.compiled.page_source import ROW_BITS
from leaf.indexes import zones
from leaf.query.prepared import PreparedFragment
from leaf.query.shard_read import ShardAtCut
from leaf.remote.requests import AT_ONCE
from leaf.scan.checks import Comparison, ValueCheck
from leaf.scan.conditions import EQUAL_OR_IN
from leaf.scan.row_fetch import fetch_values
from leaf.scan.row_values import ValueReader
from leaf.segment.equalities import INDEXES, Equality
from leaf.segment.page_reader import Positions
from leaf.segment.reader import Segment
from leaf.segment.segment_rows import SegmentRows, raw_columns

VALUES_MAX: Final = 64
"""A longer IN list is looked up in each segment's whole dictionary."""
_BRIEF_ENTRIES: Final = 1 << 14
"""To read more entries of an index may take long."""
_FIRST_WAVE: Final = 8
_WAVE_MAX: Final = 256
"""Segments are searched in waves, which bounds memory, and lets a LIMIT stop early."""
_ENTRIES_PER_ROW: Final = 64
"""Reading this many entries of an index costs as much as checking one row."""
_CHECKED_ROWS_MAX: Final = 1 << 11
"""More rows are not read to check a range that has an index."""
_LIKELY_ROWS_MAX: Final = 4
_SPARE_ROWS: Final = 1.5
NO_ROWS: Final = SegmentRows((), np.empty(0, np.int64))


class _GivenUp(Exception):
    """Operators must search each segment by itself."""


def is_equality(check: ValueCheck) -> TypeGuard[Comparison]:
    """True for a comparison that an index may find."""
    if not isinstance(check, Comparison):
        return False
    is_listed = check.operator in EQUAL_OR_IN and len(check.values) <= VALUES_MAX
    return is_listed and check.column.startswith(("string:", "int:", "bool:", "_key"))


def search_of(shard: ShardAtCut, prepared: PreparedFragment, rows_max: int) -> Search | None:
    """The search for a fragment's rows in a shard; None if there can't be one."""
    if not (shard.places and prepared.terms) or shard.subset or shard.filter.scope.excluded_indexes:
        return None
    checks = prepared.value_checks
    equalities = [*filter(is_equality, checks)]
    return Search(shard, checks, equalities, rows_max) if equalities else None


class Search:
    """Searches the segments of a shard for the rows that pass all checks.

    Methods return None if more than ``rows_max`` rows would have to be read. They raise AlderError:
    CORRUPT, DEADLINE.
    """

    def __init__(
        self,
        shard: ShardAtCut,
        checks: Sequence[ValueCheck],
        equalities: Sequence[Comparison],
        rows_max: int,
    ) -> None:
        self._shard, self._checks, self._rows_left = shard, checks, rows_max
        self._equalities = equalities
        self._candidates = self._searched = self._with_rows = self._counted = 0
        self._paths: list[str] = []
        self._order: list[str] = []
        # A round of requests takes longer than many searches.
        self._first_wave = AT_ONCE if shard.view.segments.remote_bytes else _FIRST_WAVE
        self.estimate = 0
        """The rows that the most selective index has, in the segments searched so far."""
        self.needed_later: Sequence[str] = ()
        """Columns that are read along with those of the checks, if very few rows are left."""
        self.requested_later: Sequence[str] = ()
        """Like ``needed_later``, but of any kind, and only requested from object storage."""

    def count(self) -> int | None:
        """The number of rows. None is read if an index has their number."""
        rows = self.rows(counts=len(self._checks) == 1)
        return None if rows is None else len(rows) + self._counted

    def rows(self, enough: int | None = None, counts: bool = False) -> SegmentRows | None:
        """All rows, or the first ``enough``."""
        found, places = NO_ROWS, self._shard.places
        size = _WAVE_MAX if enough is None else self._first_wave
        try:
            while places and (enough is None or len(found) < enough):
                wanted = inf if enough is None else enough - len(found)
                more, done = self._wave(places[:size], wanted, counts)
                found, places, size = found + more, places[done:], min(2 * size, _WAVE_MAX)
        except _GivenUp, Malformed:
            return None
        return found if enough is None or len(found) <= enough else found.taken(slice(enough))

    def first(self, column: str, descending: bool, limit: int, alone: bool) -> SegmentRows | None:
        """The rows that come first by a column of numbers, in that order.

        Unless the column decides ``alone``, rows that tie with the last one are included.
        """
        places, bests = self._best_first(column, descending)
        self._order = [f"order({_path_of(column)})"]
        found, keys, size = NO_ROWS, np.empty(0, np.int64), self._first_wave
        try:
            while places:
                if len(keys) >= limit:
                    last = keys.item(-1)
                    ahead = bests[: _WAVE_MAX + 1]
                    needed = sum([one > last if descending else one < last for one in ahead])
                    size = min(size, needed + (0 if alone else ahead.count(last)))
                    if not size:
                        break
                wanted = limit - len(keys) if len(keys) < limit else inf
                more, done = self._wave(places[:size], wanted, False)
                places, bests, size = places[done:], bests[done:], min(4 * size, _WAVE_MAX)
                if more.rows_count > 2 * limit:
                    more = _in_best_zones(more, column, descending, limit)
                if more.rows_count:
                    own = _keys(more, column, self._shard.reader)
                    keys = np.concatenate([keys, own]) if len(keys) else own
                    order = _first(keys, descending, limit, alone)
                    found, keys = (found + more).taken(order), keys[order]
        except _GivenUp, Malformed:
            return None
        return found

    def _best_first(self, column: str, descending: bool) -> tuple[Sequence[int], list[Any]]:
        """The segments in the order of their bounds, and a value that none of their rows beats."""
        segments = self._shard.view.segments

        def ordered() -> tuple[list[int], list[Any]]:
            bounds, first = segments.bounds(column), inf if descending else -inf
            bests = (bounds.highs if descending else bounds.lows).astype(object)
            bests[~bounds.known] = first
            bests[bounds.nulls == bounds.sizes] = -first
            places = sorted(range(len(bests)), key=bests.__getitem__, reverse=descending)
            return places, bests[places].tolist()

        places, bests = segments.derived(("best first", column, descending), ordered)
        if len(self._shard.places) == len(places):
            return places, bests
        wanted = set(self._shard.places)
        kept = [at for at, place in enumerate(places) if place in wanted]
        return [places[at] for at in kept], [bests[at] for at in kept]

    def _wave(self, places: Sequence[int], enough: float, counts: bool) -> tuple[SegmentRows, int]:
        """The rows of some first segments that probably have ``enough``, and how many those are."""
        shard = self._shard
        shard.cancellation.check()
        if self._searched + len(places) > _WAVE_MAX:
            shard.cancellation.may_take_long()
        segments = [*map(shard.view.segments.__getitem__, places)]
        columns = [raw_columns(segments, [one.column]) for one in self._equalities]
        if others := {
            at for own in columns for at, one in enumerate(own) if one.index not in INDEXES
        }:
            if len(others) == len(places):
                raise _GivenUp
            indexed = [place for at, place in enumerate(places) if at not in others]
            rest = self._one_by_one([places[at] for at in sorted(others)])
            return (self._wave(indexed, inf, counts)[0] + rest if indexed else rest), len(places)
        found = [
            Equality(own, [*{*one.values}])
            for own, one in zip(columns, self._equalities, strict=True)
        ]
        least = [*map(min, zip(*[one.counts for one in found], strict=True))]
        done = _enough_segments(segments, found, enough, len(found) < len(self._checks))
        chosen = [at for at in range(done) if least[at]]
        for one, check in zip(found, self._equalities, strict=True):
            self._paths += [f"{path}({_path_of(check.column)})" for path in one.paths]
        self._searched, self._with_rows = self._searched + done, self._with_rows + len(chosen)
        partly_visible = shard.partly_visible
        if counts and found[0].exact:
            whole = [at for at in chosen if places[at] not in partly_visible]
            self._counted += (count := sum([least[at] for at in whole]))
            self._candidates += count
            chosen = sorted({*chosen}.difference(whole))
        if not chosen:
            return NO_ROWS, done
        positions, unchecked = self._intersection(found, chosen)
        if partly_visible and (partly := [at for at in chosen if places[at] in partly_visible]):
            positions = self._visible(positions, places, partly)
        used = chosen[-1] + 1
        return self._checked(SegmentRows(segments[:used], positions), unchecked), done

    def _intersection(
        self, found: Sequence[Equality], chosen: Sequence[int]
    ) -> tuple[Positions, list[ValueCheck]]:
        """The rows that the indexes leave, and the checks that these may still fail."""
        totals = [sum([one.counts[at] for at in chosen]) for one in found]
        first, *others = sorted(range(len(found)), key=totals.__getitem__)
        self.estimate = max(self.estimate, self._candidates + totals[first])
        if totals[first] > self._rows_left or not found[first].is_listed:
            raise _GivenUp
        if self._candidates + totals[first] > _BRIEF_ENTRIES:
            self._shard.cancellation.may_take_long()
        self._rows_left -= totals[first]
        positions, used = found[first].positions(chosen), [first]
        for at in others:
            one = found[at]
            if len(positions) * _ENTRIES_PER_ROW > one.entries(chosen) and one.is_listed:
                positions = positions[one.holds(positions, chosen)]
                used.append(at)
        self._candidates += len(positions)
        known = [self._equalities[at] for at in used if found[at].exact]
        return positions, [one for one in self._checks if one not in known]

    def _visible(
        self, positions: Positions, places: Sequence[int], partly: Sequence[int]
    ) -> Positions:
        parts, begin = list[Positions](), 0
        for at in partly:
            first, end = positions.searchsorted([at << ROW_BITS, at + 1 << ROW_BITS]).tolist()
            rows = positions[first:end] - (at << ROW_BITS)
            visible = self._shard.task_at(places[at]).selected.narrowed(rows).numbers()
            parts += positions[begin:first], visible + (at << ROW_BITS)
            begin = end
        return np.concatenate([*parts, positions[begin:]])

    def _one_by_one(self, places: Sequence[int]) -> SegmentRows:
        """The rows of segments in which an equality has no index, as is usual in small ones."""
        shard, found, is_exact = self._shard, [], True
        shard.cancellation.may_take_long()
        for place in places:
            segment = shard.view.segments[place]
            candidates = shard.filter.of_segment(segment)
            self._candidates += candidates.count
            self.estimate = max(self.estimate, self._candidates)
            if candidates.count > self._rows_left:
                raise _GivenUp
            self._paths += candidates.paths
            self._searched, self._with_rows = self._searched + 1, self._with_rows + 1
            if not candidates.count:
                self._with_rows -= 1
                continue
            selected, exact = shard.filter.matching(shard.task_at(place).selected)
            if selected.rows_count > self._rows_left:
                raise _GivenUp
            self._rows_left -= selected.rows_count
            is_exact &= exact
            found.append((segment, selected.numbers()))
        return self._checked(SegmentRows.of(found), () if is_exact else self._checks)

    def _checked(self, rows: SegmentRows, checks: Sequence[ValueCheck]) -> SegmentRows:
        """The rows that pass some checks. No value is read for a range that zone maps decide."""
        unknown = []
        for check in checks if rows.rows_count else ():
            if (
                _is_range(check)
                and rows.rows_count
                and (own := rows.zones(check.column)) is not None
            ):
                possible, sure = zones.matches(own, check.operator, check.values)
                if not possible.all():
                    self._paths.append(f"{zones.PATH}({_path_of(check.column)})")
                    rows, sure = rows.taken(possible), sure[possible]
                if sure.all():
                    continue
            unknown.append(check)
        if not (unknown and (count := rows.rows_count)):
            return rows
        if count > _CHECKED_ROWS_MAX:
            ranges = [one.column for one in unknown if one not in self._equalities]
            if any(one.index for one in raw_columns(rows.segments, ranges)):
                raise _GivenUp
        names, later = [one.column for one in unknown], tuple[str, ...]()
        if count <= _LIKELY_ROWS_MAX:
            names, later = [*names, *self.needed_later], (*self.requested_later,)
        if later and self._shard.reading:
            with rows.reading([*names, *later]):
                values = fetch_values(rows, names, self._shard.reader)
        else:
            values = fetch_values(rows, names, self._shard.reader)
        met = reduce(and_, [one.of(single_array(values[one.column])) for one in unknown])
        return rows if met.all() else rows.taken(met)

    def note_work(self) -> None:
        """Adds what the search has read to the shard's statistics."""
        shard = self._shard
        shard.access_paths.update(dict.fromkeys(self._paths + self._order))
        shard.rows_candidate += self._candidates
        shard.rows_scanned += self._candidates - self._counted
        shard.segments_pruned += len(shard.places) - self._with_rows


def _is_range(check: ValueCheck) -> TypeGuard[Comparison]:
    """True for a comparison that zone maps may decide."""
    is_ordered = isinstance(check, Comparison) and check.operator[0] in "<>"
    return is_ordered and type(cast(Comparison, check).values[0]) is not str


def _enough_segments(
    segments: Sequence[Segment],
    found: Sequence[Equality],
    enough: float,
    has_other_checks: bool,
) -> int:
    """How many of the first segments probably have enough rows, if conditions are independent."""
    if enough == inf:
        return len(segments)
    enough *= _SPARE_ROWS if has_other_checks or len(found) > 1 else 1
    for at, counts in enumerate(zip(*[one.counts for one in found], strict=True)):
        enough -= prod(counts) / segments[at].rows ** (len(counts) - 1)
        if enough <= 0:
            return at + 1
    return len(segments)


def _in_best_zones(rows: SegmentRows, column: str, descending: bool, limit: int) -> SegmentRows:
    """Drops the rows whose zones show that ``limit`` others come before them."""
    own = rows.zones(column)
    if own is None or not own.known.all() or own.nulls.any():
        return rows
    if descending:
        return rows.taken(own.highs >= np.partition(own.lows, -limit)[-limit])
    return rows.taken(own.lows <= np.partition(own.highs, limit - 1)[limit - 1])


def _keys(rows: SegmentRows, column: str, reader: ValueReader) -> NDArray[Any]:
    values = single_array(fetch_values(rows, [column], reader)[column])
    keys = numbers_of(values)
    if values.null_count or (keys.dtype.kind == "f" and np.isnan(keys).any()):
        raise _GivenUp
    return keys


def _first(keys: NDArray[Any], descending: bool, limit: int, alone: bool) -> Positions:
    """The indexes of the first keys, in order."""
    order = keys.argsort()[::-1] if descending else keys.argsort()
    if not alone and len(keys) > limit:
        limit += int(np.count_nonzero(keys[order[limit:]] == keys[order[limit - 1]]))
    return order[:limit]


def _path_of(column: str) -> str:
    return "_id" if column == "_key" else column.partition(":")[2] or column
