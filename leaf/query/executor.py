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
from functools import reduce
from types import MappingProxyType

import pyarrow as pa

from alder.catalog.positions import PositionVector
from alder.catalog.schema import Schema
from alder.common_errors import invalid
from alder.v1 import leaf_pb2
from leaf.engine.duckdb_pool import Cancellation, EngineInput
from leaf.engine.input_tables import engine_inputs
from leaf.engine.projection import Projection, projection
from leaf.kernels.row_values import ReadContext
from leaf.kernels.tail_partials import ScanTask
from leaf.kernels.top_groups import NONE_REQUESTED, RequestedGroups
from leaf.query.engine_scan import (
    PICKED_SHARE,
    WHOLE_ROWS_MAX,
    EngineScan,
    check_overflow,
    engine_result,
    joined_rows,
)
from leaf.query.estimate import estimated
from leaf.query.first_rows import keep_first_rows
from leaf.query.index_filter import conditions
from leaf.query.model import FragmentMode, FragmentResult, FragmentTools, JoinedCollection
from leaf.query.point_lookup import ROWS_MAX, LookupShard, accepts_any_rows, narrows, point_lookup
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
    joined_scans: tuple[leaf_pb2.ShardScan, ...] = ()
    if joined is not None:
        table, joined_scans = joined_rows(joined, tools, cancellation, mode.excluded_indexes)
        inputs = (*inputs, table)
        mode = replace(mode, memoise=False)
    filtering = Filtering(conditions(fragment), keyed, mode.excluded_indexes, cancellation)
    with counting_reads() as tally:
        shards = [
            ShardAtCut(number, view, cut, except_at, filtering, stored.get(number))
            for number, view in sorted(views.items())
        ]
        schemas = [shard.view.schema for shard in shards]
        whole = schemas[0] if len(schemas) == 1 else reduce(Schema.merged, schemas, Schema())
        context = ReadContext(whole.fields, keyed, cancellation)
        result = _result(_Job(shards, fragment, inputs, context, tools, mode, requested))
    for shard, scan in zip(shards, result.scans, strict=True):
        scopes = [segment.scope for segment in shard.view.segments]
        scan.pages_read = sum(tally.read[scope] for scope in scopes)
        scan.pages_cached = sum(tally.cached[scope] for scope in scopes)
    return replace(result, joined=joined_scans)


@dataclass(slots=True)
class _Job:
    """What every way of running a fragment needs."""

    shards: Sequence[ShardAtCut]
    fragment: leaf_pb2.Fragment
    inputs: Sequence[EngineInput]
    context: ReadContext
    tools: FragmentTools
    mode: FragmentMode
    requested: RequestedGroups


def _result(job: _Job) -> FragmentResult:
    """Takes the first way that can answer. Only DuckDB can read tables beside ``rows``."""
    shards, fragment, inputs = job.shards, job.fragment, job.inputs
    if fragment.HasField("estimate"):
        return estimated(shards, fragment)
    context, mode = job.context, job.mode
    unfinished = mode.unfinished and not inputs
    rows_total = sum(shard.rows_total for shard in shards)
    small = unfinished and rows_total <= WHOLE_ROWS_MAX and not accepts_any_rows(fragment)
    ordered = not inputs and keep_first_rows(shards, fragment, context)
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
        return _with_stored_partials(kept, shards, other)
    if mode.kernels and not inputs:
        aggregated = _by_kernels(job, name, plan)
        if aggregated is not None:
            return aggregated
    memoise = mode.memoise and fragment.partial_aggregate and not plan.watched
    tools, cancellation = job.tools, context.cancellation
    scan = EngineScan(fragment, inputs, plan, tools, cancellation, name, memoise, unfinished, small)
    return engine_result(shards, scan)


def _by_point_lookup(job: _Job, rows_max: int) -> FragmentResult | None:
    """The answer from at most ``rows_max`` rows per shard; None if indexes leave more."""
    asked = [LookupShard(one.filter, one.tasks, rows_max) for one in job.shards]
    table = point_lookup(job.fragment, asked, job.context, job.tools.engine)
    if table is None:
        return None
    return FragmentResult(table, tuple(map(_direct_scan, job.shards, asked)))


def _by_kernels(job: _Job, name: bytes, plan: Projection) -> FragmentResult | None:
    """The answer of an aggregation by the kernels; None for what they can't do."""
    tasks = [task for shard in job.shards for task in shard.tasks]
    found = job.tools.kernels.aggregate(
        job.fragment, name, plan, tasks, job.context, job.mode.memoise, job.requested
    )
    if found is None:
        return None
    scans = tuple(map(_kernel_scan, job.shards))
    return FragmentResult(found.table, scans, found.omitted, sealed_groups=found.sealed_groups)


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
    tasks = [task for shard in shards for task in shard.tasks]
    if mode.kernels and tools.kernels.has_all_partials(name, tasks, job.context):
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
        tools.partials.put(key, table, table.nbytes, replace=False)
    return table


def _with_stored_partials(
    kept: Sequence[pa.Table], shards: Sequence[ShardAtCut], rest: FragmentResult
) -> FragmentResult:
    """Stored partials and the result of the rest. A group may be in several of them."""
    schema = rest.table.schema
    tables = [rest.table, *(table.cast(schema) for table in kept)]
    for shard, scan in zip(shards, rest.scans, strict=True):
        if shard.kept:
            scan.engine = leaf_pb2.FRAGMENT_ENGINE_STORED
    return FragmentResult(pa.concat_tables(tables), rest.scans)


def _direct_scan(shard: ShardAtCut, read: LookupShard) -> leaf_pb2.ShardScan:
    scan = shard.scan()
    scan.rows_scanned = read.rows_read
    scan.rows_candidate = read.rows_candidate
    scan.segments_pruned = read.segments_pruned
    scan.access_paths.extend(read.paths)
    scan.engine = leaf_pb2.FRAGMENT_ENGINE_DIRECT
    return scan


def _kernel_scan(shard: ShardAtCut) -> leaf_pb2.ShardScan:
    scan = shard.scan()
    scan.rows_scanned = scan.rows_candidate = sum(task.rows_matched for task in shard.tasks)
    scan.engine = leaf_pb2.FRAGMENT_ENGINE_KERNELS
    return scan
