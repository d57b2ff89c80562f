"""Finds the records for an ERASE that no query returns: deletions, and quarantined records."""

from collections.abc import Callable, Iterator
from concurrent.futures import Executor
from functools import partial, reduce
from itertools import islice
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.positions import PartitionKey, PositionVector, cut
from alder.contract.erasures import Offsets, RecordSet
from alder.v1.erasure_pb2 import FindRecordsRequest, FindRecordsResponse, TextCondition
from leaf.calls.readiness import Readiness
from leaf.engine.duckdb_pool import Cancellation
from leaf.node.open_shards import Shards
from leaf.node.repair import check_complete
from leaf.node.threads import interruptible
from leaf.rows import key_map
from leaf.rows.erasure_state import records_of
from leaf.rows.late_upserts import KeyHistory
from leaf.rows.row_ids import RowIds, cut_ends
from leaf.rows.tombstones import Mask, alive, horizon
from leaf.shard.shard import Shard
from leaf.snapshot.selection import are_stored, parts_of, rows_removed
from leaf.snapshot.view import ShardView
from leaf.verify.range_digests import Floor

_RECORDS_AT_ONCE: Final = 64


async def find_records(
    request: FindRecordsRequest,
    shards: Shards,
    readiness: Readiness,
    threads: Executor,
    timeout_s: float | None,
) -> FindRecordsResponse:
    """Searches the requested shards. Raises AlderError(NOT_OWNER, UNAVAILABLE, DEADLINE)."""
    keys = await readiness.wait_for_shards(request.collection_id, request.shards)
    await readiness.wait_for_cut(keys, PositionVector.from_proto(request.at), timeout_s)
    response, cancellation = FindRecordsResponse(), Cancellation()
    with shards.using(keys) as held:
        if len(held) < len(keys):
            raise readiness.refusal(request.collection, keys)
        check_complete(held)
        for shard in held.values():
            search = partial(_search, shard, request, response, cancellation.check)
            await interruptible(threads, search, cancellation, timeout_s)
    return response


def _search(
    shard: Shard,
    request: FindRecordsRequest,
    response: FindRecordsResponse,
    check: Callable[[], None],
) -> None:
    at = PositionVector.from_proto(request.at)
    view, versions = _versions(shard, list(request.keys), check)
    is_alive = alive(versions, horizon(cut_ends(view.streams, at), view.tombstones))
    current = versions[is_alive & are_stored(view, versions)]
    response.records.MergeFrom(records_of(view.streams, versions).before(at).to_proto())
    response.current.MergeFrom(records_of(view.streams, current).to_proto())
    for key, offsets, values in _quarantined(shard, at):
        check()
        mask = _matches(request.quarantined, values)
        response.records.MergeFrom(RecordSet.of([(key, offsets[mask])]).to_proto())
        response.quarantined += int((~mask).sum())
    response.has_removed_rows |= rows_removed(view) > 0
    # The tombstone of a deletion can be purged before any row is.
    forgotten = at if response.has_removed_rows else cut([at, Floor.of(view).positions])
    response.forgotten.CopyFrom(
        PositionVector.from_proto(response.forgotten).merged(forgotten).to_proto()
    )


def _versions(shard: Shard, keys: list[str], check: Callable[[], None]) -> tuple[ShardView, RowIds]:
    """The ids of all rows and deletions of these keys that the shard knows."""
    view, entries = shard.key_entries([key.encode() for key in keys])
    key_map.parsed(entries, 0)
    found = []
    for entry in filter(None, entries):
        check()
        found += KeyHistory.of(key_map.decode(entry), view.tombstones).row_ids
    # Expiry can break the chain of tombstones that leads to a stored row.
    for part in parts_of(view) if found and view.log_time.step_us else ():
        check()
        found += part.row_ids()[
            np.asarray(pc.is_in(part.column("_key", None), pa.array(keys)))
        ].tolist()
    return view, np.setdiff1d(np.asarray(found, np.int64), view.erasures.hidden)


def _quarantined(
    shard: Shard, at: PositionVector
) -> Iterator[tuple[PartitionKey, Offsets, pa.Array]]:
    for key, end in at.offsets.items():
        waiting = shard.quarantine.between(key, 0, end)
        while records := list(islice(waiting, _RECORDS_AT_ONCE)):
            offsets = np.asarray([one.offset for one in records], np.int64)
            yield key, offsets, pa.array([one.value for one in records], pa.large_binary())


def _matches(condition: TextCondition, values: pa.Array) -> Mask:
    if condition.pattern:
        return np.asarray(pc.match_substring_regex(values, condition.pattern))
    if condition.all_of:
        return reduce(np.logical_and, (_matches(one, values) for one in condition.all_of))
    none = np.zeros(len(values), np.bool_)
    return reduce(np.logical_or, (_matches(one, values) for one in condition.any_of), none)
