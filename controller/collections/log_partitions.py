"""Computes the catalog changes that give a collection's log more partitions. Does no I/O."""

from collections.abc import Sequence
from dataclasses import replace

from alder.catalog.model import LOG_SOURCE, Collection, Snapshot
from alder.catalog.sources import SourcePartition
from alder.common_errors import invalid, unsupported
from controller.changes import Change, PutCollection
from controller.collections.deletions import check_not_truncated


def check_growth(collection: Collection, partitions: int) -> None:
    """Raises AlderError(INVALID_ARGUMENT, UNSUPPORTED) if the log can't get so many partitions."""
    before, settings = len(collection.source(LOG_SOURCE).partitions), collection.settings
    if partitions < before:
        raise invalid(
            f"the log of {collection.name} has {before} partitions, and can't get fewer, because "
            "positions refer to them"
        )
    if partitions > before:
        check_not_truncated(collection, "more partitions")
    has_versions = settings.version_path and not (settings.merge or settings.envelope)
    if partitions > before and collection.keyed and not has_versions:
        raise unsupported(
            f"the log of {collection.name} can't get more partitions, because the order of its "
            "records decides which document of a key is current; only a collection without a key, "
            "or with --version and plain documents, can"
        )


def with_partitions(snapshot: Snapshot, topic: str, partitions: int) -> Sequence[Change]:
    """Adds partitions to the collection that reads a topic, and to the copy of its rebuild."""
    changes = []
    for one in snapshot.collections.values():
        if one.log_topic == topic and len((log := one.source(LOG_SOURCE)).partitions) < partitions:
            added = map(SourcePartition, range(len(log.partitions), partitions))
            grown = replace(log, partitions=(*log.partitions, *added))
            sources = tuple(grown if source is log else source for source in one.sources)
            changes.append(PutCollection(replace(one, sources=sources)))
    return changes
