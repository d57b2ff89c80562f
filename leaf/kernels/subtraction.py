"""Takes deleted rows out of a partial, where the result is as good as that of the other rows.

Counts and sums of integers are exact. A minimum or maximum survives unless its own value goes. A
float that has come and gone leaves its rounding error behind, so a sum of floats must stay large
beside all that was taken out of it.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final, NamedTuple

import numpy as np
import pyarrow as pa

from leaf.kernels.grouping import (
    CodePartial,
    Places,
    Reducer,
    combined_codes,
    merged,
    shared_groups,
    some_groups,
)
from leaf.kernels.plan import Call, KernelPlan
from leaf.kernels.states import State

_CANCELLATION_MAX: Final = 1 << 10
"""A sum of floats may be this many times smaller than what it lost: 10 of 53 bits."""


class Net(NamedTuple):
    """A partial, and for each of its sums of floats a bound on the magnitudes that have left it."""

    partial: CodePartial
    lost: CodePartial | None = None

    @property
    def size_bytes(self) -> int:
        """Bytes in memory."""
        return self.partial.size_bytes + (self.lost.size_bytes if self.lost else 0)


def for_removed_rows(plan: KernelPlan) -> KernelPlan:
    """The plan for rows to subtract. It adds the extremes of each argument of a sum of floats."""
    extremes = [
        Call(State(function, pa.float64()), call.argument, call.only)
        for call in plan.states
        if _sums_floats(call.state)
        for function in ("min", "max")
    ]
    return replace(plan, extra=(*plan.extra, *extremes))


def all_lost(parts: Sequence[CodePartial | None], sizes: Sequence[int]) -> CodePartial | None:
    """What some partials have lost together."""
    known = [one for one in parts if one is not None]
    return merged(known, sizes, [Reducer.SUM] * len(known[0].slots)) if known else None


def subtracted(
    net: Net, removed: CodePartial, plan: KernelPlan, sizes: Sequence[int]
) -> Net | None:
    """Subtracts a partial of :func:`for_removed_rows`; None if all rows must be read again."""
    partial, places = net.partial, _places(net.partial, removed, sizes)
    slots = [slot.copy() for slot in partial.slots]
    has_rows, is_counted = np.zeros(removed.groups, np.bool_), False
    first, floats = 0, list[int]()
    for call in plan.states:
        own = range(first, first := first + len(call.state.reducers))
        np.subtract.at(slots[own[0]], places, removed.slots[own[0]])
        is_left = slots[own[0]][places] > 0
        has_rows |= is_left
        is_counted |= call.counts_rows
        for at, reducer in zip(own[1:], call.state.reducers[1:], strict=True):
            before, gone = slots[at][places], removed.slots[at]
            if reducer is Reducer.SUM:
                slots[at][places] = np.where(is_left, before - gone, 0)
            elif (is_left & (before == gone)).any():
                return None
            else:
                slots[at][places] = np.where(is_left, before, _neutral(reducer, before))
        floats += own[:1] if _sums_floats(call.state) else ()
    if partial.keys and not (is_counted or has_rows.all()):
        return None  # Such a group may still have rows whose arguments are NULL.
    lost = net.lost
    if floats:
        extremes = np.abs(np.nan_to_num(removed.slots[first + 1 :: 2], posinf=0, neginf=0))
        largest = np.maximum(extremes[::2], extremes[1::2])
        gone_now = tuple(removed.slots[at] * one for at, one in zip(floats, largest, strict=True))
        lost = all_lost([lost, replace(removed, slots=gone_now)], sizes)
        assert lost is not None
        lost_places = _places(lost, removed, sizes)
        for at, magnitudes in zip(floats, lost.slots, strict=True):
            sums, is_left = np.abs(slots[at + 1][places]), slots[at][places] > 0
            if (is_left & ~(magnitudes[lost_places] / _CANCELLATION_MAX <= sums)).any():
                return None
            if not np.isfinite(sums).all():
                return None
    partial = replace(partial, slots=tuple(slots))
    if partial.keys and not has_rows.all():
        partial = some_groups(partial, np.delete(np.arange(partial.groups), places[~has_rows]))
    return Net(partial, lost)


def _sums_floats(state: State) -> bool:
    return state.reducers == (Reducer.SUM, Reducer.SUM)  # Integers need a third slot.


def _places(whole: CodePartial, part: CodePartial, sizes: Sequence[int]) -> Places:
    """Where each group of ``part`` is in ``whole``, which has all of them."""
    if not whole.keys:
        return np.zeros(1, np.intp)
    places, known = shared_groups(*(combined_codes(one.keys, sizes) for one in (whole, part)))
    assert known.all()
    return places


def _neutral(reducer: Reducer, like: np.ndarray) -> float:
    limits = (-np.inf, np.inf) if like.dtype == np.float64 else (-(1 << 63), (1 << 63) - 1)
    return limits[reducer is Reducer.MIN]
