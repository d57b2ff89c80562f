"""Runs a fragment over the views of some shards at one cut.

Where only the first rows in an order are wanted, these are found before anything else is read
(:mod:`leaf.query.first_rows`). Then it takes the first of these ways that can answer. All give the
same rows, so the choice only decides what an answer costs.

- Point lookup, where only a few rows are left (:mod:`leaf.query.point_lookup`).
- Partials of accelerated views, which are on disk. The rest of the rows is run as a fragment.
- The kernels, for simple aggregations (:mod:`leaf.kernels.runner`).
- DuckDB, over all rows that are left and may match (:mod:`leaf.query.engine_scan`).

Partials of sealed segments are cached, so that a repeated query does not read these again.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property, partial, reduce
from types import MappingProxyType
from typing import cast

import pyarrow as pa

from alder.catalog.positions import PositionVector
from alder.catalog.schema import Schema
from alder.common_errors import invalid
from alder.v1 import leaf_pb2
from leaf.engine.duckdb_pool import Cancellation, EngineInput
from leaf.engine.input_tables import engine_inputs
from leaf.engine.projection import Projection, projection
from leaf.kernels.row_values import ReadContext
from leaf.kernels.runner import KernelJob
from leaf.kernels.tail_partials import ScanTask
from leaf.kernels.top_groups import NONE_REQUESTED, RequestedGroups
from leaf.query.conditions import conditions
from leaf.query.engine_scan import EngineScan, check_overflow, engine_result, joined_rows
from leaf.query.estimate import estimated
from leaf.query.first_rows import keep_first_rows
from leaf.query.handover import PICKED_SHARE, WHOLE_ROWS_MAX
from leaf.query.kernel_choice import Choice, choose
from leaf.query.model import FragmentMode, FragmentResult, FragmentTools, JoinedCollection
from leaf.query.point_lookup import ROWS_MAX, LookupShard, accepts_any_rows, narrows, point_lookup
from leaf.query.row_filter import RowFilter
from leaf.query.shard_read import Filtering, ShardAtCut
from leaf.segment.read_counts import counting_reads
from leaf.segment.reader import Segment
from leaf.snapshot.partial_cache import fingerprint, rows_key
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
    """The answer of shards at a cut, or with their newest rows (``cut`` None).

    ``requested`` are groups that must not be omitted, ``stored`` the partials that shards keep on
    disk. With ``except_at`` only rows are read that are not in the answer at that cut, and DuckDB
    runs the fragment over them. Partials over ``joined`` rows are not cached, because they depend
    on both collections.

    Raises AlderError: SCHEMA_CHANGED where a bound path has values of a type that its binding does
    not list, LIMIT where too much would be read, CORRUPT, and what :meth:`Engine.run` raises.
    """
    check_overflow(views, fragment)
    if except_at is not None:
        mode, stored = replace(mode, memoise=False, kernels=False, point_lookup=False), {}
    inputs = engine_inputs(fragment, tools.input_bytes_max)
    keys = [cast(pa.Table, entry.physical).column(0) for entry in inputs[len(fragment.inputs) :]]
    filtering = Filtering(conditions(fragment), keyed, mode.excluded_indexes, cancellation)
    others: list[ShardAtCut] = []
    with counting_reads() as counts:
        if joined is not None:
            table, others = joined_rows(joined, tools, cancellation, mode.excluded_indexes)
            inputs = (*inputs, table)
            mode = replace(mode, memoise=False)
        shards = [
            ShardAtCut(number, view, cut, except_at, filtering, stored.get(number))
            for number, view in sorted(views.items())
        ]
        schemas = [shard.view.schema for shard in shards]
        whole = schemas[0] if len(schemas) == 1 else reduce(Schema.merged, schemas, Schema())
        context = ReadContext(whole.fields, keyed, cancellation)
        result = _result(_Job(shards, fragment, inputs, keys, context, tools, mode, requested))
    for shard in shards:
        shard.note_reads(counts)
    scans = partial(_scans, shards)
    return replace(
        result, scans=scans(), joined=_scans(others), final_scans=scans, zone=fragment.time_zone
    )


def _scans(shards: Sequence[ShardAtCut]) -> tuple[leaf_pb2.ShardScan, ...]:
    return tuple(shard.scan() for shard in shards)


@dataclass
class _Job:
    """What every way of running a fragment needs."""

    shards: Sequence[ShardAtCut]
    fragment: leaf_pb2.Fragment
    inputs: Sequence[EngineInput]
    keys: Sequence[pa.ChunkedArray]
    context: ReadContext
    tools: FragmentTools
    mode: FragmentMode
    requested: RequestedGroups

    @cached_property
    def row_filter(self) -> RowFilter:
        return RowFilter(self.fragment, self.keys, self.context, self.tools.engine)


def _result(job: _Job) -> FragmentResult:
    """Takes the first way that can answer. Only DuckDB can read tables beside ``rows``."""
    shards, fragment, inputs = job.shards, job.fragment, job.inputs
    if fragment.HasField("estimate"):
        return estimated(shards, fragment)
    context, mode = job.context, job.mode
    unfinished = mode.unfinished and len(inputs) == len(job.keys)
    rows_total = sum(shard.rows_total for shard in shards)
    small = unfinished and rows_total <= WHOLE_ROWS_MAX and not accepts_any_rows(fragment)
    ordered = not inputs and keep_first_rows(shards, fragment, context, job.tools)
    picks = fragment.HasField("selection") and unfinished and not accepts_any_rows(fragment)
    few = ordered or (narrows(fragment) and not (picks and small))
    if mode.point_lookup and not inputs and few:
        rows_max = min(ROWS_MAX, rows_total // PICKED_SHARE) if picks else ROWS_MAX
        looked_up = _by_point_lookup(job, rows_max)
        if looked_up is not None:
            return looked_up
    plan = projection(fragment.columns, context.fields, context.keyed)
    if plan.needs.causes and any(shard.changes is None for shard in shards):
        raise invalid("only rows that changed between two cuts have causes")
    name = fingerprint(fragment, context.keyed)
    kept = _take_stored_partials(job, name, plan)
    if kept:
        rest = _without_top_groups(fragment)
        rest_mode = replace(mode, point_lookup=False, unfinished=False)
        other = _result(replace(job, fragment=rest, mode=rest_mode, requested=NONE_REQUESTED))
        # A group may be in several of these tables.
        tables = [other.table, *(table.cast(other.table.schema) for table in kept)]
        return FragmentResult(pa.concat_tables(tables))
    build, choice = None, Choice.ENGINE
    if mode.kernels and not inputs and fragment.HasField("aggregation") and not plan.watched:
        kernels = _kernel_job(job, name, plan)
        choice = choose(shards, kernels) if mode.hurried else Choice.KERNELS
        aggregated = _by_kernels(job, kernels) if choice is Choice.KERNELS else None
        if aggregated is not None:
            return aggregated
        build = partial(_build_inputs, kernels) if choice is Choice.BUILD_INPUTS else None
    memoise = mode.memoise and fragment.partial_aggregate and not plan.watched
    name = name if memoise else b""
    tools, cancellation = job.tools, context.cancellation
    scan = EngineScan(fragment, inputs, plan, job.row_filter, tools, cancellation, name, unfinished)
    if choice in {Choice.INPUTS_MISSING, Choice.BUILD_INPUTS}:
        scan = replace(scan, repeats=False)
    return replace(engine_result(shards, scan), build=build)


def _by_point_lookup(job: _Job, rows_max: int) -> FragmentResult | None:
    """The answer from at most ``rows_max`` rows per shard; None if indexes leave more."""
    asked = [LookupShard(one.filter, one.tasks, rows_max) for one in job.shards]
    table = point_lookup(job.fragment, asked, job.context, job.tools.engine)
    if table is None:
        return None
    for shard, read in zip(job.shards, asked, strict=True):
        shard.engine = leaf_pb2.FRAGMENT_ENGINE_DIRECT
        shard.rows_scanned, shard.rows_candidate = read.rows_read, read.rows_candidate
        shard.segments_pruned = read.segments_pruned
        shard.access_paths.update(read.paths)
    return FragmentResult(table)


def _kernel_job(job: _Job, name: bytes, plan: Projection) -> KernelJob:
    tasks = [task for shard in job.shards for task in shard.tasks]
    kernels, memoise = job.tools.kernels, job.mode.memoise
    return KernelJob(kernels, job.fragment, name, plan, tasks, job.context, memoise)


def _build_inputs(kernels: KernelJob, cancellation: Cancellation) -> None:
    context = replace(kernels.context, cancellation=cancellation, builds=True)
    replace(kernels, context=context, tasks=[replace(task) for task in kernels.tasks]).build()


def _by_kernels(job: _Job, kernels: KernelJob) -> FragmentResult | None:
    """The result of an aggregation by the kernels; None for what they can't do."""
    found = kernels.run(job.requested)
    if found is None:
        return None
    for shard in job.shards:
        shard.engine = leaf_pb2.FRAGMENT_ENGINE_KERNELS
        shard.rows_scanned = shard.rows_candidate = sum(one.rows_matched for one in shard.tasks)
    return FragmentResult(found.table, omitted=found.omitted, sealed_groups=found.sealed_groups)


def _without_top_groups(fragment: leaf_pb2.Fragment) -> leaf_pb2.Fragment:
    """The fragment with all groups: the first ones aren't known before parts are put together."""
    whole = leaf_pb2.Fragment()
    whole.CopyFrom(fragment)
    if whole.HasField("aggregation"):
        whole.aggregation.ClearField("top")
    return whole


def _take_stored_partials(job: _Job, name: bytes, plan: Projection) -> list[pa.Table]:
    """Partials that are on disk. Their segments are no longer among the tasks of the shards.

    There are none if memory has the partials of all segments, which are merged already. Those that
    are taken here are loaded into memory in the background.
    """
    shards, tools, mode = job.shards, job.tools, job.mode
    if not mode.memoise or not job.fragment.partial_aggregate or plan.watched:
        return []
    if not any(shard.stored is not None and name in shard.stored.kept for shard in shards):
        return []
    if mode.kernels and _kernel_job(job, name, plan).has_all_partials():
        return []
    tables = []
    for shard in shards:
        rest = []
        for task in shard.tasks:
            table = (
                None if shard.stored is None else _stored_partial(shard.stored, name, task, tools)
            )
            if table is None:
                rest.append(task)
            else:
                shard.kept.append(task)
                tables.append(table)
        shard.tasks = rest
        if shard.kept and shard.stored is not None:
            shard.stored.note_cold_read(name)
    return tables


def _stored_partial(
    stored: PartialStore, name: bytes, task: ScanTask, tools: FragmentTools
) -> pa.Table | None:
    """The partial of a segment that is on disk, from memory if it was read before."""
    selected = task.selected
    if not isinstance(selected.part, Segment) or not stored.has(name, selected):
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
