from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class QuarantineCode(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    QUARANTINE_CODE_INVALID: _ClassVar[QuarantineCode]
    QUARANTINE_CODE_NOT_APPLIED: _ClassVar[QuarantineCode]
QUARANTINE_CODE_INVALID: QuarantineCode
QUARANTINE_CODE_NOT_APPLIED: QuarantineCode

class Position(_message.Message):
    __slots__ = ("source", "partition", "next_offset")
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    NEXT_OFFSET_FIELD_NUMBER: _ClassVar[int]
    source: str
    partition: int
    next_offset: int
    def __init__(self, source: _Optional[str] = ..., partition: _Optional[int] = ..., next_offset: _Optional[int] = ...) -> None: ...

class PositionVector(_message.Message):
    __slots__ = ("positions",)
    POSITIONS_FIELD_NUMBER: _ClassVar[int]
    positions: _containers.RepeatedCompositeFieldContainer[Position]
    def __init__(self, positions: _Optional[_Iterable[_Union[Position, _Mapping]]] = ...) -> None: ...

class FirstSeen(_message.Message):
    __slots__ = ("log_time_us", "source", "partition", "offset", "place")
    LOG_TIME_US_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    PLACE_FIELD_NUMBER: _ClassVar[int]
    log_time_us: int
    source: str
    partition: int
    offset: int
    place: int
    def __init__(self, log_time_us: _Optional[int] = ..., source: _Optional[str] = ..., partition: _Optional[int] = ..., offset: _Optional[int] = ..., place: _Optional[int] = ...) -> None: ...

class SchemaField(_message.Message):
    __slots__ = ("path", "types", "first_seen")
    PATH_FIELD_NUMBER: _ClassVar[int]
    TYPES_FIELD_NUMBER: _ClassVar[int]
    FIRST_SEEN_FIELD_NUMBER: _ClassVar[int]
    path: str
    types: _containers.RepeatedScalarFieldContainer[str]
    first_seen: FirstSeen
    def __init__(self, path: _Optional[str] = ..., types: _Optional[_Iterable[str]] = ..., first_seen: _Optional[_Union[FirstSeen, _Mapping]] = ...) -> None: ...

class Schema(_message.Message):
    __slots__ = ("version", "fields", "overflow")
    VERSION_FIELD_NUMBER: _ClassVar[int]
    FIELDS_FIELD_NUMBER: _ClassVar[int]
    OVERFLOW_FIELD_NUMBER: _ClassVar[int]
    version: int
    fields: _containers.RepeatedCompositeFieldContainer[SchemaField]
    overflow: bool
    def __init__(self, version: _Optional[int] = ..., fields: _Optional[_Iterable[_Union[SchemaField, _Mapping]]] = ..., overflow: _Optional[bool] = ...) -> None: ...

class QuarantinedRecord(_message.Message):
    __slots__ = ("source", "partition", "offset", "reason", "value", "size_bytes", "code")
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    CODE_FIELD_NUMBER: _ClassVar[int]
    source: str
    partition: int
    offset: int
    reason: str
    value: bytes
    size_bytes: int
    code: QuarantineCode
    def __init__(self, source: _Optional[str] = ..., partition: _Optional[int] = ..., offset: _Optional[int] = ..., reason: _Optional[str] = ..., value: _Optional[bytes] = ..., size_bytes: _Optional[int] = ..., code: _Optional[_Union[QuarantineCode, str]] = ...) -> None: ...

class Problem(_message.Message):
    __slots__ = ("collection", "part", "state", "message")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    PART_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    collection: str
    part: str
    state: str
    message: str
    def __init__(self, collection: _Optional[str] = ..., part: _Optional[str] = ..., state: _Optional[str] = ..., message: _Optional[str] = ...) -> None: ...

class Disk(_message.Message):
    __slots__ = ("path", "free_bytes", "size_bytes", "writable", "full_in_s")
    PATH_FIELD_NUMBER: _ClassVar[int]
    FREE_BYTES_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    WRITABLE_FIELD_NUMBER: _ClassVar[int]
    FULL_IN_S_FIELD_NUMBER: _ClassVar[int]
    path: str
    free_bytes: int
    size_bytes: int
    writable: bool
    full_in_s: float
    def __init__(self, path: _Optional[str] = ..., free_bytes: _Optional[int] = ..., size_bytes: _Optional[int] = ..., writable: _Optional[bool] = ..., full_in_s: _Optional[float] = ...) -> None: ...

class Certificate(_message.Message):
    __slots__ = ("path", "expires_us")
    PATH_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_US_FIELD_NUMBER: _ClassVar[int]
    path: str
    expires_us: int
    def __init__(self, path: _Optional[str] = ..., expires_us: _Optional[int] = ...) -> None: ...

class LoopFailure(_message.Message):
    __slots__ = ("loop", "query_process", "count", "last_us", "error")
    LOOP_FIELD_NUMBER: _ClassVar[int]
    QUERY_PROCESS_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    LAST_US_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    loop: str
    query_process: int
    count: int
    last_us: int
    error: str
    def __init__(self, loop: _Optional[str] = ..., query_process: _Optional[int] = ..., count: _Optional[int] = ..., last_us: _Optional[int] = ..., error: _Optional[str] = ...) -> None: ...

class Hang(_message.Message):
    __slots__ = ("process", "silent_s", "last_us", "is_over")
    PROCESS_FIELD_NUMBER: _ClassVar[int]
    SILENT_S_FIELD_NUMBER: _ClassVar[int]
    LAST_US_FIELD_NUMBER: _ClassVar[int]
    IS_OVER_FIELD_NUMBER: _ClassVar[int]
    process: str
    silent_s: float
    last_us: int
    is_over: bool
    def __init__(self, process: _Optional[str] = ..., silent_s: _Optional[float] = ..., last_us: _Optional[int] = ..., is_over: _Optional[bool] = ...) -> None: ...

class Machine(_message.Message):
    __slots__ = ("node", "version", "time_us", "clock_ahead_us", "disks", "memory_bytes", "memory_available_bytes", "open_files", "open_files_max", "certificates", "loop_failures", "hangs")
    NODE_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    TIME_US_FIELD_NUMBER: _ClassVar[int]
    CLOCK_AHEAD_US_FIELD_NUMBER: _ClassVar[int]
    DISKS_FIELD_NUMBER: _ClassVar[int]
    MEMORY_BYTES_FIELD_NUMBER: _ClassVar[int]
    MEMORY_AVAILABLE_BYTES_FIELD_NUMBER: _ClassVar[int]
    OPEN_FILES_FIELD_NUMBER: _ClassVar[int]
    OPEN_FILES_MAX_FIELD_NUMBER: _ClassVar[int]
    CERTIFICATES_FIELD_NUMBER: _ClassVar[int]
    LOOP_FAILURES_FIELD_NUMBER: _ClassVar[int]
    HANGS_FIELD_NUMBER: _ClassVar[int]
    node: str
    version: str
    time_us: int
    clock_ahead_us: int
    disks: _containers.RepeatedCompositeFieldContainer[Disk]
    memory_bytes: int
    memory_available_bytes: int
    open_files: int
    open_files_max: int
    certificates: _containers.RepeatedCompositeFieldContainer[Certificate]
    loop_failures: _containers.RepeatedCompositeFieldContainer[LoopFailure]
    hangs: _containers.RepeatedCompositeFieldContainer[Hang]
    def __init__(self, node: _Optional[str] = ..., version: _Optional[str] = ..., time_us: _Optional[int] = ..., clock_ahead_us: _Optional[int] = ..., disks: _Optional[_Iterable[_Union[Disk, _Mapping]]] = ..., memory_bytes: _Optional[int] = ..., memory_available_bytes: _Optional[int] = ..., open_files: _Optional[int] = ..., open_files_max: _Optional[int] = ..., certificates: _Optional[_Iterable[_Union[Certificate, _Mapping]]] = ..., loop_failures: _Optional[_Iterable[_Union[LoopFailure, _Mapping]]] = ..., hangs: _Optional[_Iterable[_Union[Hang, _Mapping]]] = ...) -> None: ...

class SavedState(_message.Message):
    __slots__ = ("url", "server", "unsaved_records", "unsaved_s", "other_servers", "source_records", "positions")
    class PositionsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: PositionVector
        def __init__(self, key: _Optional[str] = ..., value: _Optional[_Union[PositionVector, _Mapping]] = ...) -> None: ...
    URL_FIELD_NUMBER: _ClassVar[int]
    SERVER_FIELD_NUMBER: _ClassVar[int]
    UNSAVED_RECORDS_FIELD_NUMBER: _ClassVar[int]
    UNSAVED_S_FIELD_NUMBER: _ClassVar[int]
    OTHER_SERVERS_FIELD_NUMBER: _ClassVar[int]
    SOURCE_RECORDS_FIELD_NUMBER: _ClassVar[int]
    POSITIONS_FIELD_NUMBER: _ClassVar[int]
    url: str
    server: str
    unsaved_records: int
    unsaved_s: float
    other_servers: _containers.RepeatedScalarFieldContainer[str]
    source_records: int
    positions: _containers.MessageMap[str, PositionVector]
    def __init__(self, url: _Optional[str] = ..., server: _Optional[str] = ..., unsaved_records: _Optional[int] = ..., unsaved_s: _Optional[float] = ..., other_servers: _Optional[_Iterable[str]] = ..., source_records: _Optional[int] = ..., positions: _Optional[_Mapping[str, PositionVector]] = ...) -> None: ...
