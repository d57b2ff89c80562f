"""Reuses partials of earlier queries, so that a repeated query reads only the new rows.

Partials of sealed segments are cached one by one and merged. That of a live tail is cached as far
as the tail had come, and the later rows are added (:mod:`leaf.kernels.tail_partials`).

The key of a partial contains all that it depends on: the fragment, the dictionaries of its codes,
and the rows. So a partial that is found is right, and none has to be invalidated. Only the key of a
live tail names just its beginning, so there it is checked that all these rows are still alive.
"""

from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from typing import Final, TypeVar

from leaf.kernels.grouping import CodePartial
from leaf.kernels.partials import PartialBuilder
from leaf.kernels.tail_partials import ScanTask, TailPartial, later_rows, tails
from leaf.segment.reader import Segment
from leaf.snapshot.partial_cache import PartialCache, rows_key

T = TypeVar("T")
_TAIL: Final = "tail"
_SEGMENT_KEY_BYTES: Final = 128
"""About what each segment adds to the key of a merged partial."""


@dataclass(frozen=True, slots=True)
class FragmentCache:
    """The cache of partials, the fingerprint of their fragment, and the columns that it reads.

    ``owner`` is the last segment that the query reads. What is cached for several segments or for a
    live tail is removed with it, because that segment is usually the first to be merged.
    """

    partials: PartialCache
    fingerprint: bytes
    columns: Sequence[str] = ()
    owner: object = None

    def put(self, key: Hashable, value: object, size_bytes: int, replace: bool = False) -> None:
        """Caches a value. An existing one is kept, unless ``replace`` is set."""
        self.partials.put(key, value, size_bytes, replace=replace, owner=self.owner)

    def get_or_load(self, key: Hashable, load: Callable[[], T], size: Callable[[T], int]) -> T:
        """Returns the cached value; on a miss, caches the result of ``load``."""
        return self.partials.get_or_load(key, load, size, self.owner)


@dataclass(frozen=True, slots=True)
class GrownTail:
    """The partial of a live tail, ``whole``, and the partials that it was merged from.

    ``before`` was cached (at most one), ``added`` are of the other rows. ``name_before`` and
    ``name`` name the rows of ``before`` and ``whole``; None unless they are the tail's first rows.
    """

    whole: CodePartial
    before: Sequence[CodePartial]
    added: Sequence[CodePartial]
    name_before: Hashable
    name: Hashable


class MemoisedPartials:
    """Partials from the cache; missing ones are built and cached. Made for one query."""

    def __init__(self, builder: PartialBuilder, cache: FragmentCache) -> None:
        self._builder = builder
        self._cache = cache

    def of_segments(self, tasks: Sequence[ScanTask]) -> tuple[Hashable, CodePartial]:
        """The partial of all sealed segments together, and its name in the cache."""
        keys = self._keys(tasks)
        found = self._cache.partials.get(tuple(keys))
        if isinstance(found, CodePartial):
            for task in tasks:
                task.cache_hit = True
            return tuple(keys), found
        # After a seal all segments but the last one have been merged before.
        earlier = self._cache.partials.get(tuple(keys[:-1]))
        parts = [earlier] if isinstance(earlier, CodePartial) else []
        done = len(keys) - 1 if parts else 0
        for task in tasks[:done]:
            task.cache_hit = True
        pairs = zip(keys[done:], tasks[done:], strict=True)
        entries = [(key, task, self._cache.partials.get(key)) for key, task in pairs]
        missing = [task for _, task, cached in entries if not isinstance(cached, CodePartial)]
        built = self._builder.build_each(missing)
        for key, task, cached in entries:
            part = cached if isinstance(cached, CodePartial) else next(built)
            task.cache_hit = part is cached
            task.cache_missed = not task.cache_hit
            if task.cache_missed:
                segment = task.shard_part.data
                self._cache.partials.put(key, part, part.size_bytes, replace=False, owner=segment)
            parts.append(part)
        together = self._builder.merged(parts)
        if len(parts) > 1:
            size_bytes = together.size_bytes + _SEGMENT_KEY_BYTES * len(keys)
            self._cache.put(tuple(keys), together, size_bytes)
        return tuple(keys), together

    def lacking(self, tasks: Sequence[ScanTask]) -> list[ScanTask]:
        """The tasks of those sealed segments whose partials are not cached."""
        keys, partials = self._keys(tasks), self._cache.partials
        if tuple(keys) in partials:
            return []
        sealed = [task for task in tasks if isinstance(task.shard_part.data, Segment)]
        return [task for task, key in zip(sealed, keys, strict=True) if key not in partials]

    def of_tails(self, tasks: Sequence[ScanTask]) -> list[GrownTail]:
        """The partial of each live tail; a cached one is continued if possible."""
        return [self._of_tail(tail, own) for tail, own in tails(tasks)]

    def _of_tail(self, tail: Hashable, tasks: Sequence[ScanTask]) -> GrownTail:
        scopes = tuple(dictionary.scope for dictionary in self._builder.dictionaries)
        key = (_TAIL, self._cache.fingerprint, scopes, tail)
        known = self._cache.partials.get(key)
        if isinstance(known, TailPartial) and known.is_beginning_of(tasks):
            before, name_before = [known.partial], (tail, known.rows)
            added = self._added(tasks, known.rows)
        else:
            before, name_before = [], None
            added = self._builder.build(tasks)
        whole = self._builder.merged([*before, *added])
        grown = TailPartial(sum(task.selected.rows_count for task in tasks), whole)
        if not grown.is_beginning_of(tasks):
            return GrownTail(whole, before, added, name_before, None)
        if not isinstance(known, TailPartial) or known.rows < grown.rows:
            self._cache.put(key, grown, whole.size_bytes, replace=True)
        return GrownTail(whole, before, added, name_before, (tail, grown.rows))

    def _keys(self, tasks: Sequence[ScanTask]) -> list[Hashable]:
        """The cache key of each sealed segment's partial."""
        scopes = tuple(dictionary.scope for dictionary in self._builder.dictionaries)
        return [
            (self._cache.fingerprint, scopes, *rows_key(task.shard_part.data, task.selected))
            for task in tasks
            if isinstance(task.shard_part.data, Segment)
        ]

    def _added(self, tasks: Sequence[ScanTask], rows: int) -> list[CodePartial]:
        """The partials of a live tail without its first rows; none where there are no others."""
        later = later_rows(tasks, rows, self._cache.columns)
        added = self._builder.build(later) if later else []
        tasks[-1].rows_matched = sum(task.rows_matched for task in later)
        return added
