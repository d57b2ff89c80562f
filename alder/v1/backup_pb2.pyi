from alder.v1 import catalog_pb2 as _catalog_pb2
from alder.v1 import common_pb2 as _common_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class HoldCheckpointRequest(_message.Message):
    __slots__ = ("node_id", "shards", "with_data", "scrub", "backup_store")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    SHARDS_FIELD_NUMBER: _ClassVar[int]
    WITH_DATA_FIELD_NUMBER: _ClassVar[int]
    SCRUB_FIELD_NUMBER: _ClassVar[int]
    BACKUP_STORE_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    shards: _containers.RepeatedCompositeFieldContainer[CheckpointShard]
    with_data: bool
    scrub: bool
    backup_store: str
    def __init__(self, node_id: _Optional[str] = ..., shards: _Optional[_Iterable[_Union[CheckpointShard, _Mapping]]] = ..., with_data: _Optional[bool] = ..., scrub: _Optional[bool] = ..., backup_store: _Optional[str] = ...) -> None: ...

class CheckpointShard(_message.Message):
    __slots__ = ("collection_id", "shard", "complete")
    COLLECTION_ID_FIELD_NUMBER: _ClassVar[int]
    SHARD_FIELD_NUMBER: _ClassVar[int]
    COMPLETE_FIELD_NUMBER: _ClassVar[int]
    collection_id: int
    shard: int
    complete: bool
    def __init__(self, collection_id: _Optional[int] = ..., shard: _Optional[int] = ..., complete: _Optional[bool] = ...) -> None: ...

class HoldCheckpointResponse(_message.Message):
    __slots__ = ("checkpoint", "part", "piece", "sound_in")
    CHECKPOINT_FIELD_NUMBER: _ClassVar[int]
    PART_FIELD_NUMBER: _ClassVar[int]
    PIECE_FIELD_NUMBER: _ClassVar[int]
    SOUND_IN_FIELD_NUMBER: _ClassVar[int]
    checkpoint: Checkpoint
    part: CheckpointPart
    piece: FilePiece
    sound_in: str
    def __init__(self, checkpoint: _Optional[_Union[Checkpoint, _Mapping]] = ..., part: _Optional[_Union[CheckpointPart, _Mapping]] = ..., piece: _Optional[_Union[FilePiece, _Mapping]] = ..., sound_in: _Optional[str] = ...) -> None: ...

class FilePiece(_message.Message):
    __slots__ = ("name", "data", "crc32")
    NAME_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    CRC32_FIELD_NUMBER: _ClassVar[int]
    name: str
    data: bytes
    crc32: int
    def __init__(self, name: _Optional[str] = ..., data: _Optional[bytes] = ..., crc32: _Optional[int] = ...) -> None: ...

class Checkpoint(_message.Message):
    __slots__ = ("checkpoint_id", "parts", "catalog", "topics", "run", "since_redrive_s")
    class TopicsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: CheckpointTopic
        def __init__(self, key: _Optional[str] = ..., value: _Optional[_Union[CheckpointTopic, _Mapping]] = ...) -> None: ...
    CHECKPOINT_ID_FIELD_NUMBER: _ClassVar[int]
    PARTS_FIELD_NUMBER: _ClassVar[int]
    CATALOG_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    RUN_FIELD_NUMBER: _ClassVar[int]
    SINCE_REDRIVE_S_FIELD_NUMBER: _ClassVar[int]
    checkpoint_id: str
    parts: _containers.RepeatedCompositeFieldContainer[CheckpointPart]
    catalog: _catalog_pb2.CatalogSnapshot
    topics: _containers.MessageMap[str, CheckpointTopic]
    run: str
    since_redrive_s: float
    def __init__(self, checkpoint_id: _Optional[str] = ..., parts: _Optional[_Iterable[_Union[CheckpointPart, _Mapping]]] = ..., catalog: _Optional[_Union[_catalog_pb2.CatalogSnapshot, _Mapping]] = ..., topics: _Optional[_Mapping[str, CheckpointTopic]] = ..., run: _Optional[str] = ..., since_redrive_s: _Optional[float] = ...) -> None: ...

class CheckpointTopic(_message.Message):
    __slots__ = ("begin", "end", "paused", "erased")
    BEGIN_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    PAUSED_FIELD_NUMBER: _ClassVar[int]
    ERASED_FIELD_NUMBER: _ClassVar[int]
    begin: _common_pb2.PositionVector
    end: _common_pb2.PositionVector
    paused: bool
    erased: _common_pb2.PositionVector
    def __init__(self, begin: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ..., end: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ..., paused: _Optional[bool] = ..., erased: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ...) -> None: ...

class CheckpointPart(_message.Message):
    __slots__ = ("directory", "files", "topic", "positions", "generation", "objects", "storage")
    DIRECTORY_FIELD_NUMBER: _ClassVar[int]
    FILES_FIELD_NUMBER: _ClassVar[int]
    TOPIC_FIELD_NUMBER: _ClassVar[int]
    POSITIONS_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    OBJECTS_FIELD_NUMBER: _ClassVar[int]
    STORAGE_FIELD_NUMBER: _ClassVar[int]
    directory: str
    files: _containers.RepeatedCompositeFieldContainer[CheckpointFile]
    topic: str
    positions: _common_pb2.PositionVector
    generation: int
    objects: _containers.RepeatedCompositeFieldContainer[FileChunk]
    storage: str
    def __init__(self, directory: _Optional[str] = ..., files: _Optional[_Iterable[_Union[CheckpointFile, _Mapping]]] = ..., topic: _Optional[str] = ..., positions: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ..., generation: _Optional[int] = ..., objects: _Optional[_Iterable[_Union[FileChunk, _Mapping]]] = ..., storage: _Optional[str] = ...) -> None: ...

class CheckpointFile(_message.Message):
    __slots__ = ("name", "chunks")
    NAME_FIELD_NUMBER: _ClassVar[int]
    CHUNKS_FIELD_NUMBER: _ClassVar[int]
    name: str
    chunks: _containers.RepeatedCompositeFieldContainer[FileChunk]
    def __init__(self, name: _Optional[str] = ..., chunks: _Optional[_Iterable[_Union[FileChunk, _Mapping]]] = ...) -> None: ...

class FileChunk(_message.Message):
    __slots__ = ("sha256", "size_bytes", "folder")
    SHA256_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    FOLDER_FIELD_NUMBER: _ClassVar[int]
    sha256: str
    size_bytes: int
    folder: str
    def __init__(self, sha256: _Optional[str] = ..., size_bytes: _Optional[int] = ..., folder: _Optional[str] = ...) -> None: ...

class ReadChunkRequest(_message.Message):
    __slots__ = ("node_id", "checkpoint_id", "sha256", "offset")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    CHECKPOINT_ID_FIELD_NUMBER: _ClassVar[int]
    SHA256_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    checkpoint_id: str
    sha256: str
    offset: int
    def __init__(self, node_id: _Optional[str] = ..., checkpoint_id: _Optional[str] = ..., sha256: _Optional[str] = ..., offset: _Optional[int] = ...) -> None: ...

class ReadChunkResponse(_message.Message):
    __slots__ = ("data",)
    DATA_FIELD_NUMBER: _ClassVar[int]
    data: bytes
    def __init__(self, data: _Optional[bytes] = ...) -> None: ...

class BackupManifest(_message.Message):
    __slots__ = ("backup_id", "created_us", "run", "topics", "parts", "added_bytes", "revision", "content", "purged_until", "server")
    class TopicsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: CheckpointTopic
        def __init__(self, key: _Optional[str] = ..., value: _Optional[_Union[CheckpointTopic, _Mapping]] = ...) -> None: ...
    BACKUP_ID_FIELD_NUMBER: _ClassVar[int]
    CREATED_US_FIELD_NUMBER: _ClassVar[int]
    RUN_FIELD_NUMBER: _ClassVar[int]
    TOPICS_FIELD_NUMBER: _ClassVar[int]
    PARTS_FIELD_NUMBER: _ClassVar[int]
    ADDED_BYTES_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    CONTENT_FIELD_NUMBER: _ClassVar[int]
    PURGED_UNTIL_FIELD_NUMBER: _ClassVar[int]
    SERVER_FIELD_NUMBER: _ClassVar[int]
    backup_id: str
    created_us: int
    run: str
    topics: _containers.MessageMap[str, CheckpointTopic]
    parts: _containers.RepeatedCompositeFieldContainer[CheckpointPart]
    added_bytes: int
    revision: int
    content: str
    purged_until: int
    server: str
    def __init__(self, backup_id: _Optional[str] = ..., created_us: _Optional[int] = ..., run: _Optional[str] = ..., topics: _Optional[_Mapping[str, CheckpointTopic]] = ..., parts: _Optional[_Iterable[_Union[CheckpointPart, _Mapping]]] = ..., added_bytes: _Optional[int] = ..., revision: _Optional[int] = ..., content: _Optional[str] = ..., purged_until: _Optional[int] = ..., server: _Optional[str] = ...) -> None: ...
