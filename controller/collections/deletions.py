"""Marks a collection whose log may have deletion records. Does no I/O."""

from collections.abc import Sequence
from dataclasses import replace

from alder.catalog.model import Collection, Snapshot
from controller.changes import Change, PutCollection


def allowed(snapshot: Snapshot, collection: Collection) -> Sequence[Change]:
    """Marks a collection and its copy in a rebuild."""
    return [
        PutCollection(replace(one, has_deletions=True))
        for one in snapshot.collections.values()
        if one.log_topic == collection.log_topic and not one.has_deletions
    ]
