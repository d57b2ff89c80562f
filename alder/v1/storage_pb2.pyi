from alder.v1 import backup_pb2 as _backup_pb2
from alder.v1 import catalog_pb2 as _catalog_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class OwnerRecord(_message.Message):
    __slots__ = ("token", "sequence", "created_us", "written_us", "origin", "saved_offsets", "is_forgotten", "is_running", "went_back")
    class SavedOffsetsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    CREATED_US_FIELD_NUMBER: _ClassVar[int]
    WRITTEN_US_FIELD_NUMBER: _ClassVar[int]
    ORIGIN_FIELD_NUMBER: _ClassVar[int]
    SAVED_OFFSETS_FIELD_NUMBER: _ClassVar[int]
    IS_FORGOTTEN_FIELD_NUMBER: _ClassVar[int]
    IS_RUNNING_FIELD_NUMBER: _ClassVar[int]
    WENT_BACK_FIELD_NUMBER: _ClassVar[int]
    token: str
    sequence: int
    created_us: int
    written_us: int
    origin: int
    saved_offsets: _containers.ScalarMap[str, int]
    is_forgotten: bool
    is_running: bool
    went_back: bool
    def __init__(self, token: _Optional[str] = ..., sequence: _Optional[int] = ..., created_us: _Optional[int] = ..., written_us: _Optional[int] = ..., origin: _Optional[int] = ..., saved_offsets: _Optional[_Mapping[str, int]] = ..., is_forgotten: _Optional[bool] = ..., is_running: _Optional[bool] = ..., went_back: _Optional[bool] = ...) -> None: ...

class RestorePoint(_message.Message):
    __slots__ = ("revision", "catalog", "topic_ids", "collections", "checkpoints", "log", "unsaved", "edited_us")
    class CheckpointsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: _backup_pb2.BackupManifest
        def __init__(self, key: _Optional[str] = ..., value: _Optional[_Union[_backup_pb2.BackupManifest, _Mapping]] = ...) -> None: ...
    class UnsavedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    class EditedUsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    REVISION_FIELD_NUMBER: _ClassVar[int]
    CATALOG_FIELD_NUMBER: _ClassVar[int]
    TOPIC_IDS_FIELD_NUMBER: _ClassVar[int]
    COLLECTIONS_FIELD_NUMBER: _ClassVar[int]
    CHECKPOINTS_FIELD_NUMBER: _ClassVar[int]
    LOG_FIELD_NUMBER: _ClassVar[int]
    UNSAVED_FIELD_NUMBER: _ClassVar[int]
    EDITED_US_FIELD_NUMBER: _ClassVar[int]
    revision: int
    catalog: bytes
    topic_ids: _containers.RepeatedScalarFieldContainer[str]
    collections: _containers.RepeatedCompositeFieldContainer[_catalog_pb2.Collection]
    checkpoints: _containers.MessageMap[str, _backup_pb2.BackupManifest]
    log: SavedLog
    unsaved: _containers.ScalarMap[str, str]
    edited_us: _containers.ScalarMap[str, int]
    def __init__(self, revision: _Optional[int] = ..., catalog: _Optional[bytes] = ..., topic_ids: _Optional[_Iterable[str]] = ..., collections: _Optional[_Iterable[_Union[_catalog_pb2.Collection, _Mapping]]] = ..., checkpoints: _Optional[_Mapping[str, _backup_pb2.BackupManifest]] = ..., log: _Optional[_Union[SavedLog, _Mapping]] = ..., unsaved: _Optional[_Mapping[str, str]] = ..., edited_us: _Optional[_Mapping[str, int]] = ...) -> None: ...

class SavedLog(_message.Message):
    __slots__ = ("partitions", "producer_keys", "producer_entries", "time_us", "commits", "commits_since_us", "shared")
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_KEYS_FIELD_NUMBER: _ClassVar[int]
    PRODUCER_ENTRIES_FIELD_NUMBER: _ClassVar[int]
    TIME_US_FIELD_NUMBER: _ClassVar[int]
    COMMITS_FIELD_NUMBER: _ClassVar[int]
    COMMITS_SINCE_US_FIELD_NUMBER: _ClassVar[int]
    SHARED_FIELD_NUMBER: _ClassVar[int]
    partitions: _containers.RepeatedCompositeFieldContainer[SavedPartition]
    producer_keys: _containers.RepeatedScalarFieldContainer[bytes]
    producer_entries: _containers.RepeatedScalarFieldContainer[bytes]
    time_us: int
    commits: _containers.RepeatedCompositeFieldContainer[LogCommit]
    commits_since_us: int
    shared: _containers.RepeatedCompositeFieldContainer[SharedCommits]
    def __init__(self, partitions: _Optional[_Iterable[_Union[SavedPartition, _Mapping]]] = ..., producer_keys: _Optional[_Iterable[bytes]] = ..., producer_entries: _Optional[_Iterable[bytes]] = ..., time_us: _Optional[int] = ..., commits: _Optional[_Iterable[_Union[LogCommit, _Mapping]]] = ..., commits_since_us: _Optional[int] = ..., shared: _Optional[_Iterable[_Union[SharedCommits, _Mapping]]] = ...) -> None: ...

class SharedCommits(_message.Message):
    __slots__ = ("topic", "first_us", "end_us")
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    FIRST_US_FIELD_NUMBER: _ClassVar[int]
    END_US_FIELD_NUMBER: _ClassVar[int]
    topic: bytes
    first_us: _containers.RepeatedScalarFieldContainer[int]
    end_us: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, topic: _Optional[bytes] = ..., first_us: _Optional[_Iterable[int]] = ..., end_us: _Optional[_Iterable[int]] = ...) -> None: ...

class SavedPartition(_message.Message):
    __slots__ = ("begin", "end", "expired", "history", "objects")
    BEGIN_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_FIELD_NUMBER: _ClassVar[int]
    HISTORY_FIELD_NUMBER: _ClassVar[int]
    OBJECTS_FIELD_NUMBER: _ClassVar[int]
    begin: int
    end: int
    expired: int
    history: bytes
    objects: _containers.RepeatedCompositeFieldContainer[LogObject]
    def __init__(self, begin: _Optional[int] = ..., end: _Optional[int] = ..., expired: _Optional[int] = ..., history: _Optional[bytes] = ..., objects: _Optional[_Iterable[_Union[LogObject, _Mapping]]] = ...) -> None: ...

class LogObject(_message.Message):
    __slots__ = ("sha256", "size_bytes", "begin", "end", "first_us", "end_us")
    SHA256_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    BEGIN_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    FIRST_US_FIELD_NUMBER: _ClassVar[int]
    END_US_FIELD_NUMBER: _ClassVar[int]
    sha256: str
    size_bytes: int
    begin: int
    end: int
    first_us: int
    end_us: int
    def __init__(self, sha256: _Optional[str] = ..., size_bytes: _Optional[int] = ..., begin: _Optional[int] = ..., end: _Optional[int] = ..., first_us: _Optional[int] = ..., end_us: _Optional[int] = ...) -> None: ...

class LogCommit(_message.Message):
    __slots__ = ("first_us", "end_us", "before", "after", "other_topics", "has_edits")
    FIRST_US_FIELD_NUMBER: _ClassVar[int]
    END_US_FIELD_NUMBER: _ClassVar[int]
    BEFORE_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    OTHER_TOPICS_FIELD_NUMBER: _ClassVar[int]
    HAS_EDITS_FIELD_NUMBER: _ClassVar[int]
    first_us: int
    end_us: int
    before: _containers.RepeatedScalarFieldContainer[int]
    after: _containers.RepeatedScalarFieldContainer[int]
    other_topics: _containers.RepeatedScalarFieldContainer[bytes]
    has_edits: bool
    def __init__(self, first_us: _Optional[int] = ..., end_us: _Optional[int] = ..., before: _Optional[_Iterable[int]] = ..., after: _Optional[_Iterable[int]] = ..., other_topics: _Optional[_Iterable[bytes]] = ..., has_edits: _Optional[bool] = ...) -> None: ...

class UnfinishedCommit(_message.Message):
    __slots__ = ("first_us", "end_us", "partitions", "first_offsets")
    FIRST_US_FIELD_NUMBER: _ClassVar[int]
    END_US_FIELD_NUMBER: _ClassVar[int]
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    FIRST_OFFSETS_FIELD_NUMBER: _ClassVar[int]
    first_us: int
    end_us: int
    partitions: _containers.RepeatedScalarFieldContainer[bytes]
    first_offsets: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, first_us: _Optional[int] = ..., end_us: _Optional[int] = ..., partitions: _Optional[_Iterable[bytes]] = ..., first_offsets: _Optional[_Iterable[int]] = ...) -> None: ...

class EditIntent(_message.Message):
    __slots__ = ("edits", "topics")
    EDITS_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    edits: bytes
    topics: _containers.RepeatedScalarFieldContainer[bytes]
    def __init__(self, edits: _Optional[bytes] = ..., topics: _Optional[_Iterable[bytes]] = ...) -> None: ...
