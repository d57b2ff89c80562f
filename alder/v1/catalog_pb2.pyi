from alder.v1 import access_pb2 as _access_pb2
from alder.v1 import alert_pb2 as _alert_pb2
from alder.v1 import common_pb2 as _common_pb2
from alder.v1 import erasure_pb2 as _erasure_pb2
from alder.v1 import upgrade_pb2 as _upgrade_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class NodeRole(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    NODE_ROLE_UNSPECIFIED: _ClassVar[NodeRole]
    NODE_ROLE_LEAF: _ClassVar[NodeRole]
    NODE_ROLE_TAILER: _ClassVar[NodeRole]
    NODE_ROLE_AGGREGATOR: _ClassVar[NodeRole]

class ReplicaState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    REPLICA_STATE_SERVING: _ClassVar[ReplicaState]
    REPLICA_STATE_JOINING: _ClassVar[ReplicaState]
    REPLICA_STATE_DRAINING: _ClassVar[ReplicaState]
    REPLICA_STATE_DROPPED: _ClassVar[ReplicaState]

class LogTrimming(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    LOG_TRIMMING_UNSPECIFIED: _ClassVar[LogTrimming]
    LOG_TRIMMING_KEEP: _ClassVar[LogTrimming]
    LOG_TRIMMING_EXPIRED: _ClassVar[LogTrimming]
    LOG_TRIMMING_CHECKPOINTED: _ClassVar[LogTrimming]

class DefinitionKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    DEFINITION_KIND_UNSPECIFIED: _ClassVar[DefinitionKind]
    DEFINITION_KIND_VIEW: _ClassVar[DefinitionKind]
    DEFINITION_KIND_QUERY: _ClassVar[DefinitionKind]

class RebuildStep(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    REBUILD_STEP_UNSPECIFIED: _ClassVar[RebuildStep]
    REBUILD_STEP_BEGIN: _ClassVar[RebuildStep]
    REBUILD_STEP_FINISH: _ClassVar[RebuildStep]
    REBUILD_STEP_ABORT: _ClassVar[RebuildStep]
NODE_ROLE_UNSPECIFIED: NodeRole
NODE_ROLE_LEAF: NodeRole
NODE_ROLE_TAILER: NodeRole
NODE_ROLE_AGGREGATOR: NodeRole
REPLICA_STATE_SERVING: ReplicaState
REPLICA_STATE_JOINING: ReplicaState
REPLICA_STATE_DRAINING: ReplicaState
REPLICA_STATE_DROPPED: ReplicaState
LOG_TRIMMING_UNSPECIFIED: LogTrimming
LOG_TRIMMING_KEEP: LogTrimming
LOG_TRIMMING_EXPIRED: LogTrimming
LOG_TRIMMING_CHECKPOINTED: LogTrimming
DEFINITION_KIND_UNSPECIFIED: DefinitionKind
DEFINITION_KIND_VIEW: DefinitionKind
DEFINITION_KIND_QUERY: DefinitionKind
REBUILD_STEP_UNSPECIFIED: RebuildStep
REBUILD_STEP_BEGIN: RebuildStep
REBUILD_STEP_FINISH: RebuildStep
REBUILD_STEP_ABORT: RebuildStep

class Node(_message.Message):
    __slots__ = ("node_id", "role", "address", "live", "generation", "zone", "drained", "protocol", "unprotected")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    ROLE_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    LIVE_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    ZONE_FIELD_NUMBER: _ClassVar[int]
    DRAINED_FIELD_NUMBER: _ClassVar[int]
    PROTOCOL_FIELD_NUMBER: _ClassVar[int]
    UNPROTECTED_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    role: NodeRole
    address: str
    live: bool
    generation: int
    zone: str
    drained: bool
    protocol: int
    unprotected: bool
    def __init__(self, node_id: _Optional[str] = ..., role: _Optional[_Union[NodeRole, str]] = ..., address: _Optional[str] = ..., live: _Optional[bool] = ..., generation: _Optional[int] = ..., zone: _Optional[str] = ..., drained: _Optional[bool] = ..., protocol: _Optional[int] = ..., unprotected: _Optional[bool] = ...) -> None: ...

class SourcePartition(_message.Message):
    __slots__ = ("partition", "name", "identity", "begin_offset", "skipped", "rules", "blocks", "format", "content", "found_us", "logged_us", "rank")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    BEGIN_OFFSET_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_FIELD_NUMBER: _ClassVar[int]
    RULES_FIELD_NUMBER: _ClassVar[int]
    BLOCKS_FIELD_NUMBER: _ClassVar[int]
    FORMAT_FIELD_NUMBER: _ClassVar[int]
    CONTENT_FIELD_NUMBER: _ClassVar[int]
    FOUND_US_FIELD_NUMBER: _ClassVar[int]
    LOGGED_US_FIELD_NUMBER: _ClassVar[int]
    RANK_FIELD_NUMBER: _ClassVar[int]
    partition: int
    name: str
    identity: str
    begin_offset: int
    skipped: _containers.RepeatedCompositeFieldContainer[SkippedRange]
    rules: int
    blocks: _containers.RepeatedCompositeFieldContainer[FileBlock]
    format: str
    content: str
    found_us: int
    logged_us: int
    rank: int
    def __init__(self, partition: _Optional[int] = ..., name: _Optional[str] = ..., identity: _Optional[str] = ..., begin_offset: _Optional[int] = ..., skipped: _Optional[_Iterable[_Union[SkippedRange, _Mapping]]] = ..., rules: _Optional[int] = ..., blocks: _Optional[_Iterable[_Union[FileBlock, _Mapping]]] = ..., format: _Optional[str] = ..., content: _Optional[str] = ..., found_us: _Optional[int] = ..., logged_us: _Optional[int] = ..., rank: _Optional[int] = ...) -> None: ...

class FileBlock(_message.Message):
    __slots__ = ("data", "count", "begin", "end", "time_us")
    DATA_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    BEGIN_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    TIME_US_FIELD_NUMBER: _ClassVar[int]
    data: bytes
    count: int
    begin: int
    end: int
    time_us: int
    def __init__(self, data: _Optional[bytes] = ..., count: _Optional[int] = ..., begin: _Optional[int] = ..., end: _Optional[int] = ..., time_us: _Optional[int] = ...) -> None: ...

class FileList(_message.Message):
    __slots__ = ("names", "identities", "rules", "offsets", "formats", "contents", "found_us", "logged_us", "ranks", "first_records")
    NAMES_FIELD_NUMBER: _ClassVar[int]
    IDENTITIES_FIELD_NUMBER: _ClassVar[int]
    RULES_FIELD_NUMBER: _ClassVar[int]
    OFFSETS_FIELD_NUMBER: _ClassVar[int]
    FORMATS_FIELD_NUMBER: _ClassVar[int]
    CONTENTS_FIELD_NUMBER: _ClassVar[int]
    FOUND_US_FIELD_NUMBER: _ClassVar[int]
    LOGGED_US_FIELD_NUMBER: _ClassVar[int]
    RANKS_FIELD_NUMBER: _ClassVar[int]
    FIRST_RECORDS_FIELD_NUMBER: _ClassVar[int]
    names: _containers.RepeatedScalarFieldContainer[str]
    identities: _containers.RepeatedScalarFieldContainer[str]
    rules: _containers.RepeatedScalarFieldContainer[int]
    offsets: _containers.RepeatedScalarFieldContainer[int]
    formats: _containers.RepeatedScalarFieldContainer[str]
    contents: _containers.RepeatedScalarFieldContainer[str]
    found_us: _containers.RepeatedScalarFieldContainer[int]
    logged_us: _containers.RepeatedScalarFieldContainer[int]
    ranks: _containers.RepeatedScalarFieldContainer[int]
    first_records: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, names: _Optional[_Iterable[str]] = ..., identities: _Optional[_Iterable[str]] = ..., rules: _Optional[_Iterable[int]] = ..., offsets: _Optional[_Iterable[int]] = ..., formats: _Optional[_Iterable[str]] = ..., contents: _Optional[_Iterable[str]] = ..., found_us: _Optional[_Iterable[int]] = ..., logged_us: _Optional[_Iterable[int]] = ..., ranks: _Optional[_Iterable[int]] = ..., first_records: _Optional[_Iterable[int]] = ...) -> None: ...

class GoneRange(_message.Message):
    __slots__ = ("partition", "begin", "end", "state", "since_us", "settled_us")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    BEGIN_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    SINCE_US_FIELD_NUMBER: _ClassVar[int]
    SETTLED_US_FIELD_NUMBER: _ClassVar[int]
    partition: int
    begin: int
    end: int
    state: int
    since_us: int
    settled_us: int
    def __init__(self, partition: _Optional[int] = ..., begin: _Optional[int] = ..., end: _Optional[int] = ..., state: _Optional[int] = ..., since_us: _Optional[int] = ..., settled_us: _Optional[int] = ...) -> None: ...

class FileSettlement(_message.Message):
    __slots__ = ("at", "ranges", "found_us")
    AT_FIELD_NUMBER: _ClassVar[int]
    RANGES_FIELD_NUMBER: _ClassVar[int]
    FOUND_US_FIELD_NUMBER: _ClassVar[int]
    at: _common_pb2.PositionVector
    ranges: _containers.RepeatedCompositeFieldContainer[GoneRange]
    found_us: int
    def __init__(self, at: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ..., ranges: _Optional[_Iterable[_Union[GoneRange, _Mapping]]] = ..., found_us: _Optional[int] = ...) -> None: ...

class FileChanges(_message.Message):
    __slots__ = ("removed", "gone", "unread", "found_us", "is_partial", "round", "held", "refusal", "is_awaited", "settlement", "opened_us", "spans_us", "ambiguity", "unread_us", "unmatched")
    REMOVED_FIELD_NUMBER: _ClassVar[int]
    GONE_FIELD_NUMBER: _ClassVar[int]
    UNREAD_FIELD_NUMBER: _ClassVar[int]
    FOUND_US_FIELD_NUMBER: _ClassVar[int]
    IS_PARTIAL_FIELD_NUMBER: _ClassVar[int]
    ROUND_FIELD_NUMBER: _ClassVar[int]
    HELD_FIELD_NUMBER: _ClassVar[int]
    REFUSAL_FIELD_NUMBER: _ClassVar[int]
    IS_AWAITED_FIELD_NUMBER: _ClassVar[int]
    SETTLEMENT_FIELD_NUMBER: _ClassVar[int]
    OPENED_US_FIELD_NUMBER: _ClassVar[int]
    SPANS_US_FIELD_NUMBER: _ClassVar[int]
    AMBIGUITY_FIELD_NUMBER: _ClassVar[int]
    UNREAD_US_FIELD_NUMBER: _ClassVar[int]
    UNMATCHED_FIELD_NUMBER: _ClassVar[int]
    removed: str
    gone: _containers.RepeatedCompositeFieldContainer[GoneRange]
    unread: _containers.RepeatedCompositeFieldContainer[GoneRange]
    found_us: int
    is_partial: bool
    round: int
    held: _common_pb2.PositionVector
    refusal: str
    is_awaited: bool
    settlement: FileSettlement
    opened_us: int
    spans_us: _containers.RepeatedScalarFieldContainer[int]
    ambiguity: str
    unread_us: int
    unmatched: bytes
    def __init__(self, removed: _Optional[str] = ..., gone: _Optional[_Iterable[_Union[GoneRange, _Mapping]]] = ..., unread: _Optional[_Iterable[_Union[GoneRange, _Mapping]]] = ..., found_us: _Optional[int] = ..., is_partial: _Optional[bool] = ..., round: _Optional[int] = ..., held: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ..., refusal: _Optional[str] = ..., is_awaited: _Optional[bool] = ..., settlement: _Optional[_Union[FileSettlement, _Mapping]] = ..., opened_us: _Optional[int] = ..., spans_us: _Optional[_Iterable[int]] = ..., ambiguity: _Optional[str] = ..., unread_us: _Optional[int] = ..., unmatched: _Optional[bytes] = ...) -> None: ...

class SkippedRange(_message.Message):
    __slots__ = ("begin", "end")
    BEGIN_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    begin: int
    end: int
    def __init__(self, begin: _Optional[int] = ..., end: _Optional[int] = ...) -> None: ...

class Source(_message.Message):
    __slots__ = ("name", "url", "topic_id", "partitions", "paused", "added_us", "listed", "found_by", "first_partitions", "copies_requested", "within", "has_old_offsets", "changes")
    NAME_FIELD_NUMBER: _ClassVar[int]
    URL_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    ADDED_US_FIELD_NUMBER: _ClassVar[int]
    LISTED_FIELD_NUMBER: _ClassVar[int]
    FOUND_BY_FIELD_NUMBER: _ClassVar[int]
    FIRST_PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    COPIES_REQUESTED_FIELD_NUMBER: _ClassVar[int]
    WITHIN_FIELD_NUMBER: _ClassVar[int]
    HAS_OLD_OFFSETS_FIELD_NUMBER: _ClassVar[int]
    CHANGES_FIELD_NUMBER: _ClassVar[int]
    name: str
    url: str
    topic_id: str
    partitions: _containers.RepeatedCompositeFieldContainer[SourcePartition]
    paused: bool
    added_us: int
    listed: bool
    found_by: str
    first_partitions: int
    copies_requested: int
    within: _containers.RepeatedScalarFieldContainer[str]
    has_old_offsets: bool
    changes: FileChanges
    def __init__(self, name: _Optional[str] = ..., url: _Optional[str] = ..., topic_id: _Optional[str] = ..., partitions: _Optional[_Iterable[_Union[SourcePartition, _Mapping]]] = ..., paused: _Optional[bool] = ..., added_us: _Optional[int] = ..., listed: _Optional[bool] = ..., found_by: _Optional[str] = ..., first_partitions: _Optional[int] = ..., copies_requested: _Optional[int] = ..., within: _Optional[_Iterable[str]] = ..., has_old_offsets: _Optional[bool] = ..., changes: _Optional[_Union[FileChanges, _Mapping]] = ...) -> None: ...

class Shard(_message.Message):
    __slots__ = ("shard", "slot_begin", "slot_end", "leaf", "other_leaves")
    SHARD_FIELD_NUMBER: _ClassVar[int]
    SLOT_BEGIN_FIELD_NUMBER: _ClassVar[int]
    SLOT_END_FIELD_NUMBER: _ClassVar[int]
    LEAF_FIELD_NUMBER: _ClassVar[int]
    OTHER_LEAVES_FIELD_NUMBER: _ClassVar[int]
    shard: int
    slot_begin: int
    slot_end: int
    leaf: str
    other_leaves: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, shard: _Optional[int] = ..., slot_begin: _Optional[int] = ..., slot_end: _Optional[int] = ..., leaf: _Optional[str] = ..., other_leaves: _Optional[_Iterable[str]] = ...) -> None: ...

class Replica(_message.Message):
    __slots__ = ("shard", "slot_begin", "slot_end", "leaf", "state")
    SHARD_FIELD_NUMBER: _ClassVar[int]
    SLOT_BEGIN_FIELD_NUMBER: _ClassVar[int]
    SLOT_END_FIELD_NUMBER: _ClassVar[int]
    LEAF_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    shard: int
    slot_begin: int
    slot_end: int
    leaf: str
    state: ReplicaState
    def __init__(self, shard: _Optional[int] = ..., slot_begin: _Optional[int] = ..., slot_end: _Optional[int] = ..., leaf: _Optional[str] = ..., state: _Optional[_Union[ReplicaState, str]] = ...) -> None: ...

class IndexSetting(_message.Message):
    __slots__ = ("path", "kind")
    PATH_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    path: str
    kind: str
    def __init__(self, path: _Optional[str] = ..., kind: _Optional[str] = ...) -> None: ...

class CollectionSettings(_message.Message):
    __slots__ = ("cluster_by_paths", "retain_us", "history_us", "indexes", "version_path", "deleted_path", "merge", "envelope", "transform_sql", "ordinal_bits", "columns", "time_zone", "index_name", "retention", "has_changed_indexes", "kept_rows", "pins", "holds")
    CLUSTER_BY_PATHS_FIELD_NUMBER: _ClassVar[int]
    RETAIN_US_FIELD_NUMBER: _ClassVar[int]
    HISTORY_US_FIELD_NUMBER: _ClassVar[int]
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    VERSION_PATH_FIELD_NUMBER: _ClassVar[int]
    DELETED_PATH_FIELD_NUMBER: _ClassVar[int]
    MERGE_FIELD_NUMBER: _ClassVar[int]
    ENVELOPE_FIELD_NUMBER: _ClassVar[int]
    TRANSFORM_SQL_FIELD_NUMBER: _ClassVar[int]
    ORDINAL_BITS_FIELD_NUMBER: _ClassVar[int]
    COLUMNS_FIELD_NUMBER: _ClassVar[int]
    TIME_ZONE_FIELD_NUMBER: _ClassVar[int]
    INDEX_NAME_FIELD_NUMBER: _ClassVar[int]
    RETENTION_FIELD_NUMBER: _ClassVar[int]
    HAS_CHANGED_INDEXES_FIELD_NUMBER: _ClassVar[int]
    KEPT_ROWS_FIELD_NUMBER: _ClassVar[int]
    PINS_FIELD_NUMBER: _ClassVar[int]
    HOLDS_FIELD_NUMBER: _ClassVar[int]
    cluster_by_paths: _containers.RepeatedScalarFieldContainer[str]
    retain_us: int
    history_us: int
    indexes: _containers.RepeatedCompositeFieldContainer[IndexSetting]
    version_path: str
    deleted_path: str
    merge: bool
    envelope: str
    transform_sql: str
    ordinal_bits: int
    columns: _containers.RepeatedCompositeFieldContainer[DeclaredColumn]
    time_zone: str
    index_name: str
    retention: RetentionState
    has_changed_indexes: bool
    kept_rows: KeptRows
    pins: _containers.RepeatedCompositeFieldContainer[Pin]
    holds: _containers.RepeatedCompositeFieldContainer[Pin]
    def __init__(self, cluster_by_paths: _Optional[_Iterable[str]] = ..., retain_us: _Optional[int] = ..., history_us: _Optional[int] = ..., indexes: _Optional[_Iterable[_Union[IndexSetting, _Mapping]]] = ..., version_path: _Optional[str] = ..., deleted_path: _Optional[str] = ..., merge: _Optional[bool] = ..., envelope: _Optional[str] = ..., transform_sql: _Optional[str] = ..., ordinal_bits: _Optional[int] = ..., columns: _Optional[_Iterable[_Union[DeclaredColumn, _Mapping]]] = ..., time_zone: _Optional[str] = ..., index_name: _Optional[str] = ..., retention: _Optional[_Union[RetentionState, _Mapping]] = ..., has_changed_indexes: _Optional[bool] = ..., kept_rows: _Optional[_Union[KeptRows, _Mapping]] = ..., pins: _Optional[_Iterable[_Union[Pin, _Mapping]]] = ..., holds: _Optional[_Iterable[_Union[Pin, _Mapping]]] = ...) -> None: ...

class Pin(_message.Message):
    __slots__ = ("snapshot", "created_us", "at", "oldest_us", "clock_us", "retain_us", "columns")
    SNAPSHOT_FIELD_NUMBER: _ClassVar[int]
    CREATED_US_FIELD_NUMBER: _ClassVar[int]
    AT_FIELD_NUMBER: _ClassVar[int]
    OLDEST_US_FIELD_NUMBER: _ClassVar[int]
    CLOCK_US_FIELD_NUMBER: _ClassVar[int]
    RETAIN_US_FIELD_NUMBER: _ClassVar[int]
    COLUMNS_FIELD_NUMBER: _ClassVar[int]
    snapshot: str
    created_us: int
    at: _common_pb2.PositionVector
    oldest_us: int
    clock_us: int
    retain_us: int
    columns: bytes
    def __init__(self, snapshot: _Optional[str] = ..., created_us: _Optional[int] = ..., at: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ..., oldest_us: _Optional[int] = ..., clock_us: _Optional[int] = ..., retain_us: _Optional[int] = ..., columns: _Optional[bytes] = ...) -> None: ...

class PinnedColumns(_message.Message):
    __slots__ = ("schema", "declared", "table")
    SCHEMA_FIELD_NUMBER: _ClassVar[int]
    DECLARED_FIELD_NUMBER: _ClassVar[int]
    TABLE_FIELD_NUMBER: _ClassVar[int]
    schema: _common_pb2.Schema
    declared: _containers.RepeatedCompositeFieldContainer[DeclaredColumn]
    table: TableCopy
    def __init__(self, schema: _Optional[_Union[_common_pb2.Schema, _Mapping]] = ..., declared: _Optional[_Iterable[_Union[DeclaredColumn, _Mapping]]] = ..., table: _Optional[_Union[TableCopy, _Mapping]] = ...) -> None: ...

class KeptRows(_message.Message):
    __slots__ = ("since_us", "at", "oldest_us")
    SINCE_US_FIELD_NUMBER: _ClassVar[int]
    AT_FIELD_NUMBER: _ClassVar[int]
    OLDEST_US_FIELD_NUMBER: _ClassVar[int]
    since_us: int
    at: _common_pb2.PositionVector
    oldest_us: int
    def __init__(self, since_us: _Optional[int] = ..., at: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ..., oldest_us: _Optional[int] = ...) -> None: ...

class RetentionState(_message.Message):
    __slots__ = ("created_us", "lineage", "first_change_us", "first_retain_us", "first_history_us", "expired_before_us", "history_from_us", "limited_since_us", "changes")
    CREATED_US_FIELD_NUMBER: _ClassVar[int]
    LINEAGE_FIELD_NUMBER: _ClassVar[int]
    FIRST_CHANGE_US_FIELD_NUMBER: _ClassVar[int]
    FIRST_RETAIN_US_FIELD_NUMBER: _ClassVar[int]
    FIRST_HISTORY_US_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_BEFORE_US_FIELD_NUMBER: _ClassVar[int]
    HISTORY_FROM_US_FIELD_NUMBER: _ClassVar[int]
    LIMITED_SINCE_US_FIELD_NUMBER: _ClassVar[int]
    CHANGES_FIELD_NUMBER: _ClassVar[int]
    created_us: int
    lineage: int
    first_change_us: int
    first_retain_us: int
    first_history_us: int
    expired_before_us: int
    history_from_us: int
    limited_since_us: int
    changes: _containers.RepeatedCompositeFieldContainer[RetentionChange]
    def __init__(self, created_us: _Optional[int] = ..., lineage: _Optional[int] = ..., first_change_us: _Optional[int] = ..., first_retain_us: _Optional[int] = ..., first_history_us: _Optional[int] = ..., expired_before_us: _Optional[int] = ..., history_from_us: _Optional[int] = ..., limited_since_us: _Optional[int] = ..., changes: _Optional[_Iterable[_Union[RetentionChange, _Mapping]]] = ...) -> None: ...

class RetentionChange(_message.Message):
    __slots__ = ("time_us", "retain_us", "at", "before_us")
    TIME_US_FIELD_NUMBER: _ClassVar[int]
    RETAIN_US_FIELD_NUMBER: _ClassVar[int]
    AT_FIELD_NUMBER: _ClassVar[int]
    BEFORE_US_FIELD_NUMBER: _ClassVar[int]
    time_us: int
    retain_us: int
    at: _common_pb2.PositionVector
    before_us: int
    def __init__(self, time_us: _Optional[int] = ..., retain_us: _Optional[int] = ..., at: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ..., before_us: _Optional[int] = ...) -> None: ...

class DeclaredColumn(_message.Message):
    __slots__ = ("name", "sql_type", "required", "length_max")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SQL_TYPE_FIELD_NUMBER: _ClassVar[int]
    REQUIRED_FIELD_NUMBER: _ClassVar[int]
    LENGTH_MAX_FIELD_NUMBER: _ClassVar[int]
    name: str
    sql_type: str
    required: bool
    length_max: int
    def __init__(self, name: _Optional[str] = ..., sql_type: _Optional[str] = ..., required: _Optional[bool] = ..., length_max: _Optional[int] = ...) -> None: ...

class Collection(_message.Message):
    __slots__ = ("is_totals", "name", "collection_id", "key_path", "time_path", "shard_by_path", "sources", "shards", "epoch", "settings", "topic", "rules", "replicas", "in_transit", "next_shard", "restore_id", "log_trimming", "removed_sources", "verdicts", "has_deletions", "erasures", "backup_stores", "backed_up_us", "table", "initial_ends", "lost_objects", "diverged_shards", "group", "log_moved", "key_form", "baseline", "has_untyped_keys", "has_truncations", "file_decisions", "has_commits", "first_name", "had_commits")
    IS_TOTALS_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    COLLECTION_ID_FIELD_NUMBER: _ClassVar[int]
    KEY_PATH_FIELD_NUMBER: _ClassVar[int]
    TIME_PATH_FIELD_NUMBER: _ClassVar[int]
    SHARD_BY_PATH_FIELD_NUMBER: _ClassVar[int]
    SOURCES_FIELD_NUMBER: _ClassVar[int]
    SHARDS_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    RULES_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_FIELD_NUMBER: _ClassVar[int]
    IN_TRANSIT_FIELD_NUMBER: _ClassVar[int]
    NEXT_SHARD_FIELD_NUMBER: _ClassVar[int]
    RESTORE_ID_FIELD_NUMBER: _ClassVar[int]
    LOG_TRIMMING_FIELD_NUMBER: _ClassVar[int]
    REMOVED_SOURCES_FIELD_NUMBER: _ClassVar[int]
    VERDICTS_FIELD_NUMBER: _ClassVar[int]
    HAS_DELETIONS_FIELD_NUMBER: _ClassVar[int]
    ERASURES_FIELD_NUMBER: _ClassVar[int]
    BACKUP_STORES_FIELD_NUMBER: _ClassVar[int]
    BACKED_UP_US_FIELD_NUMBER: _ClassVar[int]
    TABLE_FIELD_NUMBER: _ClassVar[int]
    INITIAL_ENDS_FIELD_NUMBER: _ClassVar[int]
    LOST_OBJECTS_FIELD_NUMBER: _ClassVar[int]
    DIVERGED_SHARDS_FIELD_NUMBER: _ClassVar[int]
    GROUP_FIELD_NUMBER: _ClassVar[int]
    LOG_MOVED_FIELD_NUMBER: _ClassVar[int]
    KEY_FORM_FIELD_NUMBER: _ClassVar[int]
    BASELINE_FIELD_NUMBER: _ClassVar[int]
    HAS_UNTYPED_KEYS_FIELD_NUMBER: _ClassVar[int]
    HAS_TRUNCATIONS_FIELD_NUMBER: _ClassVar[int]
    FILE_DECISIONS_FIELD_NUMBER: _ClassVar[int]
    HAS_COMMITS_FIELD_NUMBER: _ClassVar[int]
    FIRST_NAME_FIELD_NUMBER: _ClassVar[int]
    HAD_COMMITS_FIELD_NUMBER: _ClassVar[int]
    is_totals: bool
    name: str
    collection_id: int
    key_path: str
    time_path: str
    shard_by_path: str
    sources: _containers.RepeatedCompositeFieldContainer[Source]
    shards: _containers.RepeatedCompositeFieldContainer[Shard]
    epoch: int
    settings: CollectionSettings
    topic: str
    rules: int
    replicas: int
    in_transit: _containers.RepeatedCompositeFieldContainer[Replica]
    next_shard: int
    restore_id: int
    log_trimming: LogTrimming
    removed_sources: _containers.RepeatedScalarFieldContainer[str]
    verdicts: _containers.RepeatedCompositeFieldContainer[Verdict]
    has_deletions: bool
    erasures: _containers.RepeatedCompositeFieldContainer[_erasure_pb2.Erasure]
    backup_stores: _containers.RepeatedScalarFieldContainer[str]
    backed_up_us: int
    table: TableCopy
    initial_ends: _containers.RepeatedScalarFieldContainer[int]
    lost_objects: _containers.RepeatedScalarFieldContainer[str]
    diverged_shards: _containers.RepeatedScalarFieldContainer[int]
    group: int
    log_moved: bool
    key_form: _upgrade_pb2.KeyForm
    baseline: _upgrade_pb2.Baseline
    has_untyped_keys: bool
    has_truncations: bool
    file_decisions: _containers.RepeatedScalarFieldContainer[str]
    has_commits: bool
    first_name: str
    had_commits: bool
    def __init__(self, is_totals: _Optional[bool] = ..., name: _Optional[str] = ..., collection_id: _Optional[int] = ..., key_path: _Optional[str] = ..., time_path: _Optional[str] = ..., shard_by_path: _Optional[str] = ..., sources: _Optional[_Iterable[_Union[Source, _Mapping]]] = ..., shards: _Optional[_Iterable[_Union[Shard, _Mapping]]] = ..., epoch: _Optional[int] = ..., settings: _Optional[_Union[CollectionSettings, _Mapping]] = ..., topic: _Optional[str] = ..., rules: _Optional[int] = ..., replicas: _Optional[int] = ..., in_transit: _Optional[_Iterable[_Union[Replica, _Mapping]]] = ..., next_shard: _Optional[int] = ..., restore_id: _Optional[int] = ..., log_trimming: _Optional[_Union[LogTrimming, str]] = ..., removed_sources: _Optional[_Iterable[str]] = ..., verdicts: _Optional[_Iterable[_Union[Verdict, _Mapping]]] = ..., has_deletions: _Optional[bool] = ..., erasures: _Optional[_Iterable[_Union[_erasure_pb2.Erasure, _Mapping]]] = ..., backup_stores: _Optional[_Iterable[str]] = ..., backed_up_us: _Optional[int] = ..., table: _Optional[_Union[TableCopy, _Mapping]] = ..., initial_ends: _Optional[_Iterable[int]] = ..., lost_objects: _Optional[_Iterable[str]] = ..., diverged_shards: _Optional[_Iterable[int]] = ..., group: _Optional[int] = ..., log_moved: _Optional[bool] = ..., key_form: _Optional[_Union[_upgrade_pb2.KeyForm, str]] = ..., baseline: _Optional[_Union[_upgrade_pb2.Baseline, _Mapping]] = ..., has_untyped_keys: _Optional[bool] = ..., has_truncations: _Optional[bool] = ..., file_decisions: _Optional[_Iterable[str]] = ..., has_commits: _Optional[bool] = ..., first_name: _Optional[str] = ..., had_commits: _Optional[bool] = ...) -> None: ...

class TableCopy(_message.Message):
    __slots__ = ("begin", "end", "columns", "version", "is_outdated", "dropped")
    BEGIN_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    COLUMNS_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    IS_OUTDATED_FIELD_NUMBER: _ClassVar[int]
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    begin: int
    end: int
    columns: _containers.RepeatedCompositeFieldContainer[TableColumn]
    version: int
    is_outdated: bool
    dropped: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, begin: _Optional[int] = ..., end: _Optional[int] = ..., columns: _Optional[_Iterable[_Union[TableColumn, _Mapping]]] = ..., version: _Optional[int] = ..., is_outdated: _Optional[bool] = ..., dropped: _Optional[_Iterable[str]] = ...) -> None: ...

class TableColumn(_message.Message):
    __slots__ = ("name", "sql_type", "labels", "source_type", "default", "added_at", "comparison_warning", "has_shifted_arrays")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SQL_TYPE_FIELD_NUMBER: _ClassVar[int]
    LABELS_FIELD_NUMBER: _ClassVar[int]
    SOURCE_TYPE_FIELD_NUMBER: _ClassVar[int]
    DEFAULT_FIELD_NUMBER: _ClassVar[int]
    ADDED_AT_FIELD_NUMBER: _ClassVar[int]
    COMPARISON_WARNING_FIELD_NUMBER: _ClassVar[int]
    HAS_SHIFTED_ARRAYS_FIELD_NUMBER: _ClassVar[int]
    name: str
    sql_type: str
    labels: _containers.RepeatedScalarFieldContainer[str]
    source_type: str
    default: str
    added_at: int
    comparison_warning: str
    has_shifted_arrays: bool
    def __init__(self, name: _Optional[str] = ..., sql_type: _Optional[str] = ..., labels: _Optional[_Iterable[str]] = ..., source_type: _Optional[str] = ..., default: _Optional[str] = ..., added_at: _Optional[int] = ..., comparison_warning: _Optional[str] = ..., has_shifted_arrays: _Optional[bool] = ...) -> None: ...

class DeclareTableRequest(_message.Message):
    __slots__ = ("collection", "topic_id", "source", "table", "swap_id")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    TABLE_FIELD_NUMBER: _ClassVar[int]
    SWAP_ID_FIELD_NUMBER: _ClassVar[int]
    collection: str
    topic_id: str
    source: str
    table: TableCopy
    swap_id: int
    def __init__(self, collection: _Optional[str] = ..., topic_id: _Optional[str] = ..., source: _Optional[str] = ..., table: _Optional[_Union[TableCopy, _Mapping]] = ..., swap_id: _Optional[int] = ...) -> None: ...

class DeclareTableResponse(_message.Message):
    __slots__ = ("collection",)
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    collection: Collection
    def __init__(self, collection: _Optional[_Union[Collection, _Mapping]] = ...) -> None: ...

class TableSelection(_message.Message):
    __slots__ = ("url", "schemas", "tables", "excluded", "states", "owner_proof")
    class StatesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: bytes
        def __init__(self, key: _Optional[str] = ..., value: _Optional[bytes] = ...) -> None: ...
    URL_FIELD_NUMBER: _ClassVar[int]
    SCHEMAS_FIELD_NUMBER: _ClassVar[int]
    TABLES_FIELD_NUMBER: _ClassVar[int]
    EXCLUDED_FIELD_NUMBER: _ClassVar[int]
    STATES_FIELD_NUMBER: _ClassVar[int]
    OWNER_PROOF_FIELD_NUMBER: _ClassVar[int]
    url: str
    schemas: _containers.RepeatedScalarFieldContainer[str]
    tables: _containers.RepeatedScalarFieldContainer[str]
    excluded: _containers.RepeatedScalarFieldContainer[str]
    states: _containers.ScalarMap[str, bytes]
    owner_proof: str
    def __init__(self, url: _Optional[str] = ..., schemas: _Optional[_Iterable[str]] = ..., tables: _Optional[_Iterable[str]] = ..., excluded: _Optional[_Iterable[str]] = ..., states: _Optional[_Mapping[str, bytes]] = ..., owner_proof: _Optional[str] = ...) -> None: ...

class MirrorRequest(_message.Message):
    __slots__ = ("tables", "prefix", "shards", "replicas", "history_us")
    TABLES_FIELD_NUMBER: _ClassVar[int]
    PREFIX_FIELD_NUMBER: _ClassVar[int]
    SHARDS_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_FIELD_NUMBER: _ClassVar[int]
    HISTORY_US_FIELD_NUMBER: _ClassVar[int]
    tables: TableSelection
    prefix: str
    shards: int
    replicas: int
    history_us: int
    def __init__(self, tables: _Optional[_Union[TableSelection, _Mapping]] = ..., prefix: _Optional[str] = ..., shards: _Optional[int] = ..., replicas: _Optional[int] = ..., history_us: _Optional[int] = ...) -> None: ...

class MirroredTable(_message.Message):
    __slots__ = ("name", "path", "excluded", "problem", "collection", "is_new")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PATH_FIELD_NUMBER: _ClassVar[int]
    EXCLUDED_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    IS_NEW_FIELD_NUMBER: _ClassVar[int]
    name: str
    path: _containers.RepeatedScalarFieldContainer[str]
    excluded: _containers.RepeatedScalarFieldContainer[str]
    problem: str
    collection: str
    is_new: bool
    def __init__(self, name: _Optional[str] = ..., path: _Optional[_Iterable[str]] = ..., excluded: _Optional[_Iterable[str]] = ..., problem: _Optional[str] = ..., collection: _Optional[str] = ..., is_new: _Optional[bool] = ...) -> None: ...

class MirrorResponse(_message.Message):
    __slots__ = ("tables",)
    TABLES_FIELD_NUMBER: _ClassVar[int]
    tables: _containers.RepeatedCompositeFieldContainer[MirroredTable]
    def __init__(self, tables: _Optional[_Iterable[_Union[MirroredTable, _Mapping]]] = ...) -> None: ...

class RecordBackupRequest(_message.Message):
    __slots__ = ("collection_ids",)
    COLLECTION_IDS_FIELD_NUMBER: _ClassVar[int]
    collection_ids: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, collection_ids: _Optional[_Iterable[int]] = ...) -> None: ...

class RecordBackupResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class Verdict(_message.Message):
    __slots__ = ("source", "partition", "offset", "checksum", "rejected")
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    CHECKSUM_FIELD_NUMBER: _ClassVar[int]
    REJECTED_FIELD_NUMBER: _ClassVar[int]
    source: str
    partition: int
    offset: int
    checksum: int
    rejected: bool
    def __init__(self, source: _Optional[str] = ..., partition: _Optional[int] = ..., offset: _Optional[int] = ..., checksum: _Optional[int] = ..., rejected: _Optional[bool] = ...) -> None: ...

class StoreVerdictRequest(_message.Message):
    __slots__ = ("collection_id", "verdict")
    COLLECTION_ID_FIELD_NUMBER: _ClassVar[int]
    VERDICT_FIELD_NUMBER: _ClassVar[int]
    collection_id: int
    verdict: Verdict
    def __init__(self, collection_id: _Optional[int] = ..., verdict: _Optional[_Union[Verdict, _Mapping]] = ...) -> None: ...

class StoreVerdictResponse(_message.Message):
    __slots__ = ("verdict",)
    VERDICT_FIELD_NUMBER: _ClassVar[int]
    verdict: Verdict
    def __init__(self, verdict: _Optional[_Union[Verdict, _Mapping]] = ...) -> None: ...

class QueryParameter(_message.Message):
    __slots__ = ("name", "default_sql")
    NAME_FIELD_NUMBER: _ClassVar[int]
    DEFAULT_SQL_FIELD_NUMBER: _ClassVar[int]
    name: str
    default_sql: str
    def __init__(self, name: _Optional[str] = ..., default_sql: _Optional[str] = ...) -> None: ...

class BoundTable(_message.Message):
    __slots__ = ("name", "paths", "reserved", "by_position")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PATHS_FIELD_NUMBER: _ClassVar[int]
    RESERVED_FIELD_NUMBER: _ClassVar[int]
    BY_POSITION_FIELD_NUMBER: _ClassVar[int]
    name: str
    paths: _containers.RepeatedScalarFieldContainer[str]
    reserved: _containers.RepeatedScalarFieldContainer[str]
    by_position: bool
    def __init__(self, name: _Optional[str] = ..., paths: _Optional[_Iterable[str]] = ..., reserved: _Optional[_Iterable[str]] = ..., by_position: _Optional[bool] = ...) -> None: ...

class DefinitionVersion(_message.Message):
    __slots__ = ("version", "sql", "columns", "parameters", "reads", "publisher", "tables", "strict")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    SQL_FIELD_NUMBER: _ClassVar[int]
    COLUMNS_FIELD_NUMBER: _ClassVar[int]
    PARAMETERS_FIELD_NUMBER: _ClassVar[int]
    READS_FIELD_NUMBER: _ClassVar[int]
    PUBLISHER_FIELD_NUMBER: _ClassVar[int]
    TABLES_FIELD_NUMBER: _ClassVar[int]
    STRICT_FIELD_NUMBER: _ClassVar[int]
    version: int
    sql: str
    columns: _containers.RepeatedScalarFieldContainer[str]
    parameters: _containers.RepeatedCompositeFieldContainer[QueryParameter]
    reads: _containers.RepeatedScalarFieldContainer[str]
    publisher: _access_pb2.Publisher
    tables: _containers.RepeatedCompositeFieldContainer[BoundTable]
    strict: bool
    def __init__(self, version: _Optional[int] = ..., sql: _Optional[str] = ..., columns: _Optional[_Iterable[str]] = ..., parameters: _Optional[_Iterable[_Union[QueryParameter, _Mapping]]] = ..., reads: _Optional[_Iterable[str]] = ..., publisher: _Optional[_Union[_access_pb2.Publisher, _Mapping]] = ..., tables: _Optional[_Iterable[_Union[BoundTable, _Mapping]]] = ..., strict: _Optional[bool] = ...) -> None: ...

class Definition(_message.Message):
    __slots__ = ("name", "kind", "versions", "accelerate", "totals", "snapshots")
    class SnapshotsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    NAME_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    VERSIONS_FIELD_NUMBER: _ClassVar[int]
    ACCELERATE_FIELD_NUMBER: _ClassVar[int]
    TOTALS_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOTS_FIELD_NUMBER: _ClassVar[int]
    name: str
    kind: DefinitionKind
    versions: _containers.RepeatedCompositeFieldContainer[DefinitionVersion]
    accelerate: bool
    totals: Totals
    snapshots: _containers.ScalarMap[str, int]
    def __init__(self, name: _Optional[str] = ..., kind: _Optional[_Union[DefinitionKind, str]] = ..., versions: _Optional[_Iterable[_Union[DefinitionVersion, _Mapping]]] = ..., accelerate: _Optional[bool] = ..., totals: _Optional[_Union[Totals, _Mapping]] = ..., snapshots: _Optional[_Mapping[str, int]] = ...) -> None: ...

class Totals(_message.Message):
    __slots__ = ("source", "collection", "version")
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    source: str
    collection: str
    version: int
    def __init__(self, source: _Optional[str] = ..., collection: _Optional[str] = ..., version: _Optional[int] = ...) -> None: ...

class NewTotals(_message.Message):
    __slots__ = ("private_name", "source_id", "kept_rows")
    PRIVATE_NAME_FIELD_NUMBER: _ClassVar[int]
    SOURCE_ID_FIELD_NUMBER: _ClassVar[int]
    KEPT_ROWS_FIELD_NUMBER: _ClassVar[int]
    private_name: str
    source_id: int
    kept_rows: KeptRows
    def __init__(self, private_name: _Optional[str] = ..., source_id: _Optional[int] = ..., kept_rows: _Optional[_Union[KeptRows, _Mapping]] = ...) -> None: ...

class Origin(_message.Message):
    __slots__ = ("first_collection_id", "origin")
    FIRST_COLLECTION_ID_FIELD_NUMBER: _ClassVar[int]
    ORIGIN_FIELD_NUMBER: _ClassVar[int]
    first_collection_id: int
    origin: int
    def __init__(self, first_collection_id: _Optional[int] = ..., origin: _Optional[int] = ...) -> None: ...

class CatalogSnapshot(_message.Message):
    __slots__ = ("revision", "collections", "nodes", "definitions", "assignment", "origins", "access", "identity")
    REVISION_FIELD_NUMBER: _ClassVar[int]
    COLLECTIONS_FIELD_NUMBER: _ClassVar[int]
    NODES_FIELD_NUMBER: _ClassVar[int]
    DEFINITIONS_FIELD_NUMBER: _ClassVar[int]
    ASSIGNMENT_FIELD_NUMBER: _ClassVar[int]
    ORIGINS_FIELD_NUMBER: _ClassVar[int]
    ACCESS_FIELD_NUMBER: _ClassVar[int]
    IDENTITY_FIELD_NUMBER: _ClassVar[int]
    revision: int
    collections: _containers.RepeatedCompositeFieldContainer[Collection]
    nodes: _containers.RepeatedCompositeFieldContainer[Node]
    definitions: _containers.RepeatedCompositeFieldContainer[Definition]
    assignment: int
    origins: _containers.RepeatedCompositeFieldContainer[Origin]
    access: _access_pb2.AccessList
    identity: ServerIdentity
    def __init__(self, revision: _Optional[int] = ..., collections: _Optional[_Iterable[_Union[Collection, _Mapping]]] = ..., nodes: _Optional[_Iterable[_Union[Node, _Mapping]]] = ..., definitions: _Optional[_Iterable[_Union[Definition, _Mapping]]] = ..., assignment: _Optional[int] = ..., origins: _Optional[_Iterable[_Union[Origin, _Mapping]]] = ..., access: _Optional[_Union[_access_pb2.AccessList, _Mapping]] = ..., identity: _Optional[_Union[ServerIdentity, _Mapping]] = ...) -> None: ...

class ServerIdentity(_message.Message):
    __slots__ = ("name", "is_restored", "has_storage", "is_held")
    NAME_FIELD_NUMBER: _ClassVar[int]
    IS_RESTORED_FIELD_NUMBER: _ClassVar[int]
    HAS_STORAGE_FIELD_NUMBER: _ClassVar[int]
    IS_HELD_FIELD_NUMBER: _ClassVar[int]
    name: str
    is_restored: bool
    has_storage: bool
    is_held: bool
    def __init__(self, name: _Optional[str] = ..., is_restored: _Optional[bool] = ..., has_storage: _Optional[bool] = ..., is_held: _Optional[bool] = ...) -> None: ...

class CreateCollectionRequest(_message.Message):
    __slots__ = ("name", "key_path", "time_path", "shard_by_path", "shards", "source_urls", "log_partitions", "settings", "replicas", "colocate_with", "owner_proof", "within", "is_private")
    NAME_FIELD_NUMBER: _ClassVar[int]
    KEY_PATH_FIELD_NUMBER: _ClassVar[int]
    TIME_PATH_FIELD_NUMBER: _ClassVar[int]
    SHARD_BY_PATH_FIELD_NUMBER: _ClassVar[int]
    SHARDS_FIELD_NUMBER: _ClassVar[int]
    SOURCE_URLS_FIELD_NUMBER: _ClassVar[int]
    LOG_PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_FIELD_NUMBER: _ClassVar[int]
    COLOCATE_WITH_FIELD_NUMBER: _ClassVar[int]
    OWNER_PROOF_FIELD_NUMBER: _ClassVar[int]
    WITHIN_FIELD_NUMBER: _ClassVar[int]
    IS_PRIVATE_FIELD_NUMBER: _ClassVar[int]
    name: str
    key_path: str
    time_path: str
    shard_by_path: str
    shards: int
    source_urls: _containers.RepeatedScalarFieldContainer[str]
    log_partitions: int
    settings: CollectionSettings
    replicas: int
    colocate_with: str
    owner_proof: str
    within: _containers.RepeatedScalarFieldContainer[str]
    is_private: bool
    def __init__(self, name: _Optional[str] = ..., key_path: _Optional[str] = ..., time_path: _Optional[str] = ..., shard_by_path: _Optional[str] = ..., shards: _Optional[int] = ..., source_urls: _Optional[_Iterable[str]] = ..., log_partitions: _Optional[int] = ..., settings: _Optional[_Union[CollectionSettings, _Mapping]] = ..., replicas: _Optional[int] = ..., colocate_with: _Optional[str] = ..., owner_proof: _Optional[str] = ..., within: _Optional[_Iterable[str]] = ..., is_private: _Optional[bool] = ...) -> None: ...

class CatalogEdit(_message.Message):
    __slots__ = ("collection_id", "drop", "rename", "define", "undefine", "accelerate", "add_columns", "pin")
    COLLECTION_ID_FIELD_NUMBER: _ClassVar[int]
    DROP_FIELD_NUMBER: _ClassVar[int]
    RENAME_FIELD_NUMBER: _ClassVar[int]
    DEFINE_FIELD_NUMBER: _ClassVar[int]
    UNDEFINE_FIELD_NUMBER: _ClassVar[int]
    ACCELERATE_FIELD_NUMBER: _ClassVar[int]
    ADD_COLUMNS_FIELD_NUMBER: _ClassVar[int]
    PIN_FIELD_NUMBER: _ClassVar[int]
    collection_id: int
    drop: DropCollectionRequest
    rename: RenameRequest
    define: DefineRequest
    undefine: UndefineRequest
    accelerate: AccelerateRequest
    add_columns: AddColumnsRequest
    pin: PinRequest
    def __init__(self, collection_id: _Optional[int] = ..., drop: _Optional[_Union[DropCollectionRequest, _Mapping]] = ..., rename: _Optional[_Union[RenameRequest, _Mapping]] = ..., define: _Optional[_Union[DefineRequest, _Mapping]] = ..., undefine: _Optional[_Union[UndefineRequest, _Mapping]] = ..., accelerate: _Optional[_Union[AccelerateRequest, _Mapping]] = ..., add_columns: _Optional[_Union[AddColumnsRequest, _Mapping]] = ..., pin: _Optional[_Union[PinRequest, _Mapping]] = ...) -> None: ...

class PinRequest(_message.Message):
    __slots__ = ("name", "pin", "version", "remove")
    NAME_FIELD_NUMBER: _ClassVar[int]
    PIN_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    REMOVE_FIELD_NUMBER: _ClassVar[int]
    name: str
    pin: Pin
    version: int
    remove: bool
    def __init__(self, name: _Optional[str] = ..., pin: _Optional[_Union[Pin, _Mapping]] = ..., version: _Optional[int] = ..., remove: _Optional[bool] = ...) -> None: ...

class RenameRequest(_message.Message):
    __slots__ = ("name", "new_name")
    NAME_FIELD_NUMBER: _ClassVar[int]
    NEW_NAME_FIELD_NUMBER: _ClassVar[int]
    name: str
    new_name: str
    def __init__(self, name: _Optional[str] = ..., new_name: _Optional[str] = ...) -> None: ...

class EditCatalogRequest(_message.Message):
    __slots__ = ("edits", "preview")
    EDITS_FIELD_NUMBER: _ClassVar[int]
    PREVIEW_FIELD_NUMBER: _ClassVar[int]
    edits: _containers.RepeatedCompositeFieldContainer[CatalogEdit]
    preview: bool
    def __init__(self, edits: _Optional[_Iterable[_Union[CatalogEdit, _Mapping]]] = ..., preview: _Optional[bool] = ...) -> None: ...

class EditCatalogResponse(_message.Message):
    __slots__ = ("revision", "collections", "definitions", "removed_collections", "removed_definitions")
    REVISION_FIELD_NUMBER: _ClassVar[int]
    COLLECTIONS_FIELD_NUMBER: _ClassVar[int]
    DEFINITIONS_FIELD_NUMBER: _ClassVar[int]
    REMOVED_COLLECTIONS_FIELD_NUMBER: _ClassVar[int]
    REMOVED_DEFINITIONS_FIELD_NUMBER: _ClassVar[int]
    revision: int
    collections: _containers.RepeatedCompositeFieldContainer[Collection]
    definitions: _containers.RepeatedCompositeFieldContainer[Definition]
    removed_collections: _containers.RepeatedScalarFieldContainer[str]
    removed_definitions: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, revision: _Optional[int] = ..., collections: _Optional[_Iterable[_Union[Collection, _Mapping]]] = ..., definitions: _Optional[_Iterable[_Union[Definition, _Mapping]]] = ..., removed_collections: _Optional[_Iterable[str]] = ..., removed_definitions: _Optional[_Iterable[str]] = ...) -> None: ...

class KeepPrivateRequest(_message.Message):
    __slots__ = ("kept", "dropped")
    KEPT_FIELD_NUMBER: _ClassVar[int]
    DROPPED_FIELD_NUMBER: _ClassVar[int]
    kept: _containers.RepeatedScalarFieldContainer[str]
    dropped: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, kept: _Optional[_Iterable[str]] = ..., dropped: _Optional[_Iterable[str]] = ...) -> None: ...

class KeepPrivateResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class CreateCollectionResponse(_message.Message):
    __slots__ = ("collection", "revision")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    collection: Collection
    revision: int
    def __init__(self, collection: _Optional[_Union[Collection, _Mapping]] = ..., revision: _Optional[int] = ...) -> None: ...

class AddColumnsRequest(_message.Message):
    __slots__ = ("collection", "collection_id", "columns", "altered")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    COLLECTION_ID_FIELD_NUMBER: _ClassVar[int]
    COLUMNS_FIELD_NUMBER: _ClassVar[int]
    ALTERED_FIELD_NUMBER: _ClassVar[int]
    collection: str
    collection_id: int
    columns: _containers.RepeatedCompositeFieldContainer[DeclaredColumn]
    altered: _containers.RepeatedCompositeFieldContainer[DeclaredColumn]
    def __init__(self, collection: _Optional[str] = ..., collection_id: _Optional[int] = ..., columns: _Optional[_Iterable[_Union[DeclaredColumn, _Mapping]]] = ..., altered: _Optional[_Iterable[_Union[DeclaredColumn, _Mapping]]] = ...) -> None: ...

class AddColumnsResponse(_message.Message):
    __slots__ = ("revision", "rebuild_id")
    REVISION_FIELD_NUMBER: _ClassVar[int]
    REBUILD_ID_FIELD_NUMBER: _ClassVar[int]
    revision: int
    rebuild_id: int
    def __init__(self, revision: _Optional[int] = ..., rebuild_id: _Optional[int] = ...) -> None: ...

class AlterCollectionRequest(_message.Message):
    __slots__ = ("collection", "retain_us", "history_us", "indexes", "at")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    RETAIN_US_FIELD_NUMBER: _ClassVar[int]
    HISTORY_US_FIELD_NUMBER: _ClassVar[int]
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    AT_FIELD_NUMBER: _ClassVar[int]
    collection: str
    retain_us: int
    history_us: int
    indexes: _containers.RepeatedCompositeFieldContainer[IndexSetting]
    at: _common_pb2.PositionVector
    def __init__(self, collection: _Optional[str] = ..., retain_us: _Optional[int] = ..., history_us: _Optional[int] = ..., indexes: _Optional[_Iterable[_Union[IndexSetting, _Mapping]]] = ..., at: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ...) -> None: ...

class AlterCollectionResponse(_message.Message):
    __slots__ = ("revision", "position")
    REVISION_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    revision: int
    position: _common_pb2.PositionVector
    def __init__(self, revision: _Optional[int] = ..., position: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ...) -> None: ...

class DropCollectionRequest(_message.Message):
    __slots__ = ("name", "keep_readers", "cascade")
    NAME_FIELD_NUMBER: _ClassVar[int]
    KEEP_READERS_FIELD_NUMBER: _ClassVar[int]
    CASCADE_FIELD_NUMBER: _ClassVar[int]
    name: str
    keep_readers: bool
    cascade: bool
    def __init__(self, name: _Optional[str] = ..., keep_readers: _Optional[bool] = ..., cascade: _Optional[bool] = ...) -> None: ...

class DropCollectionResponse(_message.Message):
    __slots__ = ("revision",)
    REVISION_FIELD_NUMBER: _ClassVar[int]
    revision: int
    def __init__(self, revision: _Optional[int] = ...) -> None: ...

class RebuildRequest(_message.Message):
    __slots__ = ("name", "step", "transform_sql", "collection_id", "accept_loss", "retain_us", "history_us", "indexes", "remove_sources", "from_earliest", "time_path", "time_zone", "shard_by_path", "shards", "colocate_with")
    NAME_FIELD_NUMBER: _ClassVar[int]
    STEP_FIELD_NUMBER: _ClassVar[int]
    TRANSFORM_SQL_FIELD_NUMBER: _ClassVar[int]
    COLLECTION_ID_FIELD_NUMBER: _ClassVar[int]
    ACCEPT_LOSS_FIELD_NUMBER: _ClassVar[int]
    RETAIN_US_FIELD_NUMBER: _ClassVar[int]
    HISTORY_US_FIELD_NUMBER: _ClassVar[int]
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    REMOVE_SOURCES_FIELD_NUMBER: _ClassVar[int]
    FROM_EARLIEST_FIELD_NUMBER: _ClassVar[int]
    TIME_PATH_FIELD_NUMBER: _ClassVar[int]
    TIME_ZONE_FIELD_NUMBER: _ClassVar[int]
    SHARD_BY_PATH_FIELD_NUMBER: _ClassVar[int]
    SHARDS_FIELD_NUMBER: _ClassVar[int]
    COLOCATE_WITH_FIELD_NUMBER: _ClassVar[int]
    name: str
    step: RebuildStep
    transform_sql: str
    collection_id: int
    accept_loss: bool
    retain_us: int
    history_us: int
    indexes: _containers.RepeatedCompositeFieldContainer[IndexSetting]
    remove_sources: _containers.RepeatedScalarFieldContainer[str]
    from_earliest: bool
    time_path: str
    time_zone: str
    shard_by_path: str
    shards: int
    colocate_with: str
    def __init__(self, name: _Optional[str] = ..., step: _Optional[_Union[RebuildStep, str]] = ..., transform_sql: _Optional[str] = ..., collection_id: _Optional[int] = ..., accept_loss: _Optional[bool] = ..., retain_us: _Optional[int] = ..., history_us: _Optional[int] = ..., indexes: _Optional[_Iterable[_Union[IndexSetting, _Mapping]]] = ..., remove_sources: _Optional[_Iterable[str]] = ..., from_earliest: _Optional[bool] = ..., time_path: _Optional[str] = ..., time_zone: _Optional[str] = ..., shard_by_path: _Optional[str] = ..., shards: _Optional[int] = ..., colocate_with: _Optional[str] = ...) -> None: ...

class RebuildResponse(_message.Message):
    __slots__ = ("collection", "revision")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    collection: Collection
    revision: int
    def __init__(self, collection: _Optional[_Union[Collection, _Mapping]] = ..., revision: _Optional[int] = ...) -> None: ...

class NewGenerationRequest(_message.Message):
    __slots__ = ("collection",)
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    collection: str
    def __init__(self, collection: _Optional[str] = ...) -> None: ...

class NewGenerationResponse(_message.Message):
    __slots__ = ("revision",)
    REVISION_FIELD_NUMBER: _ClassVar[int]
    revision: int
    def __init__(self, revision: _Optional[int] = ...) -> None: ...

class ClaimIndexRequest(_message.Message):
    __slots__ = ("collection", "index_name")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    INDEX_NAME_FIELD_NUMBER: _ClassVar[int]
    collection: str
    index_name: str
    def __init__(self, collection: _Optional[str] = ..., index_name: _Optional[str] = ...) -> None: ...

class ClaimIndexResponse(_message.Message):
    __slots__ = ("index_name",)
    INDEX_NAME_FIELD_NUMBER: _ClassVar[int]
    index_name: str
    def __init__(self, index_name: _Optional[str] = ...) -> None: ...

class AddConventionsRequest(_message.Message):
    __slots__ = ("collection", "decisions", "collection_id")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    DECISIONS_FIELD_NUMBER: _ClassVar[int]
    COLLECTION_ID_FIELD_NUMBER: _ClassVar[int]
    collection: str
    decisions: _containers.RepeatedScalarFieldContainer[str]
    collection_id: int
    def __init__(self, collection: _Optional[str] = ..., decisions: _Optional[_Iterable[str]] = ..., collection_id: _Optional[int] = ...) -> None: ...

class Conventions(_message.Message):
    __slots__ = ("keys", "names", "decisions")
    KEYS_FIELD_NUMBER: _ClassVar[int]
    NAMES_FIELD_NUMBER: _ClassVar[int]
    DECISIONS_FIELD_NUMBER: _ClassVar[int]
    keys: _containers.RepeatedScalarFieldContainer[str]
    names: _containers.RepeatedScalarFieldContainer[str]
    decisions: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, keys: _Optional[_Iterable[str]] = ..., names: _Optional[_Iterable[str]] = ..., decisions: _Optional[_Iterable[str]] = ...) -> None: ...

class SetLogTrimmingRequest(_message.Message):
    __slots__ = ("collection", "trimming")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    TRIMMING_FIELD_NUMBER: _ClassVar[int]
    collection: str
    trimming: LogTrimming
    def __init__(self, collection: _Optional[str] = ..., trimming: _Optional[_Union[LogTrimming, str]] = ...) -> None: ...

class SetLogTrimmingResponse(_message.Message):
    __slots__ = ("revision",)
    REVISION_FIELD_NUMBER: _ClassVar[int]
    revision: int
    def __init__(self, revision: _Optional[int] = ...) -> None: ...

class AllowDeletionsRequest(_message.Message):
    __slots__ = ("collection", "truncations")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    TRUNCATIONS_FIELD_NUMBER: _ClassVar[int]
    collection: str
    truncations: bool
    def __init__(self, collection: _Optional[str] = ..., truncations: _Optional[bool] = ...) -> None: ...

class AllowDeletionsResponse(_message.Message):
    __slots__ = ("revision",)
    REVISION_FIELD_NUMBER: _ClassVar[int]
    revision: int
    def __init__(self, revision: _Optional[int] = ...) -> None: ...

class DefineRequest(_message.Message):
    __slots__ = ("name", "kind", "definition", "or_replace", "if_not_exists", "bind", "totals")
    NAME_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    DEFINITION_FIELD_NUMBER: _ClassVar[int]
    OR_REPLACE_FIELD_NUMBER: _ClassVar[int]
    IF_NOT_EXISTS_FIELD_NUMBER: _ClassVar[int]
    BIND_FIELD_NUMBER: _ClassVar[int]
    TOTALS_FIELD_NUMBER: _ClassVar[int]
    name: str
    kind: DefinitionKind
    definition: DefinitionVersion
    or_replace: bool
    if_not_exists: bool
    bind: bool
    totals: NewTotals
    def __init__(self, name: _Optional[str] = ..., kind: _Optional[_Union[DefinitionKind, str]] = ..., definition: _Optional[_Union[DefinitionVersion, _Mapping]] = ..., or_replace: _Optional[bool] = ..., if_not_exists: _Optional[bool] = ..., bind: _Optional[bool] = ..., totals: _Optional[_Union[NewTotals, _Mapping]] = ...) -> None: ...

class DefineResponse(_message.Message):
    __slots__ = ("version", "revision")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    version: int
    revision: int
    def __init__(self, version: _Optional[int] = ..., revision: _Optional[int] = ...) -> None: ...

class UndefineRequest(_message.Message):
    __slots__ = ("name", "kind", "if_exists", "keep_readers", "cascade")
    NAME_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    IF_EXISTS_FIELD_NUMBER: _ClassVar[int]
    KEEP_READERS_FIELD_NUMBER: _ClassVar[int]
    CASCADE_FIELD_NUMBER: _ClassVar[int]
    name: str
    kind: DefinitionKind
    if_exists: bool
    keep_readers: bool
    cascade: bool
    def __init__(self, name: _Optional[str] = ..., kind: _Optional[_Union[DefinitionKind, str]] = ..., if_exists: _Optional[bool] = ..., keep_readers: _Optional[bool] = ..., cascade: _Optional[bool] = ...) -> None: ...

class UndefineResponse(_message.Message):
    __slots__ = ("revision",)
    REVISION_FIELD_NUMBER: _ClassVar[int]
    revision: int
    def __init__(self, revision: _Optional[int] = ...) -> None: ...

class AccelerateRequest(_message.Message):
    __slots__ = ("name", "accelerate")
    NAME_FIELD_NUMBER: _ClassVar[int]
    ACCELERATE_FIELD_NUMBER: _ClassVar[int]
    name: str
    accelerate: bool
    def __init__(self, name: _Optional[str] = ..., accelerate: _Optional[bool] = ...) -> None: ...

class AccelerateResponse(_message.Message):
    __slots__ = ("revision",)
    REVISION_FIELD_NUMBER: _ClassVar[int]
    revision: int
    def __init__(self, revision: _Optional[int] = ...) -> None: ...

class RegisterPartitionsRequest(_message.Message):
    __slots__ = ("collection", "source", "found", "topic_id", "files", "known_files", "table_format", "table_folder", "gone", "is_partial", "round", "searched_us", "ambiguity", "renamed", "collection_id")
    class RenamedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    FOUND_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    FILES_FIELD_NUMBER: _ClassVar[int]
    KNOWN_FILES_FIELD_NUMBER: _ClassVar[int]
    TABLE_FORMAT_FIELD_NUMBER: _ClassVar[int]
    TABLE_FOLDER_FIELD_NUMBER: _ClassVar[int]
    GONE_FIELD_NUMBER: _ClassVar[int]
    IS_PARTIAL_FIELD_NUMBER: _ClassVar[int]
    ROUND_FIELD_NUMBER: _ClassVar[int]
    SEARCHED_US_FIELD_NUMBER: _ClassVar[int]
    AMBIGUITY_FIELD_NUMBER: _ClassVar[int]
    RENAMED_FIELD_NUMBER: _ClassVar[int]
    COLLECTION_ID_FIELD_NUMBER: _ClassVar[int]
    collection: str
    source: str
    found: _containers.RepeatedCompositeFieldContainer[SourcePartition]
    topic_id: str
    files: FileList
    known_files: int
    table_format: str
    table_folder: str
    gone: _containers.RepeatedCompositeFieldContainer[GoneRange]
    is_partial: bool
    round: int
    searched_us: int
    ambiguity: str
    renamed: _containers.ScalarMap[str, str]
    collection_id: int
    def __init__(self, collection: _Optional[str] = ..., source: _Optional[str] = ..., found: _Optional[_Iterable[_Union[SourcePartition, _Mapping]]] = ..., topic_id: _Optional[str] = ..., files: _Optional[_Union[FileList, _Mapping]] = ..., known_files: _Optional[int] = ..., table_format: _Optional[str] = ..., table_folder: _Optional[str] = ..., gone: _Optional[_Iterable[_Union[GoneRange, _Mapping]]] = ..., is_partial: _Optional[bool] = ..., round: _Optional[int] = ..., searched_us: _Optional[int] = ..., ambiguity: _Optional[str] = ..., renamed: _Optional[_Mapping[str, str]] = ..., collection_id: _Optional[int] = ...) -> None: ...

class SettleFilesRequest(_message.Message):
    __slots__ = ("collection", "collection_id", "source", "worker", "round", "refusal", "begin", "finish")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    COLLECTION_ID_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    WORKER_FIELD_NUMBER: _ClassVar[int]
    ROUND_FIELD_NUMBER: _ClassVar[int]
    REFUSAL_FIELD_NUMBER: _ClassVar[int]
    BEGIN_FIELD_NUMBER: _ClassVar[int]
    FINISH_FIELD_NUMBER: _ClassVar[int]
    collection: str
    collection_id: int
    source: str
    worker: str
    round: int
    refusal: str
    begin: FileSettlement
    finish: SettledFiles
    def __init__(self, collection: _Optional[str] = ..., collection_id: _Optional[int] = ..., source: _Optional[str] = ..., worker: _Optional[str] = ..., round: _Optional[int] = ..., refusal: _Optional[str] = ..., begin: _Optional[_Union[FileSettlement, _Mapping]] = ..., finish: _Optional[_Union[SettledFiles, _Mapping]] = ...) -> None: ...

class SettledFiles(_message.Message):
    __slots__ = ("ranges", "log_end", "unmatched")
    RANGES_FIELD_NUMBER: _ClassVar[int]
    LOG_END_FIELD_NUMBER: _ClassVar[int]
    UNMATCHED_FIELD_NUMBER: _ClassVar[int]
    ranges: _containers.RepeatedCompositeFieldContainer[GoneRange]
    log_end: int
    unmatched: bytes
    def __init__(self, ranges: _Optional[_Iterable[_Union[GoneRange, _Mapping]]] = ..., log_end: _Optional[int] = ..., unmatched: _Optional[bytes] = ...) -> None: ...

class RegisterPartitionsResponse(_message.Message):
    __slots__ = ("source",)
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    source: Source
    def __init__(self, source: _Optional[_Union[Source, _Mapping]] = ...) -> None: ...

class PartitionSeek(_message.Message):
    __slots__ = ("partition", "position", "offset")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    partition: int
    position: int
    offset: int
    def __init__(self, partition: _Optional[int] = ..., position: _Optional[int] = ..., offset: _Optional[int] = ...) -> None: ...

class ChangeSourcesRequest(_message.Message):
    __slots__ = ("collection", "sources", "paused", "seeks", "epoch", "add_urls", "listed", "remove_sources", "keep_slots", "copy_again", "log_partitions", "owner_proof", "within", "removed")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    SOURCES_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    SEEKS_FIELD_NUMBER: _ClassVar[int]
    EPOCH_FIELD_NUMBER: _ClassVar[int]
    ADD_URLS_FIELD_NUMBER: _ClassVar[int]
    LISTED_FIELD_NUMBER: _ClassVar[int]
    REMOVE_SOURCES_FIELD_NUMBER: _ClassVar[int]
    KEEP_SLOTS_FIELD_NUMBER: _ClassVar[int]
    COPY_AGAIN_FIELD_NUMBER: _ClassVar[int]
    LOG_PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    OWNER_PROOF_FIELD_NUMBER: _ClassVar[int]
    WITHIN_FIELD_NUMBER: _ClassVar[int]
    REMOVED_FIELD_NUMBER: _ClassVar[int]
    collection: str
    sources: _containers.RepeatedScalarFieldContainer[str]
    paused: bool
    seeks: _containers.RepeatedCompositeFieldContainer[PartitionSeek]
    epoch: int
    add_urls: _containers.RepeatedScalarFieldContainer[str]
    listed: ListedTopics
    remove_sources: _containers.RepeatedScalarFieldContainer[str]
    keep_slots: bool
    copy_again: bool
    log_partitions: int
    owner_proof: str
    within: _containers.RepeatedScalarFieldContainer[str]
    removed: str
    def __init__(self, collection: _Optional[str] = ..., sources: _Optional[_Iterable[str]] = ..., paused: _Optional[bool] = ..., seeks: _Optional[_Iterable[_Union[PartitionSeek, _Mapping]]] = ..., epoch: _Optional[int] = ..., add_urls: _Optional[_Iterable[str]] = ..., listed: _Optional[_Union[ListedTopics, _Mapping]] = ..., remove_sources: _Optional[_Iterable[str]] = ..., keep_slots: _Optional[bool] = ..., copy_again: _Optional[bool] = ..., log_partitions: _Optional[int] = ..., owner_proof: _Optional[str] = ..., within: _Optional[_Iterable[str]] = ..., removed: _Optional[str] = ...) -> None: ...

class ListedTopics(_message.Message):
    __slots__ = ("source", "topics", "collection_id")
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    COLLECTION_ID_FIELD_NUMBER: _ClassVar[int]
    source: str
    topics: _containers.RepeatedScalarFieldContainer[str]
    collection_id: int
    def __init__(self, source: _Optional[str] = ..., topics: _Optional[_Iterable[str]] = ..., collection_id: _Optional[int] = ...) -> None: ...

class ChangeSourcesResponse(_message.Message):
    __slots__ = ("collection", "revision")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    collection: Collection
    revision: int
    def __init__(self, collection: _Optional[_Union[Collection, _Mapping]] = ..., revision: _Optional[int] = ...) -> None: ...

class HeartbeatRequest(_message.Message):
    __slots__ = ("node", "leaving", "revision_in_use", "reaches_no_leaf")
    NODE_FIELD_NUMBER: _ClassVar[int]
    LEAVING_FIELD_NUMBER: _ClassVar[int]
    REVISION_IN_USE_FIELD_NUMBER: _ClassVar[int]
    REACHES_NO_LEAF_FIELD_NUMBER: _ClassVar[int]
    node: Node
    leaving: bool
    revision_in_use: int
    reaches_no_leaf: bool
    def __init__(self, node: _Optional[_Union[Node, _Mapping]] = ..., leaving: _Optional[bool] = ..., revision_in_use: _Optional[int] = ..., reaches_no_leaf: _Optional[bool] = ...) -> None: ...

class HeartbeatResponse(_message.Message):
    __slots__ = ("lease_ms", "revision")
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    lease_ms: int
    revision: int
    def __init__(self, lease_ms: _Optional[int] = ..., revision: _Optional[int] = ...) -> None: ...

class WatchRequest(_message.Message):
    __slots__ = ("revision",)
    REVISION_FIELD_NUMBER: _ClassVar[int]
    revision: int
    def __init__(self, revision: _Optional[int] = ...) -> None: ...
