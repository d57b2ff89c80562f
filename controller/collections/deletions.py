"""Marks a collection whose log may have deletion records. Does no I/O."""

from collections.abc import Sequence
from dataclasses import replace

from alder.catalog.model import Collection, Snapshot
from alder.common_errors import unsupported
from controller.changes import Change, PutCollection


def allowed(snapshot: Snapshot, collection: Collection, truncations: bool) -> Sequence[Change]:
    """Marks a collection and its copy in a rebuild. Raises AlderError(UNSUPPORTED)."""
    if truncations and collection.has_external_sources:
        raise unsupported(
            f"TRUNCATE can't make {collection.name} forget its versions, because it reads a source "
            f"besides its log; use DELETE FROM {collection.name}, which keeps the versions, or "
            "CREATE OR REPLACE TABLE"
        )
    copies = (one for one in snapshot.collections.values() if one.log_topic == collection.log_topic)
    return [
        PutCollection(
            replace(copy, has_deletions=True, has_truncations=copy.has_truncations or truncations)
        )
        for copy in copies
        if not copy.has_deletions or (truncations and not copy.has_truncations)
    ]


def check_not_truncated(collection: Collection, what: str) -> None:
    """Refuses a new partition, whose rows would count as older than every TRUNCATE."""
    if collection.has_truncations:
        raise unsupported(
            f"{collection.name} has versions and was truncated, so it can't get {what}; create it "
            "again with CREATE OR REPLACE TABLE"
        )
