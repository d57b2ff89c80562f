"""PostgreSQL tables as sources: ``postgres://user@host:port/database?table=schema.name``."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final
from urllib.parse import parse_qsl, quote, unquote, urlencode, urlsplit

from alder.common_errors import invalid
from alder.errors import AlderError

POSTGRES_SCHEMES: Final = ("postgres://", "postgresql://")
EXAMPLE: Final = "postgres://user@host/database?table=name"
_LIBPQ_OPTIONS: Final = ("passfile", "sslmode", "sslrootcert", "sslcert", "sslkey")
_DATABASE_OPTIONS: Final = ("publication", *_LIBPQ_OPTIONS)
_OPTIONS: Final = ("table", "changes", "exclude", "mirror", *_DATABASE_OPTIONS)
_MIRROR: Final = re.compile(r"[a-z0-9_]{0,50}")
_LSN: Final = re.compile(r"([0-9A-Fa-f]{1,8})/([0-9A-Fa-f]{1,8})")


@dataclass(frozen=True, slots=True)
class TableUrl:
    """A parsed URL. ``connection`` has libpq's parameters, and ``table`` is a name as in SQL.

    Sources with the same ``mirror`` share a replication slot. ``excluded`` has names of columns.
    """

    connection: Mapping[str, str]
    table: str
    publication: str = ""
    only_inserts: bool = False
    mirror: str = ""
    excluded: tuple[str, ...] = ()

    @classmethod
    def parse(cls, url: str) -> "TableUrl":
        """Raises AlderError(INVALID_ARGUMENT), which never repeats a possible password."""
        found = cls._parse(url, _OPTIONS)
        if not found.table:
            raise _wrong("it names no table; `alder mirror` follows a whole database")
        if not _MIRROR.fullmatch(found.mirror):
            raise _wrong(
                "the option mirror may have up to 50 small letters, digits and underscores"
            )
        if found.mirror and found.only_inserts:
            raise _wrong("changes=inserts needs a slot of its own, without the option mirror")
        return found

    @classmethod
    def parse_database(cls, url: str) -> "TableUrl":
        """Like :meth:`parse`, for a URL without the options that concern one table."""
        if not url.startswith(POSTGRES_SCHEMES):
            raise invalid("name the database as postgres://user@host/database")
        return cls._parse(url, _DATABASE_OPTIONS)

    @classmethod
    def _parse(cls, url: str, allowed: tuple[str, ...]) -> "TableUrl":
        try:
            parts = urlsplit(url)
            port = parts.port
        except ValueError:
            raise _wrong("its host or port is malformed") from None
        pairs = parse_qsl(parts.query, keep_blank_values=True)
        options = dict(pairs)
        if parts.password is not None or "password" in options:
            raise invalid(
                "the PostgreSQL URL contains a password, which anyone who lists collections could "
                "read; put it into the ~/.pgpass of the server or its tailers, or into a file of "
                "that format which the option passfile names"
            )
        if options.keys() - {*allowed}:
            raise _wrong(f"it has an option other than {', '.join(allowed)}")
        if not (parts.hostname and parts.path[1:]) or parts.fragment:
            raise _wrong("it must name a host and a database")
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
        return cls(
            {name: value for name, value in connection.items() if value},
            options.get("table", ""),
            options.get("publication", ""),
            changes == "inserts",
            options.get("mirror", ""),
            tuple(value for name, value in pairs if name == "exclude"),
        )

    def shares_slot_with(self, other: "TableUrl") -> bool:
        """True if one replication connection can serve both."""
        return (self.connection, self.publication) == (other.connection, other.publication)

    def extending(self, database_url: str) -> str:
        """The text of this URL, given that of its database."""
        own = [("table", self.table), *(("exclude", one) for one in self.excluded)]
        query = urlencode([*own, ("mirror", self.mirror)], quote_via=quote)
        return f"{database_url}{'&' if '?' in database_url else '?'}{query}"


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
