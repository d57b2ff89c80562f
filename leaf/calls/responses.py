"""Converts fragment results and shard states to response messages."""

import asyncio
import threading
import time
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping
from dataclasses import replace
from functools import reduce
from typing import Final

import pyarrow as pa

from alder.catalog.positions import PositionVector
from alder.common_errors import ignoring
from alder.conversion.arrow_ipc import CHUNK_BYTES, exceeds, to_bytes
from alder.errors import AlderError, Reason
from alder.v1 import common_pb2, leaf_pb2
from alder_common.catalog.schema import Schema
from alder_common.engine.spill_files import pieces_of, size_bytes_of
from alder_common.fragments.fragment_answer import FragmentAnswer
from alder_common.lru import CacheUsage
from leaf.calls.assumed import fingerprint_of
from leaf.engine.duckdb_pool import Cancellation
from leaf.node.open_shards import ShardKey
from leaf.node.served import ServedShard
from leaf.query.model import FragmentResult
from leaf.query.shard_read import visibility_of
from leaf.remote.reading import Reading, reading_for
from leaf.rows.digests import to_hex
from leaf.rows.expired_rows import oldest_visible_us
from leaf.rows.row_ids import cut_ends
from leaf.shard.shard import Shard
from leaf.snapshot.view import ShardView

_STORAGE_WAIT_S: Final = 0.5
_TINY_BYTES: Final = 8 << 10


def fragment_responses(
    result: FragmentResult, started_s: float, commits_revision: int
) -> Iterable[leaf_pb2.FragmentResponse]:
    """Serializes a fragment's result as response messages, of which the last has the trailer.

    A large result is serialized only as the messages are taken, with :func:`each_response`.
    """
    table, stepped = result.table, result.stepped
    trailer = _trailer(result, started_s, commits_revision)
    if _is_large(table) or (stepped is not None and _is_large(stepped)):
        return _in_pieces(table, stepped, trailer)
    step_arrow = b"" if stepped is None else to_bytes(stepped)
    return [
        leaf_pb2.FragmentResponse(arrow=to_bytes(table), step_arrow=step_arrow, trailer=trailer)
    ]


def _is_large(table: pa.Table) -> bool:
    # A few rows may be a slice of large buffers.
    return exceeds(table, CHUNK_BYTES) and size_bytes_of(table) > CHUNK_BYTES


def _in_pieces(
    table: pa.Table, stepped: pa.Table | None, trailer: leaf_pb2.FragmentTrailer
) -> Iterator[leaf_pb2.FragmentResponse]:
    for piece in pieces_of(table):
        yield leaf_pb2.FragmentResponse(arrow=piece)
    for piece in () if stepped is None else pieces_of(stepped):
        yield leaf_pb2.FragmentResponse(step_arrow=piece)
    yield leaf_pb2.FragmentResponse(trailer=trailer)


async def each_response(
    responses: Iterable[leaf_pb2.FragmentResponse],
) -> AsyncIterator[leaf_pb2.FragmentResponse]:
    """Yields the messages of :func:`fragment_responses` as fast as the aggregator takes them."""
    if isinstance(responses, Iterator):
        while (piece := await asyncio.to_thread(next, responses, None)) is not None:
            yield piece
    else:
        for response in responses:
            yield response


def fragment_answer(
    result: FragmentResult, started_s: float, commits_revision: int
) -> FragmentAnswer:
    """Wraps a fragment's result for a caller in this process, without copying the table."""
    trailer, table = _trailer(result, started_s, commits_revision), result.table
    # Exact sizes cost a call for each chunk, and whole columns have nothing else in their buffers.
    is_whole = result.fixed and sum(one.rows for one in result.fixed) == len(table)
    size_bytes = table.get_total_buffer_size()
    if size_bytes > _TINY_BYTES and not is_whole:
        size_bytes = size_bytes_of(table)
    if result.stepped is not None:
        size_bytes += size_bytes_of(result.stepped)
    answer = FragmentAnswer(
        table, trailer, size_bytes, result.projection, result.fixed, stepped=result.stepped
    )
    final_scans = result.final_scans
    if result.stream is None or final_scans is None:
        return answer

    def complete_trailer() -> None:
        for scan, final in zip(trailer.shards, final_scans(), strict=True):
            scan.CopyFrom(final)

    return replace(answer, stream=result.stream, release=complete_trailer)


def _trailer(
    result: FragmentResult, started_s: float, commits_revision: int
) -> leaf_pb2.FragmentTrailer:
    trailer = leaf_pb2.FragmentTrailer(
        shards=result.scans,
        elapsed_us=round((time.monotonic() - started_s) * 1e6),
        joined=result.joined,
        commits_revision=commits_revision,
        is_lookup=result.lookup is not None and not result.projection,
    )
    if result.omitted is not None:
        trailer.groups_left_out = True
        trailer.groups_worst = result.omitted.worst or 0
    if result.sealed_groups is not None:
        trailer.sealed_name = result.sealed_groups.name
        trailer.sealed_rows = result.sealed_groups.rows
        trailer.sealed_known = result.sealed_groups.known
    return trailer


def positions_response(
    shards: Mapping[ShardKey, ServedShard], request: leaf_pb2.PositionsRequest, reached: bool
) -> leaf_pb2.PositionsResponse:
    """Builds a response with the positions of a collection's shards.

    The collection's schema is included if the caller needs it.
    """
    # Read `missing` before the views, or a shard that catches up in between would be reported as
    # complete with its old positions.
    missing = {key: shard.missing for key, shard in shards.items()}
    views = {key: shard.view for key, shard in sorted(shards.items())}
    version = sum(view.schema.version for view in views.values())
    schema = common_pb2.Schema(version=version)
    if version != request.known_schema_version and not request.omit_schema:
        schemas = (view.schema for view in views.values())
        schema = reduce(Schema.merged, schemas, Schema()).to_proto()
    return leaf_pb2.PositionsResponse(
        shards=[
            leaf_pb2.ShardPositions(
                shard=key[1],
                positions=view.positions.to_proto(),
                rows_stored=view.rows_stored,
                quarantined=view.counters.quarantined,
                schema_fingerprint=fingerprint_of(view.schema),
                opening=shards[key].opening,
                incomplete=missing[key],
                rewrites=view.rows_redriven + view.erasures.applied_until,
                only_appended=not (len(view.tombstones) or view.log_time.expires_rows),
                leader_epochs=[
                    leaf_pb2.LeaderEpoch(source=source, partition=number, leader_epoch=epoch)
                    for (source, number), epoch in view.leader_epochs.items()
                    if epoch >= 0
                ],
            )
            for key, view in views.items()
        ],
        schema=schema,
        reached=reached,
    )


def describe_shard(
    collection: str, number: int, shard: Shard, epoch: int
) -> leaf_pb2.ShardDescription:
    """Builds the protobuf description of a replica: its row counts, size and positions.

    ``epoch`` is included in the description. It guarantees that no push from an earlier epoch can
    change the replica any more.
    """
    view = shard.view
    rows, damage = 0, ""
    try:
        rows = rows_alive(view)
    except AlderError as error:
        damage = error.message
    ends = cut_ends(view.streams, view.positions)
    floor = view.streams.offsets_of(view.log_time.floor()).tolist()
    log_times_us = [int(chunk.bounds("_log_time").high or 0) for chunk in view.tail]
    log_times_us += view.segments.bounds("_log_time").highs.tolist()
    return leaf_pb2.ShardDescription(
        collection=collection,
        shard=number,
        rows=rows,
        rows_stored=view.rows_stored,
        rows_late=view.counters.rows_late,
        tombstones=len(view.tombstones),
        history_from=PositionVector(dict(zip(view.streams, floor, strict=False))).to_proto(),
        retained_from_us=oldest_visible_us(view.log_time, ends),
        newest_log_time_us=max(log_times_us, default=0),
        damage=damage,
        tail_rows=view.tail_rows,
        segments=len(view.segments),
        disk_bytes=shard.size_bytes(),
        quarantined=view.counters.quarantined,
        positions=view.positions.to_proto(),
        digest=to_hex(view.counters.digest),
        epoch=epoch,
    )


def describe_caches(caches: Mapping[str, CacheUsage]) -> list[leaf_pb2.CacheDescription]:
    """Converts the usage of named caches to protobuf messages."""
    return [
        leaf_pb2.CacheDescription(
            name=name,
            size_bytes=usage.size_bytes,
            size_bytes_max=usage.size_bytes_max,
            hits=usage.hits,
            misses=usage.misses,
            evictions=usage.evictions,
        )
        for name, usage in caches.items()
    ]


def rows_alive(view: ShardView) -> int:
    """Counts the rows that are neither deleted nor expired at the newest cut. Raises CORRUPT."""
    at = visibility_of(view, None)
    if not view.segments.remote_bytes:
        return at.rows_count()
    # The status must not wait for object storage. Without it, expired rows may be counted.
    stop = Cancellation()
    (timer := threading.Timer(_STORAGE_WAIT_S, stop.cancel)).start()
    try:
        with reading_for(Reading(stop)), ignoring(Reason.UNAVAILABLE), ignoring(Reason.DEADLINE):
            return at.rows_count()
    finally:
        timer.cancel()
    return at.summary.rows_max
