"""The change that a new collection makes in the catalog. Without I/O."""

from collections.abc import Sequence

from alder.catalog.model import RULES_NEWEST, Collection, CollectionSettings, Snapshot
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, log_pb2
from controller import requests
from controller.changes import CatalogState, Change, PutCollection
from controller.placement import place_shards, shards_per_leaf
from controller.settings import ControllerSettings


def created(
    state: CatalogState,
    request: catalog_pb2.CreateCollectionRequest,
    topic: log_pb2.CreateTopicResponse,
    settings: ControllerSettings,
) -> Sequence[Change]:
    """Adds a collection. Raises AlderError(ALREADY_EXISTS, LIMIT, UNAVAILABLE)."""
    collections = state.snapshot.collections
    if request.name in collections:
        raise requests.already_exists(request.name)
    if len(collections) >= settings.collections_max:
        raise AlderError(
            Reason.LIMIT,
            f"there are {len(collections)} collections, the limit; drop some first",
        )
    leaves = live_leaves(state.snapshot)
    collection = Collection(
        name=request.name,
        collection_id=state.next_collection_id,
        key_path=request.key_path,
        time_path=request.time_path,
        shard_by_path=request.shard_by_path,
        settings=CollectionSettings.from_proto(request.settings),
        sources=requests.sources(request.source_urls, topic.topic_id, topic.partitions),
        shards=place_shards(
            request.shards or settings.shards_default,
            leaves,
            shards_per_leaf(collections.values()),
        ),
        rules=RULES_NEWEST,
    )
    return (PutCollection(collection),)


def live_leaves(snapshot: Snapshot) -> list[str]:
    """The leaves that can take shards. Raises AlderError(UNAVAILABLE) if there is none."""
    leaves = [node.node_id for node in snapshot.live_nodes(catalog_pb2.NODE_ROLE_LEAF)]
    if not leaves:
        raise AlderError(
            Reason.UNAVAILABLE, "no leaf is live to take the shards; start a leaf and try again"
        )
    return leaves
