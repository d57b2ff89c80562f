"""Runs a fragment over the views of some shards at one cut.

The fragment is prepared (:mod:`leaf.query.prepared`) and planned
(:mod:`alder.contract.physical_plan`). Then the operators run in order, until one has the result.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from types import MappingProxyType
from typing import Final

import pyarrow as pa

from alder.catalog.positions import PositionVector
from alder.common_errors import invalid
from alder.contract.physical_plan import FragmentMode, Operator, Statistics, Step, physical_plan
from alder.v1 import leaf_pb2
from leaf.engine.duckdb_pool import Cancellation, EngineInput
from leaf.kernels.runner import KernelJob
from leaf.kernels.tail_partials import ScanTask
from leaf.kernels.top_groups import NONE_REQUESTED, RequestedGroups
from leaf.query.engine_scan import EngineScan, check_overflow, engine_result, joined_rows
from leaf.query.estimate import estimated
from leaf.query.kernel_choice import Choice, choose
from leaf.query.model import FragmentResult, FragmentTools, JoinedCollection
from leaf.query.point_lookup import PointLookup
from leaf.query.prepared import PreparedFragment
from leaf.query.shard_filter import Filtering
from leaf.query.shard_read import ShardAtCut
from leaf.query.top_n import keep_first_rows
from leaf.scan.row_values import ValueReader
from leaf.scan.unsupported import Unsupported
from leaf.segment.read_counts import counting_reads
from leaf.segment.reader import Segment
from leaf.snapshot.partial_cache import rows_key
from leaf.snapshot.partial_store import PartialStore
from leaf.snapshot.view import ShardView


def run_fragment(
    views: Mapping[int, ShardView],
    fragment: leaf_pb2.Fragment,
    cut: PositionVector | None,
    keyed: bool,
    tools: FragmentTools,
    cancellation: Cancellation,
    mode: FragmentMode,
    requested: RequestedGroups = NONE_REQUESTED,
    stored: Mapping[int, PartialStore] = MappingProxyType({}),
    except_at: PositionVector | None = None,
    joined: JoinedCollection | None = None,
) -> FragmentResult:
    """Runs a fragment on shards at a cut, or on their newest rows (``cut`` None).

    ``requested`` are groups that must not be omitted, ``stored`` the partials that shards keep on
    disk. With ``except_at`` only rows are read that are not visible at that cut, and DuckDB
    runs the fragment over them. Partials over ``joined`` rows are not cached, because they depend
    on both collections.

    Raises AlderError: SCHEMA_CHANGED where a bound path has values of a type that its binding does
    not list, LIMIT where too much would be read, CORRUPT, and what :meth:`Engine.run` raises.
    """
    check_overflow(views, fragment)
    if except_at is not None:
        mode, stored = replace(mode, memoise=False, kernels=False, point_lookup=False), {}
    ordered = sorted(views.items())
    schemas = [view.schema for _, view in ordered]
    prepared = tools.prepared.get(fragment, schemas, keyed, tools.input_bytes_max)
    if except_at is None and prepared.columns.projection.needs.causes:
        raise invalid("only rows that changed between two cuts have causes")
    reader = ValueReader(
        tools.kernels.engine, prepared.columns.fields, keyed, cancellation, threads=tools.threads
    )
    filtering = Filtering(prepared.terms, reader, mode.excluded_indexes, prepared.terms_decide)
    others: list[ShardAtCut] = []
    with counting_reads() as counts:
        shards = [
            ShardAtCut(number, view, cut, except_at, filtering, stored.get(number))
            for number, view in ordered
        ]
        run = _Run(shards, prepared, reader, tools, mode, requested)
        if joined is not None:
            run.joined, others = joined_rows(joined, tools, cancellation, mode.excluded_indexes)
        result = run.result()
    for shard in shards:
        shard.note_reads(counts)
    scans = partial(_scans, shards, run.notes)
    return replace(
        result, scans=scans(), joined=_scans(others), final_scans=scans, zone=fragment.time_zone
    )


def _scans(
    shards: Sequence[ShardAtCut], notes: Sequence[str] = ()
) -> tuple[leaf_pb2.ShardScan, ...]:
    return tuple(shard.scan(notes) for shard in shards)


@dataclass(slots=True)
class _Run:
    """One run of a fragment. ``notes`` has a line for each operator that has run."""

    shards: Sequence[ShardAtCut]
    prepared: PreparedFragment
    reader: ValueReader
    tools: FragmentTools
    mode: FragmentMode
    requested: RequestedGroups
    joined: EngineInput | None = None
    choice: Choice = Choice.KERNELS
    notes: list[str] = field(default_factory=list)

    def result(self) -> FragmentResult:
        prepared, shards = self.prepared, self.shards
        stores = [one.stored.kept for one in shards if one.stored and one.stored.kept]
        statistics = Statistics(
            sum(shard.rows_total for shard in shards),
            any(prepared.name in names for names in stores),
            has_new_types=bool(prepared.columns.watched),
            is_joined=self.joined is not None,
        )
        for step in physical_plan(prepared.fragment, statistics, self.mode):
            self.notes.append(f"{step.operator}: {step.reason}")
            paths = [dict(shard.access_paths) for shard in shards]
            try:
                if (result := _OPERATORS[step.operator](self, step)) is not None:
                    return result
            except Unsupported as refusal:
                self.notes[-1] = f"{step.operator} skipped: {refusal}"
                for shard, own in zip(shards, paths, strict=True):
                    shard.forget_scanned()
                    shard.access_paths = own
        raise AssertionError("the last operator of a plan must have a result")

    def kernel_job(self) -> KernelJob:
        prepared = self.prepared
        return KernelJob(
            self.tools.kernels,
            prepared.fragment,
            prepared.name,
            prepared.columns.projection,
            [task for shard in self.shards for task in shard.tasks],
            self.reader,
            self.mode.memoise,
        )


def _estimate(run: _Run, _: Step) -> FragmentResult:
    return estimated(run.shards, run.prepared.fragment)


def _top_n(run: _Run, _: Step) -> None:
    keep_first_rows(
        run.shards, run.prepared.fragment, run.prepared.row_filter(run.reader), run.tools
    )


def _lookup(run: _Run, step: Step) -> FragmentResult:
    lookup = PointLookup(run.prepared, run.reader, step.rows_max)
    return FragmentResult(lookup.result(run.shards, run.tools.engine))


def _stored_partials(run: _Run, _: Step) -> FragmentResult:
    """Takes partials from disk, and runs the fragment over the other rows."""
    if run.mode.kernels and run.kernel_job().has_all_partials():
        raise Unsupported("all partials are in memory")
    tables = _take_stored_partials(run.shards, run.prepared.name, run.tools)
    if not tables:
        raise Unsupported("no partial of these rows is stored")
    fragment = _without_top_groups(run.prepared.fragment)
    prepared = PreparedFragment(fragment, run.prepared.columns, run.tools.input_bytes_max)
    mode = replace(run.mode, point_lookup=False, hands_over=False)
    rest = replace(run, prepared=prepared, mode=mode, requested=NONE_REQUESTED).result().table
    # A group may be in several of these tables.
    return FragmentResult(pa.concat_tables([rest, *(one.cast(rest.schema) for one in tables)]))


def _kernels(run: _Run, _: Step) -> FragmentResult:
    job = run.kernel_job()
    if run.mode.defers_builds:
        run.choice = choose(run.shards, job)
    if run.choice is not Choice.KERNELS:
        raise Unsupported(run.choice.value)
    found = job.run(run.requested)
    for shard in run.shards:
        shard.engine = leaf_pb2.FRAGMENT_ENGINE_KERNELS
        shard.rows_scanned = shard.rows_candidate = sum(one.rows_matched for one in shard.tasks)
    return FragmentResult(found.table, omitted=found.omitted, sealed_groups=found.sealed_groups)


def _engine(run: _Run, step: Step) -> FragmentResult:
    prepared, fragment, columns = run.prepared, run.prepared.fragment, run.prepared.columns
    is_cached = run.mode.memoise and fragment.partial_aggregate
    scan = EngineScan(
        fragment,
        (*prepared.inputs, run.joined) if run.joined else prepared.inputs,
        columns.projection,
        prepared.row_filter(run.reader),
        run.tools,
        run.reader.cancellation,
        prepared.name if is_cached and not (run.joined or columns.watched) else b"",
        hands_over=step.operator is Operator.HANDOVER,
        repeats=run.choice is Choice.KERNELS,
    )
    result = engine_result(run.shards, scan)
    if scan.hands_over and not result.projection:
        run.notes[-1] = f"{Operator.ENGINE}: the partials of segments are cached here"
    if run.choice is Choice.BUILD_INPUTS:
        return replace(result, build=partial(_build_inputs, run.kernel_job()))
    return result


_OPERATORS: Final[Mapping[Operator, Callable[[_Run, Step], FragmentResult | None]]] = {
    Operator.ESTIMATE: _estimate,
    Operator.TOP_N: _top_n,
    Operator.LOOKUP: _lookup,
    Operator.STORED_PARTIALS: _stored_partials,
    Operator.KERNELS: _kernels,
    Operator.HANDOVER: _engine,
    Operator.ENGINE: _engine,
}
"""An operator returns the result, or None after it has narrowed the rows for the next one."""


def _build_inputs(kernels: KernelJob, cancellation: Cancellation) -> None:
    reader = replace(kernels.reader, cancellation=cancellation, builds=True)
    replace(kernels, reader=reader, tasks=[replace(task) for task in kernels.tasks]).build()


def _without_top_groups(fragment: leaf_pb2.Fragment) -> leaf_pb2.Fragment:
    """The fragment with all groups: the first ones aren't known before parts are put together."""
    whole = leaf_pb2.Fragment()
    whole.CopyFrom(fragment)
    if whole.HasField("aggregation"):
        whole.aggregation.ClearField("top")
    return whole


def _take_stored_partials(
    shards: Sequence[ShardAtCut], name: bytes, tools: FragmentTools
) -> list[pa.Table]:
    """Partials that are on disk. Their segments are no longer among the tasks of the shards.

    They are also loaded into memory in the background.
    """
    tables = []
    for shard in shards:
        rest = []
        for task in shard.tasks:
            table = _stored_partial(shard.stored, name, task, tools)
            if table is None:
                rest.append(task)
            else:
                shard.kept.append(task)
                tables.append(table)
        shard.tasks = rest
        if shard.kept and shard.stored is not None:
            shard.stored.note_cold_read(name)
        shard.stored = None
    return tables


def _stored_partial(
    stored: PartialStore | None, name: bytes, task: ScanTask, tools: FragmentTools
) -> pa.Table | None:
    """The partial of a segment that is on disk, from memory if it was read before."""
    selected = task.selected
    if stored is None or not isinstance(selected.part, Segment) or not stored.has(name, selected):
        return None
    key = (name, *rows_key(selected.part, selected))
    found = tools.partials.get(key)
    task.cache_hit = isinstance(found, pa.Table)
    if isinstance(found, pa.Table):
        return found
    table = stored.table(name, selected)
    if table is not None:
        tools.partials.put(key, table, table.nbytes, replace=False, owner=selected.part)
    return table
