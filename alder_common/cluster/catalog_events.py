"""Logs the changes of the catalog that matter to an operator."""

import logging
from collections.abc import Iterator

from alder.catalog.model import Collection, Snapshot, next_name
from alder_common.logs.repeats import ALWAYS

logger = logging.getLogger(__name__)


def log_changes(before: Snapshot, after: Snapshot) -> None:
    """Logs the differences between two snapshots. The initial load is not logged."""
    if before.revision:
        for line in (*_of_nodes(before, after), *_of_collections(before, after)):
            logger.info("%s", line, extra=ALWAYS)


def _of_nodes(before: Snapshot, after: Snapshot) -> Iterator[str]:
    """Yields log messages for nodes that joined, came back, or had their drained flag changed.

    A node that leaves the cluster is not logged here. The code that expires leases does that.
    """
    for name, node in after.nodes.items():
        known = before.nodes.get(name)
        if known is not None and node.drained != known.drained:
            yield f"node {name} takes {'no more replicas' if node.drained else 'replicas again'}"
        elif node.live and node.address and node != known:
            yield f"node {name} {'has joined' if known is None else 'is back'} at {node.address}"


def _of_collections(before: Snapshot, after: Snapshot) -> Iterator[str]:
    before, after = before.without_private(), after.without_private()
    names_by_id = {old.collection_id: name for name, old in before.collections.items()}
    moved = set()
    for name, collection in after.collections.items():
        known = before.collections.get(name)
        old_name = names_by_id.get(collection.collection_id, name)
        moved.add(old_name)
        if old_name not in (name, next_name(name)):
            yield f"collection {old_name} is renamed to {name}"
        elif known is None:
            leaves = ", ".join(sorted(collection.shards_by_leaf()))
            yield f"collection {name} is created, on {leaves}"
        elif known.collection_id != collection.collection_id:
            yield f"collection {name} is replaced by its new copy"
        elif known is not collection:
            yield from _of_sources(known, collection)
    for name in sorted(before.collections.keys() - after.collections.keys() - moved):
        yield f"collection {name} is dropped"


def _of_sources(before: Collection, after: Collection) -> Iterator[str]:
    was_paused = {source.name: source.paused for source in before.sources}
    for name in sorted(was_paused.keys() & after.removed_sources):
        yield f"source {after.name}/{name} is removed"
    for source in after.sources:
        if source.name not in was_paused:
            yield f"source {after.name}/{source.name} is added"
        elif source.paused != was_paused[source.name]:
            yield f"source {after.name}/{source.name} is {'paused' if source.paused else 'resumed'}"
