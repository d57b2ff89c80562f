"""Marks a collection whose log may have deletion records. Does no I/O."""

from collections.abc import Sequence
from dataclasses import replace

from alder.catalog.model import PROTOCOL_DELETIONS, Collection, Snapshot
from alder.common_errors import unsupported
from controller.changes import Change, PutCollection


def check_upgraded(snapshot: Snapshot) -> None:
    """Raises AlderError(UNSUPPORTED) if a node does not know deletion and erasure records.

    An older tailer would quarantine a deletion record, so replicas would differ.
    """
    nodes = snapshot.nodes.values()
    if old := [one.node_id for one in nodes if one.live and one.protocol < PROTOCOL_DELETIONS]:
        raise unsupported(f"{min(old)} runs a release without DELETE; upgrade all nodes first")


def allowed(snapshot: Snapshot, collection: Collection) -> Sequence[Change]:
    """Marks a collection and its copy in a rebuild. Raises AlderError(UNSUPPORTED)."""
    check_upgraded(snapshot)
    return [
        PutCollection(replace(one, has_deletions=True))
        for one in snapshot.collections.values()
        if one.log_topic == collection.log_topic and not one.has_deletions
    ]
