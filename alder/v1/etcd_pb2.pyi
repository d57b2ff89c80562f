from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class EtcdKeys(_message.Message):
    __slots__ = ("key", "end", "keys_only")
    KEY_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    KEYS_ONLY_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    end: bytes
    keys_only: bool
    def __init__(self, key: _Optional[bytes] = ..., end: _Optional[bytes] = ..., keys_only: _Optional[bool] = ...) -> None: ...

class EtcdValues(_message.Message):
    __slots__ = ("values",)
    VALUES_FIELD_NUMBER: _ClassVar[int]
    values: _containers.RepeatedCompositeFieldContainer[EtcdValue]
    def __init__(self, values: _Optional[_Iterable[_Union[EtcdValue, _Mapping]]] = ...) -> None: ...

class EtcdValue(_message.Message):
    __slots__ = ("key", "mod_revision", "value")
    KEY_FIELD_NUMBER: _ClassVar[int]
    MOD_REVISION_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    mod_revision: int
    value: bytes
    def __init__(self, key: _Optional[bytes] = ..., mod_revision: _Optional[int] = ..., value: _Optional[bytes] = ...) -> None: ...

class EtcdTransaction(_message.Message):
    __slots__ = ("condition", "action")
    CONDITION_FIELD_NUMBER: _ClassVar[int]
    ACTION_FIELD_NUMBER: _ClassVar[int]
    condition: EtcdCondition
    action: EtcdAction
    def __init__(self, condition: _Optional[_Union[EtcdCondition, _Mapping]] = ..., action: _Optional[_Union[EtcdAction, _Mapping]] = ...) -> None: ...

class EtcdCondition(_message.Message):
    __slots__ = ("target", "key", "mod_revision")
    TARGET_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    MOD_REVISION_FIELD_NUMBER: _ClassVar[int]
    target: int
    key: bytes
    mod_revision: int
    def __init__(self, target: _Optional[int] = ..., key: _Optional[bytes] = ..., mod_revision: _Optional[int] = ...) -> None: ...

class EtcdAction(_message.Message):
    __slots__ = ("put",)
    PUT_FIELD_NUMBER: _ClassVar[int]
    put: EtcdPut
    def __init__(self, put: _Optional[_Union[EtcdPut, _Mapping]] = ...) -> None: ...

class EtcdPut(_message.Message):
    __slots__ = ("key", "value")
    KEY_FIELD_NUMBER: _ClassVar[int]
    VALUE_FIELD_NUMBER: _ClassVar[int]
    key: bytes
    value: bytes
    def __init__(self, key: _Optional[bytes] = ..., value: _Optional[bytes] = ...) -> None: ...

class EtcdTransactionResult(_message.Message):
    __slots__ = ("header", "succeeded")
    HEADER_FIELD_NUMBER: _ClassVar[int]
    SUCCEEDED_FIELD_NUMBER: _ClassVar[int]
    header: EtcdHeader
    succeeded: bool
    def __init__(self, header: _Optional[_Union[EtcdHeader, _Mapping]] = ..., succeeded: _Optional[bool] = ...) -> None: ...

class EtcdHeader(_message.Message):
    __slots__ = ("revision",)
    REVISION_FIELD_NUMBER: _ClassVar[int]
    revision: int
    def __init__(self, revision: _Optional[int] = ...) -> None: ...
