from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class JsonAppendRequest(_message.Message):
    __slots__ = ("collection", "documents", "producer", "sequence")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    DOCUMENTS_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    collection: str
    documents: _containers.RepeatedScalarFieldContainer[str]
    producer: str
    sequence: int
    def __init__(self, collection: _Optional[str] = ..., documents: _Optional[_Iterable[str]] = ..., producer: _Optional[str] = ..., sequence: _Optional[int] = ...) -> None: ...

class JsonAppendResponse(_message.Message):
    __slots__ = ("documents", "repeated", "positions", "quarantined", "reasons", "quarantined_indexes")
    DOCUMENTS_FIELD_NUMBER: _ClassVar[int]
    REPEATED_FIELD_NUMBER: _ClassVar[int]
    POSITIONS_FIELD_NUMBER: _ClassVar[int]
    QUARANTINED_FIELD_NUMBER: _ClassVar[int]
    REASONS_FIELD_NUMBER: _ClassVar[int]
    QUARANTINED_INDEXES_FIELD_NUMBER: _ClassVar[int]
    documents: int
    repeated: int
    positions: str
    quarantined: int
    reasons: _containers.RepeatedScalarFieldContainer[str]
    quarantined_indexes: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, documents: _Optional[int] = ..., repeated: _Optional[int] = ..., positions: _Optional[str] = ..., quarantined: _Optional[int] = ..., reasons: _Optional[_Iterable[str]] = ..., quarantined_indexes: _Optional[_Iterable[int]] = ...) -> None: ...

class JsonProducerRequest(_message.Message):
    __slots__ = ("collection", "producer")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_FIELD_NUMBER: _ClassVar[int]
    collection: str
    producer: str
    def __init__(self, collection: _Optional[str] = ..., producer: _Optional[str] = ...) -> None: ...

class JsonProducerResponse(_message.Message):
    __slots__ = ("next_sequence", "positions")
    NEXT_SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    POSITIONS_FIELD_NUMBER: _ClassVar[int]
    next_sequence: int
    positions: str
    def __init__(self, next_sequence: _Optional[int] = ..., positions: _Optional[str] = ...) -> None: ...

class JsonExecuteRequest(_message.Message):
    __slots__ = ("sql", "parameters", "min_positions", "time_zone", "query_id")
    SQL_FIELD_NUMBER: _ClassVar[int]
    PARAMETERS_FIELD_NUMBER: _ClassVar[int]
    MIN_POSITIONS_FIELD_NUMBER: _ClassVar[int]
    TIME_ZONE_FIELD_NUMBER: _ClassVar[int]
    QUERY_ID_FIELD_NUMBER: _ClassVar[int]
    sql: str
    parameters: str
    min_positions: _containers.RepeatedScalarFieldContainer[str]
    time_zone: str
    query_id: str
    def __init__(self, sql: _Optional[str] = ..., parameters: _Optional[str] = ..., min_positions: _Optional[_Iterable[str]] = ..., time_zone: _Optional[str] = ..., query_id: _Optional[str] = ...) -> None: ...

class JsonColumn(_message.Message):
    __slots__ = ("name", "type")
    NAME_FIELD_NUMBER: _ClassVar[int]
    TYPE_FIELD_NUMBER: _ClassVar[int]
    name: str
    type: str
    def __init__(self, name: _Optional[str] = ..., type: _Optional[str] = ...) -> None: ...

class JsonExecuteResponse(_message.Message):
    __slots__ = ("columns", "rows", "trailer")
    COLUMNS_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    TRAILER_FIELD_NUMBER: _ClassVar[int]
    columns: _containers.RepeatedCompositeFieldContainer[JsonColumn]
    rows: _containers.RepeatedScalarFieldContainer[str]
    trailer: JsonTrailer
    def __init__(self, columns: _Optional[_Iterable[_Union[JsonColumn, _Mapping]]] = ..., rows: _Optional[_Iterable[str]] = ..., trailer: _Optional[_Union[JsonTrailer, _Mapping]] = ...) -> None: ...

class JsonTrailer(_message.Message):
    __slots__ = ("query_id", "rows", "positions", "warnings", "stale_us", "shards_missing", "quarantined")
    class QuarantinedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    QUERY_ID_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    POSITIONS_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    STALE_US_FIELD_NUMBER: _ClassVar[int]
    SHARDS_MISSING_FIELD_NUMBER: _ClassVar[int]
    QUARANTINED_FIELD_NUMBER: _ClassVar[int]
    query_id: str
    rows: int
    positions: str
    warnings: _containers.RepeatedScalarFieldContainer[str]
    stale_us: int
    shards_missing: _containers.RepeatedScalarFieldContainer[str]
    quarantined: _containers.ScalarMap[str, int]
    def __init__(self, query_id: _Optional[str] = ..., rows: _Optional[int] = ..., positions: _Optional[str] = ..., warnings: _Optional[_Iterable[str]] = ..., stale_us: _Optional[int] = ..., shards_missing: _Optional[_Iterable[str]] = ..., quarantined: _Optional[_Mapping[str, int]] = ...) -> None: ...

class JsonSubscribeRequest(_message.Message):
    __slots__ = ("sql", "parameters", "position", "without_snapshot", "time_zone", "query_id")
    SQL_FIELD_NUMBER: _ClassVar[int]
    PARAMETERS_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    WITHOUT_SNAPSHOT_FIELD_NUMBER: _ClassVar[int]
    TIME_ZONE_FIELD_NUMBER: _ClassVar[int]
    QUERY_ID_FIELD_NUMBER: _ClassVar[int]
    sql: str
    parameters: str
    position: str
    without_snapshot: bool
    time_zone: str
    query_id: str
    def __init__(self, sql: _Optional[str] = ..., parameters: _Optional[str] = ..., position: _Optional[str] = ..., without_snapshot: _Optional[bool] = ..., time_zone: _Optional[str] = ..., query_id: _Optional[str] = ...) -> None: ...

class JsonSubscribeResponse(_message.Message):
    __slots__ = ("columns", "removed", "added", "position", "snapshot")
    COLUMNS_FIELD_NUMBER: _ClassVar[int]
    REMOVED_FIELD_NUMBER: _ClassVar[int]
    ADDED_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_FIELD_NUMBER: _ClassVar[int]
    columns: _containers.RepeatedCompositeFieldContainer[JsonColumn]
    removed: _containers.RepeatedScalarFieldContainer[str]
    added: _containers.RepeatedScalarFieldContainer[str]
    position: str
    snapshot: bool
    def __init__(self, columns: _Optional[_Iterable[_Union[JsonColumn, _Mapping]]] = ..., removed: _Optional[_Iterable[str]] = ..., added: _Optional[_Iterable[str]] = ..., position: _Optional[str] = ..., snapshot: _Optional[bool] = ...) -> None: ...
