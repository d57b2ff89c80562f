"""The Python client: DB-API 2.0 over gRPC, with results as Arrow or Python values.

``connect()`` returns a connection. The connection's ``execute`` runs a query and returns a cursor;
its ``append`` adds documents and returns a position token. Errors are the exceptions of DB-API 2.0;
each is also an :class:`alder.errors.AlderError`, whose ``reason`` says why the call failed.
``connect_async()`` returns a connection for asyncio.
"""

from typing import Final

from alder.client.async_connection import AsyncConnection, connect_async
from alder.client.async_cursor import AsyncCursor
from alder.client.cluster.calls import Cluster
from alder.client.cluster.status import ClusterStatus, PartitionLag
from alder.client.connection import Connection, connect
from alder.client.cursor import Cursor
from alder.client.model import (
    CollectionDescription,
    QuarantinedRecord,
    RecordPosition,
    Redriven,
    RunningQuery,
)
from alder.client.parts import Part
from alder.client.results import CollectionInfo, ResultInfo
from alder.client.settings import Settings
from alder.client.subscriptions import Changes, Subscription
from alder.client.token import Token
from alder.client.values import (
    BINARY,
    DATETIME,
    NUMBER,
    ROWID,
    STRING,
    Binary,
    Date,
    DateFromTicks,
    Time,
    TimeFromTicks,
    Timestamp,
    TimestampFromTicks,
)
from alder.client.writer import AsyncWriter, Writer
from alder.conversion.documents import TruncatedDocument
from alder.conversion.rejections import Rejection
from alder.dbapi_errors import (
    DatabaseError,
    DataError,
    Error,
    IntegrityError,
    InterfaceError,
    InternalError,
    NotSupportedError,
    OperationalError,
    ProgrammingError,
    Warning,
)
from alder.states.jobs import Job, JobState

apilevel: Final = "2.0"
threadsafety: Final = 2
paramstyle: Final = "qmark"

__all__ = [
    "BINARY",
    "DATETIME",
    "NUMBER",
    "ROWID",
    "STRING",
    "AsyncConnection",
    "AsyncCursor",
    "AsyncWriter",
    "Binary",
    "Changes",
    "Cluster",
    "ClusterStatus",
    "CollectionDescription",
    "CollectionInfo",
    "Connection",
    "Cursor",
    "DataError",
    "DatabaseError",
    "Date",
    "DateFromTicks",
    "Error",
    "IntegrityError",
    "InterfaceError",
    "InternalError",
    "Job",
    "JobState",
    "NotSupportedError",
    "OperationalError",
    "Part",
    "PartitionLag",
    "ProgrammingError",
    "QuarantinedRecord",
    "RecordPosition",
    "Redriven",
    "Rejection",
    "ResultInfo",
    "RunningQuery",
    "Settings",
    "Subscription",
    "Time",
    "TimeFromTicks",
    "Timestamp",
    "TimestampFromTicks",
    "Token",
    "TruncatedDocument",
    "Warning",
    "Writer",
    "apilevel",
    "connect",
    "connect_async",
    "paramstyle",
    "threadsafety",
]
