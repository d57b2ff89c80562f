from alder.v1 import catalog_pb2 as _catalog_pb2
from alder.v1 import common_pb2 as _common_pb2
from alder.v1 import erasure_pb2 as _erasure_pb2
from alder.v1 import leaf_pb2 as _leaf_pb2
from alder.v1 import quarantine_pb2 as _quarantine_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class CheckRecordsRequest(_message.Message):
    __slots__ = ("collection", "records", "with_keys", "staged")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    WITH_KEYS_FIELD_NUMBER: _ClassVar[int]
    STAGED_FIELD_NUMBER: _ClassVar[int]
    collection: _catalog_pb2.Collection
    records: bytes
    with_keys: bool
    staged: StagedBatches
    def __init__(self, collection: _Optional[_Union[_catalog_pb2.Collection, _Mapping]] = ..., records: _Optional[bytes] = ..., with_keys: _Optional[bool] = ..., staged: _Optional[_Union[StagedBatches, _Mapping]] = ...) -> None: ...

class StagedBatches(_message.Message):
    __slots__ = ("first_offset", "batches", "times_us")
    FIRST_OFFSET_FIELD_NUMBER: _ClassVar[int]
    BATCHES_FIELD_NUMBER: _ClassVar[int]
    TIMES_US_FIELD_NUMBER: _ClassVar[int]
    first_offset: int
    batches: _containers.RepeatedScalarFieldContainer[bytes]
    times_us: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, first_offset: _Optional[int] = ..., batches: _Optional[_Iterable[bytes]] = ..., times_us: _Optional[_Iterable[int]] = ...) -> None: ...

class CheckRecordsResponse(_message.Message):
    __slots__ = ("refusal", "keys", "versions", "pushes", "next_offset")
    REFUSAL_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    VERSIONS_FIELD_NUMBER: _ClassVar[int]
    PUSHES_FIELD_NUMBER: _ClassVar[int]
    NEXT_OFFSET_FIELD_NUMBER: _ClassVar[int]
    refusal: str
    keys: bytes
    versions: bytes
    pushes: _containers.RepeatedCompositeFieldContainer[_leaf_pb2.ApplyRequest]
    next_offset: int
    def __init__(self, refusal: _Optional[str] = ..., keys: _Optional[bytes] = ..., versions: _Optional[bytes] = ..., pushes: _Optional[_Iterable[_Union[_leaf_pb2.ApplyRequest, _Mapping]]] = ..., next_offset: _Optional[int] = ...) -> None: ...

class FindCommitRequest(_message.Message):
    __slots__ = ("topic_id", "source", "lsn", "next_offset", "earliest")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    LSN_FIELD_NUMBER: _ClassVar[int]
    NEXT_OFFSET_FIELD_NUMBER: _ClassVar[int]
    EARLIEST_FIELD_NUMBER: _ClassVar[int]
    topic_id: str
    source: str
    lsn: int
    next_offset: int
    earliest: bool
    def __init__(self, topic_id: _Optional[str] = ..., source: _Optional[str] = ..., lsn: _Optional[int] = ..., next_offset: _Optional[int] = ..., earliest: _Optional[bool] = ...) -> None: ...

class FindCommitResponse(_message.Message):
    __slots__ = ("lsn", "next_offset", "server", "table_version")
    LSN_FIELD_NUMBER: _ClassVar[int]
    NEXT_OFFSET_FIELD_NUMBER: _ClassVar[int]
    SERVER_FIELD_NUMBER: _ClassVar[int]
    TABLE_VERSION_FIELD_NUMBER: _ClassVar[int]
    lsn: int
    next_offset: int
    server: str
    table_version: int
    def __init__(self, lsn: _Optional[int] = ..., next_offset: _Optional[int] = ..., server: _Optional[str] = ..., table_version: _Optional[int] = ...) -> None: ...

class ReleaseSourceRequest(_message.Message):
    __slots__ = ("collection", "source")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    collection: _catalog_pb2.Collection
    source: str
    def __init__(self, collection: _Optional[_Union[_catalog_pb2.Collection, _Mapping]] = ..., source: _Optional[str] = ...) -> None: ...

class ReleaseSourceResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ReachRequest(_message.Message):
    __slots__ = ("collection", "collection_id", "since", "sources", "at_us")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    COLLECTION_ID_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    SOURCES_FIELD_NUMBER: _ClassVar[int]
    AT_US_FIELD_NUMBER: _ClassVar[int]
    collection: str
    collection_id: int
    since: _common_pb2.PositionVector
    sources: _containers.RepeatedCompositeFieldContainer[_catalog_pb2.Source]
    at_us: int
    def __init__(self, collection: _Optional[str] = ..., collection_id: _Optional[int] = ..., since: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ..., sources: _Optional[_Iterable[_Union[_catalog_pb2.Source, _Mapping]]] = ..., at_us: _Optional[int] = ...) -> None: ...

class ReachResponse(_message.Message):
    __slots__ = ("missing", "begins", "at")
    MISSING_FIELD_NUMBER: _ClassVar[int]
    BEGINS_FIELD_NUMBER: _ClassVar[int]
    AT_FIELD_NUMBER: _ClassVar[int]
    missing: str
    begins: _common_pb2.PositionVector
    at: _common_pb2.PositionVector
    def __init__(self, missing: _Optional[str] = ..., begins: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ..., at: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ...) -> None: ...

class DescribeTailerRequest(_message.Message):
    __slots__ = ("collection", "look", "with_machine")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    LOOK_FIELD_NUMBER: _ClassVar[int]
    WITH_MACHINE_FIELD_NUMBER: _ClassVar[int]
    collection: str
    look: bool
    with_machine: bool
    def __init__(self, collection: _Optional[str] = ..., look: _Optional[bool] = ..., with_machine: _Optional[bool] = ...) -> None: ...

class EndSeen(_message.Message):
    __slots__ = ("end_offset", "age_us")
    END_OFFSET_FIELD_NUMBER: _ClassVar[int]
    AGE_US_FIELD_NUMBER: _ClassVar[int]
    end_offset: int
    age_us: int
    def __init__(self, end_offset: _Optional[int] = ..., age_us: _Optional[int] = ...) -> None: ...

class PartitionProgress(_message.Message):
    __slots__ = ("collection", "source", "partition", "next_offset", "end_offset", "records", "quarantined", "error", "ends", "applied_log_time_us", "waiting_log_time_us", "paused", "held_bytes", "at_open_transaction", "begin_offset", "replica_error", "backlog_bytes", "connector_lag_us", "activity")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    NEXT_OFFSET_FIELD_NUMBER: _ClassVar[int]
    END_OFFSET_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    QUARANTINED_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    ENDS_FIELD_NUMBER: _ClassVar[int]
    APPLIED_LOG_TIME_US_FIELD_NUMBER: _ClassVar[int]
    WAITING_LOG_TIME_US_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    HELD_BYTES_FIELD_NUMBER: _ClassVar[int]
    AT_OPEN_TRANSACTION_FIELD_NUMBER: _ClassVar[int]
    BEGIN_OFFSET_FIELD_NUMBER: _ClassVar[int]
    REPLICA_ERROR_FIELD_NUMBER: _ClassVar[int]
    BACKLOG_BYTES_FIELD_NUMBER: _ClassVar[int]
    CONNECTOR_LAG_US_FIELD_NUMBER: _ClassVar[int]
    ACTIVITY_FIELD_NUMBER: _ClassVar[int]
    collection: str
    source: str
    partition: int
    next_offset: int
    end_offset: int
    records: int
    quarantined: int
    error: str
    ends: _containers.RepeatedCompositeFieldContainer[EndSeen]
    applied_log_time_us: int
    waiting_log_time_us: int
    paused: bool
    held_bytes: int
    at_open_transaction: bool
    begin_offset: int
    replica_error: str
    backlog_bytes: int
    connector_lag_us: int
    activity: str
    def __init__(self, collection: _Optional[str] = ..., source: _Optional[str] = ..., partition: _Optional[int] = ..., next_offset: _Optional[int] = ..., end_offset: _Optional[int] = ..., records: _Optional[int] = ..., quarantined: _Optional[int] = ..., error: _Optional[str] = ..., ends: _Optional[_Iterable[_Union[EndSeen, _Mapping]]] = ..., applied_log_time_us: _Optional[int] = ..., waiting_log_time_us: _Optional[int] = ..., paused: _Optional[bool] = ..., held_bytes: _Optional[int] = ..., at_open_transaction: _Optional[bool] = ..., begin_offset: _Optional[int] = ..., replica_error: _Optional[str] = ..., backlog_bytes: _Optional[int] = ..., connector_lag_us: _Optional[int] = ..., activity: _Optional[str] = ...) -> None: ...

class DescribeTailerResponse(_message.Message):
    __slots__ = ("node_id", "partitions", "warnings", "machine")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    MACHINE_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    partitions: _containers.RepeatedCompositeFieldContainer[PartitionProgress]
    warnings: _containers.RepeatedCompositeFieldContainer[_common_pb2.Problem]
    machine: _common_pb2.Machine
    def __init__(self, node_id: _Optional[str] = ..., partitions: _Optional[_Iterable[_Union[PartitionProgress, _Mapping]]] = ..., warnings: _Optional[_Iterable[_Union[_common_pb2.Problem, _Mapping]]] = ..., machine: _Optional[_Union[_common_pb2.Machine, _Mapping]] = ...) -> None: ...
