from alder.v1 import access_pb2 as _access_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class AlertDefinition(_message.Message):
    __slots__ = ("sql", "time_zone", "key", "each_row", "webhook", "reads", "publisher", "position", "sink")
    SQL_FIELD_NUMBER: _ClassVar[int]
    TIME_ZONE_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    EACH_ROW_FIELD_NUMBER: _ClassVar[int]
    WEBHOOK_FIELD_NUMBER: _ClassVar[int]
    READS_FIELD_NUMBER: _ClassVar[int]
    PUBLISHER_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    SINK_FIELD_NUMBER: _ClassVar[int]
    sql: str
    time_zone: str
    key: _containers.RepeatedScalarFieldContainer[str]
    each_row: bool
    webhook: str
    reads: _containers.RepeatedScalarFieldContainer[str]
    publisher: _access_pb2.Publisher
    position: str
    sink: SinkDefinition
    def __init__(self, sql: _Optional[str] = ..., time_zone: _Optional[str] = ..., key: _Optional[_Iterable[str]] = ..., each_row: _Optional[bool] = ..., webhook: _Optional[str] = ..., reads: _Optional[_Iterable[str]] = ..., publisher: _Optional[_Union[_access_pb2.Publisher, _Mapping]] = ..., position: _Optional[str] = ..., sink: _Optional[_Union[SinkDefinition, _Mapping]] = ...) -> None: ...

class SinkDefinition(_message.Message):
    __slots__ = ("target", "every_us", "without_snapshot")
    TARGET_FIELD_NUMBER: _ClassVar[int]
    EVERY_US_FIELD_NUMBER: _ClassVar[int]
    WITHOUT_SNAPSHOT_FIELD_NUMBER: _ClassVar[int]
    target: str
    every_us: int
    without_snapshot: bool
    def __init__(self, target: _Optional[str] = ..., every_us: _Optional[int] = ..., without_snapshot: _Optional[bool] = ...) -> None: ...

class SinkMark(_message.Message):
    __slots__ = ("sink", "sequence", "position", "rows", "collections")
    SINK_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    COLLECTIONS_FIELD_NUMBER: _ClassVar[int]
    sink: bytes
    sequence: int
    position: str
    rows: int
    collections: bytes
    def __init__(self, sink: _Optional[bytes] = ..., sequence: _Optional[int] = ..., position: _Optional[str] = ..., rows: _Optional[int] = ..., collections: _Optional[bytes] = ...) -> None: ...

class AlertState(_message.Message):
    __slots__ = ("position", "keys", "firing", "error", "mark", "current_us", "is_target_down")
    POSITION_FIELD_NUMBER: _ClassVar[int]
    KEYS_FIELD_NUMBER: _ClassVar[int]
    FIRING_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    MARK_FIELD_NUMBER: _ClassVar[int]
    CURRENT_US_FIELD_NUMBER: _ClassVar[int]
    IS_TARGET_DOWN_FIELD_NUMBER: _ClassVar[int]
    position: str
    keys: bytes
    firing: int
    error: str
    mark: SinkMark
    current_us: int
    is_target_down: bool
    def __init__(self, position: _Optional[str] = ..., keys: _Optional[bytes] = ..., firing: _Optional[int] = ..., error: _Optional[str] = ..., mark: _Optional[_Union[SinkMark, _Mapping]] = ..., current_us: _Optional[int] = ..., is_target_down: _Optional[bool] = ...) -> None: ...

class AlertChanges(_message.Message):
    __slots__ = ("count", "ids", "rows", "offsets")
    class RowsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: str
        def __init__(self, key: _Optional[int] = ..., value: _Optional[str] = ...) -> None: ...
    class OffsetsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: int
        value: str
        def __init__(self, key: _Optional[int] = ..., value: _Optional[str] = ...) -> None: ...
    COUNT_FIELD_NUMBER: _ClassVar[int]
    IDS_FIELD_NUMBER: _ClassVar[int]
    ROWS_FIELD_NUMBER: _ClassVar[int]
    OFFSETS_FIELD_NUMBER: _ClassVar[int]
    count: int
    ids: bytes
    rows: _containers.ScalarMap[int, str]
    offsets: _containers.ScalarMap[int, str]
    def __init__(self, count: _Optional[int] = ..., ids: _Optional[bytes] = ..., rows: _Optional[_Mapping[int, str]] = ..., offsets: _Optional[_Mapping[int, str]] = ...) -> None: ...

class AlertNotification(_message.Message):
    __slots__ = ("id", "sequence", "time_us", "position", "firing", "fired", "resolved", "error", "delivered_us")
    ID_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    TIME_US_FIELD_NUMBER: _ClassVar[int]
    POSITION_FIELD_NUMBER: _ClassVar[int]
    FIRING_FIELD_NUMBER: _ClassVar[int]
    FIRED_FIELD_NUMBER: _ClassVar[int]
    RESOLVED_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    DELIVERED_US_FIELD_NUMBER: _ClassVar[int]
    id: str
    sequence: int
    time_us: int
    position: str
    firing: int
    fired: AlertChanges
    resolved: AlertChanges
    error: str
    delivered_us: int
    def __init__(self, id: _Optional[str] = ..., sequence: _Optional[int] = ..., time_us: _Optional[int] = ..., position: _Optional[str] = ..., firing: _Optional[int] = ..., fired: _Optional[_Union[AlertChanges, _Mapping]] = ..., resolved: _Optional[_Union[AlertChanges, _Mapping]] = ..., error: _Optional[str] = ..., delivered_us: _Optional[int] = ...) -> None: ...

class Alert(_message.Message):
    __slots__ = ("name", "definition", "secret", "generation", "version", "state", "sequence", "pending", "history", "delivery_error", "has_read", "evaluated_us", "is_paused", "is_sink")
    NAME_FIELD_NUMBER: _ClassVar[int]
    DEFINITION_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    SEQUENCE_FIELD_NUMBER: _ClassVar[int]
    PENDING_FIELD_NUMBER: _ClassVar[int]
    HISTORY_FIELD_NUMBER: _ClassVar[int]
    DELIVERY_ERROR_FIELD_NUMBER: _ClassVar[int]
    HAS_READ_FIELD_NUMBER: _ClassVar[int]
    EVALUATED_US_FIELD_NUMBER: _ClassVar[int]
    IS_PAUSED_FIELD_NUMBER: _ClassVar[int]
    IS_SINK_FIELD_NUMBER: _ClassVar[int]
    name: str
    definition: AlertDefinition
    secret: bytes
    generation: int
    version: int
    state: AlertState
    sequence: int
    pending: _containers.RepeatedCompositeFieldContainer[AlertNotification]
    history: _containers.RepeatedCompositeFieldContainer[AlertNotification]
    delivery_error: str
    has_read: _containers.RepeatedScalarFieldContainer[str]
    evaluated_us: int
    is_paused: bool
    is_sink: bool
    def __init__(self, name: _Optional[str] = ..., definition: _Optional[_Union[AlertDefinition, _Mapping]] = ..., secret: _Optional[bytes] = ..., generation: _Optional[int] = ..., version: _Optional[int] = ..., state: _Optional[_Union[AlertState, _Mapping]] = ..., sequence: _Optional[int] = ..., pending: _Optional[_Iterable[_Union[AlertNotification, _Mapping]]] = ..., history: _Optional[_Iterable[_Union[AlertNotification, _Mapping]]] = ..., delivery_error: _Optional[str] = ..., has_read: _Optional[_Iterable[str]] = ..., evaluated_us: _Optional[int] = ..., is_paused: _Optional[bool] = ..., is_sink: _Optional[bool] = ...) -> None: ...

class CreateAlertRequest(_message.Message):
    __slots__ = ("name", "definition", "or_replace", "pause")
    NAME_FIELD_NUMBER: _ClassVar[int]
    DEFINITION_FIELD_NUMBER: _ClassVar[int]
    OR_REPLACE_FIELD_NUMBER: _ClassVar[int]
    PAUSE_FIELD_NUMBER: _ClassVar[int]
    name: str
    definition: AlertDefinition
    or_replace: bool
    pause: bool
    def __init__(self, name: _Optional[str] = ..., definition: _Optional[_Union[AlertDefinition, _Mapping]] = ..., or_replace: _Optional[bool] = ..., pause: _Optional[bool] = ...) -> None: ...

class CreateAlertResponse(_message.Message):
    __slots__ = ("secret",)
    SECRET_FIELD_NUMBER: _ClassVar[int]
    secret: bytes
    def __init__(self, secret: _Optional[bytes] = ...) -> None: ...

class DropAlertRequest(_message.Message):
    __slots__ = ("name", "if_exists", "is_sink")
    NAME_FIELD_NUMBER: _ClassVar[int]
    IF_EXISTS_FIELD_NUMBER: _ClassVar[int]
    IS_SINK_FIELD_NUMBER: _ClassVar[int]
    name: str
    if_exists: bool
    is_sink: bool
    def __init__(self, name: _Optional[str] = ..., if_exists: _Optional[bool] = ..., is_sink: _Optional[bool] = ...) -> None: ...

class DropAlertResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListAlertsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListAlertsResponse(_message.Message):
    __slots__ = ("alerts",)
    ALERTS_FIELD_NUMBER: _ClassVar[int]
    alerts: _containers.RepeatedCompositeFieldContainer[Alert]
    def __init__(self, alerts: _Optional[_Iterable[_Union[Alert, _Mapping]]] = ...) -> None: ...

class ClaimAlertsRequest(_message.Message):
    __slots__ = ("worker", "evaluated_us")
    class EvaluatedUsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    WORKER_FIELD_NUMBER: _ClassVar[int]
    EVALUATED_US_FIELD_NUMBER: _ClassVar[int]
    worker: str
    evaluated_us: _containers.ScalarMap[str, int]
    def __init__(self, worker: _Optional[str] = ..., evaluated_us: _Optional[_Mapping[str, int]] = ...) -> None: ...

class ClaimAlertsResponse(_message.Message):
    __slots__ = ("generations", "renew_ms", "sinks")
    class GenerationsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: int
        def __init__(self, key: _Optional[str] = ..., value: _Optional[int] = ...) -> None: ...
    GENERATIONS_FIELD_NUMBER: _ClassVar[int]
    RENEW_MS_FIELD_NUMBER: _ClassVar[int]
    SINKS_FIELD_NUMBER: _ClassVar[int]
    generations: _containers.ScalarMap[str, int]
    renew_ms: int
    sinks: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, generations: _Optional[_Mapping[str, int]] = ..., renew_ms: _Optional[int] = ..., sinks: _Optional[_Iterable[str]] = ...) -> None: ...

class UpdateAlertRequest(_message.Message):
    __slots__ = ("name", "generation", "version", "state", "notification", "sent", "delivery_error")
    NAME_FIELD_NUMBER: _ClassVar[int]
    GENERATION_FIELD_NUMBER: _ClassVar[int]
    VERSION_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    NOTIFICATION_FIELD_NUMBER: _ClassVar[int]
    SENT_FIELD_NUMBER: _ClassVar[int]
    DELIVERY_ERROR_FIELD_NUMBER: _ClassVar[int]
    name: str
    generation: int
    version: int
    state: AlertState
    notification: AlertNotification
    sent: str
    delivery_error: str
    def __init__(self, name: _Optional[str] = ..., generation: _Optional[int] = ..., version: _Optional[int] = ..., state: _Optional[_Union[AlertState, _Mapping]] = ..., notification: _Optional[_Union[AlertNotification, _Mapping]] = ..., sent: _Optional[str] = ..., delivery_error: _Optional[str] = ...) -> None: ...
