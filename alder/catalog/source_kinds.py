"""The kinds of sources, and what each can do.

Other code asks for these properties, and never for a particular kind. A new kind is an entry in
:data:`KINDS`, and the folder of the same name in ``tailer/sources``, which does its I/O.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from alder.catalog import kafka_url, lake_url, postgres_url
from alder.catalog.file_url import FileUrl, check_options
from alder.catalog.read_options import LOG_FORMATS, ReadOptions
from alder.common_errors import invalid

_FILE: Final = re.compile(r"file:///.|s3://[a-z0-9][a-z0-9.-]+/.")


def _refuse(url: str) -> None:
    # An unknown scheme may be a misspelt one, with a password.
    shown = re.sub(r"//.*@", "//***@", url[:1_000])
    raise invalid(
        f"{shown!r} can't be a source; specify files as file:///directory/*.jsonl, with an "
        "absolute path, or s3://bucket/prefix/*.jsonl, a Kafka topic as kafka://host:port/topic, "
        f"and a PostgreSQL table as {postgres_url.EXAMPLE}"
    )


@dataclass(frozen=True, slots=True)
class SourceKind:
    """One kind of source."""

    name: str
    """Its folder in ``tailer/sources``."""
    prefix: str
    """Its sources are named by this prefix and a number."""
    matches: Callable[[str], bool]
    check_url: Callable[[str], object] = _refuse
    """Raises AlderError unless a user may add a source with this URL."""
    shown_url: Callable[[str], str] = str
    is_stream: bool = False
    """Its few partitions keep growing, and may lose old records. Others have a final end."""
    is_external: bool = False
    """Its records stay outside the log, so a replay needs the source and a tailer's credentials."""
    is_connector: bool = False
    """It can't be replayed, so a tailer appends its records to the log. It has no partitions."""
    is_database: bool = False
    """It sends the change events of a table, has LSNs, and must be released when it is removed."""
    is_lake: bool = False
    """It is a table whose commits queries see whole. Its connector reads the log's old records."""

    @property
    def is_in_place(self) -> bool:
        """True for files whose records are read where they are, and not through the log."""
        return self.is_external and not self.is_stream

    @property
    def is_external_stream(self) -> bool:
        """True if only tailers know the first offsets, end offsets and lag of its partitions."""
        return self.is_stream and self.is_external


def is_file_url(url: str) -> bool:
    """True if the URL names files, on disk or in S3, and not a table that consists of files."""
    return url.startswith(("file://", "s3://")) and not lake_url.is_lake_url(url)


def _is_followed(url: str) -> bool:
    return is_file_url(url) and FileUrl.parse(url).options.get("follow", "no").lower() not in (
        "no",
        "false",
    )


def _check_files(url: str) -> None:
    if not _FILE.match(url):
        _refuse(url)
    check_options(url)
    # A misspelt value would lose the protection that these options are for.
    ReadOptions.parse(
        {k: v for k, v in FileUrl.parse(url).options.items() if k in ("history", "removed")}
    )
    for folder in FileUrl.parse(url).link_targets:
        if not folder.startswith("/") or "\0" in folder:
            raise invalid(
                f"the option links has the invalid folder {folder!r}; write absolute paths, with "
                "commas between them"
            )


def _check_followed(url: str) -> None:
    _check_files(url)
    options = FileUrl.parse(url).options
    is_lines = ReadOptions.parse(options).format in {None, "json", "jsonl", *LOG_FORMATS}
    if not is_lines or options.keys() - {"follow", "format", "pattern", "types", "links"}:
        raise invalid(
            "only text logs and JSON lines can be followed, with no options but format, pattern, "
            "types and links"
        )
    if not url.startswith("file://"):
        raise invalid("objects in S3 don't grow, and new ones are read anyway; leave follow out")


KINDS: Final = (
    SourceKind("log", "log", lambda url: url == "log", is_stream=True),
    SourceKind(
        "lake",
        "file",
        lake_url.is_lake_url,
        lake_url.LakeUrl.parse,
        is_connector=True,
        is_lake=True,
    ),
    SourceKind("followed", "file", _is_followed, _check_followed, is_connector=True),
    SourceKind(
        "lake",
        "file",
        lambda url: is_file_url(url) and FileUrl.parse(url).follows_removal,
        _check_files,
        is_connector=True,
        is_lake=True,
    ),
    SourceKind("files", "file", is_file_url, _check_files, is_external=True),
    SourceKind(
        "kafka",
        "kafka",
        lambda url: url.startswith(kafka_url.KAFKA_SCHEME),
        kafka_url.check_new,
        kafka_url.without_login,
        is_stream=True,
        is_external=True,
    ),
    SourceKind(
        "postgres",
        "postgres",
        lambda url: url.startswith(postgres_url.POSTGRES_SCHEMES),
        postgres_url.TableUrl.parse,
        is_connector=True,
        is_database=True,
    ),
)
UNKNOWN: Final = SourceKind("", "source", lambda _: True, is_external=True)
"""The kind of a URL that only a later release understands."""


@lru_cache(maxsize=4_096)
def kind_of(url: str) -> SourceKind:
    """The first kind that matches a source's URL."""
    return next((kind for kind in KINDS if kind.matches(url)), UNKNOWN)
