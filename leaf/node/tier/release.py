"""Decides which pins a leaf may delete, apart from those that it has replaced itself. No I/O.

A pin is never deleted for its age. As for a replica's files, the catalog that placed the replica
must have dropped it (invariant I10).
"""

from collections.abc import Callable, Container

from alder.catalog.model import Snapshot
from alder.catalog.shards import ReplicaState
from alder_common.backup.pins import Holder, Owner, Pin


def is_released(
    pin: Pin,
    snapshot: Snapshot,
    leaf: str,
    known: Container[Owner],
    is_needed: Callable[[Holder], bool],
) -> bool:
    """True if the leaf ``leaf`` may delete a pin.

    ``known`` has the collections for which this leaf has written pins. A server that was restored
    from a backup has the same origin and collection ids as the original, so only these are surely
    its own. ``is_needed`` tells whether one of the leaf's own holders still has files that rely on
    its pins.
    """
    owner, shard, pinned_by = pin.holder
    is_ours = owner in known and owner.origin == snapshot.origins.of(owner.collection_id)
    if not is_ours or pin.revision > snapshot.revision:
        return False
    collections = snapshot.collections.values()
    collection = next(
        (one for one in collections if one.collection_id == owner.collection_id), None
    )
    is_current = collection is not None and collection.restore_id == owner.restore_id
    if collection is not None and is_current:
        replicas = (*collection.fed_replicas(), *collection.in_transit)
        placed = {
            (one.shard, one.leaf) for one in replicas if one.state is not ReplicaState.DROPPED
        }
        if (shard, pinned_by) in placed:
            return False
    if pinned_by == leaf:
        return not is_needed(pin.holder)
    # A live leaf deletes its pins itself, because it may keep a replica that the catalog lacks.
    node = snapshot.nodes.get(pinned_by)
    return collection is None or (is_current and not (node and node.live))
