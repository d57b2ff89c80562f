"""Computes the catalog change that creates a collection. Does no I/O."""

from collections.abc import Sequence
from copy import copy
from dataclasses import replace
from typing import Final

from alder.catalog.kafka_url import KAFKA_SCHEME, TopicUrl
from alder.catalog.model import (
    DEBEZIUM_DELETED,
    Collection,
    CollectionSettings,
    LogTrimming,
    Snapshot,
)
from alder.catalog.source_kinds import kind_of
from alder.catalog.table_copy import TableCopy
from alder.catalog.time_paths import stored_time_path
from alder.common_errors import invalid, over_limit
from alder.v1 import catalog_pb2, log_pb2
from alder_common.rpc.caller import IDENTITY
from alder_common.sql.zone_names import checked_zone
from controller.changes import CatalogState, Change, PutCollection, RemoveCollection
from controller.collections import connectors, requests
from controller.placement.colocation import join_group
from controller.placement.new_shards import open_leaves, place_shards
from controller.settings import ControllerSettings

_SPREAD_MAX: Final = 16
"""The upper limit on the default number of shards, which is one shard per leaf.

Each leaf with a shard adds an RPC to every query, which pays off only for large collections.
"""


def _may_be_flat_changes(request: catalog_pb2.CreateCollectionRequest) -> bool:
    """Debezium's unwrap transform needs its deletion flag, which also makes leaves keep values."""
    kept = request.settings
    if not request.key_path or kept.envelope or kept.merge or kept.deleted_path:
        return False
    urls = (url for url in request.source_urls if url.startswith(KAFKA_SCHEME))
    return any(TopicUrl.parse(url).value_format == "connect" for url in urls)


def created(
    state: CatalogState,
    request: catalog_pb2.CreateCollectionRequest,
    topic: log_pb2.CreateTopicResponse,
    settings: ControllerSettings,
) -> Sequence[PutCollection]:
    """Returns the catalog changes that add a collection, which comes last.

    Raises AlderError(ALREADY_EXISTS, LIMIT, UNAVAILABLE).
    """
    collections = state.snapshot.collections
    if request.name in collections:
        raise requests.already_exists(request.name)
    if len(collections) >= settings.collections_max:
        raise over_limit(
            f"there are {len(collections)} collections, which is the limit; drop some first"
        )
    shards = request.shards or settings.shards_default or _spread(state.snapshot)
    replicas = request.replicas or settings.replicas_default
    kept = CollectionSettings.from_proto(request.settings)
    if _may_be_flat_changes(request):
        kept = replace(kept, deleted_path=DEBEZIUM_DELETED)
    collection = Collection(
        name=request.name,
        collection_id=state.next_collection_id,
        key_path=request.key_path,
        time_path=stored_time_path(request.time_path),
        shard_by_path=request.shard_by_path,
        settings=replace(kept, time_zone=checked_zone(kept.time_zone)),
        sources=requests.sources(
            request.source_urls, topic.topic_id, topic.partitions, request.within
        ),
        shards=place_shards(state.snapshot, shards, replicas),
        replicas=replicas,
        log_trimming=LogTrimming.EXPIRED,
        table=TableCopy() if any(kind_of(url).is_database for url in request.source_urls) else None,
    )
    connectors.check_added(state.snapshot, collection, request.source_urls)
    if not request.colocate_with:
        return (PutCollection(collection),)
    other = requests.colocated_with(state.snapshot, request.colocate_with, request.shards)
    if request.replicas not in (0, other.replicas):
        raise invalid(f"{request.name} gets the replicas of {other.name}; leave --replicas out")
    collection, founders = join_group(state.snapshot, collection, other)
    return (*map(PutCollection, founders), PutCollection(collection))


def all_created(
    state: CatalogState,
    topics: Sequence[tuple[catalog_pb2.CreateCollectionRequest, log_pb2.CreateTopicResponse]],
    settings: ControllerSettings,
) -> Sequence[Change]:
    """Like :func:`created` for several collections, each of which is placed beside the others."""
    changes: list[Change] = []
    for request, topic in topics:
        changes += (own := created(state, request, topic, settings))
        state = state.applied(own)
    return changes


def replacement(
    state: CatalogState,
    request: catalog_pb2.CreateCollectionRequest,
    settings: ControllerSettings,
    topic_id: str,
    ends: tuple[int, ...],
) -> Sequence[Change]:
    """Like :func:`created`, in place of any collection of that name and of its rebuild.

    ``ends`` has the end offset of each partition of the new topic.
    """
    collections = state.snapshot.collections
    others = {name: one for name, one in collections.items() if one.log_topic != request.name}
    IDENTITY.get().check_count("collections", {one.log_topic for one in others.values()})
    if request.colocate_with == request.name and (old := collections.get(request.name)):
        request = copy(request)  # It stays in the group of the collection that it replaces.
        mates = (one.log_topic for one in others.values() if old.group and one.group == old.group)
        request.colocate_with = next(mates, "")
    topic = log_pb2.CreateTopicResponse(topic_id=topic_id, partitions=len(ends))
    dropped = replace(state, snapshot=replace(state.snapshot, collections=others))
    *founders, put = created(dropped, request, topic, settings)
    return (
        *map(RemoveCollection, sorted(collections.keys() - others.keys() - {request.name})),
        *founders,
        PutCollection(replace(put.collection, initial_ends=ends if any(ends) else ())),
    )


def _spread(snapshot: Snapshot) -> int:
    """The default number of shards: one for each leaf that runs in its own process."""
    return min(sum(bool(one.address) for one in open_leaves(snapshot)), _SPREAD_MAX) or 1
