"""Why a collection is not rebuilt after an upgrade. Each function returns "" if it sees no reason.

Nobody has asked for that rebuild, so it must neither undo what a user did nor take rows away. Where
it might, `alder status` gives the reason, and the user decides.
"""

from collections import Counter

from alder.catalog.model import Collection
from alder_common.records import patch_modes
from controller.placement.reports import Reports
from leaf.format import keyspace
from upgrade import sources, versions
from upgrade.faults import UNREAD_TIMES
from upgrade.stored_replica import StoredReplica


def replica_obstacle(replica: StoredReplica, rules: int) -> str:
    """The reasons that only the contents of a replica with these rules show."""
    if replica.store.last(keyspace.META, keyspace.SETTLED_PREFIX):
        return "records that were dropped or redriven from quarantine might return to it"
    if replica.collection.settings.merge and patch_modes.MEMBER in replica.view.schema.fields:
        return f"the field {patch_modes.MEMBER} would choose how its patches are applied"
    if rules < versions.RULES and versions.find_scale(replica):
        return "its versions would be compared in nanoseconds, which might undo an UPDATE"
    return ""


def collection_obstacle(collection: Collection, faults: set[str], reports: Reports) -> str:
    """The reasons that can also arise while the rebuild is running."""
    if paused := [source.name for source in collection.sources if source.paused]:
        return f"its source {paused[0]} is paused"  # The copy would hold up all other rebuilds.
    # DELETE and ERASE name the records that were rows then. Other records may become rows now.
    if collection.has_deletions and (collection.keyed or count_quarantined(collection, reports)):
        return "other records might take the place of rows that were deleted or erased"
    if collection.settings.retain_us and UNREAD_TIMES.description in faults:
        return "the retention would then delete the rows whose event times are too old"
    return sources.rebuild_obstacle(collection.to_proto())


def lack_of_space(collection: Collection, reports: Reports) -> str:
    """Names a leaf that has no space for a second copy of its replicas."""
    needed_bytes = Counter[str]()
    for shard in collection.shards:
        for leaf in shard.leaves:
            # Merges need space too, and old segments move to object storage as they did before.
            report = reports.of(collection.collection_id, shard.on(leaf))
            needed_bytes[leaf] += 2 * report.disk_bytes
    for leaf, size_bytes in sorted(needed_bytes.items()):
        if size_bytes and reports.by_leaf[leaf].disk_free_bytes < size_bytes:
            return f"{leaf} needs free disk space of twice the size of the collection's replicas"
    return ""


def count_quarantined(collection: Collection, reports: Reports) -> int:
    """The number of a collection's records in quarantine."""
    owner = collection.collection_id
    return sum(
        max(reports.of(owner, shard.on(leaf)).quarantined for leaf in shard.leaves)
        for shard in collection.shards
    )
