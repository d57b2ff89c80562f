"""Recognises a window that moves: a fragment comes again, with bounds a little further on.

This only decides how partials are cut and how long they are kept. No result depends on it.
"""

import itertools
import threading
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass, field
from typing import Final
from weakref import WeakValueDictionary

from alder_common.lru import LruCache
from leaf.windows.ranges import Span

_FRAGMENTS_MAX: Final = 1 << 12
_WINDOWS_MAX: Final = 8
"""So many windows of one fragment are told apart, such as the last hour and the last day."""
_SLIGHT: Final = 1 / 64
"""A shift of up to this share of a window is a move, also backwards: viewers' clocks differ."""
_FAR: Final = 1 / 4
"""A shift of up to this share is a move if it goes forwards, for the second time in a row."""


class Lease:
    """The owner of cache entries, which are removed once no window holds it."""


@dataclass(eq=False, slots=True, weakref_slot=True)
class Motion:
    """The latest bounds of a window, and the leases on what a query with these bounds needs.

    ``number`` stays while the window moves. ``moving`` are the indexes of the ranges that move, the
    fastest first. ``is_suspected``: the bounds have moved once.
    """

    number: int
    spans: Sequence[Span]
    moving: tuple[int, ...] = ()
    is_suspected: bool = False
    leases: dict[Hashable, Lease] = field(default_factory=dict)


class Motions:
    """The windows that a leaf has seen lately. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._recent: LruCache[Hashable, list[Motion]] = LruCache(_FRAGMENTS_MAX)
        self._changes: LruCache[Hashable, tuple[Hashable, int]] = LruCache(_FRAGMENTS_MAX)
        self._leases: WeakValueDictionary[Hashable, Lease] = WeakValueDictionary()
        self._numbers = itertools.count()

    def follow(
        self, name: Hashable, spans: Sequence[Span], length_of: Callable[[int], int]
    ) -> tuple[Motion, Motion | None]:
        """Notes a query's bounds. Returns its window, and the same before it moved, if it did.

        ``length_of`` gives the length of the part of a range that has rows.
        """
        recent = self._recent.get(name) or []
        if same := next((one for one in recent if one.spans == spans), None):
            return same, None
        lengths: dict[int, int] = {}

        def shifts(before: Motion) -> list[float]:
            found = []
            for at, (old, new) in enumerate(zip(before.spans, spans, strict=True)):
                ends = new.low - old.low, new.high - old.high
                if any(ends) and at not in lengths:
                    lengths[at] = max(length_of(at), 1)
                weighted = (end if end >= 0 else -end * _FAR / _SLIGHT for end in ends)
                found.append(max(weighted) / lengths.get(at, 1))
            return found

        before = min(recent, key=lambda one: max(shifts(one)), default=None)
        if before is None or max(own := shifts(before)) > _FAR:
            before, motion = None, Motion(next(self._numbers), spans)
        elif before.is_suspected or max(own) <= _SLIGHT:
            moved = (at for at in range(len(spans)) if own[at] and at not in before.moving)
            new = sorted(moved, key=lambda at: -lengths[at])
            motion = Motion(before.number, spans, (*before.moving, *new), True)
        else:
            motion = Motion(before.number, spans, is_suspected=True)
        with self._lock:
            others = [one for one in self._recent.peek(name) or () if one.number != motion.number]
            # Windows that move stay longer than bounds that were seen once.
            others.sort(key=lambda one: not one.moving)
            self._recent.put(name, [motion, *others[: _WINDOWS_MAX - 1]])
        return motion, before

    def have_changed(self, name: Hashable, bounds: Hashable) -> bool:
        """Notes the bounds of a fragment. True once they have changed twice."""
        last, changes = self._changes.get(name) or (bounds, 0)
        changes += bounds != last
        self._changes.put(name, (bounds, changes))
        return changes >= 2

    def lease(self, motion: Motion, key: Hashable) -> Lease:
        """The lease on a key, which the window holds until it has moved on."""
        if (found := motion.leases.get(key)) is None:
            with self._lock:
                found = motion.leases[key] = self._leases.setdefault(key, Lease())
        return found
