"""Runs a fragment over the views of some shards at one cut.

The fragment is prepared (:mod:`leaf.query.prepared`) and planned
(:mod:`alder_common.fragments.physical_plan`). Then :mod:`leaf.query.operators` runs it.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from operator import attrgetter
from types import MappingProxyType
from typing import Final

import pyarrow as pa

from alder.catalog.positions import PositionVector
from alder.common_errors import invalid
from alder.v1 import leaf_pb2
from alder_common.fragments.lookup_call import values_of
from alder_common.fragments.physical_plan import (
    FragmentMode,
)
from leaf.engine.duckdb_pool import Cancellation
from leaf.kernels.top_groups import NONE_REQUESTED, RequestedGroups
from leaf.query.engine_scan import (
    check_overflow,
    joined_rows,
)
from leaf.query.local_step import run_local_step
from leaf.query.lookup import lookup_of
from leaf.query.model import FragmentResult, FragmentTools, JoinedCollection
from leaf.query.operators import Run, filtering_of
from leaf.query.search import TooMany
from leaf.query.shard_read import ShardAtCut
from leaf.remote.reading import Context, Reading
from leaf.scan.row_values import ValueReader
from leaf.scan.unsupported import Unsupported
from leaf.scan.word_conditions import INDEX_KINDS
from leaf.segment.read_counts import ReadCounts
from leaf.snapshot.partial_store import PartialStore
from leaf.snapshot.view import ShardView

_REMOTE_BYTES: Final = attrgetter("segments.remote_bytes")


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
    record_range: leaf_pb2.RecordRange | None = None,
) -> FragmentResult:
    """Runs a fragment on shards at a cut, or on their newest rows (``cut`` None).

    ``requested`` are groups that must not be omitted, ``stored`` the partials that shards keep on
    disk. With ``except_at`` only rows are read that are not visible at that cut. Partials over
    ``joined`` rows are not cached, because they depend on both collections. With ``record_range``
    only the rows of these records are read.

    Raises AlderError: SCHEMA_CHANGED where a bound path has values of a type that its binding does
    not list, LIMIT where too much would be read, CORRUPT, and what :meth:`Engine.run` raises.
    """
    if fragment.HasField("local_step"):
        first = leaf_pb2.Fragment()
        first.CopyFrom(fragment)
        first.ClearField("local_step")
        mode = replace(mode, hands_over=False, hands_over_few=False)
        rows = run_fragment(
            views,
            first,
            cut,
            keyed,
            tools,
            cancellation,
            mode,
            requested,
            stored,
            except_at,
            joined,
            record_range,
        )
        return run_local_step(rows, fragment.local_step, tools, cancellation)
    check_overflow(views, fragment)
    ordered = sorted(views.items())
    schemas = [view.schema for _, view in ordered]
    if joined is not None:
        cancellation.may_take_long()
    prepared = tools.prepared.get(fragment, schemas, keyed, tools.input_bytes_max)
    is_whole = except_at is None and record_range is None and joined is None and mode.point_lookup
    has_rollups = any(one.kept for one in stored.values())
    may_group = mode.defers_builds and requested is NONE_REQUESTED and not has_rollups
    if lookup := lookup_of(prepared, mode, may_group) if is_whole else None:
        texts, limit = values_of(fragment)
        try:
            result = lookup.run(dict(ordered), cut, texts, limit, tools, cancellation)
        except Unsupported as refusal:
            prepared.is_large_lookup = isinstance(refusal, TooMany)
        else:
            prepared.is_large_lookup = result.is_large and mode.memoise and not mode.only_lookup
            return result
    if mode.only_lookup:
        return FragmentResult(pa.table({}))
    if except_at is not None or record_range is not None:
        mode, stored = replace(mode, memoise=False), {}
    if prepared.columns.projection.needs.causes:
        if except_at is None:
            raise invalid("only rows that changed between two cuts have causes")
        mode = replace(mode, kernels=False, point_lookup=False)
    reader = ValueReader(
        tools.kernels.engine,
        prepared.columns.fields,
        keyed,
        cancellation,
        threads=tools.threads,
        finds_words=INDEX_KINDS.isdisjoint(mode.excluded_indexes),
    )
    filtering = filtering_of(prepared, reader, mode)
    others: list[ShardAtCut] = []
    every = [*views.values(), *(joined.views.values() if joined else ())]
    reading = Context(Reading(cancellation)) if any(map(_REMOTE_BYTES, every)) else None
    with ReadCounts(reading=reading, loader=reader.load) as counts:
        shards = [
            ShardAtCut(number, view, cut, except_at, filtering, stored.get(number), record_range)
            for number, view in ordered
        ]
        run = Run(shards, prepared, reader, tools, mode, requested)
        if joined is not None:
            run.joined, others = joined_rows(joined, tools, cancellation, mode.excluded_indexes)
        result = run.result()
    for shard in shards:
        shard.note_reads(counts)
    result.final_scans = partial(_scans, shards, run.notes)
    result.scans = result.final_scans()
    if others:
        result.joined = _scans(others)
    return result


def _scans(
    shards: Sequence[ShardAtCut], notes: Sequence[str] = ()
) -> tuple[leaf_pb2.ShardScan, ...]:
    return tuple([shard.scan(notes) for shard in shards])
