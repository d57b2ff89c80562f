from alder.v1 import common_pb2 as _common_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class KeyForm(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    KEY_FORM_NORMAL: _ClassVar[KeyForm]
    KEY_FORM_TEXT: _ClassVar[KeyForm]
    KEY_FORM_VERBATIM: _ClassVar[KeyForm]
KEY_FORM_NORMAL: KeyForm
KEY_FORM_TEXT: KeyForm
KEY_FORM_VERBATIM: KeyForm

class Baseline(_message.Message):
    __slots__ = ("rules", "faults", "unrecoverable", "rebuild_id")
    RULES_FIELD_NUMBER: _ClassVar[int]
    FAULTS_FIELD_NUMBER: _ClassVar[int]
    UNRECOVERABLE_FIELD_NUMBER: _ClassVar[int]
    REBUILD_ID_FIELD_NUMBER: _ClassVar[int]
    rules: int
    faults: _containers.RepeatedScalarFieldContainer[str]
    unrecoverable: str
    rebuild_id: int
    def __init__(self, rules: _Optional[int] = ..., faults: _Optional[_Iterable[str]] = ..., unrecoverable: _Optional[str] = ..., rebuild_id: _Optional[int] = ...) -> None: ...

class ReplicaBaseline(_message.Message):
    __slots__ = ("positions", "faults", "obstacle")
    POSITIONS_FIELD_NUMBER: _ClassVar[int]
    FAULTS_FIELD_NUMBER: _ClassVar[int]
    OBSTACLE_FIELD_NUMBER: _ClassVar[int]
    positions: _common_pb2.PositionVector
    faults: _containers.RepeatedScalarFieldContainer[str]
    obstacle: str
    def __init__(self, positions: _Optional[_Union[_common_pb2.PositionVector, _Mapping]] = ..., faults: _Optional[_Iterable[str]] = ..., obstacle: _Optional[str] = ...) -> None: ...
