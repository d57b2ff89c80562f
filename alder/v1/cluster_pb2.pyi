from alder.v1 import access_pb2 as _access_pb2
from alder.v1 import catalog_pb2 as _catalog_pb2
from alder.v1 import common_pb2 as _common_pb2
from alder.v1 import leaf_pb2 as _leaf_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Measure(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    MEASURE_UNSPECIFIED: _ClassVar[Measure]
    MEASURE_BYTES: _ClassVar[Measure]
    MEASURE_ROWS: _ClassVar[Measure]
    MEASURE_LOAD: _ClassVar[Measure]

class JobKind(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    JOB_KIND_UNSPECIFIED: _ClassVar[JobKind]
    JOB_KIND_MOVE: _ClassVar[JobKind]
    JOB_KIND_SPLIT: _ClassVar[JobKind]
    JOB_KIND_MERGE: _ClassVar[JobKind]
    JOB_KIND_REBALANCE: _ClassVar[JobKind]
    JOB_KIND_DRAIN: _ClassVar[JobKind]
    JOB_KIND_REPLICATE: _ClassVar[JobKind]

class OperationStep(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    OPERATION_STEP_WAITING: _ClassVar[OperationStep]
    OPERATION_STEP_COPYING: _ClassVar[OperationStep]
    OPERATION_STEP_CATCHING_UP: _ClassVar[OperationStep]
    OPERATION_STEP_VERIFYING: _ClassVar[OperationStep]
    OPERATION_STEP_DRAINING: _ClassVar[OperationStep]
    OPERATION_STEP_DROPPING: _ClassVar[OperationStep]
    OPERATION_STEP_DONE: _ClassVar[OperationStep]
    OPERATION_STEP_UNDOING: _ClassVar[OperationStep]
    OPERATION_STEP_UNDONE: _ClassVar[OperationStep]

class JobState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    JOB_STATE_PLANNED: _ClassVar[JobState]
    JOB_STATE_RUNNING: _ClassVar[JobState]
    JOB_STATE_PAUSED: _ClassVar[JobState]
    JOB_STATE_CANCELLING: _ClassVar[JobState]
    JOB_STATE_DONE: _ClassVar[JobState]
    JOB_STATE_CANCELLED: _ClassVar[JobState]
    JOB_STATE_FAILED: _ClassVar[JobState]

class NodeChange(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    NODE_CHANGE_UNSPECIFIED: _ClassVar[NodeChange]
    NODE_CHANGE_UNDRAIN: _ClassVar[NodeChange]
    NODE_CHANGE_REMOVE: _ClassVar[NodeChange]
MEASURE_UNSPECIFIED: Measure
MEASURE_BYTES: Measure
MEASURE_ROWS: Measure
MEASURE_LOAD: Measure
JOB_KIND_UNSPECIFIED: JobKind
JOB_KIND_MOVE: JobKind
JOB_KIND_SPLIT: JobKind
JOB_KIND_MERGE: JobKind
JOB_KIND_REBALANCE: JobKind
JOB_KIND_DRAIN: JobKind
JOB_KIND_REPLICATE: JobKind
OPERATION_STEP_WAITING: OperationStep
OPERATION_STEP_COPYING: OperationStep
OPERATION_STEP_CATCHING_UP: OperationStep
OPERATION_STEP_VERIFYING: OperationStep
OPERATION_STEP_DRAINING: OperationStep
OPERATION_STEP_DROPPING: OperationStep
OPERATION_STEP_DONE: OperationStep
OPERATION_STEP_UNDOING: OperationStep
OPERATION_STEP_UNDONE: OperationStep
JOB_STATE_PLANNED: JobState
JOB_STATE_RUNNING: JobState
JOB_STATE_PAUSED: JobState
JOB_STATE_CANCELLING: JobState
JOB_STATE_DONE: JobState
JOB_STATE_CANCELLED: JobState
JOB_STATE_FAILED: JobState
NODE_CHANGE_UNSPECIFIED: NodeChange
NODE_CHANGE_UNDRAIN: NodeChange
NODE_CHANGE_REMOVE: NodeChange

class DiscardReplicasRequest(_message.Message):
    __slots__ = ("collection", "collection_id", "shard", "wrong_leaves", "right_leaves")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    COLLECTION_ID_FIELD_NUMBER: _ClassVar[int]
    SHARD_FIELD_NUMBER: _ClassVar[int]
    WRONG_LEAVES_FIELD_NUMBER: _ClassVar[int]
    RIGHT_LEAVES_FIELD_NUMBER: _ClassVar[int]
    collection: str
    collection_id: int
    shard: int
    wrong_leaves: _containers.RepeatedScalarFieldContainer[str]
    right_leaves: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, collection: _Optional[str] = ..., collection_id: _Optional[int] = ..., shard: _Optional[int] = ..., wrong_leaves: _Optional[_Iterable[str]] = ..., right_leaves: _Optional[_Iterable[str]] = ...) -> None: ...

class PromoteRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class GiveUpObjectsRequest(_message.Message):
    __slots__ = ("collection", "dry_run")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    DRY_RUN_FIELD_NUMBER: _ClassVar[int]
    collection: str
    dry_run: bool
    def __init__(self, collection: _Optional[str] = ..., dry_run: _Optional[bool] = ...) -> None: ...

class GiveUpObjectsResponse(_message.Message):
    __slots__ = ("segments", "rows", "records")
    SEGMENTS_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    segments: int
    rows: int
    records: int
    def __init__(self, segments: _Optional[int] = ..., rows: _Optional[int] = ..., records: _Optional[int] = ...) -> None: ...

class DescribeClusterRequest(_message.Message):
    __slots__ = ("only_problems", "with_machine")
    ONLY_PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    WITH_MACHINE_FIELD_NUMBER: _ClassVar[int]
    only_problems: bool
    with_machine: bool
    def __init__(self, only_problems: _Optional[bool] = ..., with_machine: _Optional[bool] = ...) -> None: ...

class DescribeClusterResponse(_message.Message):
    __slots__ = ("catalog", "leaves", "auto_balance", "problems", "controller_id", "saved", "machine")
    class LeavesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: _leaf_pb2.ReplicasResponse
        def __init__(self, key: _Optional[str] = ..., value: _Optional[_Union[_leaf_pb2.ReplicasResponse, _Mapping]] = ...) -> None: ...
    CATALOG_FIELD_NUMBER: _ClassVar[int]
    LEAVES_FIELD_NUMBER: _ClassVar[int]
    AUTO_BALANCE_FIELD_NUMBER: _ClassVar[int]
    PROBLEMS_FIELD_NUMBER: _ClassVar[int]
    CONTROLLER_ID_FIELD_NUMBER: _ClassVar[int]
    SAVED_FIELD_NUMBER: _ClassVar[int]
    MACHINE_FIELD_NUMBER: _ClassVar[int]
    catalog: _catalog_pb2.CatalogSnapshot
    leaves: _containers.MessageMap[str, _leaf_pb2.ReplicasResponse]
    auto_balance: AutoBalance
    problems: _containers.RepeatedCompositeFieldContainer[_common_pb2.Problem]
    controller_id: str
    saved: _common_pb2.SavedState
    machine: _common_pb2.Machine
    def __init__(self, catalog: _Optional[_Union[_catalog_pb2.CatalogSnapshot, _Mapping]] = ..., leaves: _Optional[_Mapping[str, _leaf_pb2.ReplicasResponse]] = ..., auto_balance: _Optional[_Union[AutoBalance, _Mapping]] = ..., problems: _Optional[_Iterable[_Union[_common_pb2.Problem, _Mapping]]] = ..., controller_id: _Optional[str] = ..., saved: _Optional[_Union[_common_pb2.SavedState, _Mapping]] = ..., machine: _Optional[_Union[_common_pb2.Machine, _Mapping]] = ...) -> None: ...

class PlanJobRequest(_message.Message):
    __slots__ = ("kind", "collection", "shards", "from_leaves", "to_leaf", "by", "min_serving", "max_concurrent")
    KIND_FIELD_NUMBER: _ClassVar[int]
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    SHARDS_FIELD_NUMBER: _ClassVar[int]
    FROM_LEAVES_FIELD_NUMBER: _ClassVar[int]
    TO_LEAF_FIELD_NUMBER: _ClassVar[int]
    BY_FIELD_NUMBER: _ClassVar[int]
    MIN_SERVING_FIELD_NUMBER: _ClassVar[int]
    MAX_CONCURRENT_FIELD_NUMBER: _ClassVar[int]
    kind: JobKind
    collection: str
    shards: _containers.RepeatedScalarFieldContainer[int]
    from_leaves: _containers.RepeatedScalarFieldContainer[str]
    to_leaf: str
    by: Measure
    min_serving: int
    max_concurrent: int
    def __init__(self, kind: _Optional[_Union[JobKind, str]] = ..., collection: _Optional[str] = ..., shards: _Optional[_Iterable[int]] = ..., from_leaves: _Optional[_Iterable[str]] = ..., to_leaf: _Optional[str] = ..., by: _Optional[_Union[Measure, str]] = ..., min_serving: _Optional[int] = ..., max_concurrent: _Optional[int] = ...) -> None: ...

class Operation(_message.Message):
    __slots__ = ("collection", "collection_id", "added", "removed", "size_bytes", "estimated_s", "serving_min", "step", "detail", "orphaned")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    COLLECTION_ID_FIELD_NUMBER: _ClassVar[int]
    ADDED_FIELD_NUMBER: _ClassVar[int]
    REMOVED_FIELD_NUMBER: _ClassVar[int]
    SIZE_BYTES_FIELD_NUMBER: _ClassVar[int]
    ESTIMATED_S_FIELD_NUMBER: _ClassVar[int]
    SERVING_MIN_FIELD_NUMBER: _ClassVar[int]
    STEP_FIELD_NUMBER: _ClassVar[int]
    DETAIL_FIELD_NUMBER: _ClassVar[int]
    ORPHANED_FIELD_NUMBER: _ClassVar[int]
    collection: str
    collection_id: int
    added: _containers.RepeatedCompositeFieldContainer[_catalog_pb2.Replica]
    removed: _containers.RepeatedCompositeFieldContainer[_catalog_pb2.Replica]
    size_bytes: int
    estimated_s: float
    serving_min: int
    step: OperationStep
    detail: str
    orphaned: bool
    def __init__(self, collection: _Optional[str] = ..., collection_id: _Optional[int] = ..., added: _Optional[_Iterable[_Union[_catalog_pb2.Replica, _Mapping]]] = ..., removed: _Optional[_Iterable[_Union[_catalog_pb2.Replica, _Mapping]]] = ..., size_bytes: _Optional[int] = ..., estimated_s: _Optional[float] = ..., serving_min: _Optional[int] = ..., step: _Optional[_Union[OperationStep, str]] = ..., detail: _Optional[str] = ..., orphaned: _Optional[bool] = ...) -> None: ...

class Job(_message.Message):
    __slots__ = ("job_id", "plan_id", "kind", "state", "operations", "drained_leaves", "min_serving", "max_concurrent", "estimated_s", "automatic", "created_us", "ended_us")
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    PLAN_ID_FIELD_NUMBER: _ClassVar[int]
    KIND_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    OPERATIONS_FIELD_NUMBER: _ClassVar[int]
    DRAINED_LEAVES_FIELD_NUMBER: _ClassVar[int]
    MIN_SERVING_FIELD_NUMBER: _ClassVar[int]
    MAX_CONCURRENT_FIELD_NUMBER: _ClassVar[int]
    ESTIMATED_S_FIELD_NUMBER: _ClassVar[int]
    AUTOMATIC_FIELD_NUMBER: _ClassVar[int]
    CREATED_US_FIELD_NUMBER: _ClassVar[int]
    ENDED_US_FIELD_NUMBER: _ClassVar[int]
    job_id: int
    plan_id: str
    kind: JobKind
    state: JobState
    operations: _containers.RepeatedCompositeFieldContainer[Operation]
    drained_leaves: _containers.RepeatedScalarFieldContainer[str]
    min_serving: int
    max_concurrent: int
    estimated_s: float
    automatic: bool
    created_us: int
    ended_us: int
    def __init__(self, job_id: _Optional[int] = ..., plan_id: _Optional[str] = ..., kind: _Optional[_Union[JobKind, str]] = ..., state: _Optional[_Union[JobState, str]] = ..., operations: _Optional[_Iterable[_Union[Operation, _Mapping]]] = ..., drained_leaves: _Optional[_Iterable[str]] = ..., min_serving: _Optional[int] = ..., max_concurrent: _Optional[int] = ..., estimated_s: _Optional[float] = ..., automatic: _Optional[bool] = ..., created_us: _Optional[int] = ..., ended_us: _Optional[int] = ...) -> None: ...

class ListJobsRequest(_message.Message):
    __slots__ = ("job_id", "wait_ms")
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    WAIT_MS_FIELD_NUMBER: _ClassVar[int]
    job_id: int
    wait_ms: int
    def __init__(self, job_id: _Optional[int] = ..., wait_ms: _Optional[int] = ...) -> None: ...

class ListJobsResponse(_message.Message):
    __slots__ = ("jobs",)
    JOBS_FIELD_NUMBER: _ClassVar[int]
    jobs: _containers.RepeatedCompositeFieldContainer[Job]
    def __init__(self, jobs: _Optional[_Iterable[_Union[Job, _Mapping]]] = ...) -> None: ...

class ChangeJobRequest(_message.Message):
    __slots__ = ("job_id", "state")
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    job_id: int
    state: JobState
    def __init__(self, job_id: _Optional[int] = ..., state: _Optional[_Union[JobState, str]] = ...) -> None: ...

class SetReplicasRequest(_message.Message):
    __slots__ = ("collection", "replicas")
    COLLECTION_FIELD_NUMBER: _ClassVar[int]
    REPLICAS_FIELD_NUMBER: _ClassVar[int]
    collection: str
    replicas: int
    def __init__(self, collection: _Optional[str] = ..., replicas: _Optional[int] = ...) -> None: ...

class ChangeNodeRequest(_message.Message):
    __slots__ = ("node_id", "change")
    NODE_ID_FIELD_NUMBER: _ClassVar[int]
    CHANGE_FIELD_NUMBER: _ClassVar[int]
    node_id: str
    change: NodeChange
    def __init__(self, node_id: _Optional[str] = ..., change: _Optional[_Union[NodeChange, str]] = ...) -> None: ...

class AutoBalance(_message.Message):
    __slots__ = ("enabled", "by", "min_serving", "max_concurrent")
    ENABLED_FIELD_NUMBER: _ClassVar[int]
    BY_FIELD_NUMBER: _ClassVar[int]
    MIN_SERVING_FIELD_NUMBER: _ClassVar[int]
    MAX_CONCURRENT_FIELD_NUMBER: _ClassVar[int]
    enabled: bool
    by: Measure
    min_serving: int
    max_concurrent: int
    def __init__(self, enabled: _Optional[bool] = ..., by: _Optional[_Union[Measure, str]] = ..., min_serving: _Optional[int] = ..., max_concurrent: _Optional[int] = ...) -> None: ...

class ClusterChanged(_message.Message):
    __slots__ = ("revision",)
    REVISION_FIELD_NUMBER: _ClassVar[int]
    revision: int
    def __init__(self, revision: _Optional[int] = ...) -> None: ...
