"""The catalog's data types: collections, nodes, and a snapshot of the whole catalog.

Views and saved queries are in :mod:`alder.catalog.definitions`.

A snapshot is immutable: each change of the catalog creates a new one with a higher revision. The
epoch of a collection increases when its shards move to other leaves.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final

from alder.auth.access_list import AccessList
from alder.catalog.definitions import Definition
from alder.catalog.index_settings import IndexSetting
from alder.catalog.origins import Origins
from alder.catalog.proto_fields import from_message, to_message
from alder.catalog.shards import Replica, ReplicaState
from alder.catalog.shards import Shard as Shard
from alder.catalog.sources import Source
from alder.common_errors import invalid
from alder.v1 import catalog_pb2

LOG_SOURCE: Final = "log"
DEBEZIUM: Final = "debezium"
RULES_NEWEST: Final = 2
"""The rules version that new collections get; see :attr:`Collection.rules`."""
PROTOCOL: Final = 1
"""The version of the protocol between nodes. Nodes with version 0 don't support replicas."""
_DEBEZIUM_DELETED: Final = "__deleted"
"""The deletion flag in rows that the connector has already unwrapped from Debezium envelopes."""
_NEXT: Final = "#next"
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,62}\Z")


def next_name(name: str) -> str:
    """The name of the new copy of a collection during a rebuild. No user can choose this name."""
    return name + _NEXT


@dataclass(frozen=True, slots=True)
class CollectionSettings:
    """How a collection stores its documents. The settings can't be changed after its creation.

    ``cluster_by_paths``: the fields by which rows are sorted on disk; empty for the order of the
    log. ``indexes``: the indexes of fields for which the default is not the best.

    ``retain_us``: documents whose event time is older than this are removed; 0 keeps all.
    ``history_us``: how far back in time queries with ``AS OF`` can read. 0 means without limit, or,
    with ``retain_us``, an eighth of that. Both are in microseconds, counted back from the newest
    time in the log.

    The next four need a collection with a key. ``version_path``: the field with the version of a
    document; the highest version of a key wins, instead of the last one in the log.
    ``deleted_path``: a document that has true in this field deletes its key. ``merge``: each
    document is a JSON merge patch (RFC 7396) for the present document of its key. ``envelope``:
    :data:`DEBEZIUM` if records are change events of Debezium, else empty.

    ``transform_sql``: a SELECT that turns records into documents, empty for none; see
    :mod:`alder.sql.transformation`. ``ordinal_bits``: set by the server: how many bits number the
    documents made from one record; 0 if that is at most one document.
    """

    cluster_by_paths: tuple[str, ...] = ()
    retain_us: int = 0
    history_us: int = 0
    indexes: tuple[IndexSetting, ...] = ()
    version_path: str = ""
    deleted_path: str = ""
    merge: bool = False
    envelope: str = ""
    transform_sql: str = ""
    ordinal_bits: int = 0

    @classmethod
    def from_proto(cls, message: catalog_pb2.CollectionSettings) -> "CollectionSettings":
        """The settings in a snapshot or a request."""
        return from_message(
            cls,
            message,
            cluster_by_paths=tuple(message.cluster_by_paths),
            indexes=tuple(IndexSetting(entry.path, entry.kind) for entry in message.indexes),
        )

    def to_proto(self) -> catalog_pb2.CollectionSettings:
        """The settings as a protobuf message."""
        return to_message(
            catalog_pb2.CollectionSettings,
            self,
            indexes=[
                catalog_pb2.IndexSetting(path=entry.path, kind=entry.kind) for entry in self.indexes
            ],
        )


@dataclass(frozen=True, slots=True)
class Collection:
    """A collection with its sources and its shard map. Shards are sorted by slot.

    ``topic`` is set only for the new copy of a collection during a rebuild: it is the topic of the
    embedded log that the copy reads. Every other collection reads the topic with its own name.

    ``rules`` is the version of the rules for extracting a document's key, event time and other
    attributes that decide where it is stored. A collection keeps its version, because a later
    document must get the same key as the one it replaces. Only a rebuild upgrades the version.

    - ``replicas``: the desired number of replicas of each shard.
    - ``in_transit``: replicas that are not serving yet, or no longer.
    - ``next_shard``: the lowest shard number that a split or merge may assign.
    - ``restore_id``: a random number that identifies the last restore from a backup.
    """

    name: str
    collection_id: int
    key_path: str = ""
    time_path: str = ""
    shard_by_path: str = ""
    sources: tuple[Source, ...] = ()
    shards: tuple[Shard, ...] = ()
    epoch: int = 1
    settings: CollectionSettings = CollectionSettings()
    topic: str = ""
    rules: int = 0
    replicas: int = 1
    in_transit: tuple[Replica, ...] = ()
    next_shard: int = 0
    restore_id: int = 0

    @classmethod
    def from_proto(cls, message: catalog_pb2.Collection) -> "Collection":
        """The collection in a snapshot."""
        return from_message(
            cls,
            message,
            sources=tuple(Source.from_proto(source) for source in message.sources),
            shards=tuple(map(Shard.from_proto, message.shards)),
            settings=CollectionSettings.from_proto(message.settings),
            replicas=message.replicas or 1,
            in_transit=tuple(map(Replica.from_proto, message.in_transit)),
        )

    def to_proto(self) -> catalog_pb2.Collection:
        """The collection as a protobuf message."""
        return to_message(
            catalog_pb2.Collection,
            self,
            sources=[source.to_proto() for source in self.sources],
            shards=[shard.to_proto() for shard in self.shards],
            settings=self.settings.to_proto(),
            in_transit=[one.to_proto() for one in self.in_transit],
        )

    @property
    def keyed(self) -> bool:
        """True if a later document replaces an earlier one of the same key."""
        return bool(self.key_path)

    @property
    def builds_on_earlier(self) -> bool:
        """True if the previous document of a key is needed to compute the next one.

        This applies to merge patches, and to database change events, which omit large unchanged
        values. Under rules version 0, change events are stored as they are.
        """
        settings = self.settings
        of_database = bool(settings.envelope) or settings.deleted_path == _DEBEZIUM_DELETED
        return settings.merge or (of_database and self.rules > 0)

    @property
    def log_topic(self) -> str:
        """The topic of the embedded log that this collection reads."""
        return self.topic or self.name

    @property
    def unused_shard(self) -> int:
        """The number for the next shard that a split or merge makes."""
        return max(self.next_shard, *(one.shard + 1 for one in self.shards))

    def source(self, name: str) -> Source:
        """The source of that name. Raises KeyError if there is none."""
        for source in self.sources:
            if source.name == name:
                return source
        raise KeyError(name)

    def shards_by_leaf(self) -> dict[str, list[int]]:
        """The shard numbers that each leaf serves."""
        by_leaf: dict[str, list[int]] = {}
        for entry in self.shards:
            for leaf in entry.leaves:
                by_leaf.setdefault(leaf, []).append(entry.shard)
        return by_leaf

    def fed_replicas(self) -> tuple[Replica, ...]:
        """All replicas except dropped ones.

        Leaves keep them open, and tailers push rows to them.
        """
        serving = (one for shard in self.shards for one in shard.replicas)
        return *serving, *(one for one in self.in_transit if one.state is not ReplicaState.DROPPED)


@dataclass(frozen=True, slots=True)
class Node:
    """A node of the cluster. The address is empty if it runs in the controller's own process.

    ``generation`` increases each time a leaf starts; 0 if it is unknown. Nodes of one ``zone`` may
    fail together. A ``drained`` leaf receives no new replicas. An ``unprotected`` node listens
    beyond loopback without authentication.
    """

    node_id: str
    role: catalog_pb2.NodeRole
    address: str
    live: bool = True
    generation: int = 0
    zone: str = ""
    drained: bool = False
    protocol: int = PROTOCOL
    unprotected: bool = False

    @classmethod
    def from_proto(cls, message: catalog_pb2.Node) -> "Node":
        """The node in a snapshot or a heartbeat."""
        return from_message(cls, message)

    def to_proto(self) -> catalog_pb2.Node:
        """The node as a protobuf message."""
        return to_message(catalog_pb2.Node, self)


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The whole catalog at one revision.

    The live tailers divide the partitions among themselves. ``assignment`` increases whenever a
    tailer joins or leaves. Leaves reject rows from a tailer that uses an older number.
    """

    revision: int = 0
    collections: Mapping[str, Collection] = field(default_factory=dict)
    nodes: Mapping[str, Node] = field(default_factory=dict)
    definitions: Mapping[str, Definition] = field(default_factory=dict)
    assignment: int = 0
    origins: Origins = field(default_factory=Origins)
    access: AccessList = field(default_factory=AccessList, repr=False)

    @classmethod
    def from_proto(
        cls,
        message: catalog_pb2.CatalogSnapshot,
        collection_of: Callable[[catalog_pb2.Collection], Collection] = Collection.from_proto,
    ) -> "Snapshot":
        """The snapshot that the controller sent."""
        return cls(
            message.revision,
            {one.name: one for one in map(collection_of, message.collections)},
            {entry.node_id: Node.from_proto(entry) for entry in message.nodes},
            {entry.name: Definition.from_proto(entry) for entry in message.definitions},
            message.assignment,
            Origins({entry.first_collection_id: entry.origin for entry in message.origins}),
            AccessList.copy_of(message.access),
        )

    def to_proto(self) -> catalog_pb2.CatalogSnapshot:
        """The snapshot as a protobuf message, without ``access``, which clients must not see."""
        return catalog_pb2.CatalogSnapshot(
            revision=self.revision,
            collections=[entry.to_proto() for entry in self.collections.values()],
            nodes=[entry.to_proto() for entry in self.nodes.values()],
            definitions=[entry.to_proto() for entry in self.definitions.values()],
            assignment=self.assignment,
            origins=[
                catalog_pb2.Origin(first_collection_id=first, origin=origin)
                for first, origin in self.origins.by_first_id.items()
            ],
        )

    def live_nodes(self, role: catalog_pb2.NodeRole) -> list[Node]:
        """The live nodes of a role, sorted by id."""
        nodes = (node for node in self.nodes.values() if node.role == role and node.live)
        return sorted(nodes, key=lambda node: node.node_id)


def check_collection_name(name: str) -> None:
    """Raises AlderError(INVALID_ARGUMENT) unless ``name`` is a valid collection name."""
    if not _NAME.match(name):
        raise invalid(
            f"{name!r} is not a valid collection name; use at most 63 letters, digits and "
            "underscores, not beginning with a digit"
        )
