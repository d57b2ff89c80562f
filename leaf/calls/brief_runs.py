"""Runs brief fragments on the event loop, because two thread switches take longer than they do.

Operators announce all work that is not bounded by a few thousand rows or a few hundred blocks
(:meth:`Cancellation.may_take_long`). A kind of fragment runs on the loop if its last run announced
nothing, and read the same segments, whose metadata is therefore cached. If it announces long work
there, it starts again on a thread. Elapsed time plays no part, since it grows with the load.
"""

from collections.abc import Callable, Hashable, Iterable
from functools import partial
from typing import Final

from alder.v1 import leaf_pb2
from alder_common.fragments.request_kinds import kind_of
from alder_common.tasks.lanes import Workers
from leaf.engine.duckdb_pool import Cancellation, NeedsThread
from leaf.node.threads import in_turn
from leaf.snapshot.view import ShardView

_KINDS_MAX: Final = 1 << 10
_SQL_CHARACTERS_MAX: Final = 4_000


class BriefRuns:
    """Chooses between the event loop and a thread. Without ``uses_loop``, always a thread."""

    def __init__(self, workers: Workers, uses_loop: bool) -> None:
        self._workers, self._uses_loop = workers, uses_loop
        self._brief: set[Hashable] = set()

    async def run[T](
        self,
        call: Callable[[Cancellation], T],
        request: leaf_pb2.FragmentRequest,
        views: Iterable[ShardView],
        timeout_s: float | None,
    ) -> T:
        """Runs a read-only call for a fragment. Raises AlderError(DEADLINE), and its errors."""
        fragment = request.fragment
        is_large = (
            len(fragment.sql) > _SQL_CHARACTERS_MAX or fragment.inputs or fragment.key_filters
        )
        if is_large or not self._uses_loop:
            return await in_turn(self._workers, call, timeout_s)
        kind = kind_of(request), *[id(one.segments) for one in views]
        if kind in self._brief:
            try:
                return self._noting(kind, call, Cancellation(brief=True))
            except NeedsThread, MemoryError:
                pass
        return await in_turn(self._workers, partial(self._noting, kind, call), timeout_s)

    def _noting[T](
        self, kind: Hashable, call: Callable[[Cancellation], T], cancellation: Cancellation
    ) -> T:
        self._brief.discard(kind)
        found = call(cancellation)
        if not cancellation.is_long:
            if len(self._brief) >= _KINDS_MAX:
                self._brief.clear()
            self._brief.add(kind)
        return found
