"""Runs the operators of a fragment's physical plan in order, until one has the result."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from operator import attrgetter
from typing import Final

import pyarrow as pa

from alder.v1 import leaf_pb2
from alder_common.fragments.physical_plan import (
    FragmentMode,
    Operator,
    Statistics,
    Step,
    physical_plan,
)
from leaf.engine.duckdb_pool import Cancellation, EngineInput
from leaf.kernels.aggregation import Aggregated
from leaf.kernels.runner import KernelJob
from leaf.kernels.tail_partials import later_rows
from leaf.kernels.top_groups import NONE_REQUESTED, RequestedGroups
from leaf.query import odd_rows
from leaf.query.engine_scan import (
    EngineScan,
    engine_result,
)
from leaf.query.estimate import estimated
from leaf.query.few_rows import FewRows
from leaf.query.kernel_choice import Choice, choose
from leaf.query.model import FragmentResult, FragmentTools
from leaf.query.prepared import PreparedFragment
from leaf.query.rollup_choice import GROUPS_FEW, rollup_choices
from leaf.query.rollup_read import RollupRead
from leaf.query.rollup_window import from_rollup
from leaf.query.shard_filter import Filtering
from leaf.query.shard_read import ShardAtCut, reading_whole
from leaf.query.top_n import keep_first_rows
from leaf.rollups.matching import noting_refusal
from leaf.scan.row_values import ValueReader
from leaf.scan.tasks import ScanTask
from leaf.scan.unsupported import Unsupported
from leaf.segment.reader import Segment
from leaf.snapshot.rare_values import RareValues
from leaf.windows.values import RangeValues
from leaf.windows.window import Window

_ACCESS_PATHS: Final = attrgetter("access_paths")


def filtering_of(prepared: PreparedFragment, reader: ValueReader, mode: FragmentMode) -> Filtering:
    """The conditions of a fragment for indexes."""
    return Filtering(prepared.terms, reader, mode.excluded_indexes, prepared.terms_decide)


@dataclass(slots=True)
class Run:
    """One run of a fragment. ``notes`` has a line for each operator that has run."""

    shards: list[ShardAtCut]
    prepared: PreparedFragment
    reader: ValueReader
    tools: FragmentTools
    mode: FragmentMode
    requested: RequestedGroups
    joined: EngineInput | None = None
    lookup: FewRows | None = None
    """Set once the index search has found few rows."""
    is_narrowed: bool = False
    """True once the usual form of a selection has chosen the rows."""
    divided: Window | None = None
    choice: Choice = Choice.KERNELS
    notes: list[str] = field(default_factory=list)

    def result(self) -> FragmentResult:
        """Raises AlderError; see :func:`leaf.query.executor.run_fragment`."""
        prepared, shards = self.prepared, self.shards
        statistics = Statistics(
            sum(map(attrgetter("rows_total"), shards)),
            bool([one for one in shards if one.stored and one.stored.kept]),
            has_new_types=bool(prepared.columns.watched),
            is_joined=self.joined is not None,
        )
        steps = physical_plan(prepared.fragment, statistics, self.mode)
        if self.mode.explains:
            if any(step.operator is Operator.STORED_PARTIALS for step in steps):
                _name_rollup(self)
            return FragmentResult(pa.table({}))
        for step in steps:
            self.notes.append(f"{step.operator}: {step.reason}")
            if step.operator in _LONG:
                self.reader.cancellation.may_take_long()
            if step.operator in _SCANS and (result := _by_periods(self)):
                return result
            paths = [*map(dict, map(_ACCESS_PATHS, shards))]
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
        """The aggregation over the shards' tasks."""
        prepared = self.prepared
        return KernelJob(
            self.tools.kernels,
            prepared.fragment,
            prepared.name,
            prepared.columns.projection,
            [task for shard in self.shards for task in shard.tasks],
            self.reader,
            self.window() if self.mode.memoise else None,
        )

    def window(self) -> Window:
        """Divides the shards' rows for cached partials. Raises AlderError."""
        if self.divided is None:
            prepared, kernels = self.prepared, self.tools.kernels
            self.divided = Window(
                prepared.name,
                prepared.ranges(self.reader),
                [task for shard in self.shards for task in shard.tasks],
                prepared.columns.projection.needs,
                RangeValues(self.reader, kernels.inputs.of, kernels.partials),
                kernels.motions,
            )
        return self.divided


def _estimate(run: Run, _: Step) -> FragmentResult:
    return estimated(run.shards, run.prepared.fragment)


def _search(run: Run, step: Step) -> None:
    lookup = FewRows(run.shards, run.prepared, run.reader, step.rows_max)
    if lookup.search():
        run.lookup = lookup
        run.notes[-1] = f"{step.operator}: the most selective index has {lookup.estimate} rows"
    else:
        run.notes.pop()  # There is nothing for it to search, as in most small collections.


def _usual_rows(run: Run, _: Step) -> FragmentResult | None:
    if run.lookup or any(shard.subset for shard in run.shards):
        run.notes.pop()
        return None
    run.reader.cancellation.may_take_long()
    usual = odd_rows.usual_form(run.prepared.fragment)
    rare = [RareValues(shard.view, usual) for shard in run.shards]
    if not usual.HasField("selection"):
        return _usual_partials(run, usual, rare)
    other = _with_fragment(run, usual, rare)
    if usual.selection.orders:
        try:
            _top_n(other, _)
        except Unsupported:
            if not usual.terms:
                raise
    for shard, narrowed, own in zip(run.shards, other.shards, rare, strict=True):
        odd_rows.keep_candidates(shard, narrowed, own)
    run.is_narrowed = True
    return None


def _usual_partials(
    run: Run, usual: leaf_pb2.Fragment, rare: Sequence[RareValues]
) -> FragmentResult:
    """Aggregates the odd rows in DuckDB, and the others in the form ``usual``."""
    general = _with_fragment(run, run.prepared.fragment, [None] * len(rare))
    for shard, own in zip(general.shards, rare, strict=True):
        shard.tasks = odd_rows.odd_tasks(shard, own)
    odd = _engine(general, Step(Operator.ENGINE, "")).table
    odd_rows.check_distinct_counts(usual, odd)
    requested = odd_rows.request_groups(usual, run.requested, odd)
    other = replace(_with_fragment(run, usual, rare), requested=requested)
    result = other.result()
    odd = odd_rows.without_empty_total(usual, odd)
    if len(odd):
        _report_engine(other, is_final=False)  # A group may be in both tables.
    for shard, rest in zip(other.shards, general.shards, strict=True):
        shard.rows_scanned += rest.rows_scanned
    run.shards[:] = other.shards
    return replace(result, table=odd_rows.join_partials(result.table, odd))


def _with_fragment(
    run: Run, fragment: leaf_pb2.Fragment, hidden: Sequence[RareValues | None]
) -> Run:
    """A new run over the same shards, whose result is never handed over."""
    schemas, tools = [shard.view.schema for shard in run.shards], run.tools
    prepared = tools.prepared.get(fragment, schemas, run.reader.keyed, tools.input_bytes_max)
    mode = replace(run.mode, hands_over=False, hands_over_few=False)
    filtering = filtering_of(prepared, run.reader, mode)
    shards = [
        one.for_filtering(filtering, own) for one, own in zip(run.shards, hidden, strict=True)
    ]
    return Run(shards, prepared, run.reader, tools, mode, NONE_REQUESTED, notes=run.notes)


def _top_n(run: Run, _: Step) -> None:
    prepared = run.prepared
    if run.lookup or run.is_narrowed:
        run.notes.pop()  # The rows are few, or the search has found the first ones.
    else:
        keep_first_rows(run.shards, prepared.fragment, prepared.row_filter(run.reader), run.tools)


def _lookup(run: Run, step: Step) -> FragmentResult:
    lookup = run.lookup or FewRows(run.shards, run.prepared, run.reader, step.rows_max)
    return FragmentResult(lookup.result(run.mode))


def _stored_partials(run: Run, _: Step) -> FragmentResult:
    """Reads a rollup for the segments that it serves, and runs the fragment over the other rows."""
    kernels = run.kernel_job()
    if run.mode.kernels and kernels.has_all_partials():
        raise Unsupported("all partials are in memory")
    table, was_cached = from_rollup(run.shards, run.prepared, run.reader, run.tools, run.window())
    # With many groups, a repeated query is faster on the kernels, which keep their groups merged.
    builds = was_cached and len(table) > GROUPS_FEW and run.prepared.fragment.aggregation.keys
    if any(task.selected.rows_count for shard in run.shards for task in shard.tasks):
        rest = _other_fragment(run, run.prepared.fragment).table
        # A group may be in both tables.
        table = pa.concat_tables([rest, table.cast(rest.schema)])
    if builds and run.mode.kernels:
        with suppress(Unsupported):
            if kernels.fits(missing := kernels.missing()) and kernels.is_worth_building(missing):
                return FragmentResult(table, build=partial(_build_inputs, kernels))
    return FragmentResult(table)


def _other_fragment(run: Run, fragment: leaf_pb2.Fragment) -> FragmentResult:
    """Runs a fragment that gives a part of the partials, over the shards' tasks."""
    fragment = _without_top_groups(fragment)
    prepared = PreparedFragment(fragment, run.prepared.columns, run.tools.input_bytes_max)
    mode = replace(run.mode, point_lookup=False, hands_over=False, hands_over_few=False)
    scanned = [shard.rows_scanned for shard in run.shards]
    for shard in run.shards:
        shard.stored, shard.rows_scanned = None, 0
        for task in shard.tasks:
            task.rows_matched = 0
    other = replace(run, prepared=prepared, mode=mode, requested=NONE_REQUESTED, divided=None)
    result = other.result()
    for shard, rows in zip(run.shards, scanned, strict=True):
        shard.rows_scanned += rows
    return result


def _by_periods(run: Run) -> FragmentResult | None:
    """Runs a fragment that compares periods for each of them, if their bounds keep changing."""
    if run.lookup or run.joined or not run.mode.memoise or not (periods := run.prepared.periods):
        return None
    if not run.tools.kernels.motions.have_changed(hash(periods.shape), (*periods.spans,)):
        return None
    run.notes[-1] = f"periods: each of {len(periods.periods)} is a moving window"
    results = [_other_fragment(run, one) for one in periods.fragments()]
    schema = results[0].table.schema
    _report_engine(run, is_final=False)  # A group may be in several periods.
    return FragmentResult(
        pa.concat_tables([one.table.cast(schema) for one in results]),
        build=next((one.build for one in results if one.build), None),
    )


def _name_rollup(run: Run) -> None:
    """Notes in the shards which view :func:`from_rollup` would read."""
    context = run.shards, run.prepared, run.reader, run.tools
    for choice in rollup_choices(*context, []):
        with noting_refusal([]):
            RollupRead(choice, *context).check()
            for one in choice.segments:
                one.shard.rollup = choice.view
                one.shard.kept.append(one.task)
            return


def _kernels(run: Run, _: Step) -> FragmentResult:
    if run.lookup:
        raise Unsupported("indexes leave few rows")
    with reading_whole(run.shards, run.prepared.columns.projection.needs.stored):
        return _kernel_result(run, _over_whole_columns(run))


def _kernel_result(run: Run, found: Aggregated) -> FragmentResult:
    _report_engine(run, found.is_final)
    return FragmentResult(
        found.table,
        omitted=found.omitted,
        sealed_groups=found.sealed_groups,
        owner=run.divided and run.divided.motion,
    )


def _report_engine(run: Run, is_final: bool) -> None:
    """Aggregators take the groups of the kernels for final results, so others count as DuckDB's."""
    engine = leaf_pb2.FRAGMENT_ENGINE_KERNELS if is_final else leaf_pb2.FRAGMENT_ENGINE_DUCKDB
    for shard in run.shards:
        shard.engine = engine


def _over_whole_columns(run: Run) -> Aggregated:
    job = run.kernel_job()
    if any(shard.subset for shard in run.shards):
        job = replace(job, tasks=_changed_tails(run))
    if run.mode.defers_builds:
        run.choice = choose(run.shards, job, run.reader.finds_words and run.prepared.has_words)
    if run.choice is not Choice.KERNELS:
        raise Unsupported(run.choice.value)
    found = job.run(run.requested)
    for shard in run.shards:
        shard.rows_scanned = shard.rows_candidate = sum(one.rows_matched for one in shard.tasks)
    return found


def _changed_tails(run: Run) -> list[ScanTask]:
    """Copies the rows that changed between two cuts, because the kernels read whole columns."""
    if any(isinstance(task.selected.part, Segment) for one in run.shards for task in one.tasks):
        raise Unsupported("rows of segments have changed")
    columns = run.prepared.columns.projection.needs.stored
    return [task for shard in run.shards for task in later_rows(shard.tasks, 0, columns)]


def _engine(run: Run, step: Step) -> FragmentResult:
    prepared, fragment, columns = run.prepared, run.prepared.fragment, run.prepared.columns
    if run.lookup:
        for shard in run.shards:
            shard.engine = leaf_pb2.FRAGMENT_ENGINE_DUCKDB
        with suppress(Unsupported):
            hands_over = run.mode.hands_over_few
            result = run.lookup.by_engine(run.tools, hands_over)
            operator = Operator.HANDOVER if hands_over else Operator.ENGINE
            run.notes[-1] = f"{operator}: the fragment runs over a copy of the candidates"
            return result
        run.lookup.leave_to_scan()
    run.reader.cancellation.may_take_long()
    is_cached = run.mode.memoise and fragment.partial_aggregate
    scan = EngineScan(
        fragment,
        (*prepared.inputs, run.joined) if run.joined else prepared.inputs,
        columns.projection,
        prepared.row_filter(run.reader),
        run.tools,
        run.reader.cancellation,
        run.window() if is_cached and not (run.joined or columns.watched) else None,
        hands_over=step.operator is Operator.HANDOVER,
        repeats=run.choice is Choice.KERNELS,
    )
    result = engine_result(run.shards, scan)
    if scan.hands_over and not result.projection:
        run.notes[-1] = f"{Operator.ENGINE}: the partials of segments are cached here"
    if run.choice is Choice.BUILD_INPUTS:
        return replace(result, build=partial(_build_inputs, run.kernel_job()))
    return result


_OPERATORS: Final[Mapping[Operator, Callable[[Run, Step], FragmentResult | None]]] = {
    Operator.ESTIMATE: _estimate,
    Operator.SEARCH: _search,
    Operator.USUAL_ROWS: _usual_rows,
    Operator.TOP_N: _top_n,
    Operator.LOOKUP: _lookup,
    Operator.STORED_PARTIALS: _stored_partials,
    Operator.KERNELS: _kernels,
    Operator.HANDOVER: _engine,
    Operator.ENGINE: _engine,
}
"""An operator returns the result, or None after it has narrowed the rows for the next one."""
_SCANS: Final = Operator.KERNELS, Operator.HANDOVER, Operator.ENGINE
_LONG: Final = Operator.ESTIMATE, Operator.STORED_PARTIALS
"""The other operators know themselves whether they may take long."""


def _build_inputs(kernels: KernelJob, cancellation: Cancellation) -> None:
    reader = replace(kernels.reader, cancellation=cancellation, builds=True)
    tasks = [replace(task) for task in kernels.tasks]
    window = kernels.window and kernels.window.for_reader(reader, tasks)
    replace(kernels, reader=reader, tasks=tasks, window=window).build()


def _without_top_groups(fragment: leaf_pb2.Fragment) -> leaf_pb2.Fragment:
    """The fragment with all groups: the first ones aren't known before parts are put together."""
    whole = leaf_pb2.Fragment()
    whole.CopyFrom(fragment)
    if whole.HasField("aggregation"):
        whole.aggregation.ClearField("top")
    return whole
