"""The data that the system catalog shows to one caller: session, relations and columns."""

import re
import zlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

SETTINGS_KEY: Final = b"settings"
"""The metadata of a result that has the arguments of its calls of ``set_config``, as JSON."""
CANCELLED_KEY: Final = b"cancelled"
"""The metadata of a result that lists the pids for which it called ``pg_cancel_backend``."""
_OIDS: Final = range(16_384, 1 << 31)
"""The OIDs for relations. PostgreSQL reserves smaller ones; JDBC reads larger ones as negative."""


@dataclass(frozen=True, slots=True)
class SessionInfo:
    """The caller's session. ``settings`` has the values that SHOW returns."""

    user: str
    database: str
    pid: int
    settings: Mapping[str, str]
    zone: str = ""
    session: str = ""
    """The aggregator's session, which has the temporary and uncommitted tables."""
    activity: Sequence[tuple[int, str, int, str]] = ()
    """The running statements that the caller may see: pid, user, start in microseconds, text."""


@dataclass(frozen=True, slots=True)
class Column:
    """A column with its PostgreSQL type OID and type modifier (-1 if the type has no modifier)."""

    name: str
    type_oid: int
    modifier: int = -1


@dataclass(frozen=True, slots=True)
class Relation:
    """A collection or view as the system catalog lists it. Only a view has a ``definition``."""

    oid: int
    name: str
    definition: str | None = None
    columns: Sequence[Column] = ()
    readable: bool = True


def pid_of(query_id: str) -> int | None:
    """The pid of the session that a query id or session id belongs to; None for other protocols.

    It differs from the pid in the session's cancel key, because that is half of a secret.
    """
    found = re.match(r"pg-([0-9a-f]{8})", query_id)
    return int(found[1], 16) >> 1 if found else None


def oids_of(names: Iterable[str]) -> dict[str, int]:
    """Assigns a unique OID to each relation name.

    The OID is a hash of the name, so it stays the same between queries. Tools rely on that, because
    they use an OID from one result in later queries.
    """
    taken: dict[int, str] = {}
    for name in sorted(names):
        place = zlib.crc32(name.encode())
        while (oid := _OIDS[place % len(_OIDS)]) in taken:
            place += 1
        taken[oid] = name
    return {name: oid for oid, name in taken.items()}
