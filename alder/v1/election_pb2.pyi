from alder.v1 import alert_pb2 as _alert_pb2
from alder.v1 import catalog_pb2 as _catalog_pb2
from alder.v1 import cluster_pb2 as _cluster_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class LeaderRecord(_message.Message):
    __slots__ = ("holder", "term", "token", "sequence", "lease_ms", "parts")
    HOLDER_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    LEASE_MS_FIELD_NUMBER: _ClassVar[int]
    PARTS_FIELD_NUMBER: _ClassVar[int]
    holder: str
    term: int
    token: str
    sequence: int
    lease_ms: int
    parts: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, holder: _Optional[str] = ..., term: _Optional[int] = ..., token: _Optional[str] = ..., sequence: _Optional[int] = ..., lease_ms: _Optional[int] = ..., parts: _Optional[_Iterable[str]] = ...) -> None: ...

class StoredCatalog(_message.Message):
    __slots__ = ("snapshot", "next_collection_id", "jobs", "auto_balance", "alerts")
    SNAPSHOT_FIELD_NUMBER: _ClassVar[int]
    NEXT_COLLECTION_ID_FIELD_NUMBER: _ClassVar[int]
    JOBS_FIELD_NUMBER: _ClassVar[int]
    AUTO_BALANCE_FIELD_NUMBER: _ClassVar[int]
    ALERTS_FIELD_NUMBER: _ClassVar[int]
    snapshot: _catalog_pb2.CatalogSnapshot
    next_collection_id: int
    jobs: _containers.RepeatedCompositeFieldContainer[_cluster_pb2.Job]
    auto_balance: _cluster_pb2.AutoBalance
    alerts: _containers.RepeatedCompositeFieldContainer[_alert_pb2.Alert]
    def __init__(self, snapshot: _Optional[_Union[_catalog_pb2.CatalogSnapshot, _Mapping]] = ..., next_collection_id: _Optional[int] = ..., jobs: _Optional[_Iterable[_Union[_cluster_pb2.Job, _Mapping]]] = ..., auto_balance: _Optional[_Union[_cluster_pb2.AutoBalance, _Mapping]] = ..., alerts: _Optional[_Iterable[_Union[_alert_pb2.Alert, _Mapping]]] = ...) -> None: ...
