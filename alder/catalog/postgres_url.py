"""PostgreSQL tables as sources: ``postgres://user@host:port/database?table=schema.name``."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final
from urllib.parse import parse_qsl, unquote, urlsplit

from alder.common_errors import invalid
from alder.errors import AlderError

POSTGRES_SCHEMES: Final = ("postgres://", "postgresql://")
EXAMPLE: Final = "postgres://user@host/database?table=name"
_LIBPQ_OPTIONS: Final = ("passfile", "sslmode", "sslrootcert", "sslcert", "sslkey")
_OPTIONS: Final = ("table", "publication", "changes", *_LIBPQ_OPTIONS)
_LSN: Final = re.compile(r"([0-9A-Fa-f]{1,8})/([0-9A-Fa-f]{1,8})")


@dataclass(frozen=True, slots=True)
class TableUrl:
    """A parsed URL. ``connection`` has libpq's parameters, and ``table`` is a name as in SQL."""

    connection: Mapping[str, str]
    table: str
    publication: str = ""
    only_inserts: bool = False

    @classmethod
    def parse(cls, url: str) -> "TableUrl":
        """Raises AlderError(INVALID_ARGUMENT), which never repeats a possible password."""
        try:
            parts = urlsplit(url)
            port = parts.port
        except ValueError:
            raise _wrong("its host or port is malformed") from None
        options = dict(parse_qsl(parts.query, keep_blank_values=True))
        if parts.password is not None or "password" in options:
            raise invalid(
                "the PostgreSQL URL contains a password, which anyone who lists collections could "
                "read; put it into the ~/.pgpass of the server or its tailers, or into a file of "
                "that format which the option passfile names"
            )
        if options.keys() - {*_OPTIONS}:
            raise _wrong(f"it has an option other than {', '.join(_OPTIONS)}")
        if not (parts.hostname and parts.path[1:] and options.get("table")) or parts.fragment:
            raise _wrong("it must name a host, a database and a table")
        if "\0" in unquote(url):
            raise _wrong("it contains a NUL character")
        if (changes := options.get("changes", "all")) not in ("all", "inserts"):
            raise _wrong("the option changes must be all or inserts")
        connection = {
            "host": unquote(parts.hostname),
            "port": str(port or ""),
            "user": unquote(parts.username or ""),
            "dbname": unquote(parts.path[1:]),
        } | {name: options.get(name, "") for name in _LIBPQ_OPTIONS}
        given = {name: value for name, value in connection.items() if value}
        return cls(given, options["table"], options.get("publication", ""), changes == "inserts")


def parse_lsn(text: str) -> int:
    """Parses a log sequence number of PostgreSQL. Raises AlderError(INVALID_ARGUMENT)."""
    if not (found := _LSN.fullmatch(text.strip())):
        raise invalid(
            f"{text[:40]!r} is not an LSN; pass the result of PostgreSQL's pg_current_wal_lsn(), "
            "such as 16/B374D848"
        )
    return int(found[1], 16) << 32 | int(found[2], 16)


def lsn_text(lsn: int) -> str:
    """Formats a log sequence number as PostgreSQL does."""
    return f"{lsn >> 32:X}/{lsn & 0xFFFF_FFFF:X}"


def _wrong(why: str) -> AlderError:
    return invalid(f"the PostgreSQL URL can't be a source, because {why}; write {EXAMPLE}")
