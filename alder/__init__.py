"""Alder: live analytics on event streams.

Most programs need only :func:`connect`, or :func:`connect_async` with asyncio.
:class:`CollectionSettings` and :class:`IndexSetting` are options for ``create_collection``: how the
new collection stores and indexes its documents. The other names are those that DB-API 2.0 (PEP 249)
requires of a module.

The client is loaded when one of these names is first used, because every Alder process imports this
package and most of them don't need the client.
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from alder.catalog.index_settings import IndexSetting
    from alder.catalog.model import CollectionSettings
    from alder.client import (
        BINARY,
        DATETIME,
        NUMBER,
        ROWID,
        STRING,
        Binary,
        DatabaseError,
        DataError,
        Date,
        DateFromTicks,
        Error,
        IntegrityError,
        InterfaceError,
        InternalError,
        NotSupportedError,
        OperationalError,
        ProgrammingError,
        Time,
        TimeFromTicks,
        Timestamp,
        TimestampFromTicks,
        Warning,
        apilevel,
        connect,
        connect_async,
        paramstyle,
        threadsafety,
    )

__all__ = [
    "BINARY",
    "DATETIME",
    "NUMBER",
    "ROWID",
    "STRING",
    "Binary",
    "CollectionSettings",
    "DataError",
    "DatabaseError",
    "Date",
    "DateFromTicks",
    "Error",
    "IndexSetting",
    "IntegrityError",
    "InterfaceError",
    "InternalError",
    "NotSupportedError",
    "OperationalError",
    "ProgrammingError",
    "Time",
    "TimeFromTicks",
    "Timestamp",
    "TimestampFromTicks",
    "Warning",
    "__version__",
    "apilevel",
    "connect",
    "connect_async",
    "paramstyle",
    "threadsafety",
]
__version__ = "0.5.0"

_HOMES = dict.fromkeys(__all__, "alder.client") | {
    "CollectionSettings": "alder.catalog.model",
    "IndexSetting": "alder.catalog.index_settings",
}


# Hidden from type checkers, which would otherwise accept any misspelled name.
if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        if name not in _HOMES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return globals().setdefault(name, getattr(import_module(_HOMES[name]), name))


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
