from alder.v1 import common_pb2 as _common_pb2
from alder.v1 import erasure_pb2 as _erasure_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Fold(_message.Message):
    __slots__ = ("since_us", "time_us", "before_us", "settled", "closed_sources", "counted_at", "repeats", "uncounted", "arrivals")
    SINCE_US_FIELD_NUMBER: _ClassVar[int]
    TIME_US_FIELD_NUMBER: _ClassVar[int]
    BEFORE_US_FIELD_NUMBER: _ClassVar[int]
    SETTLED_FIELD_NUMBER: _ClassVar[int]
    CLOSED_SOURCES_FIELD_NUMBER: _ClassVar[int]
    COUNTED_AT_FIELD_NUMBER: _ClassVar[int]
    REPEATS_FIELD_NUMBER: _ClassVar[int]
    UNCOUNTED_FIELD_NUMBER: _ClassVar[int]
    ARRIVALS_FIELD_NUMBER: _ClassVar[int]
    since_us: int
    time_us: int
    before_us: int
    settled: _common_pb2.PositionVector
    closed_sources: _containers.RepeatedScalarFieldContainer[str]
    counted_at: _common_pb2.PositionVector
    repeats: _erasure_pb2.RecordSet
    uncounted: int
    arrivals: _containers.RepeatedCompositeFieldContainer[Arrival]
    def __init__(self, since_us: _Optional[int] = ..., time_us: _Optional[int] = ..., before_us: _Optional[int] = ..., settled: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ..., closed_sources: _Optional[_Iterable[str]] = ..., counted_at: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ..., repeats: _Optional[_Union[_erasure_pb2.RecordSet, _Mapping]] = ..., uncounted: _Optional[int] = ..., arrivals: _Optional[_Iterable[_Union[Arrival, _Mapping]]] = ...) -> None: ...

class Arrival(_message.Message):
    __slots__ = ("time_us", "positions")
    TIME_US_FIELD_NUMBER: _ClassVar[int]
    POSITIONS_FIELD_NUMBER: _ClassVar[int]
    time_us: int
    positions: _common_pb2.PositionVector
    def __init__(self, time_us: _Optional[int] = ..., positions: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ...) -> None: ...
