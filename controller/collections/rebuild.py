"""Computes the catalog changes of a rebuild. Does no I/O.

A rebuild creates a second collection beside the collection that serves queries. The new collection
has its own id, shards and positions, and reads the same sources from their beginning. One commit
then replaces the old collection with the new one, so queries see either the old or the new
collection, never a mixture.
"""

from collections.abc import Sequence
from dataclasses import replace

from alder.auth.model import Identity, Right
from alder.catalog.model import LOG_SOURCE, RULES_NEWEST, Collection, CollectionSettings, next_name
from alder.catalog.sources import SkippedRange, SourcePartition
from alder.common_errors import conflict, forbidden, invalid
from alder.errors import AlderError, Reason
from alder.rpc.caller import IDENTITY
from alder.v1 import log_pb2
from controller.changes import CatalogState, Change, PutCollection, RemoveCollection
from controller.collections.requests import check_transformed
from controller.collections.sources import joined
from controller.placement.new_shards import place_shards


def without_lost(collection: Collection, offsets: log_pb2.OffsetsResponse) -> Collection:
    """Returns a copy of the collection in which the log's lost offsets are marked as skipped.

    All replicas then skip the same offsets, so the collection's content stays deterministic
    (invariant I1).
    """
    lost = {one.partition: one.lost for one in offsets.partitions}

    def skipping(entry: SourcePartition) -> SourcePartition:
        ranges = (SkippedRange(one.begin, one.end) for one in lost.get(entry.partition, ()))
        return replace(entry, skipped=tuple(joined([*entry.skipped, *ranges])))

    log = collection.source(LOG_SOURCE)
    changed = replace(log, partitions=tuple(map(skipping, log.partitions)))
    sources = tuple(changed if one is log else one for one in collection.sources)
    return replace(collection, sources=sources)


def check_sources(name: str, missing: str) -> None:
    """Rejects a rebuild if records that the collection has ingested are gone from its sources.

    The argument ``missing`` describes those records. If it is not empty, this function raises
    AlderError(OUT_OF_RANGE).
    """
    if missing:
        raise AlderError(
            Reason.OUT_OF_RANGE,
            f"{name} can't be rebuilt without losing rows: {missing}. It is left as it is; `alder "
            "collection create NEW --source URL` reads what a topic or a folder still has",
        )


def check_serves(collection: Collection) -> None:
    """Raises AlderError(INVALID_ARGUMENT) if the collection is the unfinished copy of a rebuild."""
    if collection.topic:
        raise invalid(
            f"{collection.name} is the unfinished copy of a rebuild; use the name "
            f"{collection.topic}"
        )


def begun(
    state: CatalogState, serving: Collection, settings: CollectionSettings
) -> Sequence[Change]:
    """Returns the catalog change that starts a rebuild by adding a new copy of the collection.

    Returns no change if the same rebuild is already running. Raises AlderError: CONFLICT if a
    rebuild with another transformation is running, UNSUPPORTED if the transformation conflicts with
    the collection's settings, FORBIDDEN if it could reveal data that is hidden from the caller.
    """
    _check_may_transform(IDENTITY.get(), serving, settings.transform_sql)
    known = state.snapshot.collections.get(next_name(serving.name))
    if known is not None:
        if known.settings.transform_sql != settings.transform_sql:
            raise conflict(
                f"{serving.name} is being rebuilt with another transformation; abort that rebuild "
                f"first with `alder rebuild {serving.name} --abort`"
            )
        if known.source(LOG_SOURCE).partitions != serving.source(LOG_SOURCE).partitions:
            raise conflict(
                f"{serving.name} is being rebuilt with records that have since been lost; abort "
                f"that rebuild first with `alder rebuild {serving.name} --abort`"
            )
        return ()
    check_transformed(settings)
    built = replace(
        serving,
        name=next_name(serving.name),
        collection_id=state.next_collection_id,
        sources=tuple(
            replace(one, first_partitions=sum(not entry.name for entry in one.partitions))
            for one in serving.sources
        ),
        shards=place_shards(state.snapshot, len(serving.shards), serving.replicas),
        in_transit=(),
        next_shard=0,
        epoch=1,
        settings=settings,
        topic=serving.name,
        rules=RULES_NEWEST,
    )
    return (PutCollection(built),)


def _check_may_transform(caller: Identity, serving: Collection, transform_sql: str) -> None:
    """A transformation reads the original records, which can contain more than queries show."""
    kept = serving.settings
    hides = kept.transform_sql or serving.key_path or kept.retain_us
    if (
        hides
        and transform_sql != kept.transform_sql
        and not caller.may(Right.OPERATE, serving.name)
    ):
        raise forbidden(
            f"{caller.user} needs the privilege operate on {serving.name!r} to change its "
            "transformation, because that can reveal dropped fields and deleted rows; ask an "
            "operator to grant it"
        )


def finished(state: CatalogState, serving: Collection, collection_id: int) -> Sequence[Change]:
    """Returns the catalog changes that replace the serving collection with its rebuilt copy.

    Returns no changes if the replacement has already happened. Raises AlderError(CONFLICT) if no
    copy with ``collection_id`` is being built.
    """
    if serving.collection_id == collection_id:
        return ()
    built = state.snapshot.collections.get(next_name(serving.name))
    if built is None or built.collection_id != collection_id:
        raise conflict(
            f"the rebuild of {serving.name} was aborted meanwhile; run the command again"
        )
    serves = replace(built, name=serving.name, topic="", epoch=built.epoch + 1)
    return (RemoveCollection(built.name), PutCollection(serves))


def aborted(state: CatalogState, serving: Collection) -> Sequence[Change]:
    """Returns the catalog change that aborts a rebuild by removing the unfinished copy, if any."""
    name = next_name(serving.name)
    return (RemoveCollection(name),) if name in state.snapshot.collections else ()
