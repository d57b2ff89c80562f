"""Finds the records for an ERASE that no query returns: deletions, and quarantined records."""

from collections.abc import Callable, Iterator
from concurrent.futures import Executor
from contextlib import closing
from functools import partial
from itertools import islice
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from alder.catalog.positions import PartitionKey, PositionVector, cut
from alder.v1.erasure_pb2 import FindRecordsRequest, FindRecordsResponse
from alder_common.records.erasures import Offsets, RecordSet, text_matches
from leaf.calls.fold_state import report_fold_state
from leaf.calls.readiness import Readiness
from leaf.engine.duckdb_pool import Cancellation
from leaf.node.open_shards import Shards
from leaf.node.repair import check_complete
from leaf.node.threads import interruptible
from leaf.query.index_filter import IndexScope, filter_by_indexes
from leaf.query.pruning import pruned
from leaf.rows import key_map
from leaf.rows.erasure_state import RecordRows, records_of
from leaf.rows.late_upserts import KeyHistory
from leaf.rows.row_ids import PLACE_BITS, RowIds, cut_ends
from leaf.rows.tombstones import Mask, before, chain_ends, is_member
from leaf.scan.conditions import Condition
from leaf.segment.reader import Segment
from leaf.shard.shard import Shard
from leaf.snapshot.memtable import MemtableChunk
from leaf.snapshot.selection import (
    SelectedRows,
    are_stored,
    parts_of,
    row_ids_of,
    rows_removed,
    stored_column,
)
from leaf.snapshot.view import ShardView
from leaf.verify.range_digests import Floor

_RECORDS_AT_ONCE: Final = 64
_KEYS_AT_ONCE: Final = 65_536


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
        find = _search_keys if request.HasField("key_search") else _search
        find = _search_hidden if request.withdrawn else find
        find = _search_owners if request.HasField("newest") else find
        find = report_fold_state if request.fold_state else find
        for shard in held.values():
            search = partial(find, shard, request, response, cancellation.check)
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
    ends = cut_ends(view.streams, at)
    is_alive = before(versions, ends) & ~view.tombstones.are_deleted(versions, ends)
    current = versions[is_alive & are_stored(view, versions)]
    response.records.MergeFrom(records_of(view.streams, versions).before(at).to_proto())
    response.current.MergeFrom(records_of(view.streams, current).to_proto())
    for key, offsets, values in _quarantined(shard, at):
        check()
        mask = text_matches(request.quarantined, values)
        response.records.MergeFrom(RecordSet.of([(key, offsets[mask])]).to_proto())
        response.quarantined += int((~mask).sum())
    response.has_removed_rows |= rows_removed(view) > 0
    # The tombstone of a deletion can be purged before any row is.
    forgotten = at if response.has_removed_rows else cut([at, Floor.of(view).positions])
    response.forgotten.CopyFrom(
        PositionVector.from_proto(response.forgotten).merged(forgotten).to_proto()
    )


def _search_hidden(
    shard: Shard,
    request: FindRecordsRequest,
    response: FindRecordsResponse,
    check: Callable[[], None],
) -> None:
    """Finds out whether some row would be current if the withdrawn records had never been read."""
    view = shard.view
    streams, every = view.streams, view.tombstones.whole()
    bounds = np.sort(
        [
            (streams.index(key) << PLACE_BITS) + place
            for one in request.withdrawn
            if (key := (one.source, one.partition)) in streams
            for place in streams.first_places(np.asarray([one.begin, one.end], np.int64)).tolist()
        ]
    )

    def are_withdrawn(row_ids: RowIds) -> Mask:
        mask: Mask = bounds.searchsorted(row_ids, "right") % 2 == 1
        return mask

    check()
    # A tombstone names only the first higher version of a partition, and a later one may stay.
    is_void = every.by_key & are_withdrawn(chain_ends(every))
    hidden = np.setdiff1d(every.deleted[is_void], every.deleted[~is_void])
    response.hides_rows |= bool(are_stored(view, hidden[~are_withdrawn(hidden)]).any())


def _search_owners(
    shard: Shard,
    request: FindRecordsRequest,
    response: FindRecordsResponse,
    check: Callable[[], None],
) -> None:
    """Finds those of the request's keys whose newest version in a partition is a given record."""
    view, entries = shard.key_entries([key.encode() for key in request.keys])
    versions, owners = key_map.all_versions([entry or b"" for entry in entries])
    wanted = RecordRows(view.streams, RecordSet.from_proto(request.newest))
    check()
    found = np.unique(owners[wanted.mask(versions[:, key_map.ROW_ID])])
    response.keys.extend(request.keys[number] for number in found.tolist())


def _search_keys(
    shard: Shard,
    request: FindRecordsRequest,
    response: FindRecordsResponse,
    check: Callable[[], None],
) -> None:
    """Reads the whole key map, because nothing else has the key of a deletion."""
    view, entries = shard.all_key_entries()
    search = request.key_search
    wanted = RecordRows(view.streams, RecordSet.from_proto(search.records))
    ends = cut_ends(view.streams, PositionVector.from_proto(request.at))
    stored = np.sort(
        np.concatenate([np.empty(0, np.int64), *(one.row_ids() for one in parts_of(view))])
    )
    every = view.tombstones.whole()
    dead, links = every.deleted[before(every.deleted_by, ends)], every.chosen(every.by_key)

    def alive(row_ids: RowIds) -> Mask:
        return before(row_ids, ends) & ~is_member(row_ids, dead)

    latest = chain_ends(links)
    after_wanted = np.sort(latest[wanted.mask(links.deleted)])
    after_rows = np.sort(latest[is_member(links.deleted, stored)])
    with closing(entries):
        while chunk := list(islice(entries, _KEYS_AT_ONCE)):
            check()
            versions, owners = key_map.all_versions([entry for _, entry in chunk])
            lasts = versions[:, key_map.ROW_ID]
            has_row = is_member(lasts, stored) | is_member(lasts, after_rows)
            response.has_keys_without_rows |= bool((alive(lasts) & ~has_row).any())
            for number in np.unique(owners[wanted.mask(lasts) | is_member(lasts, after_wanted)]):
                check()
                key, entry = chunk[number]
                own = np.asarray(KeyHistory.of(key_map.decode(entry), view.tombstones).row_ids)
                current = own[alive(own) & is_member(own, stored)]
                stays = len(current) if search.only_deleted else wanted.mask(current).any()
                if not stays:
                    response.keys.append(key.decode())


def _versions(shard: Shard, keys: list[str], check: Callable[[], None]) -> tuple[ShardView, RowIds]:
    """The ids of all rows and deletions of these keys that the shard knows."""
    view, entries = shard.key_entries([key.encode() for key in keys])
    key_map.parsed(entries, 0)
    found = []
    for entry in filter(None, entries):
        check()
        found += KeyHistory.of(key_map.decode(entry), view.tombstones).row_ids
    # Expiry can break the chain of tombstones that leads to a stored row.
    if found and view.log_time.removes_rows:
        found += _with_keys(view, keys, check)
    return view, np.setdiff1d(np.asarray(found, np.int64), view.erasures.hidden)


def _with_keys(view: ShardView, keys: list[str], check: Callable[[], None]) -> Iterator[int]:
    """Yields the ids of the stored rows that have one of these keys."""
    wanted, scope = [Condition("_id", "in", tuple(keys))], IndexScope({}, True, view.streams)
    possible, _ = pruned(view.segments, view.segments.rows > 0, wanted, scope)
    parts: list[Segment | MemtableChunk] = [*view.segments.chosen(possible), *view.tail]
    for part in parts:
        check()
        rows = filter_by_indexes(part, wanted, scope).rows if isinstance(part, Segment) else None
        if (selected := SelectedRows(part, rows)).rows_count:
            is_wanted = pc.is_in(stored_column(selected, "_key"), pa.array(keys))
            yield from row_ids_of(selected)[np.asarray(is_wanted)].tolist()


def _quarantined(
    shard: Shard, at: PositionVector
) -> Iterator[tuple[PartitionKey, Offsets, pa.Array]]:
    for key, end in at.offsets.items():
        waiting = shard.quarantine.between(key, 0, end)
        while records := list(islice(waiting, _RECORDS_AT_ONCE)):
            offsets = np.asarray([one.offset for one in records], np.int64)
            yield key, offsets, pa.array([one.value for one in records], pa.large_binary())
