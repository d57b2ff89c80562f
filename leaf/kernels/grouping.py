"""Groups rows by dictionary codes, and merges partials.

A partial has one row per group: a code per key, and slots with numbers that reduce by sum, min or
max. A single row is a partial of itself, so rows and partials are grouped by the same functions.

If there are not many more possible combinations of codes than rows, the combination of a group's
codes is its place in an array. Otherwise the combinations are sorted.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum
from operator import attrgetter
from typing import Final

import numpy as np
from numpy.typing import NDArray

from leaf.compiled import loops
from leaf.format.sorting import run_starts, sorted_pairs
from leaf.scan.unsupported import Unsupported

Codes = NDArray[np.integer]
Numbers = NDArray[np.signedinteger | np.float64]
Places = NDArray[np.intp]
Mask = NDArray[np.bool_]
Kind = np.dtype[np.signedinteger | np.float64]
_DENSE_MIN: Final = 1 << 12
"""Up to this many combinations of codes are always grouped in an array."""
_DENSE_PER_ROW: Final = 4
"""An array also pays for up to this many combinations per row."""
_TRIMMED_ROWS_MIN: Final = 1 << 16
_COMBINED_MAX: Final = 1 << 62
_ABSORBED_FEW: Final = 256
_ABSORBED_MIN: Final = 4
"""A partial with at most 1/N of another's groups is inserted into it without sorting."""


class Reducer(Enum):
    """The operation that merges two values of a slot."""

    SUM = np.add
    MIN = np.minimum
    MAX = np.maximum


@dataclass(frozen=True, slots=True)
class Slot:
    """The input of one slot: a number per row, or the same number ``each`` (``values`` None).

    Rows where ``valid`` is false add nothing. Without ``values`` the reducer is a sum.
    """

    reducer: Reducer
    values: Numbers | None
    valid: NDArray[np.bool_] | None = None
    each: int = 1

    def part(self, rows: slice | Places) -> Slot:
        """The input for some of the rows."""
        values = None if self.values is None else self.values[rows]
        return Slot(
            self.reducer, values, None if self.valid is None else self.valid[rows], self.each
        )


@dataclass(frozen=True, slots=True)
class CodePartial:
    """One row per group: ``keys`` are codes of global dictionaries, ``slots`` reduced numbers.

    Groups ascend by their codes, the first key first; merging relies on it.
    Slots are int64 or float64; one that reduces by min or max holds the worst number of its type
    where no value was.
    """

    keys: tuple[Codes, ...]
    slots: tuple[Numbers, ...]
    groups: int

    @property
    def size_bytes(self) -> int:
        """Bytes in memory."""
        return sum(array.nbytes for array in (*self.keys, *self.slots))


def grouped(
    keys: Sequence[Codes],
    sizes: Sequence[int],
    slots: Sequence[Slot],
    rows: int,
    kept: NDArray[np.bool_] | None = None,
) -> CodePartial:
    """The groups of the rows that are kept. The codes of ``keys[i]`` are below ``sizes[i]``.

    Without keys there is one group, even for no rows. Raises Unsupported if the keys have too
    many combinations to be numbered.
    """
    if kept is not None and rows > _TRIMMED_ROWS_MIN:
        # A range of time leaves neighbouring rows.
        flags = kept.tobytes()
        own = slice(max(flags.find(1), 0), flags.rfind(1) + 1)
        if 0 < own.stop - own.start < rows * 3 // 4:
            keys, slots = [one[own] for one in keys], [one.part(own) for one in slots]
            kept, rows = kept[own], own.stop - own.start
    if not keys:
        return CodePartial((), tuple(_reduced_whole(slot, rows, kept) for slot in slots), 1)
    combinations = combinations_of(sizes)
    if not is_dense(sizes, rows):
        return _grouped_by_order(keys, sizes, slots, kept)
    found, reduced = _reduced_slots(slots, places_of(keys, sizes, rows, kept), combinations + 1)
    return CodePartial(_separated(found - 1, keys, sizes), reduced, len(found))


def is_dense(sizes: Sequence[int], rows: int) -> bool:
    """True if so many rows are grouped in an array with a place for each combination of codes."""
    return combinations_of(sizes) <= max(_DENSE_MIN, _DENSE_PER_ROW * rows)


def combinations_of(sizes: Sequence[int]) -> int:
    """How many combined codes there are. Raises Unsupported where they can't be numbered."""
    combinations = math.prod(sizes)
    if combinations > _COMBINED_MAX:
        raise Unsupported
    return combinations


def combined_codes(keys: Sequence[Codes], sizes: Sequence[int]) -> Codes:
    """Packs each row's codes into one integer, of a type to which 1 can still be added."""
    combinations = combinations_of(sizes)
    kind: type[np.integer] = np.int64
    if combinations < 1 << 16:
        kind = np.uint16
    elif combinations < 1 << 31:
        kind = np.int32
    combined = keys[0].astype(kind)
    for codes, size in zip(keys[1:], sizes[1:], strict=True):
        combined *= kind(size)
        combined += codes.astype(kind, copy=False)
    return combined


def places_of(
    keys: Sequence[Codes], sizes: Sequence[int], rows: int, kept: NDArray[np.bool_] | None
) -> Codes:
    """One more than the combined code of each row, 0 for a row that isn't kept.

    Multiplying has no branch to predict: on a random mask it is many times as fast as assigning.
    """
    combined = combined_codes(keys, sizes) if keys else np.zeros(rows, dtype=np.uint8)
    combined += 1
    if kept is not None:
        combined *= kept.view(np.uint8)
    return combined


def both(left: Mask | None, right: Mask | None) -> Mask | None:
    """True where both are, None standing for true everywhere."""
    if left is None or right is None:
        return right if left is None else left
    return left & right


def _grouped_by_order(
    keys: Sequence[Codes],
    sizes: Sequence[int],
    slots: Sequence[Slot],
    kept: NDArray[np.bool_] | None,
) -> CodePartial:
    combined = combined_codes(keys, sizes).astype(np.int64, copy=False)
    rows = None if kept is None else np.flatnonzero(kept)
    ordered, positions = sorted_pairs(combined if rows is None else combined.take(rows))
    order = positions.astype(np.intp) if rows is None else rows.take(positions)
    starts = run_starts(ordered)
    reduced: tuple[Numbers, ...] = ()
    if slots:
        numbers, places = np.zeros(len(order), np.int32), np.zeros(len(combined), np.int32)
        numbers[starts] = 1
        places[order] = np.cumsum(numbers, out=numbers)
        _, reduced = _reduced_slots(slots, places, len(starts) + 1)
    firsts = order.take(starts)
    return CodePartial(tuple(codes.take(firsts) for codes in keys), reduced, len(starts))


def merged(
    partials: Sequence[CodePartial], sizes: Sequence[int], reducers: Sequence[Reducer]
) -> CodePartial:
    """Merges one or more partials with the same keys and slots."""
    if len(partials) == 1:
        return partials[0]
    if sizes and len(partials) == 2:
        small, large = sorted(partials, key=attrgetter("groups"))
        if small.groups * _ABSORBED_MIN <= large.groups or small.groups <= _ABSORBED_FEW:
            combined = combined_codes(large.keys, sizes), combined_codes(small.keys, sizes)
            return _with_few_more(large, small, *combined, reducers)
    keys = [np.concatenate(own) for own in zip(*(one.keys for one in partials), strict=True)]
    slots = [
        Slot(reducer, np.concatenate([one.slots[number] for one in partials]))
        for number, reducer in enumerate(reducers)
    ]
    return grouped(keys, sizes, slots, sum(one.groups for one in partials))


def shared_groups(own: Codes, others: Codes) -> tuple[Places, Mask]:
    """Finds the groups that two partials share: indexes in the first, and a mask of the second.

    Both are given by the combined codes of their keys.
    """
    places, known = _places_among(own, others)
    return places[known], known


def some_groups(partial: CodePartial, numbers: Places) -> CodePartial:
    """The groups at these ascending indexes."""
    keys = tuple(codes[numbers] for codes in partial.keys)
    return CodePartial(keys, tuple(slot[numbers] for slot in partial.slots), len(numbers))


def without_last_key(
    partial: CodePartial, reducers: Sequence[Reducer], counted: Mask | None = None
) -> CodePartial:
    """Groups by all keys but the last, and counts the distinct values of the last, without NULL.

    The counts are one more slot. ``counted`` marks the groups of ``partial`` that are counted
    (None: all).
    """
    present = partial.keys[-1] != 0
    present = (present if counted is None else present & counted).astype(np.int64)
    keys = partial.keys[:-1]
    if keys:
        changes = np.zeros(max(0, partial.groups - 1), dtype=bool)
        for codes in keys:
            changes |= codes[1:] != codes[:-1]
        starts = np.concatenate([np.zeros(1, np.intp), np.flatnonzero(changes) + 1])
        starts = starts[: partial.groups]
    else:
        starts = np.zeros(1, dtype=np.intp)
    slots = tuple(
        reducer.value.reduceat(slot, starts) if len(slot) else np.zeros(len(starts), slot.dtype)
        for reducer, slot in zip([*reducers, Reducer.SUM], [*partial.slots, present], strict=True)
    )
    return CodePartial(tuple(codes[starts] for codes in keys), slots, len(starts))


def _with_few_more(
    large: CodePartial,
    small: CodePartial,
    large_codes: Codes,
    small_codes: Codes,
    reducers: Sequence[Reducer],
) -> CodePartial:
    """Merges two partials. That is cheap if the second has few groups, since nothing is sorted."""
    places, known = _places_among(large_codes, small_codes)
    if known.all():
        reduced = [slot.copy() for slot in large.slots]
        for reducer, slot, theirs in zip(reducers, reduced, small.slots, strict=True):
            slot[places] = reducer.value(slot[places], theirs)
        return CodePartial(large.keys, tuple(reduced), large.groups)
    new = ~known
    places += np.cumsum(new) - new
    groups = large.groups + int(np.count_nonzero(new))
    old = np.ones(groups, dtype=bool)
    old[places[new]] = False
    keys, slots = [], []
    for own_codes, other_codes in zip(large.keys, small.keys, strict=True):
        codes = np.empty(groups, np.result_type(own_codes, other_codes))
        codes[old], codes[places] = own_codes, other_codes
        keys.append(codes)
    for reducer, ours, theirs in zip(reducers, large.slots, small.slots, strict=True):
        slot = np.zeros(groups, ours.dtype)
        slot[old] = ours
        slot[places] = np.where(known, reducer.value(slot[places], theirs), theirs)
        slots.append(slot)
    return CodePartial(tuple(keys), tuple(slots), groups)


def _places_among(ascending: Codes, codes: Codes) -> tuple[Places, Mask]:
    """Where each of the codes is, or would have to be put, and whether it is there."""
    places = np.searchsorted(ascending, codes)
    if not len(ascending):
        return places, np.zeros(len(places), dtype=bool)
    return places, ascending.take(places, mode="clip") == codes


def _separated(found: Codes, keys: Sequence[Codes], sizes: Sequence[int]) -> tuple[Codes, ...]:
    if not keys:
        return ()
    separated: list[Codes] = []
    rest = found
    for codes, size in zip(reversed(keys[1:]), reversed(sizes[1:]), strict=True):
        rest, part = np.divmod(rest, size)
        separated.append(part.astype(codes.dtype))
    separated.append(rest.astype(keys[0].dtype))
    return tuple(reversed(separated))


def _reduced_slots(
    slots: Sequence[Slot], places: Codes, size: int
) -> tuple[Places, tuple[Numbers, ...]]:
    """The groups that have rows, and their slots. Group 0 collects the rows that don't count."""
    counts = loops.count_by_group(places, size)
    found = np.flatnonzero(counts[1:] != 0) + 1
    by_mask = {id(None): (places, counts.take(found))}
    reduced: list[Numbers] = []
    for slot in slots:
        if slot.valid is not None and id(slot.valid) not in by_mask:
            own = places * slot.valid.view(np.uint8)
            by_mask[id(slot.valid)] = own, loops.count_by_group(own, size).take(found)
        own, counts = by_mask[id(slot.valid)]
        if slot.values is None:
            reduced.append(counts * slot.each)
            continue
        wide = _slot_type(slot.values)
        totals = np.full(size, _neutral(slot.reducer, wide), wide)
        loops.reduce_by_group(slot.reducer.value, totals, own, slot.values)
        reduced.append(totals.take(found))
    return found, tuple(reduced)


def _reduced_whole(slot: Slot, rows: int, kept: NDArray[np.bool_] | None) -> Numbers:
    """Reduces a slot over all rows that are kept, for an aggregation without keys."""
    mask = both(slot.valid, kept)
    count = rows if mask is None else int(np.count_nonzero(mask))
    values = slot.values
    if values is None:
        return np.asarray([count * slot.each], dtype=np.int64)
    wide = _slot_type(values)
    if slot.reducer is Reducer.SUM:
        chosen = values if mask is None else values * mask
        with np.errstate(over="ignore"):  # A sum of floats may be infinite, as in DuckDB.
            total: Numbers = np.sum(chosen, dtype=wide, keepdims=True)
        return total
    if not count:
        return np.full(1, _neutral(slot.reducer, wide), dtype=wide)
    narrow = values.dtype.type(_neutral(slot.reducer, values.dtype))
    chosen = values if mask is None else np.where(mask, values, narrow)
    best: Numbers = slot.reducer.value.reduce(chosen, keepdims=True).astype(wide)
    return best


def _slot_type(values: Numbers) -> Kind:
    """The type of a reduced slot: the same in all partials, so that neutral numbers stay so."""
    return np.dtype(np.float64 if values.dtype == np.float64 else np.int64)


def _neutral(reducer: Reducer, kind: Kind) -> int | float:
    """The number that changes no sum, minimum or maximum."""
    if reducer is Reducer.SUM:
        return 0
    high = reducer is Reducer.MIN
    if kind == np.float64:
        return np.inf if high else -np.inf
    bits = 8 * kind.itemsize - 1
    return (1 << bits) - 1 if high else -(1 << bits)


class DistinctFlags:
    """Marks which values occur in which group, with one flag for each possible pair."""

    def __init__(self, sizes: Sequence[int]) -> None:
        """``sizes`` are those of the keys, the last one of the values."""
        self._sizes = tuple(sizes)
        self._flags = np.zeros(combinations_of(sizes) + 1, dtype=bool)

    def add(self, keys: Sequence[Codes], rows: int, kept: NDArray[np.bool_] | None) -> None:
        """Marks the pairs of the rows that are kept."""
        loops.mark(self._flags, places_of(keys, self._sizes, rows, kept))

    def counts(self, groups: CodePartial) -> NDArray[np.int64]:
        """How many distinct values, without NULL, each group has."""
        pairs = self._flags[1:].reshape(-1, self._sizes[-1])
        by_group: NDArray[np.int64] = loops.count_in_rows(pairs) - pairs[:, 0]
        if not groups.keys:
            return by_group
        found: NDArray[np.int64] = by_group[combined_codes(groups.keys, self._sizes[:-1])]
        return found
