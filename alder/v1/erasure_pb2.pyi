from alder.v1 import common_pb2 as _common_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class RecordSet(_message.Message):
    __slots__ = ("partitions",)
    PARTITIONS_FIELD_NUMBER: _ClassVar[int]
    partitions: _containers.RepeatedCompositeFieldContainer[PartitionRecords]
    def __init__(self, partitions: _Optional[_Iterable[_Union[PartitionRecords, _Mapping]]] = ...) -> None: ...

class PartitionRecords(_message.Message):
    __slots__ = ("source", "partition", "steps")
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    STEPS_FIELD_NUMBER: _ClassVar[int]
    source: str
    partition: int
    steps: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, source: _Optional[str] = ..., partition: _Optional[int] = ..., steps: _Optional[_Iterable[int]] = ...) -> None: ...

class Erasure(_message.Message):
    __slots__ = ("number", "user", "started_us", "finished_us", "count", "records", "log_ends", "waits_for", "remaining", "key_hashes", "document_hashes", "searched", "snapshots")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    STARTED_US_FIELD_NUMBER: _ClassVar[int]
    FINISHED_US_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    LOG_ENDS_FIELD_NUMBER: _ClassVar[int]
    WAITS_FOR_FIELD_NUMBER: _ClassVar[int]
    REMAINING_FIELD_NUMBER: _ClassVar[int]
    KEY_HASHES_FIELD_NUMBER: _ClassVar[int]
    DOCUMENT_HASHES_FIELD_NUMBER: _ClassVar[int]
    SEARCHED_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOTS_FIELD_NUMBER: _ClassVar[int]
    number: int
    user: str
    started_us: int
    finished_us: int
    count: int
    records: bytes
    log_ends: _containers.RepeatedScalarFieldContainer[int]
    waits_for: str
    remaining: _containers.RepeatedScalarFieldContainer[str]
    key_hashes: bytes
    document_hashes: bytes
    searched: _common_pb2.PositionVector
    snapshots: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, number: _Optional[int] = ..., user: _Optional[str] = ..., started_us: _Optional[int] = ..., finished_us: _Optional[int] = ..., count: _Optional[int] = ..., records: _Optional[bytes] = ..., log_ends: _Optional[_Iterable[int]] = ..., waits_for: _Optional[str] = ..., remaining: _Optional[_Iterable[str]] = ..., key_hashes: _Optional[bytes] = ..., document_hashes: _Optional[bytes] = ..., searched: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ..., snapshots: _Optional[_Iterable[str]] = ...) -> None: ...

class EraseRequest(_message.Message):
    __slots__ = ("collection", "collection_id", "records", "quarantined", "has_removed_rows", "names_only_keys", "kept_matches", "conditional_patches", "has_untested_tombstones", "repeated_member_matches", "has_untested_members", "key_hashes", "document_hashes", "searched")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    COLLECTION_ID_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    QUARANTINED_FIELD_NUMBER: _ClassVar[int]
    HAS_REMOVED_ROWS_FIELD_NUMBER: _ClassVar[int]
    NAMES_ONLY_KEYS_FIELD_NUMBER: _ClassVar[int]
    KEPT_MATCHES_FIELD_NUMBER: _ClassVar[int]
    CONDITIONAL_PATCHES_FIELD_NUMBER: _ClassVar[int]
    HAS_UNTESTED_TOMBSTONES_FIELD_NUMBER: _ClassVar[int]
    REPEATED_MEMBER_MATCHES_FIELD_NUMBER: _ClassVar[int]
    HAS_UNTESTED_MEMBERS_FIELD_NUMBER: _ClassVar[int]
    KEY_HASHES_FIELD_NUMBER: _ClassVar[int]
    DOCUMENT_HASHES_FIELD_NUMBER: _ClassVar[int]
    SEARCHED_FIELD_NUMBER: _ClassVar[int]
    collection: str
    collection_id: int
    records: RecordSet
    quarantined: int
    has_removed_rows: bool
    names_only_keys: bool
    kept_matches: int
    conditional_patches: int
    has_untested_tombstones: bool
    repeated_member_matches: RecordSet
    has_untested_members: bool
    key_hashes: bytes
    document_hashes: bytes
    searched: _common_pb2.PositionVector
    def __init__(self, collection: _Optional[str] = ..., collection_id: _Optional[int] = ..., records: _Optional[_Union[RecordSet, _Mapping]] = ..., quarantined: _Optional[int] = ..., has_removed_rows: _Optional[bool] = ..., names_only_keys: _Optional[bool] = ..., kept_matches: _Optional[int] = ..., conditional_patches: _Optional[int] = ..., has_untested_tombstones: _Optional[bool] = ..., repeated_member_matches: _Optional[_Union[RecordSet, _Mapping]] = ..., has_untested_members: _Optional[bool] = ..., key_hashes: _Optional[bytes] = ..., document_hashes: _Optional[bytes] = ..., searched: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ...) -> None: ...

class EraseResponse(_message.Message):
    __slots__ = ("number", "revision")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    number: int
    revision: int
    def __init__(self, number: _Optional[int] = ..., revision: _Optional[int] = ...) -> None: ...

class TextCondition(_message.Message):
    __slots__ = ("pattern", "all_of", "any_of")
    PATTERN_FIELD_NUMBER: _ClassVar[int]
    ALL_OF_FIELD_NUMBER: _ClassVar[int]
    ANY_OF_FIELD_NUMBER: _ClassVar[int]
    pattern: str
    all_of: _containers.RepeatedCompositeFieldContainer[TextCondition]
    any_of: _containers.RepeatedCompositeFieldContainer[TextCondition]
    def __init__(self, pattern: _Optional[str] = ..., all_of: _Optional[_Iterable[_Union[TextCondition, _Mapping]]] = ..., any_of: _Optional[_Iterable[_Union[TextCondition, _Mapping]]] = ...) -> None: ...

class FindRecordsRequest(_message.Message):
    __slots__ = ("collection", "collection_id", "at", "keys", "quarantined", "shards", "key_search", "newest", "withdrawn", "fold_state")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    COLLECTION_ID_FIELD_NUMBER: _ClassVar[int]
    AT_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    QUARANTINED_FIELD_NUMBER: _ClassVar[int]
    SHARDS_FIELD_NUMBER: _ClassVar[int]
    KEY_SEARCH_FIELD_NUMBER: _ClassVar[int]
    NEWEST_FIELD_NUMBER: _ClassVar[int]
    WITHDRAWN_FIELD_NUMBER: _ClassVar[int]
    FOLD_STATE_FIELD_NUMBER: _ClassVar[int]
    collection: str
    collection_id: int
    at: _common_pb2.PositionVector
    keys: _containers.RepeatedScalarFieldContainer[str]
    quarantined: TextCondition
    shards: _containers.RepeatedScalarFieldContainer[int]
    key_search: KeySearch
    newest: RecordSet
    withdrawn: _containers.RepeatedCompositeFieldContainer[WithdrawnRange]
    fold_state: bool
    def __init__(self, collection: _Optional[str] = ..., collection_id: _Optional[int] = ..., at: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ..., keys: _Optional[_Iterable[str]] = ..., quarantined: _Optional[_Union[TextCondition, _Mapping]] = ..., shards: _Optional[_Iterable[int]] = ..., key_search: _Optional[_Union[KeySearch, _Mapping]] = ..., newest: _Optional[_Union[RecordSet, _Mapping]] = ..., withdrawn: _Optional[_Iterable[_Union[WithdrawnRange, _Mapping]]] = ..., fold_state: _Optional[bool] = ...) -> None: ...

class KeySearch(_message.Message):
    __slots__ = ("records", "only_deleted")
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    ONLY_DELETED_FIELD_NUMBER: _ClassVar[int]
    records: RecordSet
    only_deleted: bool
    def __init__(self, records: _Optional[_Union[RecordSet, _Mapping]] = ..., only_deleted: _Optional[bool] = ...) -> None: ...

class FindRecordsResponse(_message.Message):
    __slots__ = ("records", "current", "quarantined", "has_removed_rows", "forgotten", "keys", "has_keys_without_rows", "hides_rows", "fold_state")
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    CURRENT_FIELD_NUMBER: _ClassVar[int]
    QUARANTINED_FIELD_NUMBER: _ClassVar[int]
    HAS_REMOVED_ROWS_FIELD_NUMBER: _ClassVar[int]
    FORGOTTEN_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    HAS_KEYS_WITHOUT_ROWS_FIELD_NUMBER: _ClassVar[int]
    HIDES_ROWS_FIELD_NUMBER: _ClassVar[int]
    FOLD_STATE_FIELD_NUMBER: _ClassVar[int]
    records: RecordSet
    current: RecordSet
    quarantined: int
    has_removed_rows: bool
    forgotten: _common_pb2.PositionVector
    keys: _containers.RepeatedScalarFieldContainer[str]
    has_keys_without_rows: bool
    hides_rows: bool
    fold_state: ShardsFoldState
    def __init__(self, records: _Optional[_Union[RecordSet, _Mapping]] = ..., current: _Optional[_Union[RecordSet, _Mapping]] = ..., quarantined: _Optional[int] = ..., has_removed_rows: _Optional[bool] = ..., forgotten: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ..., keys: _Optional[_Iterable[str]] = ..., has_keys_without_rows: _Optional[bool] = ..., hides_rows: _Optional[bool] = ..., fold_state: _Optional[_Union[ShardsFoldState, _Mapping]] = ...) -> None: ...

class ShardsFoldState(_message.Message):
    __slots__ = ("shards", "shards_keeping", "time_us", "oldest_us", "last", "repeats", "uncounted", "pins")
    SHARDS_FIELD_NUMBER: _ClassVar[int]
    SHARDS_KEEPING_FIELD_NUMBER: _ClassVar[int]
    TIME_US_FIELD_NUMBER: _ClassVar[int]
    OLDEST_US_FIELD_NUMBER: _ClassVar[int]
    LAST_FIELD_NUMBER: _ClassVar[int]
    REPEATS_FIELD_NUMBER: _ClassVar[int]
    UNCOUNTED_FIELD_NUMBER: _ClassVar[int]
    PINS_FIELD_NUMBER: _ClassVar[int]
    shards: int
    shards_keeping: int
    time_us: int
    oldest_us: int
    last: bytes
    repeats: RecordSet
    uncounted: int
    pins: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, shards: _Optional[int] = ..., shards_keeping: _Optional[int] = ..., time_us: _Optional[int] = ..., oldest_us: _Optional[int] = ..., last: _Optional[bytes] = ..., repeats: _Optional[_Union[RecordSet, _Mapping]] = ..., uncounted: _Optional[int] = ..., pins: _Optional[_Iterable[int]] = ...) -> None: ...

class WithdrawnRange(_message.Message):
    __slots__ = ("source", "partition", "begin", "end")
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    BEGIN_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    source: str
    partition: int
    begin: int
    end: int
    def __init__(self, source: _Optional[str] = ..., partition: _Optional[int] = ..., begin: _Optional[int] = ..., end: _Optional[int] = ...) -> None: ...

class ShardErasures(_message.Message):
    __slots__ = ("applied_until", "purged_until", "records", "hidden")
    APPLIED_UNTIL_FIELD_NUMBER: _ClassVar[int]
    PURGED_UNTIL_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    HIDDEN_FIELD_NUMBER: _ClassVar[int]
    applied_until: int
    purged_until: int
    records: RecordSet
    hidden: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, applied_until: _Optional[int] = ..., purged_until: _Optional[int] = ..., records: _Optional[_Union[RecordSet, _Mapping]] = ..., hidden: _Optional[_Iterable[int]] = ...) -> None: ...
