"""Computes the catalog change that stores a verdict on an expensive record. Does no I/O."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from alder.catalog.model import Collection, Snapshot
from alder.catalog.verdicts import Verdict
from alder.common_errors import over_limit
from alder.errors import AlderError, Reason
from controller.changes import Change, PutCollection

VERDICTS_MAX: Final = 1_000
"""The most verdicts of one collection. Every catalog snapshot contains all of them."""


def collection_by_id(snapshot: Snapshot, collection_id: int) -> Collection:
    """Finds a collection even if the end of a rebuild renamed it. Raises AlderError."""
    for collection in snapshot.collections.values():
        if collection.collection_id == collection_id:
            return collection
    raise AlderError(Reason.UNKNOWN_COLLECTION, f"there is no collection with id {collection_id}")


def stored(collection: Collection, proposed: Verdict) -> Sequence[Change]:
    """Adds a verdict unless its record has one. Raises AlderError(LIMIT) if there are too many."""
    if proposed.stored_in(collection.verdicts):
        return ()
    if len(collection.verdicts) < VERDICTS_MAX:
        return (PutCollection(replace(collection, verdicts=(*collection.verdicts, proposed))),)
    if not proposed.rejected:
        # Verdicts are never removed, so no tailer can reject this record later.
        return ()
    name = collection.log_topic
    raise over_limit(
        f"the record at offset {proposed.offset} is too expensive to transform, and can't be "
        f"quarantined because {name} has reached its limit of {VERDICTS_MAX} expensive records; "
        f"make the transformation cheaper with `alder rebuild {name} --transform`, or skip the "
        f"record with `alder source {name} seek`"
    )
