from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Grant(_message.Message):
    __slots__ = ("right", "pattern")
    RIGHT_FIELD_NUMBER: _ClassVar[int]
    PATTERN_FIELD_NUMBER: _ClassVar[int]
    right: str
    pattern: str
    def __init__(self, right: _Optional[str] = ..., pattern: _Optional[str] = ...) -> None: ...

class Quotas(_message.Message):
    __slots__ = ("concurrent_queries", "query_time_s", "query_memory_bytes", "append_bytes_per_s", "collections", "alerts", "stored_bytes")
    CONCURRENT_QUERIES_FIELD_NUMBER: _ClassVar[int]
    QUERY_TIME_S_FIELD_NUMBER: _ClassVar[int]
    QUERY_MEMORY_BYTES_FIELD_NUMBER: _ClassVar[int]
    APPEND_BYTES_PER_S_FIELD_NUMBER: _ClassVar[int]
    COLLECTIONS_FIELD_NUMBER: _ClassVar[int]
    ALERTS_FIELD_NUMBER: _ClassVar[int]
    STORED_BYTES_FIELD_NUMBER: _ClassVar[int]
    concurrent_queries: int
    query_time_s: float
    query_memory_bytes: int
    append_bytes_per_s: int
    collections: int
    alerts: int
    stored_bytes: int
    def __init__(self, concurrent_queries: _Optional[int] = ..., query_time_s: _Optional[float] = ..., query_memory_bytes: _Optional[int] = ..., append_bytes_per_s: _Optional[int] = ..., collections: _Optional[int] = ..., alerts: _Optional[int] = ..., stored_bytes: _Optional[int] = ...) -> None: ...

class Role(_message.Message):
    __slots__ = ("grants", "quotas", "later_grants")
    GRANTS_FIELD_NUMBER: _ClassVar[int]
    QUOTAS_FIELD_NUMBER: _ClassVar[int]
    LATER_GRANTS_FIELD_NUMBER: _ClassVar[int]
    grants: _containers.RepeatedCompositeFieldContainer[Grant]
    quotas: Quotas
    later_grants: _containers.RepeatedCompositeFieldContainer[Grant]
    def __init__(self, grants: _Optional[_Iterable[_Union[Grant, _Mapping]]] = ..., quotas: _Optional[_Union[Quotas, _Mapping]] = ..., later_grants: _Optional[_Iterable[_Union[Grant, _Mapping]]] = ...) -> None: ...

class User(_message.Message):
    __slots__ = ("roles",)
    ROLES_FIELD_NUMBER: _ClassVar[int]
    roles: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, roles: _Optional[_Iterable[str]] = ...) -> None: ...

class TokenHashes(_message.Message):
    __slots__ = ("sha256", "stored_key", "server_key")
    SHA256_FIELD_NUMBER: _ClassVar[int]
    STORED_KEY_FIELD_NUMBER: _ClassVar[int]
    SERVER_KEY_FIELD_NUMBER: _ClassVar[int]
    sha256: bytes
    stored_key: bytes
    server_key: bytes
    def __init__(self, sha256: _Optional[bytes] = ..., stored_key: _Optional[bytes] = ..., server_key: _Optional[bytes] = ...) -> None: ...

class AccessToken(_message.Message):
    __slots__ = ("user", "note", "created_us", "expires_us", "hashes", "is_held")
    USER_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    CREATED_US_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_US_FIELD_NUMBER: _ClassVar[int]
    HASHES_FIELD_NUMBER: _ClassVar[int]
    IS_HELD_FIELD_NUMBER: _ClassVar[int]
    user: str
    note: str
    created_us: int
    expires_us: int
    hashes: TokenHashes
    is_held: bool
    def __init__(self, user: _Optional[str] = ..., note: _Optional[str] = ..., created_us: _Optional[int] = ..., expires_us: _Optional[int] = ..., hashes: _Optional[_Union[TokenHashes, _Mapping]] = ..., is_held: _Optional[bool] = ...) -> None: ...

class AccessList(_message.Message):
    __slots__ = ("users", "roles", "tokens", "salt_seed", "is_held")
    class UsersEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: User
        def __init__(self, key: _Optional[str] = ..., value: _Optional[_Union[User, _Mapping]] = ...) -> None: ...
    class RolesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: Role
        def __init__(self, key: _Optional[str] = ..., value: _Optional[_Union[Role, _Mapping]] = ...) -> None: ...
    class TokensEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: AccessToken
        def __init__(self, key: _Optional[str] = ..., value: _Optional[_Union[AccessToken, _Mapping]] = ...) -> None: ...
    USERS_FIELD_NUMBER: _ClassVar[int]
    ROLES_FIELD_NUMBER: _ClassVar[int]
    TOKENS_FIELD_NUMBER: _ClassVar[int]
    SALT_SEED_FIELD_NUMBER: _ClassVar[int]
    IS_HELD_FIELD_NUMBER: _ClassVar[int]
    users: _containers.MessageMap[str, User]
    roles: _containers.MessageMap[str, Role]
    tokens: _containers.MessageMap[str, AccessToken]
    salt_seed: bytes
    is_held: bool
    def __init__(self, users: _Optional[_Mapping[str, User]] = ..., roles: _Optional[_Mapping[str, Role]] = ..., tokens: _Optional[_Mapping[str, AccessToken]] = ..., salt_seed: _Optional[bytes] = ..., is_held: _Optional[bool] = ...) -> None: ...

class Publisher(_message.Message):
    __slots__ = ("user", "claimed_roles")
    USER_FIELD_NUMBER: _ClassVar[int]
    CLAIMED_ROLES_FIELD_NUMBER: _ClassVar[int]
    user: str
    claimed_roles: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, user: _Optional[str] = ..., claimed_roles: _Optional[_Iterable[str]] = ...) -> None: ...

class CreateTokenRequest(_message.Message):
    __slots__ = ("user", "roles", "lifetime_us", "note")
    USER_FIELD_NUMBER: _ClassVar[int]
    ROLES_FIELD_NUMBER: _ClassVar[int]
    LIFETIME_US_FIELD_NUMBER: _ClassVar[int]
    NOTE_FIELD_NUMBER: _ClassVar[int]
    user: str
    roles: _containers.RepeatedScalarFieldContainer[str]
    lifetime_us: int
    note: str
    def __init__(self, user: _Optional[str] = ..., roles: _Optional[_Iterable[str]] = ..., lifetime_us: _Optional[int] = ..., note: _Optional[str] = ...) -> None: ...

class CreateTokenResponse(_message.Message):
    __slots__ = ("token_id", "secret", "token", "revision")
    TOKEN_ID_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    TOKEN_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    token_id: str
    secret: str
    token: AccessToken
    revision: int
    def __init__(self, token_id: _Optional[str] = ..., secret: _Optional[str] = ..., token: _Optional[_Union[AccessToken, _Mapping]] = ..., revision: _Optional[int] = ...) -> None: ...

class RevokeTokenRequest(_message.Message):
    __slots__ = ("token_id",)
    TOKEN_ID_FIELD_NUMBER: _ClassVar[int]
    token_id: str
    def __init__(self, token_id: _Optional[str] = ...) -> None: ...

class ChangeRoleRequest(_message.Message):
    __slots__ = ("role", "granted", "revoked", "drop", "quotas")
    ROLE_FIELD_NUMBER: _ClassVar[int]
    GRANTED_FIELD_NUMBER: _ClassVar[int]
    REVOKED_FIELD_NUMBER: _ClassVar[int]
    DROP_FIELD_NUMBER: _ClassVar[int]
    QUOTAS_FIELD_NUMBER: _ClassVar[int]
    role: str
    granted: _containers.RepeatedCompositeFieldContainer[Grant]
    revoked: _containers.RepeatedCompositeFieldContainer[Grant]
    drop: bool
    quotas: Quotas
    def __init__(self, role: _Optional[str] = ..., granted: _Optional[_Iterable[_Union[Grant, _Mapping]]] = ..., revoked: _Optional[_Iterable[_Union[Grant, _Mapping]]] = ..., drop: _Optional[bool] = ..., quotas: _Optional[_Union[Quotas, _Mapping]] = ...) -> None: ...

class ChangeUserRequest(_message.Message):
    __slots__ = ("user", "assigned", "unassigned", "drop")
    USER_FIELD_NUMBER: _ClassVar[int]
    ASSIGNED_FIELD_NUMBER: _ClassVar[int]
    UNASSIGNED_FIELD_NUMBER: _ClassVar[int]
    DROP_FIELD_NUMBER: _ClassVar[int]
    user: str
    assigned: _containers.RepeatedScalarFieldContainer[str]
    unassigned: _containers.RepeatedScalarFieldContainer[str]
    drop: bool
    def __init__(self, user: _Optional[str] = ..., assigned: _Optional[_Iterable[str]] = ..., unassigned: _Optional[_Iterable[str]] = ..., drop: _Optional[bool] = ...) -> None: ...

class AccessChanged(_message.Message):
    __slots__ = ("revision",)
    REVISION_FIELD_NUMBER: _ClassVar[int]
    revision: int
    def __init__(self, revision: _Optional[int] = ...) -> None: ...

class DescribeAccessRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class WhoAmIRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class WhoAmIResponse(_message.Message):
    __slots__ = ("user", "roles", "grants", "quotas", "later_grants")
    USER_FIELD_NUMBER: _ClassVar[int]
    ROLES_FIELD_NUMBER: _ClassVar[int]
    GRANTS_FIELD_NUMBER: _ClassVar[int]
    QUOTAS_FIELD_NUMBER: _ClassVar[int]
    LATER_GRANTS_FIELD_NUMBER: _ClassVar[int]
    user: str
    roles: _containers.RepeatedScalarFieldContainer[str]
    grants: _containers.RepeatedCompositeFieldContainer[Grant]
    quotas: Quotas
    later_grants: _containers.RepeatedCompositeFieldContainer[Grant]
    def __init__(self, user: _Optional[str] = ..., roles: _Optional[_Iterable[str]] = ..., grants: _Optional[_Iterable[_Union[Grant, _Mapping]]] = ..., quotas: _Optional[_Union[Quotas, _Mapping]] = ..., later_grants: _Optional[_Iterable[_Union[Grant, _Mapping]]] = ...) -> None: ...
