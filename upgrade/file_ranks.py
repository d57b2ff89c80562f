"""The step after which files rank below the log and topics, and versions decide before history.

Stored tombstones follow the earlier order, so each key keeps its current row until a rebuild. New
rows are resolved on the assumption that this row is the highest in the key map. So the versions
that would beat it today, although they are dead, are taken out of the key map.
"""

from functools import partial
from typing import Final

from alder.catalog.positions import HISTORY
from leaf.format import keyspace
from leaf.reshard.parent import in_chunks
from leaf.rows import key_map
from leaf.rows.key_map import Version
from leaf.rows.upserts import VersionOrder, is_of_files
from leaf.snapshot.view import ShardView
from upgrade.faults import Fault
from upgrade.stored_replica import Entries, StoredReplica


def keep_current_rows(replica: StoredReplica) -> None:
    """Rewrites the key map of a replica that may have rows of files beside others."""
    if _may_have_outranked(replica):
        replica.rewrite("ranks", keyspace.KEYS, b"", partial(_changed_entries, replica.view))


def _may_have_outranked(replica: StoredReplica) -> bool:
    collection, streams = replica.collection, replica.view.streams
    has_files = any(map(is_of_files, streams)) or collection.has_lake_sources
    return collection.keyed and has_files and len({source for source, _ in streams}) > 1


def _changed_entries(view: ShardView, entries: Entries) -> Entries:
    order, changed = VersionOrder(view.streams, view.generations), {}
    for key, entry in entries.items():
        if len(lasts := key_map.decode(entry)) > 1:
            current = max(lasts.values(), key=partial(_earlier_order, view))
            kept = {stream: one for stream, one in lasts.items() if not order.beats(one, current)}
            if len(kept) < len(lasts):
                changed[key] = key_map.encode(kept)
    return changed


def _earlier_order(view: ShardView, version: Version) -> tuple[object, ...]:
    partition = view.streams[version.stream]
    is_live = not (version.is_of_table or partition[0].startswith(HISTORY))
    generation = view.generations.of_row(version.row_id)
    return generation, is_live, version.number, version.time_us, partition


def _has_outranked(replica: StoredReplica) -> bool:
    if not _may_have_outranked(replica):
        return False
    chunks = in_chunks(replica.store.scan(keyspace.KEYS))
    return any(_changed_entries(replica.view, entries) for entries in chunks)


OUTRANKED_ROWS: Final = Fault(
    "files replaced rows by their dates, or history lost to lower versions", _has_outranked
)
