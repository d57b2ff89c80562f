"""Reuses partials of earlier queries, so that a repeated query reads only the rows that changed.

The partials of a window's pieces (:mod:`leaf.windows.window`) are cached one by one and merged.
That of a live tail is cached as far as the tail had come, and the later rows are added
(:mod:`leaf.kernels.tail_partials`).

An entry says which rows and dictionaries it was made of, so none has to be invalidated. If a few of
these rows have changed, it is brought up to date and replaced.
"""

import itertools
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Final

import pyarrow as pa
import xxhash
from pyroaring import FrozenBitMap

from leaf.kernels.grouping import CodePartial
from leaf.kernels.partials import PartialBuilder
from leaf.kernels.subtraction import Net, all_lost, for_removed_rows, subtracted
from leaf.kernels.tail_partials import TailPartial, later_rows, tails
from leaf.scan.tasks import ScanTask, copied_rows
from leaf.segment.dead_rows import rows_of
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.partial_cache import PartialCache, hidden_rows
from leaf.snapshot.selection import SelectedRows
from leaf.windows.window import Piece, Window

_PIECE_KEY_BYTES: Final = 128
"""About what each piece adds to a merged partial."""
_CHANGED_SHARE: Final = 8
"""If more than 1/N of the rows have changed, reading all of them is cheaper."""
_NUMBERS: Final = itertools.count()


@dataclass(frozen=True, eq=False)
class Kept:
    """The partial of some pieces, with the rows of their segments that were ``hidden``.

    ``scopes`` are the number of its states, and the scopes of its dictionaries.
    """

    net: Net
    scopes: tuple[int, ...]
    hidden: Mapping[Hashable, FrozenBitMap]
    number: int = field(default_factory=_NUMBERS.__next__)

    @property
    def partial(self) -> CodePartial:
        """The groups."""
        return self.net.partial

    @property
    def size_bytes(self) -> int:
        """Bytes in memory."""
        bitmaps = {id(one): one.__sizeof__() for one in self.hidden.values() if one}
        return self.net.size_bytes + _PIECE_KEY_BYTES * len(self.hidden) + sum(bitmaps.values())


@dataclass(frozen=True, slots=True)
class Derived:
    """Caches values that are computed from one kept partial, and removes them with it."""

    cache: PartialCache
    kept: Kept

    def __contains__(self, key: Hashable) -> bool:
        return (self.kept.number, key) in self.cache

    def get(self, key: Hashable) -> object:
        """The cached value, or None."""
        return self.cache.get((self.kept.number, key))

    def put(self, key: Hashable, value: object, size_bytes: int) -> None:
        """Caches or replaces a value."""
        self.cache.put((self.kept.number, key), value, size_bytes, owner=self.kept)

    def get_or_load[T](self, key: Hashable, load: Callable[[], T], size: Callable[[T], int]) -> T:
        """Returns the cached value; on a miss, caches the result of ``load``."""
        return self.cache.get_or_load((self.kept.number, key), load, size, self.kept)


@dataclass(frozen=True, slots=True)
class GrownTail:
    """The partial of a live tail, ``whole``, and the partials that it was merged from.

    ``before`` was cached (at most one), ``added`` are of the other rows. ``name_before`` and
    ``name`` name the rows of ``before`` and ``whole``.
    """

    whole: CodePartial
    before: Sequence[CodePartial]
    added: Sequence[CodePartial]
    name_before: Hashable
    name: Hashable


class MemoisedPartials:
    """Partials from the cache; missing ones are built and cached. Made for one query."""

    def __init__(self, builder: PartialBuilder, cache: PartialCache, window: Window) -> None:
        self._builder, self._window = builder, window
        self.cache: Final = cache
        self._scopes = len(builder.plan.states), *[one.scope for one in builder.dictionaries]

    def of_segments(self) -> Kept | None:
        """The partial of all pieces together; None if there are none."""
        pieces = self._window.pieces
        for piece in pieces:
            piece.task.cache_hit = True
        return self._together(self._window.key, pieces) if pieces else None

    def lacking(self) -> list[Piece]:
        """The pieces whose partials have to be built."""
        left = self._window.pieces
        for key in (self._window.key, (self._window.key, "lasting")):
            if (kept := self._cached(key)) and kept.hidden.keys() <= {one.key for one in left}:
                left = [one for one in left if one.key not in kept.hidden]
        return [one for one in left if not self._cached(one.key)]

    def of_edges(self) -> list[CodePartial]:
        """The partial of the window's edges, if they have rows."""
        if not (edges := self._window.edges):
            return []
        key, rows = (Window, self._window.key), (self._scopes, *map(_name_of_rows, edges))
        known = self.cache.get(key)
        if isinstance(known, tuple) and known[0] == rows:
            return [known[1]]
        partial = self._builder.merged(self._builder.build(edges))
        self._window.count_matches(edges)
        self.cache.put(key, (rows, partial), partial.size_bytes, owner=self._owner)
        return [partial]

    def of_tails(self) -> list[GrownTail]:
        """The partial of each live tail; a cached one is continued if possible."""
        narrowed = self._window.tail
        grown = [self._of_tail(replica, own) for replica, own in tails(narrowed).items()]
        self._window.count_matches(narrowed)
        return grown

    @cached_property
    def _owner(self) -> object:
        """Without a moving window, that is the last segment, which is the first to be merged."""
        pieces = self._window.pieces
        last = pieces[-1].task.shard_part.data if pieces else None
        return self._window.owner_of(self._window.key, last)

    @cached_property
    def _hidden(self) -> dict[Hashable, FrozenBitMap]:
        pieces = self._window.pieces
        tasks = {id(one.task): one.task for one in pieces}
        by_task = {number: hidden_rows(task.selected) for number, task in tasks.items()}
        return {one.key: by_task[id(one.task)] for one in pieces}

    def _cached(self, key: Hashable) -> Kept | None:
        kept = self.cache.get((Kept, key))
        return kept if isinstance(kept, Kept) and kept.scopes == self._scopes else None

    def _keep(self, key: Hashable, net: Net, pieces: Sequence[Piece], owner: object) -> Kept:
        kept = Kept(net, self._scopes, {one.key: self._hidden[one.key] for one in pieces})
        self.cache.put((Kept, key), kept, kept.size_bytes, owner=owner)
        return kept

    def _together(self, key: Hashable, pieces: Sequence[Piece]) -> Kept:
        if len(pieces) == 1:
            return self._each(pieces)[0]
        kept, parts, left = self._cached(key), list[Net](), pieces
        if kept and kept.hidden == {one.key: self._hidden[one.key] for one in pieces}:
            return kept
        lasting = [one for one in pieces if not one.is_brief]
        if kept and (net := self._updated(kept, pieces)):
            parts, left = [net], [one for one in pieces if one.key not in kept.hidden]
        elif 0 < len(lasting) < len(pieces):
            parts = [self._together((key, "lasting"), lasting).net]
            left = [one for one in pieces if one.is_brief]
        parts += [one.net for one in self._each(left)]
        return self._keep(key, self._merged(parts), pieces, self._owner)

    def _each(self, pieces: Sequence[Piece]) -> list[Kept]:
        """The partial of each piece."""
        window, found, missing = self._window, list[Kept](), list[Piece]()

        def keep(piece: Piece, net: Net) -> Kept:
            owner = window.owner_of(piece.key, piece.task.shard_part.data)
            return self._keep(piece.key, net, [piece], owner)

        for piece in pieces:
            if (kept := self._cached(piece.key)) is None:
                missing.append(piece)
            elif kept.hidden[piece.key] == self._hidden[piece.key]:
                found.append(kept)
            elif net := self._updated(kept, [piece]):
                found.append(keep(piece, net))
            else:
                missing.append(piece)
        # A moving window lists the rows of each piece, which takes memory.
        for some in [[one] for one in missing] if window.motion else [missing] * bool(missing):
            tasks = [window.narrowed(replace(one.task), one.spans) for one in some]
            partials = self._builder.build_each(tasks)
            for piece, task, partial in zip(some, tasks, partials, strict=True):
                piece.task.cache_hit, piece.task.cache_missed = False, True
                piece.task.rows_matched += 0 if task.pruned else task.rows_matched
                found.append(keep(piece, Net(partial)))
        return found

    def _merged(self, parts: Sequence[Net]) -> Net:
        partial = self._builder.merged([one.partial for one in parts])
        return Net(partial, all_lost([one.lost for one in parts], self._builder.sizes()))

    def _updated(self, kept: Kept, pieces: Sequence[Piece]) -> Net | None:
        """A kept partial for the rows that are visible now; None if it is no help.

        It is none if it has other pieces than these, or if the rows that went can't be subtracted.
        """
        own = [one for one in pieces if one.key in kept.hidden]
        if len(own) < len(kept.hidden):
            return None
        pairs = [(one, kept.hidden[one.key], self._hidden[one.key]) for one in own]
        if not (pairs := [(one, old, new) for one, old, new in pairs if old != new]):
            return kept.net
        segments = {id(one.task): (one.task, old, new) for one, old, new in pairs}.values()
        changed = sum(old.symmetric_difference_cardinality(new) for _, old, new in segments)
        if changed * _CHANGED_SHARE > sum(task.shard_part.data.rows for task, _, _ in segments):
            return None
        builder, net = self._builder, kept.net
        builder.reader.cancellation.may_take_long()
        if added := self._copies([(one, old - new) for one, old, new in pairs]):
            net = self._merged([net, *map(Net, builder.build(added))])
        removed = self._copies([(one, new - old) for one, old, new in pairs])
        if removed:
            with_extremes = builder.with_plan(for_removed_rows(builder.plan))
            gone = with_extremes.merged(with_extremes.build(removed))
        self._window.count_matches([*added, *removed])
        return subtracted(net, gone, builder.plan, builder.sizes()) if removed else net

    def _copies(self, changes: Sequence[tuple[Piece, FrozenBitMap]]) -> list[ScanTask]:
        """Copies those of some rows of segments that are in the pieces; a chunk for each shard."""
        window, tasks = self._window, list[ScanTask]()
        by_shard = itertools.groupby(changes, lambda one: one[0].task.shard_part.replica)
        for _, own in by_shard:
            tables, copies = list[pa.Table](), dict[int, ScanTask]()
            for piece, rows in (one for one in own if one[1]):
                part = piece.task.shard_part
                if (copy := copies.get(id(piece.task))) is None:
                    table = copied_rows(SelectedRows(part.data, rows_of(rows)), window.needs)
                    copy = copies[id(piece.task)] = ScanTask.of_copy(table, part)
                inside = window.narrowed(copy, piece.spans).selected
                if inside.rows_count and isinstance(chunk := inside.part, MemtableChunk):
                    tables.append(chunk.table if inside.is_whole else chunk.table.take(inside.rows))
            tasks += [ScanTask.of_copy(pa.concat_tables(tables), part)] if tables else []
        return tasks

    def _of_tail(self, replica: int, tasks: Sequence[ScanTask]) -> GrownTail:
        first = tasks[0].shard_part.data
        key = TailPartial, self._window.key, replica
        origin = key, self._scopes, first.first_block if isinstance(first, MemtableChunk) else None
        known = self.cache.get(key)
        known = known if isinstance(known, TailPartial) and known.origin == origin else None
        if known and known.is_beginning_of(tasks):
            before, name_before = [known.partial], known.name
            later = later_rows(tasks, known.rows, self._window.needs.stored)
            added = self._builder.build(later) if later else []
            tasks[-1].rows_matched = sum(task.rows_matched for task in later)
        else:
            before, name_before = [], None
            added = self._builder.build(tasks)
        grown = TailPartial.of(tasks, self._builder.merged([*before, *added]), origin)
        # A query at an earlier cut does not replace the partial of more rows.
        if not known or (known.name != grown.name and known.rows <= grown.rows):
            self.cache.put(key, grown, grown.partial.size_bytes, owner=self._owner)
        return GrownTail(grown.partial, before, added, name_before, grown.name)


def _name_of_rows(task: ScanTask) -> Hashable:
    chunk, rows = task.shard_part.data, task.selected.rows
    assert isinstance(chunk, MemtableChunk)
    return chunk.number, None if rows is None else xxhash.xxh3_128_digest(rows.tobytes())
