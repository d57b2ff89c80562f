"""The setting ``auth.allowed_sources``: what a caller without authentication may have read.

A *location* is a path or an address that a source makes the server open, in a normal form such as
``/data/orders`` or ``postgres://db.example.com:5432/shop``. An entry of the setting allows a
location and everything below it.
"""

import glob
import os
import re
from dataclasses import dataclass
from itertools import takewhile
from typing import Final
from urllib.parse import quote, unquote, urlsplit

from alder.catalog.file_url import FileUrl
from alder.catalog.kafka_url import KAFKA_SCHEME, TopicUrl
from alder.catalog.lake_url import CATALOG_SCHEME, LakeUrl, is_lake_url
from alder.catalog.postgres_url import POSTGRES_SCHEMES, TableUrl
from alder.catalog.source_kinds import is_file_url, kind_of
from alder.common_errors import forbidden, invalid

_ENTRY: Final = re.compile(
    r"(file://)?/[^*?]*|(s3|kafka|postgres|postgresql|iceberg|https?)://[^/@*?][^@*?]*"
)
_POSTGRES_FILES: Final = ("passfile", "sslrootcert", "sslcert", "sslkey")
_POSTGRES_PORT: Final = 5432


@dataclass(frozen=True, slots=True)
class AllowedSources:
    """The locations that the operator allows."""

    entries: tuple[str, ...] = ()

    @classmethod
    def parse(cls, setting: str) -> AllowedSources:
        """Parses entries with commas between them. Raises AlderError(INVALID_ARGUMENT)."""
        return cls(tuple(_entry(one.strip()) for one in setting.split(",") if one.strip()))

    @property
    def folders(self) -> list[str]:
        """The real paths of the allowed local folders."""
        return [os.path.realpath(one) for one in self.entries if one.startswith("/")]

    def check(self, url: str) -> None:
        """Raises AlderError(FORBIDDEN) unless all that a source would open is allowed."""
        for location in _locations_of(url):
            if not self._allows(location):
                raise forbidden(
                    f"the server would read {location} with its own permissions, and does not know "
                    "who is asking. Add the source with `alder` or the Python client as the "
                    "server's user on its machine, or start the server (in a cluster, all nodes) "
                    f"with --allowed-sources {location} or with --auth required"
                )

    def _allows(self, location: str) -> bool:
        if location.startswith("/"):
            location, entries = os.path.realpath(location), self.folders
        elif "://" in location and ".." not in unquote(location).split("/"):
            entries = list(self.entries)
        else:
            return False
        return any(f"{location}/".startswith(f"{one.rstrip('/')}/") for one in entries)


def _entry(text: str) -> str:
    try:
        if not _ENTRY.fullmatch(text):
            raise ValueError(text)
        if text.startswith(POSTGRES_SCHEMES):
            parts = urlsplit(text)
            return _database(unquote(parts.hostname or ""), parts.port, unquote(parts.path[1:]))
    except ValueError:
        # An entry with @ may contain a password.
        raise invalid(
            f"allowed_sources has the invalid entry {text.rpartition('@')[2]!r}; write an absolute "
            "path or the start of a URL, such as s3://bucket/prefix, kafka://host:9092 or "
            "postgres://host, without a user, wildcards or options"
        ) from None
    return text.removeprefix("file://")


def _locations_of(url: str) -> list[str]:
    """Raises AlderError(INVALID_ARGUMENT) for a malformed URL."""
    if url.startswith(POSTGRES_SCHEMES):
        parse = TableUrl.parse if "table=" in url else TableUrl.parse_database
        named = parse(url).connection
        server = _database(named["host"], int(named.get("port", 0)), named["dbname"])
        return [server, *(named[option] for option in _POSTGRES_FILES if option in named)]
    kind_of(url).check_url(url)
    if url.startswith(KAFKA_SCHEME):
        topic = TopicUrl.parse(url)
        brokers = [f"{KAFKA_SCHEME}{one}/{topic.topic}" for one in topic.brokers.split(",")]
        return [*brokers, topic.registry] if topic.registry else brokers
    if is_lake_url(url):
        table = LakeUrl.parse(url)
        catalog = f"{CATALOG_SCHEME}{table.catalog}/" if table.catalog else ""
        return [catalog + table.location, *table.links]
    if is_file_url(url):
        files = FileUrl.parse(url)
        is_local = files.pattern.startswith("file://")
        path = unquote(files.pattern.removeprefix("file://")) if is_local else files.pattern
        if "\0" in path:
            raise invalid("the path of a source can't contain a NUL character")
        fixed = takewhile(lambda part: not glob.has_magic(part), path.split("/"))
        return ["/".join(fixed) or "/", *files.link_targets]
    return [url]


def _database(host: str, port: int | None, name: str) -> str:
    """The host is quoted, because libpq takes one with commas as a list."""
    return f"postgres://{quote(host, safe='')}:{port or _POSTGRES_PORT}/{quote(name, safe='')}"
