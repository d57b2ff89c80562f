"""The catalog's data types: collections, nodes, and a snapshot of the whole catalog.

Views and saved queries are in :mod:`alder.catalog.definitions`.

A snapshot is immutable: each change of the catalog creates a new one with a higher revision. The
epoch of a collection increases when its shards move to other leaves.
"""

import enum
import re
from collections.abc import Callable, Container, Mapping
from dataclasses import dataclass, field, replace
from typing import Final

from alder.auth.access_list import AccessList
from alder.catalog.baseline import Baseline, KeyForm
from alder.catalog.definitions import Definition
from alder.catalog.erasures import Erasure
from alder.catalog.identity import ServerIdentity
from alder.catalog.index_settings import IndexSetting
from alder.catalog.origins import Origins
from alder.catalog.pins import Pin
from alder.catalog.positions import PositionVector
from alder.catalog.proto_fields import from_message, to_message
from alder.catalog.retention import Periods, RetentionState
from alder.catalog.shards import Replica, ReplicaState
from alder.catalog.shards import Shard as Shard
from alder.catalog.sources import Source
from alder.catalog.table_copy import TableCopy
from alder.catalog.totals import KeptRows
from alder.catalog.verdicts import Verdict
from alder.common_errors import invalid
from alder.protocol import PROTOCOL
from alder.v1 import catalog_pb2

LOG_SOURCE: Final = "log"
DEBEZIUM: Final = "debezium"
RULES_NEWEST: Final = 10
"""The version of today's rules: the last step in :mod:`upgrade.steps`."""
COLUMNS_MAX: Final = 1_600
"""The maximum number of declared columns of a collection."""
DEBEZIUM_DELETED: Final = "__deleted"
"""The deletion flag in rows that the connector has already unwrapped from Debezium envelopes."""
_NEXT: Final = "#next"
PRIVATE: Final = "#private"
"""Follows the name of a private collection, and precedes a random suffix."""
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,62}\Z")


def next_name(name: str) -> str:
    """Returns the temporary name for the new copy of a collection that is being rebuilt.

    Users can't create a collection with such a name, so there are no name collisions.
    """
    return name + _NEXT


class LogTrimming(enum.IntEnum):
    """Which old records the embedded log removes from the topic of a collection."""

    UNDECIDED = catalog_pb2.LOG_TRIMMING_UNSPECIFIED
    """None, because the collection is from a release that never trimmed."""
    KEEP = catalog_pb2.LOG_TRIMMING_KEEP
    EXPIRED = catalog_pb2.LOG_TRIMMING_EXPIRED
    """Those that are older than the collection's retention."""
    CHECKPOINTED = catalog_pb2.LOG_TRIMMING_CHECKPOINTED
    """Those that checkpoints cover, even if they have not expired."""


@dataclass(frozen=True, slots=True)
class DeclaredColumn:
    """A column of CREATE TABLE. An empty ``sql_type`` stands for any type."""

    name: str
    sql_type: str = ""
    required: bool = False
    length_max: int = 0
    """The most characters of a string, as in ``varchar(9)``; 0 for no limit."""


@dataclass(frozen=True, slots=True)
class CollectionSettings:
    """How a collection stores its documents. The periods, indexes and columns can change in place.

    - ``cluster_by_paths``: the fields by which rows are sorted on disk; empty for log order.
    - ``indexes``: index settings for fields that should not get the default index.
    - ``retain_us``: documents whose event time is older than this are removed; 0 keeps all.
    - ``history_us``: how far back in time queries with ``AS OF`` can read. 0 means an eighth of
      ``retain_us`` if that is set, and otherwise no limit.
    - ``transform_sql``: a SELECT that turns records into documents, or empty; see
      :mod:`alder_common.sql.transformation`.
    - ``ordinal_bits``: the number of bits reserved for numbering the documents made from one
      record; 0 if a record yields at most one document. The server sets it.
    - ``columns``: the columns of CREATE TABLE, which apply to INSERT, UPDATE and COPY.
    - ``time_zone``: the zone of event times that have none, such as Europe/Berlin; empty for UTC.
    - ``index_name``: the shipper's index that created the collection, or first wrote its keys.
    - ``retention``: the past of the two periods. The server sets it.
    - ``has_changed_indexes``: ``indexes`` was changed in place. The server sets it.
    - ``kept_rows``: set by the server while a view keeps totals of the collection.
    - ``pins``: its cuts in named snapshots. The server sets them.
    - ``holds``: for each sink that reads it, a cut that its history must still reach.

    The following settings need a collection with a key:

    - ``version_path``: the field with a document's version. The highest version of a key wins,
      instead of the last document in the log.
    - ``deleted_path``: if this field of a document is ``true``, the row with the document's key is
      deleted. Without this setting, the field is :data:`DEBEZIUM_DELETED`.
    - ``merge``: each document is a JSON merge patch (RFC 7396) for the current document of its key.
    - ``envelope``: :data:`DEBEZIUM` if records are Debezium change events, else empty.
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
    columns: tuple[DeclaredColumn, ...] = ()
    time_zone: str = ""
    index_name: str = ""
    retention: RetentionState = field(default_factory=RetentionState)
    has_changed_indexes: bool = False
    kept_rows: KeptRows | None = None
    pins: tuple[Pin, ...] = ()
    holds: tuple[Pin, ...] = ()

    @property
    def periods(self) -> Periods:
        """The retention, and the history that applies."""
        return Periods.effective(self.retain_us, self.history_us)

    @property
    def first_periods(self) -> Periods:
        """The periods before any change in place."""
        return self.retention.first_periods(self.periods)

    @property
    def effective_history_us(self) -> int:
        """How far back queries with ``AS OF`` can read; 0 if there is no limit."""
        return self.periods.history_us

    @property
    def expires_rows(self) -> bool:
        """True if it has a retention, or had one."""
        return self.retain_us > 0 or self.retention.expired_before_us is not None

    @property
    def removes_rows(self) -> bool:
        """True if its history has a limit, or had one, so that leaves may lack old rows."""
        return self.effective_history_us > 0 or self.retention.history_from_us > 0

    @property
    def converts_records(self) -> bool:
        """True if the stored documents have other fields than the records that were appended."""
        return bool(self.transform_sql or self.envelope)

    @classmethod
    def from_proto(cls, message: catalog_pb2.CollectionSettings) -> "CollectionSettings":
        """Converts a protobuf message to collection settings."""
        return from_message(
            cls,
            message,
            columns=tuple(from_message(DeclaredColumn, one) for one in message.columns),
            cluster_by_paths=tuple(message.cluster_by_paths),
            indexes=tuple(IndexSetting(entry.path, entry.kind) for entry in message.indexes),
            retention=RetentionState.from_proto(message.retention),
            kept_rows=KeptRows.from_proto(message.kept_rows)
            if message.HasField("kept_rows")
            else None,
            pins=tuple(map(Pin.from_proto, message.pins)),
            holds=tuple(map(Pin.from_proto, message.holds)),
        )

    def to_proto(self) -> catalog_pb2.CollectionSettings:
        """The settings as a protobuf message."""
        return to_message(
            catalog_pb2.CollectionSettings,
            self,
            columns=[to_message(catalog_pb2.DeclaredColumn, one) for one in self.columns],
            indexes=[
                catalog_pb2.IndexSetting(path=entry.path, kind=entry.kind) for entry in self.indexes
            ],
            retention=self.retention.to_proto(),
            kept_rows=self.kept_rows and self.kept_rows.to_proto(),
            pins=[pin.to_proto() for pin in self.pins],
            holds=[hold.to_proto() for hold in self.holds],
        )


@dataclass(frozen=True, slots=True)
class Collection:
    """A collection with its sources and its shard map. Shards are sorted by slot.

    - ``topic``: the topic of the embedded log to read. This field is set only on the new copy that
      a rebuild creates. Every other collection reads the topic that has the collection's name.
    - ``rules``: the version of this entry. Only the package ``upgrade`` reads it.
    - ``key_form``: how its keys are written and hashed.
    - ``has_untyped_keys``: its stored keys lack their declared types, until it is rebuilt.
    - ``baseline``: set if it has rows that were decoded by earlier rules.
    - ``replicas``: the desired number of replicas of each shard.
    - ``in_transit``: replicas that are being added or removed.
    - ``next_shard``: the lowest shard number that a split or merge may assign.
    - ``restore_id``: a random number that identifies the last restore from a backup.
    - ``log_trimming``: which old records the embedded log removes.
    - ``removed_sources``: the names of former sources, which are never used again.
    - ``verdicts``: the decisions on records that are expensive to transform.
    - ``has_deletions``: the log may have :mod:`alder_common.records.row_deletions`.
    - ``has_truncations``: the log may have records of TRUNCATE (:mod:`leaf.rows.generations`).
    - ``has_commits``: the log may have commits of several records, which a cut must not divide.
      It is cleared once all replicas are past them, but ``had_commits`` stays.
    - ``erasures``: the running and the most recent erasures, oldest first.
    - ``backup_stores``: where backups of the collection were written.
    - ``backed_up_us``: when its last backup was complete; 0 if that is unknown.
    - ``table``: the copy of a database table that it holds, if any.
    - ``lost_objects``: segments that object storage has lost, and that an operator has given up.
    - ``diverged_shards``: shards whose replicas differ, so that queries must not read them.
    - ``group``: its colocation group, whose members have equal keys on the same leaves; 0 for none.
    - ``file_decisions``: how its files were read; see :mod:`alder.catalog.conventions`.
    - ``log_moved``: its log was moved to Kafka, but the id of its topic is that of one on disk.
    - ``first_name``: the name under which it was created, if it was renamed.
    - ``is_totals``: it has the groups of a view; see :mod:`alder.catalog.totals`.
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
    rules: int = RULES_NEWEST
    key_form: KeyForm = KeyForm.NORMAL
    baseline: Baseline | None = None
    replicas: int = 1
    in_transit: tuple[Replica, ...] = ()
    next_shard: int = 0
    restore_id: int = 0
    log_trimming: LogTrimming = LogTrimming.UNDECIDED
    removed_sources: tuple[str, ...] = ()
    verdicts: tuple[Verdict, ...] = ()
    has_deletions: bool = False
    erasures: tuple[Erasure, ...] = ()
    backup_stores: tuple[str, ...] = ()
    backed_up_us: int = 0
    table: TableCopy | None = None
    initial_ends: tuple[int, ...] = ()
    lost_objects: tuple[str, ...] = ()
    diverged_shards: tuple[int, ...] = ()
    group: int = 0
    log_moved: bool = False
    has_untyped_keys: bool = False
    has_truncations: bool = False
    file_decisions: tuple[str, ...] = ()
    has_commits: bool = False
    had_commits: bool = False
    first_name: str = ""
    is_totals: bool = False

    @classmethod
    def from_proto(cls, message: catalog_pb2.Collection) -> "Collection":
        """Converts a protobuf message to a collection."""
        has_baseline = message.HasField("baseline")
        return from_message(
            cls,
            message,
            sources=tuple(Source.from_proto(source) for source in message.sources),
            shards=tuple(map(Shard.from_proto, message.shards)),
            settings=CollectionSettings.from_proto(message.settings),
            replicas=message.replicas or 1,
            in_transit=tuple(map(Replica.from_proto, message.in_transit)),
            log_trimming=LogTrimming(message.log_trimming),
            removed_sources=tuple(message.removed_sources),
            verdicts=tuple(map(Verdict.from_proto, message.verdicts)),
            erasures=tuple(map(Erasure.from_proto, message.erasures)),
            initial_ends=tuple(message.initial_ends),
            lost_objects=tuple(message.lost_objects),
            file_decisions=tuple(message.file_decisions),
            diverged_shards=tuple(message.diverged_shards),
            backup_stores=tuple(message.backup_stores),
            table=TableCopy.from_proto(message.table) if message.HasField("table") else None,
            key_form=KeyForm(message.key_form),
            baseline=Baseline.from_proto(message.baseline) if has_baseline else None,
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
            verdicts=[one.to_proto() for one in self.verdicts],
            erasures=[one.to_proto() for one in self.erasures],
            table=self.table and self.table.to_proto(),
            baseline=self.baseline and self.baseline.to_proto(),
        )

    @property
    def copy_begin(self) -> int:
        """Identifies the copy of a table whose records it reads."""
        return self.table.begin if self.table else 0

    def outdated(self, is_outdated: bool = True) -> "Collection":
        """The collection with the mark that its table needs a new copy, or without it."""
        table = self.table or TableCopy(end=0)
        if table.is_outdated == is_outdated:
            return self
        return replace(
            self, table=replace(table, is_outdated=is_outdated, version=table.version + 1)
        )

    def with_name(self, name: str) -> "Collection":
        """The collection after a rename, or the copy that is being rebuilt for it."""
        first_name = "" if self.storage_name == name else self.storage_name
        if self.topic:
            return replace(self, name=next_name(name), topic=name, first_name=first_name)
        return replace(self, name=name, first_name=first_name)

    @property
    def required_fields(self) -> list[str]:
        """The key and version, if they are plain top-level fields of the appended documents."""
        needed = () if self.settings.converts_records else self.required_paths
        return [one for one in needed if one.isidentifier() and one[0] != "_"]

    @property
    def key_paths(self) -> tuple[str, ...]:
        """The fields that identify a document: the key, and a shard key that is a part of it."""
        return (*dict.fromkeys([self.key_path, self.sharded_by]),) if self.keyed else ()

    @property
    def required_paths(self) -> tuple[str, ...]:
        """The fields without which a document goes to quarantine."""
        return (*self.key_paths, *filter(None, [self.settings.version_path]))

    @property
    def sharded_by(self) -> str:
        """The field whose value decides a row's shard; empty if its offset does."""
        return self.shard_by_path or self.key_path

    @property
    def keyed(self) -> bool:
        """True if a later document replaces an earlier one of the same key."""
        return bool(self.key_path)

    @property
    def deletion_flag(self) -> str:
        """The field with which a document deletes its key; empty if no document can."""
        if not self.keyed or self.settings.envelope:
            return ""
        return self.settings.deleted_path or DEBEZIUM_DELETED

    @property
    def is_change_feed(self) -> bool:
        """True if its records are a database's change events, with or without their envelopes."""
        return bool(self.settings.envelope) or self.settings.deleted_path == DEBEZIUM_DELETED

    @property
    def builds_on_earlier(self) -> bool:
        """True if a key's new document is computed from its previous document and the new record.

        This applies to merge patches. It also applies to database change events, because they omit
        large unchanged values.
        """
        return self.settings.merge or self.is_change_feed

    @property
    def log_topic(self) -> str:
        """The topic of the embedded log that this collection reads."""
        return self.topic or self.name

    @property
    def is_private(self) -> bool:
        """True for a temporary table, and for a table whose transaction has not committed."""
        return PRIVATE in self.log_topic

    @property
    def storage_name(self) -> str:
        """The name in its directories, object keys and Kafka topic. A rename does not change it."""
        return self.first_name or self.log_topic.partition("#")[0]

    @property
    def directory_name(self) -> str:
        """The directory that has its replicas on a leaf."""
        return f"{self.collection_id}-{self.storage_name}"

    @property
    def topic_id(self) -> str:
        """The id of its topic in the log."""
        return self.source(LOG_SOURCE).topic_id

    @property
    def has_external_sources(self) -> bool:
        """True if the log alone is not enough to build the collection again."""
        return any(one.kind.is_external for one in self.sources)

    @property
    def partition_keys(self) -> set[tuple[str, int]]:
        """The source name and number of each partition that the catalog knows."""
        return {(one.name, entry.partition) for one in self.sources for entry in one.partitions}

    @property
    def has_erased_keys(self) -> bool:
        """True if the rows of its files and tables must be checked for erased keys."""
        return any(one.key_hashes for one in self.erasures)

    @property
    def changing_sources(self) -> list[Source]:
        """The sources with gone files whose rows are not settled yet, or with an ambiguous one."""
        return [one for one in self.sources if one.changes.opened_us or one.changes.ambiguity]

    @property
    def has_lake_sources(self) -> bool:
        """True if it follows a Delta or Iceberg table."""
        return any(one.kind.is_lake for one in self.sources)

    @property
    def unused_shard(self) -> int:
        """The number for the next shard that a split or merge makes."""
        return max(self.next_shard, *(one.shard + 1 for one in self.shards))

    def source(self, name: str) -> Source:
        """Returns the collection's source with this name. Raises KeyError if there is none."""
        for source in self.sources:
            if source.name == name:
                return source
        raise KeyError(name)

    def still_read(self, at: PositionVector) -> PositionVector:
        """Leaves out the removed sources and the files that are gone, which a copy never reads."""
        gone = {
            (source.name, one.partition)
            for source in self.sources
            if source.changes.gone
            for one in source.partitions
            if source.is_gone(one)
        }
        kept = at.without(self.removed_sources).offsets
        return PositionVector({key: offset for key, offset in kept.items() if key not in gone})

    def with_found(self, names: Container[str]) -> list[Source]:
        """Returns the named sources, and the topics that named patterns have found."""
        return [one for one in self.sources if one.name in names or one.found_by in names]

    def shards_by_leaf(self) -> dict[str, list[int]]:
        """Maps each leaf to the numbers of the shards that it serves."""
        by_leaf: dict[str, list[int]] = {}
        for entry in self.shards:
            for leaf in entry.leaves:
                by_leaf.setdefault(leaf, []).append(entry.shard)
        return by_leaf

    def fed_replicas(self) -> tuple[Replica, ...]:
        """All replicas except dropped ones.

        Leaves keep these replicas open, and tailers push rows to these replicas.
        """
        serving = (one for shard in self.shards for one in shard.replicas)
        return *serving, *(one for one in self.in_transit if one.state is not ReplicaState.DROPPED)


@dataclass(frozen=True, slots=True)
class Node:
    """A node of the cluster.

    - ``address``: empty if the node runs in the controller's own process.
    - ``generation``: for a leaf, a number that increases at each start; 0 if it is unknown.
    - ``zone``: the failure domain. Nodes of one zone may fail together.
    - ``drained``: True for a leaf that receives no new replicas.
    - ``unprotected``: True if the node listens beyond loopback without authentication.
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
        """Converts a protobuf message to a node."""
        return from_message(cls, message)

    def to_proto(self) -> catalog_pb2.Node:
        """The node as a protobuf message."""
        return to_message(catalog_pb2.Node, self)


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The whole catalog at one revision.

    The live tailers divide the partitions among themselves. ``assignment`` is the version number of
    that division, and increases whenever a tailer starts or stops. A leaf rejects rows from a
    tailer that uses an older version.
    """

    revision: int = 0
    collections: Mapping[str, Collection] = field(default_factory=dict)
    nodes: Mapping[str, Node] = field(default_factory=dict)
    definitions: Mapping[str, Definition] = field(default_factory=dict)
    assignment: int = 0
    origins: Origins = field(default_factory=Origins)
    access: AccessList = field(default_factory=AccessList, repr=False)
    identity: ServerIdentity = field(default_factory=ServerIdentity)

    @classmethod
    def from_proto(
        cls,
        message: catalog_pb2.CatalogSnapshot,
        collection_of: Callable[[catalog_pb2.Collection], Collection] = Collection.from_proto,
    ) -> "Snapshot":
        """Converts a protobuf message to a catalog snapshot."""
        return cls(
            message.revision,
            {one.name: one for one in map(collection_of, message.collections)},
            {entry.node_id: Node.from_proto(entry) for entry in message.nodes},
            {entry.name: Definition.from_proto(entry) for entry in message.definitions},
            message.assignment,
            Origins({entry.first_collection_id: entry.origin for entry in message.origins}),
            AccessList.copy_of(message.access),
            from_message(ServerIdentity, message.identity),
        )

    def to_proto(self) -> catalog_pb2.CatalogSnapshot:
        """Converts the snapshot to a protobuf message, without users, roles and tokens.

        Clients must not see the users, roles and tokens.
        """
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
            identity=to_message(catalog_pb2.ServerIdentity, self.identity)
            if self.identity != ServerIdentity()
            else None,
        )

    def collection_of_id(self, collection_id: int, name: str = "") -> Collection | None:
        """Finds a collection, also after a rename. Its probable ``name`` saves the search."""
        named = self.collections.get(name)
        if named is not None and named.collection_id == collection_id:
            return named
        collections = self.collections.values()
        return next((entry for entry in collections if entry.collection_id == collection_id), None)

    def collection_of_topic(self, topic_id: str) -> Collection | None:
        """Finds the serving collection whose topic in the log has this id."""
        serving = (entry for entry in self.collections.values() if not entry.topic)
        return next((entry for entry in serving if entry.topic_id == topic_id), None)

    def without_private(self) -> "Snapshot":
        """The snapshot as listings and backups have it."""
        public = {name: entry for name, entry in self.collections.items() if not entry.is_private}
        return self if len(public) == len(self.collections) else replace(self, collections=public)

    def live_nodes(self, role: catalog_pb2.NodeRole) -> list[Node]:
        """The live nodes of a role, sorted by id."""
        nodes = (node for node in self.nodes.values() if node.role == role and node.live)
        return sorted(nodes, key=lambda node: node.node_id)


def check_collection_name(name: str, what: str = "collection") -> None:
    """Raises AlderError(INVALID_ARGUMENT) unless ``name`` is a valid collection name."""
    if not _NAME.match(name):
        raise invalid(
            f"{name!r} is not a valid {what} name; use at most 63 letters, digits and "
            "underscores, not beginning with a digit"
        )
