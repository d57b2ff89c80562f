from alder.v1 import catalog_pb2 as _catalog_pb2
from alder.v1 import common_pb2 as _common_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class CreateTopicRequest(_message.Message):
    __slots__ = ("topic", "partitions", "retention_ms")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    RETENTION_MS_FIELD_NUMBER: _ClassVar[int]
    topic: str
    partitions: int
    retention_ms: int
    def __init__(self, topic: _Optional[str] = ..., partitions: _Optional[int] = ..., retention_ms: _Optional[int] = ...) -> None: ...

class CreateTopicResponse(_message.Message):
    __slots__ = ("topic_id", "partitions", "time_us")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    TIME_US_FIELD_NUMBER: _ClassVar[int]
    topic_id: str
    partitions: int
    time_us: int
    def __init__(self, topic_id: _Optional[str] = ..., partitions: _Optional[int] = ..., time_us: _Optional[int] = ...) -> None: ...

class DeleteTopicRequest(_message.Message):
    __slots__ = ("topic",)
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    topic: str
    def __init__(self, topic: _Optional[str] = ...) -> None: ...

class DeleteTopicResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class AppendRequest(_message.Message):
    __slots__ = ("topic", "partition", "records", "producer", "sequence", "connector_state", "topic_id", "documents", "commit")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    CONNECTOR_STATE_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    DOCUMENTS_FIELD_NUMBER: _ClassVar[int]
    COMMIT_FIELD_NUMBER: _ClassVar[int]
    topic: str
    partition: int
    records: bytes
    producer: str
    sequence: int
    connector_state: bytes
    topic_id: str
    documents: _containers.RepeatedScalarFieldContainer[bytes]
    commit: CommitPart
    def __init__(self, topic: _Optional[str] = ..., partition: _Optional[int] = ..., records: _Optional[bytes] = ..., producer: _Optional[str] = ..., sequence: _Optional[int] = ..., connector_state: _Optional[bytes] = ..., topic_id: _Optional[str] = ..., documents: _Optional[_Iterable[bytes]] = ..., commit: _Optional[_Union[CommitPart, _Mapping]] = ...) -> None: ...

class CommitPart(_message.Message):
    __slots__ = ("last", "read_to", "keys", "key_path", "key_type", "rows", "unchanged_since_us", "has_no_later_records", "has_read", "truncates", "inspects", "edits")
    LAST_FIELD_NUMBER: _ClassVar[int]
    READ_TO_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    KEY_PATH_FIELD_NUMBER: _ClassVar[int]
    KEY_TYPE_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    UNCHANGED_SINCE_US_FIELD_NUMBER: _ClassVar[int]
    HAS_NO_LATER_RECORDS_FIELD_NUMBER: _ClassVar[int]
    HAS_READ_FIELD_NUMBER: _ClassVar[int]
    TRUNCATES_FIELD_NUMBER: _ClassVar[int]
    INSPECTS_FIELD_NUMBER: _ClassVar[int]
    EDITS_FIELD_NUMBER: _ClassVar[int]
    last: bool
    read_to: _common_pb2.PositionVector
    keys: bytes
    key_path: str
    key_type: str
    rows: _containers.RepeatedCompositeFieldContainer[RowLocations]
    unchanged_since_us: int
    has_no_later_records: bool
    has_read: bool
    truncates: bool
    inspects: bool
    edits: _containers.RepeatedCompositeFieldContainer[_catalog_pb2.CatalogEdit]
    def __init__(self, last: _Optional[bool] = ..., read_to: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ..., keys: _Optional[bytes] = ..., key_path: _Optional[str] = ..., key_type: _Optional[str] = ..., rows: _Optional[_Iterable[_Union[RowLocations, _Mapping]]] = ..., unchanged_since_us: _Optional[int] = ..., has_no_later_records: _Optional[bool] = ..., has_read: _Optional[bool] = ..., truncates: _Optional[bool] = ..., inspects: _Optional[bool] = ..., edits: _Optional[_Iterable[_Union[_catalog_pb2.CatalogEdit, _Mapping]]] = ...) -> None: ...

class RowLocations(_message.Message):
    __slots__ = ("source", "partition", "offsets")
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSETS_FIELD_NUMBER: _ClassVar[int]
    source: str
    partition: int
    offsets: bytes
    def __init__(self, source: _Optional[str] = ..., partition: _Optional[int] = ..., offsets: _Optional[bytes] = ...) -> None: ...

class AppendResponse(_message.Message):
    __slots__ = ("token", "records", "repeated", "route", "quarantined", "rejections", "committed", "revision")
    class CommittedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: _common_pb2.PositionVector
        def __init__(self, key: _Optional[str] = ..., value: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ...) -> None: ...
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    REPEATED_FIELD_NUMBER: _ClassVar[int]
    ROUTE_FIELD_NUMBER: _ClassVar[int]
    QUARANTINED_FIELD_NUMBER: _ClassVar[int]
    REJECTIONS_FIELD_NUMBER: _ClassVar[int]
    COMMITTED_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    token: _common_pb2.PositionVector
    records: int
    repeated: int
    route: AppendRoute
    quarantined: int
    rejections: _containers.RepeatedCompositeFieldContainer[Rejection]
    committed: _containers.MessageMap[str, _common_pb2.PositionVector]
    revision: int
    def __init__(self, token: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ..., records: _Optional[int] = ..., repeated: _Optional[int] = ..., route: _Optional[_Union[AppendRoute, _Mapping]] = ..., quarantined: _Optional[int] = ..., rejections: _Optional[_Iterable[_Union[Rejection, _Mapping]]] = ..., committed: _Optional[_Mapping[str, _common_pb2.PositionVector]] = ..., revision: _Optional[int] = ...) -> None: ...

class Rejection(_message.Message):
    __slots__ = ("reason", "indexes")
    REASON_FIELD_NUMBER: _ClassVar[int]
    INDEXES_FIELD_NUMBER: _ClassVar[int]
    reason: str
    indexes: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, reason: _Optional[str] = ..., indexes: _Optional[_Iterable[int]] = ...) -> None: ...

class AppendRoute(_message.Message):
    __slots__ = ("socket", "port", "stream_socket", "append_port")
    SOCKET_FIELD_NUMBER: _ClassVar[int]
    PORT_FIELD_NUMBER: _ClassVar[int]
    STREAM_SOCKET_FIELD_NUMBER: _ClassVar[int]
    APPEND_PORT_FIELD_NUMBER: _ClassVar[int]
    socket: str
    port: int
    stream_socket: str
    append_port: int
    def __init__(self, socket: _Optional[str] = ..., port: _Optional[int] = ..., stream_socket: _Optional[str] = ..., append_port: _Optional[int] = ...) -> None: ...

class AppendEntries(_message.Message):
    __slots__ = ("entries",)
    ENTRIES_FIELD_NUMBER: _ClassVar[int]
    entries: _containers.RepeatedCompositeFieldContainer[AppendEntry]
    def __init__(self, entries: _Optional[_Iterable[_Union[AppendEntry, _Mapping]]] = ...) -> None: ...

class AppendEntry(_message.Message):
    __slots__ = ("id", "request", "timeout_s", "on_behalf_of")
    ID_FIELD_NUMBER: _ClassVar[int]
    REQUEST_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_S_FIELD_NUMBER: _ClassVar[int]
    ON_BEHALF_OF_FIELD_NUMBER: _ClassVar[int]
    id: int
    request: AppendRequest
    timeout_s: float
    on_behalf_of: bytes
    def __init__(self, id: _Optional[int] = ..., request: _Optional[_Union[AppendRequest, _Mapping]] = ..., timeout_s: _Optional[float] = ..., on_behalf_of: _Optional[bytes] = ...) -> None: ...

class AppendResults(_message.Message):
    __slots__ = ("results",)
    RESULTS_FIELD_NUMBER: _ClassVar[int]
    results: _containers.RepeatedCompositeFieldContainer[AppendResult]
    def __init__(self, results: _Optional[_Iterable[_Union[AppendResult, _Mapping]]] = ...) -> None: ...

class AppendResult(_message.Message):
    __slots__ = ("id", "response", "error")
    ID_FIELD_NUMBER: _ClassVar[int]
    RESPONSE_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    id: int
    response: AppendResponse
    error: bytes
    def __init__(self, id: _Optional[int] = ..., response: _Optional[_Union[AppendResponse, _Mapping]] = ..., error: _Optional[bytes] = ...) -> None: ...

class ReadRequest(_message.Message):
    __slots__ = ("topic", "partition", "offset", "size_bytes_max", "wait_ms", "topic_id", "generation")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_MAX_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    topic: str
    partition: int
    offset: int
    size_bytes_max: int
    wait_ms: int
    topic_id: str
    generation: int
    def __init__(self, topic: _Optional[str] = ..., partition: _Optional[int] = ..., offset: _Optional[int] = ..., size_bytes_max: _Optional[int] = ..., wait_ms: _Optional[int] = ..., topic_id: _Optional[str] = ..., generation: _Optional[int] = ...) -> None: ...

class ReadResponse(_message.Message):
    __slots__ = ("offset", "records", "end_offset", "waited_us", "generation", "commits_revision")
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    END_OFFSET_FIELD_NUMBER: _ClassVar[int]
    WAITED_US_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    COMMITS_REVISION_FIELD_NUMBER: _ClassVar[int]
    offset: int
    records: bytes
    end_offset: int
    waited_us: int
    generation: int
    commits_revision: int
    def __init__(self, offset: _Optional[int] = ..., records: _Optional[bytes] = ..., end_offset: _Optional[int] = ..., waited_us: _Optional[int] = ..., generation: _Optional[int] = ..., commits_revision: _Optional[int] = ...) -> None: ...

class OffsetsRequest(_message.Message):
    __slots__ = ("topic", "at_timestamp_us", "hold_ms", "waits_for_commit", "topic_id")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    AT_TIMESTAMP_US_FIELD_NUMBER: _ClassVar[int]
    HOLD_MS_FIELD_NUMBER: _ClassVar[int]
    WAITS_FOR_COMMIT_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    topic: str
    at_timestamp_us: int
    hold_ms: int
    waits_for_commit: bool
    topic_id: str
    def __init__(self, topic: _Optional[str] = ..., at_timestamp_us: _Optional[int] = ..., hold_ms: _Optional[int] = ..., waits_for_commit: _Optional[bool] = ..., topic_id: _Optional[str] = ...) -> None: ...

class PartitionOffsets(_message.Message):
    __slots__ = ("partition", "begin_offset", "end_offset", "at_offset", "lost", "generation", "expired_offset", "held_by", "local_offset")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    BEGIN_OFFSET_FIELD_NUMBER: _ClassVar[int]
    END_OFFSET_FIELD_NUMBER: _ClassVar[int]
    AT_OFFSET_FIELD_NUMBER: _ClassVar[int]
    LOST_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_OFFSET_FIELD_NUMBER: _ClassVar[int]
    HELD_BY_FIELD_NUMBER: _ClassVar[int]
    LOCAL_OFFSET_FIELD_NUMBER: _ClassVar[int]
    partition: int
    begin_offset: int
    end_offset: int
    at_offset: int
    lost: _containers.RepeatedCompositeFieldContainer[LostRange]
    generation: int
    expired_offset: int
    held_by: str
    local_offset: int
    def __init__(self, partition: _Optional[int] = ..., begin_offset: _Optional[int] = ..., end_offset: _Optional[int] = ..., at_offset: _Optional[int] = ..., lost: _Optional[_Iterable[_Union[LostRange, _Mapping]]] = ..., generation: _Optional[int] = ..., expired_offset: _Optional[int] = ..., held_by: _Optional[str] = ..., local_offset: _Optional[int] = ...) -> None: ...

class LostRange(_message.Message):
    __slots__ = ("begin", "end")
    BEGIN_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    begin: int
    end: int
    def __init__(self, begin: _Optional[int] = ..., end: _Optional[int] = ...) -> None: ...

class OffsetsResponse(_message.Message):
    __slots__ = ("topic_id", "partitions", "ahead_us", "problem", "warning", "time_us")
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    AHEAD_US_FIELD_NUMBER: _ClassVar[int]
    PROBLEM_FIELD_NUMBER: _ClassVar[int]
    WARNING_FIELD_NUMBER: _ClassVar[int]
    TIME_US_FIELD_NUMBER: _ClassVar[int]
    topic_id: str
    partitions: _containers.RepeatedCompositeFieldContainer[PartitionOffsets]
    ahead_us: int
    problem: _common_pb2.Problem
    warning: str
    time_us: int
    def __init__(self, topic_id: _Optional[str] = ..., partitions: _Optional[_Iterable[_Union[PartitionOffsets, _Mapping]]] = ..., ahead_us: _Optional[int] = ..., problem: _Optional[_Union[_common_pb2.Problem, _Mapping]] = ..., warning: _Optional[str] = ..., time_us: _Optional[int] = ...) -> None: ...

class ProducerRequest(_message.Message):
    __slots__ = ("topic", "producer", "forget", "connector", "with_ranges")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_FIELD_NUMBER: _ClassVar[int]
    FORGET_FIELD_NUMBER: _ClassVar[int]
    CONNECTOR_FIELD_NUMBER: _ClassVar[int]
    WITH_RANGES_FIELD_NUMBER: _ClassVar[int]
    topic: str
    producer: str
    forget: bool
    connector: bool
    with_ranges: bool
    def __init__(self, topic: _Optional[str] = ..., producer: _Optional[str] = ..., forget: _Optional[bool] = ..., connector: _Optional[bool] = ..., with_ranges: _Optional[bool] = ...) -> None: ...

class ProducerResponse(_message.Message):
    __slots__ = ("next_sequence", "token", "topic_id", "connector_state", "route", "ranges")
    NEXT_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    CONNECTOR_STATE_FIELD_NUMBER: _ClassVar[int]
    ROUTE_FIELD_NUMBER: _ClassVar[int]
    RANGES_FIELD_NUMBER: _ClassVar[int]
    next_sequence: int
    token: _common_pb2.PositionVector
    topic_id: str
    connector_state: bytes
    route: AppendRoute
    ranges: _containers.RepeatedCompositeFieldContainer[ProducedRange]
    def __init__(self, next_sequence: _Optional[int] = ..., token: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ..., topic_id: _Optional[str] = ..., connector_state: _Optional[bytes] = ..., route: _Optional[_Union[AppendRoute, _Mapping]] = ..., ranges: _Optional[_Iterable[_Union[ProducedRange, _Mapping]]] = ...) -> None: ...

class ProducedRange(_message.Message):
    __slots__ = ("partition", "begin", "end")
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    BEGIN_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    partition: int
    begin: int
    end: int
    def __init__(self, partition: _Optional[int] = ..., begin: _Optional[int] = ..., end: _Optional[int] = ...) -> None: ...

class RoundCutRequest(_message.Message):
    __slots__ = ("topics", "seen_us")
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    SEEN_US_FIELD_NUMBER: _ClassVar[int]
    topics: _containers.RepeatedCompositeFieldContainer[TopicCut]
    seen_us: int
    def __init__(self, topics: _Optional[_Iterable[_Union[TopicCut, _Mapping]]] = ..., seen_us: _Optional[int] = ...) -> None: ...

class TopicCut(_message.Message):
    __slots__ = ("topic", "topic_id", "offsets", "least")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    TOPIC_ID_FIELD_NUMBER: _ClassVar[int]
    OFFSETS_FIELD_NUMBER: _ClassVar[int]
    LEAST_FIELD_NUMBER: _ClassVar[int]
    topic: str
    topic_id: str
    offsets: _containers.RepeatedScalarFieldContainer[int]
    least: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, topic: _Optional[str] = ..., topic_id: _Optional[str] = ..., offsets: _Optional[_Iterable[int]] = ..., least: _Optional[_Iterable[int]] = ...) -> None: ...

class RoundCutResponse(_message.Message):
    __slots__ = ("topics", "seen_us", "revision")
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    SEEN_US_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    topics: _containers.RepeatedCompositeFieldContainer[TopicCut]
    seen_us: int
    revision: int
    def __init__(self, topics: _Optional[_Iterable[_Union[TopicCut, _Mapping]]] = ..., seen_us: _Optional[int] = ..., revision: _Optional[int] = ...) -> None: ...

class AwaitAnnouncementRequest(_message.Message):
    __slots__ = ("node_id", "revision")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    revision: int
    def __init__(self, node_id: _Optional[str] = ..., revision: _Optional[int] = ...) -> None: ...

class AwaitAnnouncementResponse(_message.Message):
    __slots__ = ("revision",)
    REVISION_FIELD_NUMBER: _ClassVar[int]
    revision: int
    def __init__(self, revision: _Optional[int] = ...) -> None: ...
