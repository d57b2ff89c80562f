"""Computes the catalog change that creates a collection. Does no I/O."""

import secrets
from collections.abc import Callable, Sequence
from copy import copy
from dataclasses import replace
from typing import Final

from alder.catalog.kafka_url import KAFKA_SCHEME, TopicUrl
from alder.catalog.model import (
    DEBEZIUM_DELETED,
    PRIVATE,
    Collection,
    CollectionSettings,
    LogTrimming,
    Snapshot,
)
from alder.catalog.retention import RetentionState
from alder.catalog.source_kinds import kind_of
from alder.catalog.table_copy import TableCopy
from alder.catalog.time_paths import stored_time_path
from alder.common_errors import invalid, over_limit
from alder.v1 import catalog_pb2, log_pb2
from alder_common.sql.zone_names import checked_zone
from controller.changes import CatalogState, Change, PutCollection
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
    first_name: str = "",
) -> Sequence[PutCollection]:
    """Returns the catalog changes that add a collection, which comes last.

    ``first_name`` is that of the topic, if it is an existing one that was renamed.

    Raises AlderError(ALREADY_EXISTS, LIMIT, UNAVAILABLE).
    """
    collections = state.snapshot.collections
    if request.name in collections:
        raise requests.already_exists(request.name)
    replaceable = request.name.partition("#")[0]
    if len(collections.keys() - {replaceable}) >= settings.collections_max:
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
        settings=replace(
            kept,
            time_zone=checked_zone(kept.time_zone),
            retention=RetentionState(created_us=topic.time_us if kept.removes_rows else 0),
            has_changed_indexes=False,
            kept_rows=None,
            pins=(),
            holds=(),
        ),
        sources=requests.sources(
            request.source_urls, topic.topic_id, topic.partitions, request.within
        ),
        shards=place_shards(state.snapshot, shards, replicas),
        replicas=replicas,
        log_trimming=LogTrimming.EXPIRED,
        first_name=first_name,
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
    first_name_of: Callable[[str], str] = lambda _: "",
) -> Sequence[Change]:
    """Like :func:`created` for several collections, each of which is placed beside the others."""
    changes: list[Change] = []
    for request, topic in topics:
        changes += (own := created(state, request, topic, settings, first_name_of(request.name)))
        state = state.applied(own)
    return changes


def private_request(
    snapshot: Snapshot, request: catalog_pb2.CreateCollectionRequest
) -> catalog_pb2.CreateCollectionRequest:
    """The request under a new hidden name."""
    hidden = copy(request)
    hidden.name = request.name + PRIVATE + secrets.token_hex(8)
    if request.colocate_with == request.name and (old := snapshot.collections.get(request.name)):
        # It stays in the group of the collection that it replaces.
        members = (
            other for other in snapshot.collections.values() if other.group == old.group != 0
        )
        mates = (other.log_topic for other in members if other.log_topic != old.name)
        hidden.colocate_with = next(mates, "")
    return hidden


def counted_names(snapshot: Snapshot, name: str) -> set[str]:
    """The collections that count against the limits when one of this name is created.

    A private collection may replace the one that it is named after, even at the limit.
    """
    return {other.log_topic for other in snapshot.collections.values()} - {name.partition("#")[0]}


def _spread(snapshot: Snapshot) -> int:
    """The default number of shards: one for each leaf that runs in its own process."""
    return min(sum(bool(one.address) for one in open_leaves(snapshot)), _SPREAD_MAX) or 1
