"""What goes into restore points, and which changes deserve one that lasts. Does no I/O."""

from collections.abc import Iterable, Iterator, Sequence, Set
from dataclasses import replace
from functools import reduce

import xxhash

from alder.catalog.model import LOG_SOURCE, Collection, Snapshot
from alder.catalog.positions import PositionVector
from alder.catalog.shards import Shard
from alder.v1.alert_pb2 import Alert
from alder.v1.storage_pb2 import RestorePoint
from alder_common.backup.shard_checkpoints import ShardName
from alder_common.catalog.snapshot_messages import SnapshotEncoder
from alder_common.records.erasures import log_positions
from controller.changes import CatalogState
from controller.election.encoding import encode_state


def topic_id_of(collection: Collection) -> str:
    """The id of a collection's topic, which outlasts rebuilds."""
    return collection.source(LOG_SOURCE).topic_id


def entries_by_topic(snapshot: Snapshot) -> dict[str, list[Collection]]:
    """Each collection, followed by its copy in a rebuild. Private ones are never saved."""
    found: dict[str, list[Collection]] = {}
    collections = snapshot.without_private().collections.values()
    for one in sorted(collections, key=lambda one: bool(one.topic)):
        found.setdefault(topic_id_of(one), []).append(one)
    return found


def shard_folders(snapshot: Snapshot, entries: Iterable[Collection]) -> Iterator[tuple[str, Shard]]:
    """Each shard of some collections, with the folder of its checkpoints."""
    return ((ShardName.of(snapshot, one, at).folder, at) for one in entries for at in one.shards)


def catalog_point(state: CatalogState, topic_ids: Set[str]) -> RestorePoint:
    """Leaves out what a restore resets, and the state of alerts, which ERASE would miss.

    It has the names of all collections, because one commit may rename several.
    """
    nodes = {
        name: replace(node, live=False, address="") for name, node in state.snapshot.nodes.items()
    }
    alerts = {
        name: Alert(
            name=name, definition=one.definition, secret=one.secret, is_paused=one.is_paused
        )
        for name, one in state.alerts.items()
    }
    snapshot = replace(state.snapshot, revision=0, assignment=0, collections={}, nodes=nodes)
    rest = replace(state, snapshot=snapshot, jobs={}, alerts=alerts)
    return RestorePoint(
        revision=state.snapshot.revision,
        catalog=encode_state(rest, SnapshotEncoder()),
        topic_ids=sorted(topic_ids),
        unsaved={
            topic_id_of(one): one.log_topic
            for one in state.snapshot.without_private().collections.values()
        },
    )


def hash_of(parts: Iterable[bytes]) -> str:
    """A value for ``Point.definition``."""
    return xxhash.xxh3_64_hexdigest(b"\0".join(parts))


def definition_of(entries: Sequence[Collection]) -> str:
    """Changes with what users define, but not with new files, moved replicas or progress."""

    def defined(one: Collection) -> bytes:
        sources = (
            at if at.name == LOG_SOURCE else replace(at, partitions=()) for at in one.sources
        )
        rest = replace(
            one,
            sources=tuple(sources),
            shards=tuple(replace(at, leaf="", other_leaves=()) for at in one.shards),
            epoch=0,
            in_transit=(),
            verdicts=(),
            erasures=(),
            backed_up_us=0,
        )
        return rest.to_proto().SerializeToString(deterministic=True)

    return hash_of(map(defined, entries))


def erased_until(collection: Collection, ends: PositionVector) -> PositionVector:
    """The positions before which a restore can't cut the log, whose end is ``ends``."""
    erased = (log_positions(one.log_ends) if one.log_ends else ends for one in collection.erasures)
    return reduce(PositionVector.merged, erased, PositionVector())
