"""Delta and Iceberg tables as sources.

A table is named by its root folder, as in ``s3://bucket/table?format=delta``, or by a catalog of
pyiceberg's configuration, as in ``iceberg://catalog/namespace.table``.
"""

import hashlib
import re
from dataclasses import dataclass
from typing import Final
from urllib.parse import parse_qsl, unquote

from alder.catalog.file_url import FileUrl
from alder.common_errors import invalid

DELTA, ICEBERG = FORMATS = "delta", "iceberg"
FILES: Final = "files"
"""The format of plain files whose source follows their removal. Its location is their pattern."""
CATALOG_SCHEME: Final = "iceberg://"
_OPTIONS: Final = ("format", "history", "links", "moved_from")
PRODUCER_PREFIX: Final = "table-"
_FOLDER: Final = re.compile(r"file:///[^*\0]+|s3://[a-z0-9][a-z0-9.-]+(/[^*\0]*)?")
_IN_CATALOG: Final = re.compile(rf"{CATALOG_SCHEME}([\w-]+)/([^/@]+\.[^/@]+)")


def is_lake_url(url: str) -> bool:
    """True if the URL is meant to name a Delta or Iceberg table."""
    is_folder = url.startswith(("file://", "s3://")) and _split(url)[1].get("format") in FORMATS
    return is_folder or url.startswith(CATALOG_SCHEME)


@dataclass(frozen=True, slots=True)
class LakeUrl:
    """A parsed URL.

    - ``location``: an absolute path, an S3 URL, or the table's name in ``catalog``.
    - ``is_history``: its rows never replace those that others wrote with the same key.
    - ``links``: further folders that may have the table's files.
    - ``moved_from``: where the collection first read the table, if that has moved since.
    """

    format: str
    location: str
    catalog: str = ""
    is_history: bool = False
    links: tuple[str, ...] = ()
    moved_from: str = ""

    @classmethod
    def parse(cls, url: str) -> "LakeUrl":
        """Raises AlderError(INVALID_ARGUMENT), which never repeats a possible password."""
        if not is_lake_url(url) and (files := FileUrl.parse(url)).follows_removal:
            return cls(FILES, files.pattern.rstrip("/"), is_history=files.is_set("history"))
        name, options = _split(url)
        if options.keys() - {*_OPTIONS}:
            raise invalid(f"a Delta or Iceberg table has only the options {', '.join(_OPTIONS)}")
        history = options.get("history", "false").lower()
        if history not in ("true", "yes", "false", "no"):
            raise invalid("the option history must be true or false")
        links = tuple(one.rstrip("/") for one in options.get("links", "").split(",") if one)
        if not all(one.startswith(("/", "s3://")) and "\0" not in one for one in links):
            raise invalid("the option links takes absolute paths and S3 URLs, separated by commas")
        is_history = history in ("true", "yes")
        if (found := _IN_CATALOG.fullmatch(name)) and options.get("format", ICEBERG) == ICEBERG:
            first = options.get("moved_from", "")
            return cls(ICEBERG, unquote(found[2]), found[1], is_history, links, first)
        if not _FOLDER.fullmatch(unquote(name)) or options.get("format") not in FORMATS:
            raise invalid(
                "name a table by its root folder, without wildcards, as in "
                "file:///path/table?format=delta or s3://bucket/table?format=iceberg, or by its "
                f"catalog, as in {CATALOG_SCHEME}catalog/namespace.table"
            )
        location, first = (
            one.removeprefix("file://").rstrip("/")
            for one in (unquote(name), options.get("moved_from", ""))
        )
        return cls(options["format"], location, "", is_history, links, first)

    @property
    def producer(self) -> str:
        """The connector's name in the log. A source that is added again thereby continues."""
        named = f"{self.format}\0{self.catalog}\0{self.moved_from or self.location}"
        return PRODUCER_PREFIX + hashlib.sha256(named.encode()).hexdigest()[:32]


def _split(url: str) -> tuple[str, dict[str, str]]:
    name, _, query = url.partition("?")
    return name, dict(parse_qsl(query, keep_blank_values=True))
