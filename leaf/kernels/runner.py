"""The entry to the kernels: gives the result of a fragment, or None for what DuckDB must run.

Plans are cached. So is the fact that the kernels can't run a fragment, which costs time to find
out.
"""

from collections.abc import Mapping, Sequence
from typing import Final

import pyarrow as pa

from alder.runtime.lru import CacheUsage, LruCache
from alder.v1 import leaf_pb2
from leaf.engine.duckdb_pool import Engine
from leaf.engine.projection import Projection, engine_names
from leaf.kernels.aggregation import Aggregated, Aggregation
from leaf.kernels.column_codes import ColumnCodes
from leaf.kernels.grouping import Unsupported
from leaf.kernels.memoised import FragmentCache, MemoisedPartials
from leaf.kernels.partials import PartialBuilder
from leaf.kernels.plan import KernelPlan, kernel_plan
from leaf.kernels.row_values import ReadContext
from leaf.kernels.tail_partials import ScanTask
from leaf.kernels.top_groups import NONE_REQUESTED, RequestedGroups
from leaf.snapshot.partial_cache import PartialCache

_PLANS_MAX: Final = 512


class Kernels:
    """Aggregates fragments on codes. Thread-safe; calls may block on the store and the engine."""

    def __init__(
        self, engine: Engine, partials: PartialCache, codes_bytes: int, dictionary_bytes: int
    ) -> None:
        self._engine = engine
        self._partials = partials
        self._columns = ColumnCodes(engine, codes_bytes, dictionary_bytes)
        self._plans: LruCache[bytes, KernelPlan | Unsupported] = LruCache(_PLANS_MAX)

    def cache_usage(self) -> Mapping[str, CacheUsage]:
        """What the kernels keep, by what it is."""
        return self._columns.usage()

    def aggregate(
        self,
        fragment: leaf_pb2.Fragment,
        name: bytes,
        projected: Projection,
        tasks: Sequence[ScanTask],
        context: ReadContext,
        memoise: bool,
        requested: RequestedGroups = NONE_REQUESTED,
    ) -> Aggregated | None:
        """The result of a fragment over parts of shards, or None. ``name`` is its fingerprint.

        Each task notes how many rows matched and whether its partial was cached.

        Raises AlderError: CORRUPT, DEADLINE.
        """
        if not fragment.HasField("aggregation") or projected.watched:
            return None
        try:
            plan = self._plan(fragment, name, projected, context)
            cache = FragmentCache(self._partials, name, projected.needs.stored) if memoise else None
            aggregation = Aggregation(plan, self._columns, context, self._engine, requested)
            return aggregation.run(tasks, cache)
        except (Unsupported, pa.ArrowException):
            self._plans.put(name, Unsupported())
            return None

    def has_all_partials(
        self, name: bytes, tasks: Sequence[ScanTask], context: ReadContext
    ) -> bool:
        """True if the partials of all sealed segments are cached."""
        plan = self._plans.get(name)
        if not isinstance(plan, KernelPlan):
            return False
        try:
            builder = PartialBuilder(plan, self._columns, context)
        except Unsupported:
            return False
        return MemoisedPartials(builder, FragmentCache(self._partials, name)).has_all_partials(
            tasks
        )

    def _plan(
        self,
        fragment: leaf_pb2.Fragment,
        name: bytes,
        projected: Projection,
        context: ReadContext,
    ) -> KernelPlan:
        known = self._plans.get(name)
        if isinstance(known, Unsupported):
            raise Unsupported
        if known is None:
            nothing = projected.needs.schema().empty_table()
            nothing = nothing.rename_columns(engine_names(nothing.num_columns))
            result = self._engine.run(nothing, projected.sql, fragment.sql, context.cancellation)
            known = kernel_plan(fragment, result.schema)
            self._plans.put(name, known)
        return known
