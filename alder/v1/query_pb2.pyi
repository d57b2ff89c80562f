from alder.v1 import catalog_pb2 as _catalog_pb2
from alder.v1 import common_pb2 as _common_pb2
from alder.v1 import leaf_pb2 as _leaf_pb2
from alder.v1 import log_pb2 as _log_pb2
from alder.v1 import quarantine_pb2 as _quarantine_pb2
from alder.v1 import tailer_pb2 as _tailer_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Isolation(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ISOLATION_UNSPECIFIED: _ClassVar[Isolation]
    ISOLATION_READ_COMMITTED: _ClassVar[Isolation]
    ISOLATION_REPEATABLE_READ: _ClassVar[Isolation]
    ISOLATION_SERIALIZABLE: _ClassVar[Isolation]

class TransactionAction(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    TRANSACTION_ACTION_UNSPECIFIED: _ClassVar[TransactionAction]
    TRANSACTION_ACTION_BEGIN: _ClassVar[TransactionAction]
    TRANSACTION_ACTION_SET_MODES: _ClassVar[TransactionAction]
    TRANSACTION_ACTION_COMMIT: _ClassVar[TransactionAction]
    TRANSACTION_ACTION_ROLLBACK: _ClassVar[TransactionAction]
    TRANSACTION_ACTION_SAVEPOINT: _ClassVar[TransactionAction]
    TRANSACTION_ACTION_ROLLBACK_TO: _ClassVar[TransactionAction]
    TRANSACTION_ACTION_RELEASE: _ClassVar[TransactionAction]

class Consistency(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    CONSISTENCY_UNSPECIFIED: _ClassVar[Consistency]
    CONSISTENCY_CUT: _ClassVar[Consistency]
    CONSISTENCY_LATEST: _ClassVar[Consistency]
ISOLATION_UNSPECIFIED: Isolation
ISOLATION_READ_COMMITTED: Isolation
ISOLATION_REPEATABLE_READ: Isolation
ISOLATION_SERIALIZABLE: Isolation
TRANSACTION_ACTION_UNSPECIFIED: TransactionAction
TRANSACTION_ACTION_BEGIN: TransactionAction
TRANSACTION_ACTION_SET_MODES: TransactionAction
TRANSACTION_ACTION_COMMIT: TransactionAction
TRANSACTION_ACTION_ROLLBACK: TransactionAction
TRANSACTION_ACTION_SAVEPOINT: TransactionAction
TRANSACTION_ACTION_ROLLBACK_TO: TransactionAction
TRANSACTION_ACTION_RELEASE: TransactionAction
CONSISTENCY_UNSPECIFIED: Consistency
CONSISTENCY_CUT: Consistency
CONSISTENCY_LATEST: Consistency

class SessionRequest(_message.Message):
    __slots__ = ("execute", "control", "stage", "timeout_s")
    EXECUTE_FIELD_NUMBER: _ClassVar[int]
    CONTROL_FIELD_NUMBER: _ClassVar[int]
    STAGE_FIELD_NUMBER: _ClassVar[int]
    TIMEOUT_S_FIELD_NUMBER: _ClassVar[int]
    execute: ExecuteRequest
    control: TransactionRequest
    stage: StageRequest
    timeout_s: float
    def __init__(self, execute: _Optional[_Union[ExecuteRequest, _Mapping]] = ..., control: _Optional[_Union[TransactionRequest, _Mapping]] = ..., stage: _Optional[_Union[StageRequest, _Mapping]] = ..., timeout_s: _Optional[float] = ...) -> None: ...

class SessionResponse(_message.Message):
    __slots__ = ("execute", "control", "stage", "error")
    EXECUTE_FIELD_NUMBER: _ClassVar[int]
    CONTROL_FIELD_NUMBER: _ClassVar[int]
    STAGE_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    execute: ExecuteResponse
    control: TransactionResponse
    stage: StageResponse
    error: bytes
    def __init__(self, execute: _Optional[_Union[ExecuteResponse, _Mapping]] = ..., control: _Optional[_Union[TransactionResponse, _Mapping]] = ..., stage: _Optional[_Union[StageResponse, _Mapping]] = ..., error: _Optional[bytes] = ...) -> None: ...

class OpenSessionRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class OpenSessionResponse(_message.Message):
    __slots__ = ("session",)
    SESSION_FIELD_NUMBER: _ClassVar[int]
    session: str
    def __init__(self, session: _Optional[str] = ...) -> None: ...

class TransactionRequest(_message.Message):
    __slots__ = ("session", "action", "isolation", "read_only", "savepoint")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    ACTION_FIELD_NUMBER: _ClassVar[int]
    ISOLATION_FIELD_NUMBER: _ClassVar[int]
    READ_ONLY_FIELD_NUMBER: _ClassVar[int]
    SAVEPOINT_FIELD_NUMBER: _ClassVar[int]
    session: str
    action: TransactionAction
    isolation: Isolation
    read_only: bool
    savepoint: str
    def __init__(self, session: _Optional[str] = ..., action: _Optional[_Union[TransactionAction, str]] = ..., isolation: _Optional[_Union[Isolation, str]] = ..., read_only: _Optional[bool] = ..., savepoint: _Optional[str] = ...) -> None: ...

class TransactionResponse(_message.Message):
    __slots__ = ("position", "warnings")
    POSITION_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    position: str
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, position: _Optional[str] = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class StageRequest(_message.Message):
    __slots__ = ("session", "records")
    SESSION_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    session: str
    records: _log_pb2.AppendRequest
    def __init__(self, session: _Optional[str] = ..., records: _Optional[_Union[_log_pb2.AppendRequest, _Mapping]] = ...) -> None: ...

class StageResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class Parameter(_message.Message):
    __slots__ = ("name", "null_value", "bool_value", "int_value", "float_value", "string_value", "bytes_value", "timestamp_us_value", "date_value", "decimal_value", "time_us_value", "list_value", "interval_us_value", "json_value")
    NAME_FIELD_NUMBER: _ClassVar[int]
    NULL_VALUE_FIELD_NUMBER: _ClassVar[int]
    BOOL_VALUE_FIELD_NUMBER: _ClassVar[int]
    INT_VALUE_FIELD_NUMBER: _ClassVar[int]
    FLOAT_VALUE_FIELD_NUMBER: _ClassVar[int]
    STRING_VALUE_FIELD_NUMBER: _ClassVar[int]
    BYTES_VALUE_FIELD_NUMBER: _ClassVar[int]
    TIMESTAMP_US_VALUE_FIELD_NUMBER: _ClassVar[int]
    DATE_VALUE_FIELD_NUMBER: _ClassVar[int]
    DECIMAL_VALUE_FIELD_NUMBER: _ClassVar[int]
    TIME_US_VALUE_FIELD_NUMBER: _ClassVar[int]
    LIST_VALUE_FIELD_NUMBER: _ClassVar[int]
    INTERVAL_US_VALUE_FIELD_NUMBER: _ClassVar[int]
    JSON_VALUE_FIELD_NUMBER: _ClassVar[int]
    name: str
    null_value: bool
    bool_value: bool
    int_value: int
    float_value: float
    string_value: str
    bytes_value: bytes
    timestamp_us_value: int
    date_value: int
    decimal_value: str
    time_us_value: int
    list_value: ParameterList
    interval_us_value: int
    json_value: str
    def __init__(self, name: _Optional[str] = ..., null_value: _Optional[bool] = ..., bool_value: _Optional[bool] = ..., int_value: _Optional[int] = ..., float_value: _Optional[float] = ..., string_value: _Optional[str] = ..., bytes_value: _Optional[bytes] = ..., timestamp_us_value: _Optional[int] = ..., date_value: _Optional[int] = ..., decimal_value: _Optional[str] = ..., time_us_value: _Optional[int] = ..., list_value: _Optional[_Union[ParameterList, _Mapping]] = ..., interval_us_value: _Optional[int] = ..., json_value: _Optional[str] = ...) -> None: ...

class ParameterList(_message.Message):
    __slots__ = ("elements",)
    ELEMENTS_FIELD_NUMBER: _ClassVar[int]
    elements: _containers.RepeatedCompositeFieldContainer[Parameter]
    def __init__(self, elements: _Optional[_Iterable[_Union[Parameter, _Mapping]]] = ...) -> None: ...

class ParameterSets(_message.Message):
    __slots__ = ("count", "columns")
    COUNT_FIELD_NUMBER: _ClassVar[int]
    COLUMNS_FIELD_NUMBER: _ClassVar[int]
    count: int
    columns: _containers.RepeatedCompositeFieldContainer[ParameterColumn]
    def __init__(self, count: _Optional[int] = ..., columns: _Optional[_Iterable[_Union[ParameterColumn, _Mapping]]] = ...) -> None: ...

class ParameterColumn(_message.Message):
    __slots__ = ("name", "nulls", "ints", "floats", "strings", "others")
    NAME_FIELD_NUMBER: _ClassVar[int]
    NULLS_FIELD_NUMBER: _ClassVar[int]
    INTS_FIELD_NUMBER: _ClassVar[int]
    FLOATS_FIELD_NUMBER: _ClassVar[int]
    STRINGS_FIELD_NUMBER: _ClassVar[int]
    OTHERS_FIELD_NUMBER: _ClassVar[int]
    name: str
    nulls: _containers.RepeatedScalarFieldContainer[int]
    ints: _containers.RepeatedScalarFieldContainer[int]
    floats: _containers.RepeatedScalarFieldContainer[float]
    strings: _containers.RepeatedScalarFieldContainer[str]
    others: _containers.RepeatedCompositeFieldContainer[Parameter]
    def __init__(self, name: _Optional[str] = ..., nulls: _Optional[_Iterable[int]] = ..., ints: _Optional[_Iterable[int]] = ..., floats: _Optional[_Iterable[float]] = ..., strings: _Optional[_Iterable[str]] = ..., others: _Optional[_Iterable[_Union[Parameter, _Mapping]]] = ...) -> None: ...

class MinPositions(_message.Message):
    __slots__ = ("collection", "positions", "opaque")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    POSITIONS_FIELD_NUMBER: _ClassVar[int]
    OPAQUE_FIELD_NUMBER: _ClassVar[int]
    collection: str
    positions: _common_pb2.PositionVector
    opaque: str
    def __init__(self, collection: _Optional[str] = ..., positions: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ..., opaque: _Optional[str] = ...) -> None: ...

class Policy(_message.Message):
    __slots__ = ("coverage_min", "staleness_us_max")
    COVERAGE_MIN_FIELD_NUMBER: _ClassVar[int]
    STALENESS_US_MAX_FIELD_NUMBER: _ClassVar[int]
    coverage_min: float
    staleness_us_max: int
    def __init__(self, coverage_min: _Optional[float] = ..., staleness_us_max: _Optional[int] = ...) -> None: ...

class SavedQuery(_message.Message):
    __slots__ = ("name", "version")
    NAME_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    name: str
    version: int
    def __init__(self, name: _Optional[str] = ..., version: _Optional[int] = ...) -> None: ...

class ExecuteRequest(_message.Message):
    __slots__ = ("sql", "parameters", "min_positions", "consistency", "plan_class", "no_memoised_partials", "no_code_kernels", "no_direct_lookup", "no_index_kinds", "policy", "as_of", "saved_query", "join_strategy", "query_id", "traceparent", "time_zone", "min_lsn", "now_us", "exact_lsn", "more_parameters", "inserted_replaces_result", "parts", "owner_proof", "session", "plain_rows")
    SQL_FIELD_NUMBER: _ClassVar[int]
    PARAMETERS_FIELD_NUMBER: _ClassVar[int]
    MIN_POSITIONS_FIELD_NUMBER: _ClassVar[int]
    CONSISTENCY_FIELD_NUMBER: _ClassVar[int]
    PLAN_CLASS_FIELD_NUMBER: _ClassVar[int]
    NO_MEMOISED_PARTIALS_FIELD_NUMBER: _ClassVar[int]
    NO_CODE_KERNELS_FIELD_NUMBER: _ClassVar[int]
    NO_DIRECT_LOOKUP_FIELD_NUMBER: _ClassVar[int]
    NO_INDEX_KINDS_FIELD_NUMBER: _ClassVar[int]
    POLICY_FIELD_NUMBER: _ClassVar[int]
    AS_OF_FIELD_NUMBER: _ClassVar[int]
    SAVED_QUERY_FIELD_NUMBER: _ClassVar[int]
    JOIN_STRATEGY_FIELD_NUMBER: _ClassVar[int]
    QUERY_ID_FIELD_NUMBER: _ClassVar[int]
    TRACEPARENT_FIELD_NUMBER: _ClassVar[int]
    TIME_ZONE_FIELD_NUMBER: _ClassVar[int]
    MIN_LSN_FIELD_NUMBER: _ClassVar[int]
    NOW_US_FIELD_NUMBER: _ClassVar[int]
    EXACT_LSN_FIELD_NUMBER: _ClassVar[int]
    MORE_PARAMETERS_FIELD_NUMBER: _ClassVar[int]
    INSERTED_REPLACES_RESULT_FIELD_NUMBER: _ClassVar[int]
    PARTS_FIELD_NUMBER: _ClassVar[int]
    OWNER_PROOF_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    PLAIN_ROWS_FIELD_NUMBER: _ClassVar[int]
    sql: str
    parameters: _containers.RepeatedCompositeFieldContainer[Parameter]
    min_positions: _containers.RepeatedCompositeFieldContainer[MinPositions]
    consistency: Consistency
    plan_class: str
    no_memoised_partials: bool
    no_code_kernels: bool
    no_direct_lookup: bool
    no_index_kinds: _containers.RepeatedScalarFieldContainer[str]
    policy: Policy
    as_of: _containers.RepeatedCompositeFieldContainer[MinPositions]
    saved_query: SavedQuery
    join_strategy: str
    query_id: str
    traceparent: str
    time_zone: str
    min_lsn: int
    now_us: int
    exact_lsn: bool
    more_parameters: ParameterSets
    inserted_replaces_result: bool
    parts: PartsRequest
    owner_proof: str
    session: str
    plain_rows: bool
    def __init__(self, sql: _Optional[str] = ..., parameters: _Optional[_Iterable[_Union[Parameter, _Mapping]]] = ..., min_positions: _Optional[_Iterable[_Union[MinPositions, _Mapping]]] = ..., consistency: _Optional[_Union[Consistency, str]] = ..., plan_class: _Optional[str] = ..., no_memoised_partials: _Optional[bool] = ..., no_code_kernels: _Optional[bool] = ..., no_direct_lookup: _Optional[bool] = ..., no_index_kinds: _Optional[_Iterable[str]] = ..., policy: _Optional[_Union[Policy, _Mapping]] = ..., as_of: _Optional[_Iterable[_Union[MinPositions, _Mapping]]] = ..., saved_query: _Optional[_Union[SavedQuery, _Mapping]] = ..., join_strategy: _Optional[str] = ..., query_id: _Optional[str] = ..., traceparent: _Optional[str] = ..., time_zone: _Optional[str] = ..., min_lsn: _Optional[int] = ..., now_us: _Optional[int] = ..., exact_lsn: _Optional[bool] = ..., more_parameters: _Optional[_Union[ParameterSets, _Mapping]] = ..., inserted_replaces_result: _Optional[bool] = ..., parts: _Optional[_Union[PartsRequest, _Mapping]] = ..., owner_proof: _Optional[str] = ..., session: _Optional[str] = ..., plain_rows: _Optional[bool] = ...) -> None: ...

class PartsRequest(_message.Message):
    __slots__ = ("sql", "cut", "count", "part")
    SQL_FIELD_NUMBER: _ClassVar[int]
    CUT_FIELD_NUMBER: _ClassVar[int]
    COUNT_FIELD_NUMBER: _ClassVar[int]
    PART_FIELD_NUMBER: _ClassVar[int]
    sql: str
    cut: str
    count: int
    part: str
    def __init__(self, sql: _Optional[str] = ..., cut: _Optional[str] = ..., count: _Optional[int] = ..., part: _Optional[str] = ...) -> None: ...

class PlannedParts(_message.Message):
    __slots__ = ("cut", "parts")
    CUT_FIELD_NUMBER: _ClassVar[int]
    PARTS_FIELD_NUMBER: _ClassVar[int]
    cut: str
    parts: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, cut: _Optional[str] = ..., parts: _Optional[_Iterable[str]] = ...) -> None: ...

class MissingShard(_message.Message):
    __slots__ = ("shard", "leaf", "reason")
    SHARD_FIELD_NUMBER: _ClassVar[int]
    LEAF_FIELD_NUMBER: _ClassVar[int]
    REASON_FIELD_NUMBER: _ClassVar[int]
    shard: int
    leaf: str
    reason: str
    def __init__(self, shard: _Optional[int] = ..., leaf: _Optional[str] = ..., reason: _Optional[str] = ...) -> None: ...

class CollectionRead(_message.Message):
    __slots__ = ("collection", "positions", "shards_asked", "shards_answered", "scans", "shards_missing", "coverage", "lag_us", "as_of")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    POSITIONS_FIELD_NUMBER: _ClassVar[int]
    SHARDS_ASKED_FIELD_NUMBER: _ClassVar[int]
    SHARDS_ANSWERED_FIELD_NUMBER: _ClassVar[int]
    SCANS_FIELD_NUMBER: _ClassVar[int]
    SHARDS_MISSING_FIELD_NUMBER: _ClassVar[int]
    COVERAGE_FIELD_NUMBER: _ClassVar[int]
    LAG_US_FIELD_NUMBER: _ClassVar[int]
    AS_OF_FIELD_NUMBER: _ClassVar[int]
    collection: str
    positions: _common_pb2.PositionVector
    shards_asked: _containers.RepeatedScalarFieldContainer[int]
    shards_answered: _containers.RepeatedScalarFieldContainer[int]
    scans: _containers.RepeatedCompositeFieldContainer[_leaf_pb2.ShardScan]
    shards_missing: _containers.RepeatedCompositeFieldContainer[MissingShard]
    coverage: float
    lag_us: int
    as_of: str
    def __init__(self, collection: _Optional[str] = ..., positions: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ..., shards_asked: _Optional[_Iterable[int]] = ..., shards_answered: _Optional[_Iterable[int]] = ..., scans: _Optional[_Iterable[_Union[_leaf_pb2.ShardScan, _Mapping]]] = ..., shards_missing: _Optional[_Iterable[_Union[MissingShard, _Mapping]]] = ..., coverage: _Optional[float] = ..., lag_us: _Optional[int] = ..., as_of: _Optional[str] = ...) -> None: ...

class ReferenceRead(_message.Message):
    __slots__ = ("collection", "read_class", "rows", "size_bytes", "input_bytes", "slowest_leaf_us")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    READ_CLASS_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    INPUT_BYTES_FIELD_NUMBER: _ClassVar[int]
    SLOWEST_LEAF_US_FIELD_NUMBER: _ClassVar[int]
    collection: str
    read_class: str
    rows: int
    size_bytes: int
    input_bytes: int
    slowest_leaf_us: int
    def __init__(self, collection: _Optional[str] = ..., read_class: _Optional[str] = ..., rows: _Optional[int] = ..., size_bytes: _Optional[int] = ..., input_bytes: _Optional[int] = ..., slowest_leaf_us: _Optional[int] = ...) -> None: ...

class ExecuteTrailer(_message.Message):
    __slots__ = ("query_id", "collections", "plan_class", "rows", "plan_us", "scatter_us", "finish_us", "references", "stale_us", "warnings", "now_us", "inserted", "parts", "opaque_cut", "quarantined")
    class QuarantinedEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    QUERY_ID_FIELD_NUMBER: _ClassVar[int]
    COLLECTIONS_FIELD_NUMBER: _ClassVar[int]
    PLAN_CLASS_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    PLAN_US_FIELD_NUMBER: _ClassVar[int]
    SCATTER_US_FIELD_NUMBER: _ClassVar[int]
    FINISH_US_FIELD_NUMBER: _ClassVar[int]
    REFERENCES_FIELD_NUMBER: _ClassVar[int]
    STALE_US_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    NOW_US_FIELD_NUMBER: _ClassVar[int]
    INSERTED_FIELD_NUMBER: _ClassVar[int]
    PARTS_FIELD_NUMBER: _ClassVar[int]
    OPAQUE_CUT_FIELD_NUMBER: _ClassVar[int]
    QUARANTINED_FIELD_NUMBER: _ClassVar[int]
    query_id: str
    collections: _containers.RepeatedCompositeFieldContainer[CollectionRead]
    plan_class: str
    rows: int
    plan_us: int
    scatter_us: int
    finish_us: int
    references: _containers.RepeatedCompositeFieldContainer[ReferenceRead]
    stale_us: int
    warnings: _containers.RepeatedScalarFieldContainer[str]
    now_us: int
    inserted: Inserted
    parts: PlannedParts
    opaque_cut: str
    quarantined: _containers.ScalarMap[str, int]
    def __init__(self, query_id: _Optional[str] = ..., collections: _Optional[_Iterable[_Union[CollectionRead, _Mapping]]] = ..., plan_class: _Optional[str] = ..., rows: _Optional[int] = ..., plan_us: _Optional[int] = ..., scatter_us: _Optional[int] = ..., finish_us: _Optional[int] = ..., references: _Optional[_Iterable[_Union[ReferenceRead, _Mapping]]] = ..., stale_us: _Optional[int] = ..., warnings: _Optional[_Iterable[str]] = ..., now_us: _Optional[int] = ..., inserted: _Optional[_Union[Inserted, _Mapping]] = ..., parts: _Optional[_Union[PlannedParts, _Mapping]] = ..., opaque_cut: _Optional[str] = ..., quarantined: _Optional[_Mapping[str, int]] = ...) -> None: ...

class Inserted(_message.Message):
    __slots__ = ("rows", "position", "sets")
    ROWS_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    SETS_FIELD_NUMBER: _ClassVar[int]
    rows: int
    position: str
    sets: int
    def __init__(self, rows: _Optional[int] = ..., position: _Optional[str] = ..., sets: _Optional[int] = ...) -> None: ...

class ExecuteResponse(_message.Message):
    __slots__ = ("arrow", "trailer", "plain_schema", "plain_columns", "error")
    ARROW_FIELD_NUMBER: _ClassVar[int]
    TRAILER_FIELD_NUMBER: _ClassVar[int]
    PLAIN_SCHEMA_FIELD_NUMBER: _ClassVar[int]
    PLAIN_COLUMNS_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    arrow: bytes
    trailer: ExecuteTrailer
    plain_schema: bytes
    plain_columns: bytes
    error: bytes
    def __init__(self, arrow: _Optional[bytes] = ..., trailer: _Optional[_Union[ExecuteTrailer, _Mapping]] = ..., plain_schema: _Optional[bytes] = ..., plain_columns: _Optional[bytes] = ..., error: _Optional[bytes] = ...) -> None: ...

class SubscribeRequest(_message.Message):
    __slots__ = ("sql", "parameters", "position", "without_snapshot", "time_zone", "query_id")
    SQL_FIELD_NUMBER: _ClassVar[int]
    PARAMETERS_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    WITHOUT_SNAPSHOT_FIELD_NUMBER: _ClassVar[int]
    TIME_ZONE_FIELD_NUMBER: _ClassVar[int]
    QUERY_ID_FIELD_NUMBER: _ClassVar[int]
    sql: str
    parameters: _containers.RepeatedCompositeFieldContainer[Parameter]
    position: str
    without_snapshot: bool
    time_zone: str
    query_id: str
    def __init__(self, sql: _Optional[str] = ..., parameters: _Optional[_Iterable[_Union[Parameter, _Mapping]]] = ..., position: _Optional[str] = ..., without_snapshot: _Optional[bool] = ..., time_zone: _Optional[str] = ..., query_id: _Optional[str] = ...) -> None: ...

class SubscribeResponse(_message.Message):
    __slots__ = ("arrow", "position", "snapshot")
    ARROW_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    SNAPSHOT_FIELD_NUMBER: _ClassVar[int]
    arrow: bytes
    position: str
    snapshot: bool
    def __init__(self, arrow: _Optional[bytes] = ..., position: _Optional[str] = ..., snapshot: _Optional[bool] = ...) -> None: ...

class DescribeStatementRequest(_message.Message):
    __slots__ = ("sql", "parameters", "time_zone", "session")
    SQL_FIELD_NUMBER: _ClassVar[int]
    PARAMETERS_FIELD_NUMBER: _ClassVar[int]
    TIME_ZONE_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    sql: str
    parameters: _containers.RepeatedCompositeFieldContainer[Parameter]
    time_zone: str
    session: str
    def __init__(self, sql: _Optional[str] = ..., parameters: _Optional[_Iterable[_Union[Parameter, _Mapping]]] = ..., time_zone: _Optional[str] = ..., session: _Optional[str] = ...) -> None: ...

class ParameterType(_message.Message):
    __slots__ = ("name", "sql_type")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SQL_TYPE_FIELD_NUMBER: _ClassVar[int]
    name: str
    sql_type: str
    def __init__(self, name: _Optional[str] = ..., sql_type: _Optional[str] = ...) -> None: ...

class DescribeStatementResponse(_message.Message):
    __slots__ = ("arrow", "parameters")
    ARROW_FIELD_NUMBER: _ClassVar[int]
    PARAMETERS_FIELD_NUMBER: _ClassVar[int]
    arrow: bytes
    parameters: _containers.RepeatedCompositeFieldContainer[ParameterType]
    def __init__(self, arrow: _Optional[bytes] = ..., parameters: _Optional[_Iterable[_Union[ParameterType, _Mapping]]] = ...) -> None: ...

class ListQueriesRequest(_message.Message):
    __slots__ = ("this_process", "query_id")
    THIS_PROCESS_FIELD_NUMBER: _ClassVar[int]
    QUERY_ID_FIELD_NUMBER: _ClassVar[int]
    this_process: bool
    query_id: str
    def __init__(self, this_process: _Optional[bool] = ..., query_id: _Optional[str] = ...) -> None: ...

class RunningQuery(_message.Message):
    __slots__ = ("query_id", "sql", "client", "started_us", "stage", "rows_gathered", "size_bytes_gathered", "user", "shards_done", "shards_total", "rows_read", "lag_us")
    QUERY_ID_FIELD_NUMBER: _ClassVar[int]
    SQL_FIELD_NUMBER: _ClassVar[int]
    CLIENT_FIELD_NUMBER: _ClassVar[int]
    STARTED_US_FIELD_NUMBER: _ClassVar[int]
    STAGE_FIELD_NUMBER: _ClassVar[int]
    ROWS_GATHERED_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_GATHERED_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    SHARDS_DONE_FIELD_NUMBER: _ClassVar[int]
    SHARDS_TOTAL_FIELD_NUMBER: _ClassVar[int]
    ROWS_READ_FIELD_NUMBER: _ClassVar[int]
    LAG_US_FIELD_NUMBER: _ClassVar[int]
    query_id: str
    sql: str
    client: str
    started_us: int
    stage: str
    rows_gathered: int
    size_bytes_gathered: int
    user: str
    shards_done: int
    shards_total: int
    rows_read: int
    lag_us: int
    def __init__(self, query_id: _Optional[str] = ..., sql: _Optional[str] = ..., client: _Optional[str] = ..., started_us: _Optional[int] = ..., stage: _Optional[str] = ..., rows_gathered: _Optional[int] = ..., size_bytes_gathered: _Optional[int] = ..., user: _Optional[str] = ..., shards_done: _Optional[int] = ..., shards_total: _Optional[int] = ..., rows_read: _Optional[int] = ..., lag_us: _Optional[int] = ...) -> None: ...

class ListQueriesResponse(_message.Message):
    __slots__ = ("queries", "last_runs")
    QUERIES_FIELD_NUMBER: _ClassVar[int]
    LAST_RUNS_FIELD_NUMBER: _ClassVar[int]
    queries: _containers.RepeatedCompositeFieldContainer[RunningQuery]
    last_runs: _containers.RepeatedCompositeFieldContainer[LastRun]
    def __init__(self, queries: _Optional[_Iterable[_Union[RunningQuery, _Mapping]]] = ..., last_runs: _Optional[_Iterable[_Union[LastRun, _Mapping]]] = ...) -> None: ...

class LastRun(_message.Message):
    __slots__ = ("name", "version", "sql_hash", "time_us", "failed")
    NAME_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    SQL_HASH_FIELD_NUMBER: _ClassVar[int]
    TIME_US_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    name: str
    version: int
    sql_hash: int
    time_us: int
    failed: bool
    def __init__(self, name: _Optional[str] = ..., version: _Optional[int] = ..., sql_hash: _Optional[int] = ..., time_us: _Optional[int] = ..., failed: _Optional[bool] = ...) -> None: ...

class CancelQueryRequest(_message.Message):
    __slots__ = ("query_id", "this_process")
    QUERY_ID_FIELD_NUMBER: _ClassVar[int]
    THIS_PROCESS_FIELD_NUMBER: _ClassVar[int]
    query_id: str
    this_process: bool
    def __init__(self, query_id: _Optional[str] = ..., this_process: _Optional[bool] = ...) -> None: ...

class CancelQueryResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class DescribeCollectionRequest(_message.Message):
    __slots__ = ("name", "session")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SESSION_FIELD_NUMBER: _ClassVar[int]
    name: str
    session: str
    def __init__(self, name: _Optional[str] = ..., session: _Optional[str] = ...) -> None: ...

class Column(_message.Message):
    __slots__ = ("path", "sql_type", "types")
    PATH_FIELD_NUMBER: _ClassVar[int]
    SQL_TYPE_FIELD_NUMBER: _ClassVar[int]
    TYPES_FIELD_NUMBER: _ClassVar[int]
    path: str
    sql_type: str
    types: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, path: _Optional[str] = ..., sql_type: _Optional[str] = ..., types: _Optional[_Iterable[str]] = ...) -> None: ...

class DescribeCollectionResponse(_message.Message):
    __slots__ = ("collection", "columns", "overflow")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    COLUMNS_FIELD_NUMBER: _ClassVar[int]
    OVERFLOW_FIELD_NUMBER: _ClassVar[int]
    collection: _catalog_pb2.Collection
    columns: _containers.RepeatedCompositeFieldContainer[Column]
    overflow: bool
    def __init__(self, collection: _Optional[_Union[_catalog_pb2.Collection, _Mapping]] = ..., columns: _Optional[_Iterable[_Union[Column, _Mapping]]] = ..., overflow: _Optional[bool] = ...) -> None: ...

class StatusRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class SourceLag(_message.Message):
    __slots__ = ("collection", "source", "partition", "next_offset", "end_offset", "lag_us", "applied_log_time_us", "begin_offset")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    SOURCE_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    NEXT_OFFSET_FIELD_NUMBER: _ClassVar[int]
    END_OFFSET_FIELD_NUMBER: _ClassVar[int]
    LAG_US_FIELD_NUMBER: _ClassVar[int]
    APPLIED_LOG_TIME_US_FIELD_NUMBER: _ClassVar[int]
    BEGIN_OFFSET_FIELD_NUMBER: _ClassVar[int]
    collection: str
    source: str
    partition: int
    next_offset: int
    end_offset: int
    lag_us: int
    applied_log_time_us: int
    begin_offset: int
    def __init__(self, collection: _Optional[str] = ..., source: _Optional[str] = ..., partition: _Optional[int] = ..., next_offset: _Optional[int] = ..., end_offset: _Optional[int] = ..., lag_us: _Optional[int] = ..., applied_log_time_us: _Optional[int] = ..., begin_offset: _Optional[int] = ...) -> None: ...

class ControllerState(_message.Message):
    __slots__ = ("node_id", "address", "live", "leader")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    ADDRESS_FIELD_NUMBER: _ClassVar[int]
    LIVE_FIELD_NUMBER: _ClassVar[int]
    LEADER_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    address: str
    live: bool
    leader: bool
    def __init__(self, node_id: _Optional[str] = ..., address: _Optional[str] = ..., live: _Optional[bool] = ..., leader: _Optional[bool] = ...) -> None: ...

class StatusResponse(_message.Message):
    __slots__ = ("catalog", "leaves", "tailers", "lags", "unreachable", "controllers", "saved", "problems", "warnings", "machines")
    CATALOG_FIELD_NUMBER: _ClassVar[int]
    LEAVES_FIELD_NUMBER: _ClassVar[int]
    TAILERS_FIELD_NUMBER: _ClassVar[int]
    LAGS_FIELD_NUMBER: _ClassVar[int]
    UNREACHABLE_FIELD_NUMBER: _ClassVar[int]
    CONTROLLERS_FIELD_NUMBER: _ClassVar[int]
    SAVED_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    MACHINES_FIELD_NUMBER: _ClassVar[int]
    catalog: _catalog_pb2.CatalogSnapshot
    leaves: _containers.RepeatedCompositeFieldContainer[_leaf_pb2.DescribeLeafResponse]
    tailers: _containers.RepeatedCompositeFieldContainer[_tailer_pb2.DescribeTailerResponse]
    lags: _containers.RepeatedCompositeFieldContainer[SourceLag]
    unreachable: _containers.RepeatedScalarFieldContainer[str]
    controllers: _containers.RepeatedCompositeFieldContainer[ControllerState]
    saved: _common_pb2.SavedState
    problems: _containers.RepeatedCompositeFieldContainer[_common_pb2.Problem]
    warnings: _containers.RepeatedScalarFieldContainer[str]
    machines: _containers.RepeatedCompositeFieldContainer[_common_pb2.Machine]
    def __init__(self, catalog: _Optional[_Union[_catalog_pb2.CatalogSnapshot, _Mapping]] = ..., leaves: _Optional[_Iterable[_Union[_leaf_pb2.DescribeLeafResponse, _Mapping]]] = ..., tailers: _Optional[_Iterable[_Union[_tailer_pb2.DescribeTailerResponse, _Mapping]]] = ..., lags: _Optional[_Iterable[_Union[SourceLag, _Mapping]]] = ..., unreachable: _Optional[_Iterable[str]] = ..., controllers: _Optional[_Iterable[_Union[ControllerState, _Mapping]]] = ..., saved: _Optional[_Union[_common_pb2.SavedState, _Mapping]] = ..., problems: _Optional[_Iterable[_Union[_common_pb2.Problem, _Mapping]]] = ..., warnings: _Optional[_Iterable[str]] = ..., machines: _Optional[_Iterable[_Union[_common_pb2.Machine, _Mapping]]] = ...) -> None: ...
