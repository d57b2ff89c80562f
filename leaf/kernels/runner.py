"""The entry to the kernels: gives the result of a fragment, unless DuckDB must run it.

Plans are cached. So is the fact that the kernels can't run a fragment, or are slower at it than
DuckDB, which costs time to find out.
"""

from collections.abc import Hashable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from typing import Final

from alder.v1 import leaf_pb2
from alder_common.lru import CacheUsage, LruCache
from alder_common.telemetry.metrics import Cache
from leaf.engine.duckdb_pool import Engine
from leaf.engine.projection import Projection, engine_names
from leaf.kernels.aggregation import Aggregated, Aggregation
from leaf.kernels.column_codes import ColumnCodes, InputCaches
from leaf.kernels.filters import needs_flags
from leaf.kernels.memoised import MemoisedPartials
from leaf.kernels.partials import PartialBuilder
from leaf.kernels.plan import (
    KernelPlan,
    for_reuse,
    is_too_wide,
    kernel_plan,
    with_integers,
)
from leaf.kernels.top_groups import NONE_REQUESTED, RequestedGroups
from leaf.scan.row_values import ValueReader
from leaf.scan.tasks import ScanTask
from leaf.scan.unsupported import Unsupported
from leaf.segment.descriptions import DOCUMENTS
from leaf.segment.reader import Segment
from leaf.snapshot.partial_cache import PartialCache
from leaf.windows.motion import Motions
from leaf.windows.window import Window

_PLANS_MAX: Final = 512
_VALUES_MAX: Final = 4096
_INPUT_BYTES: Final = 4
"""The usual size of one row of a cached input."""
_BUILDS_MAX: Final = 2
"""An input that is missing again after so many builds does not fit into the cache."""


class Kernels:
    """What the kernels keep from one query to the next. Thread-safe."""

    def __init__(
        self, engine: Engine, partials: PartialCache, codes_bytes: int, dictionary_bytes: int
    ) -> None:
        self.engine: Final = engine
        self.partials: Final = partials
        self.codes_bytes: Final = codes_bytes
        self.inputs: Final = InputCaches(codes_bytes, dictionary_bytes)
        self.motions: Final = Motions()
        self.plans: LruCache[Hashable, KernelPlan | str] = LruCache(_PLANS_MAX, Cache.KERNEL_PLANS)
        self.misses: LruCache[Hashable, int] = LruCache(_VALUES_MAX)
        """For each input, how many queries have missed it."""
        self.builds: LruCache[Hashable, int] = LruCache(_VALUES_MAX)
        """For each input and segment, how often it was built in the background."""

    def cache_usage(self) -> Mapping[str, CacheUsage]:
        """The usage of the kernels' caches, by name."""
        return {
            "codes": self.inputs.segments.usage(),
            "dictionaries": self.inputs.dictionaries.usage(),
        }


@dataclass(frozen=True, slots=True)
class MissingInputs:
    """The inputs of an aggregation that are not cached, and the rows of the segments that lack any.

    ``largest`` identifies the largest of these segments.
    """

    inputs: frozenset[Hashable]
    rows: int
    largest: int


@dataclass(frozen=True, slots=True)
class KernelJob:
    """One aggregation over some parts of shards. ``name`` is the fragment's fingerprint.

    With the ``window`` of the tasks, partials are cached and reused.

    Calls may block on the store and the engine, and raise Unsupported and AlderError: CORRUPT,
    DEADLINE.
    """

    kernels: Kernels
    fragment: leaf_pb2.Fragment
    name: bytes
    projected: Projection
    tasks: Sequence[ScanTask]
    reader: ValueReader
    window: Window | None = None

    @property
    def is_moving(self) -> bool:
        """True if the fragment has been coming again with other bounds."""
        return bool(self.window and self.window.motion)

    def run(self, requested: RequestedGroups = NONE_REQUESTED) -> Aggregated:
        """The result. Each task notes its matching rows and whether it was cached."""
        with self._remembering_refusal():
            builder = self._builder()
            memoised = self._memoised(builder, self.window) if self.window else None
            found = Aggregation(builder, requested).run(self.tasks, memoised)
        if (schema := builder.plan.cast_to) is None:
            return found
        return replace(found, table=found.table.cast(schema, safe=False), is_final=False)

    def has_all_partials(self) -> bool:
        """True if the partials of all sealed segments are cached, but those beside an edge."""
        plan = self.kernels.plans.get(self._plan_key)
        with suppress(Unsupported):
            if self.window and isinstance(plan, KernelPlan):
                lacking = self._memoised(self._builder(), self.window).lacking()
                rows = {id(one.task): one.task.selected.rows_count for one in lacking}.values()
                return all(one.is_brief for one in lacking) and 2 * sum(rows) <= self.window.rows
        return False

    def missing(self) -> MissingInputs:
        """What a run would have to build first."""
        if is_too_wide(self.fragment.aggregation):
            raise Unsupported("there are too many aggregates")
        if DOCUMENTS in self.projected.needs.stored:
            # For a whole segment at once, that takes seconds and can't be cancelled.
            raise Unsupported("values must be extracted from documents")
        with self._remembering_refusal():
            builder = self._builder()
            tasks = [task for task in self.tasks if isinstance(task.shard_part.data, Segment)]
            if self.window:
                lacking = self._memoised(builder, self.window).lacking()
                tasks = [*{id(one.task): one.task for one in lacking}.values()]
            found = [(task.shard_part.data, builder.missing_inputs(task)) for task in tasks]
        segments = [one for one, inputs in found if inputs and isinstance(one, Segment)]
        return MissingInputs(
            frozenset(name for _, inputs in found for name in inputs),
            sum(segment.rows for segment in segments),
            max(segments, key=lambda one: one.rows).scope if segments else 0,
        )

    def fits(self, missing: MissingInputs) -> bool:
        """True if the cache can hold the missing inputs beside those of other queries."""
        return 2 * missing.rows * len(missing.inputs) * _INPUT_BYTES <= self.kernels.codes_bytes

    def is_worth_building(self, missing: MissingInputs) -> bool:
        """Notes a miss. True if all inputs were missed before, and the cache can hold them."""
        kernels = self.kernels
        if not self.window and self._computes_inputs():
            return False
        names = [(self.tasks[0].shard_part.replica, name) for name in missing.inputs]
        misses = [kernels.misses.get(name) or 0 for name in names]
        for name, count in zip(names, misses, strict=True):
            kernels.misses.put(name, count + 1)
        built = kernels.builds.get((self._plan_key, missing.largest)) or 0
        # A moving window needs each input only once, for the partial of its segment.
        return all(misses) and (self.is_moving or self.fits(missing)) and built < _BUILDS_MAX

    def build(self) -> None:
        """Builds the missing inputs, and the partials if they are wanted, for later queries."""
        with suppress(Unsupported):  # The next query reports the reason.
            if (missing := self.missing()).rows:
                key = self._plan_key, missing.largest
                self.kernels.builds.put(key, 1 + (self.kernels.builds.get(key) or 0))
                self.run()

    def _computes_inputs(self) -> bool:
        """True if an input is the result of an expression, or of a condition that DuckDB checks."""
        plan = self.plan()
        values = [*plan.grouped_by, *(call.argument for call in plan.states if call.argument)]
        conditions = [*plan.conditions, *(call.only for call in plan.states if call.only)]
        return any(value.sql for value in values) or any(
            needs_flags(task.shard_part, one, self.reader)
            for task in self.tasks
            if isinstance(task.shard_part.data, Segment) and not task.pruned
            for one in conditions
        )

    def _builder(self) -> PartialBuilder:
        shared = self.kernels.inputs
        computed = shared if self.window else InputCaches(self.kernels.codes_bytes, 0)
        return PartialBuilder(self.plan(), ColumnCodes(shared, self.reader, computed))

    def _memoised(self, builder: PartialBuilder, window: Window) -> MemoisedPartials:
        return MemoisedPartials(builder, self.kernels.partials, window)

    @property
    def _plan_key(self) -> Hashable:
        return (self.window.name, self.window.loses_rows) if self.window else self.name

    @contextmanager
    def _remembering_refusal(self) -> Iterator[None]:
        try:
            yield
        except Unsupported as refusal:
            self.kernels.plans.put(self._plan_key, str(refusal))
            raise

    def plan(self) -> KernelPlan:
        """The fragment, translated for the kernels."""
        plans, fragment, projected = self.kernels.plans, self.fragment, self.projected
        known = plans.get(self._plan_key)
        if isinstance(known, str):
            raise Unsupported(known)
        if projected.needs.reads_lists:
            raise Unsupported("the fragment reads lists of objects")
        if known is None:
            nothing = projected.needs.schema().empty_table()
            nothing = nothing.rename_columns(engine_names(nothing.num_columns))
            cancellation = self.reader.cancellation
            result = self.kernels.engine.run(
                nothing, projected.sql, fragment.sql, cancellation, zone=fragment.time_zone
            )
            known = kernel_plan(fragment, result.schema, self.reader.keyed)
            if self.window and self.window.loses_rows:
                known = with_integers(known, self.reader)
            if self.window:
                known = for_reuse(known, self.window.applied, self.window.loses_rows)
            plans.put(self._plan_key, known)
        return known
