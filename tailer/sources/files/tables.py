"""Recognizes the folders of Delta, Iceberg, Hudi and transactional Hive tables.

Such a folder keeps files whose rows were deleted or rewritten, so its files must not be read one by
one. Only the table's metadata says which rows exist.
"""

import os
import re
from collections.abc import Callable, Iterator
from functools import cache
from itertools import islice
from typing import Final, NamedTuple
from urllib.parse import quote

from tailer.sources.files.links import FILE_SCHEME
from tailer.sources.files.s3.objects import S3_SCHEME, list_objects, split_url

_MARKERS: Final = {"_delta_log": "Delta", ".hoodie": "Hudi", "metadata": "Iceberg"}
_ICEBERG_FILE: Final = re.compile(r".*\.metadata\.json(\.gz)?|snap-.*\.avro|.*-m\d+\.avro")
_TRANSACTION: Final = re.compile(r"(.*/)(?:base_\d{7}|(?:delete_)?delta_\d{7}_\d{7})(?:_\w+)?/")
_DENIED: Final = re.compile("403 Forbidden|AccessDenied")
_NAMES_MAX: Final = 100


class Table(NamedTuple):
    """The root folder of a table, which ends with "/", and the name of its format."""

    folder: str
    format: str

    @property
    def url(self) -> str:
        """The URL of the root folder."""
        folder = self.folder.removesuffix("/")
        return folder if folder.startswith(S3_SCHEME) else FILE_SCHEME + quote(folder, "/=")

    @property
    def has_reader(self) -> bool:
        """True if a source can read the table through its metadata."""
        return self.format in ("Delta", "Iceberg")

    def refusal(self) -> str:
        """Says why the files of the table are not read, and what to do."""
        advice = "export it to plain files"
        if self.has_reader:
            advice = f"add the source {self.url}?format={self.format.lower()} instead"
        return (
            f"the files of the {self.format} table {self.url} are not read one by one, because "
            f"they include deleted and rewritten rows; {advice}"
        )


class Tables:
    """Finds the tables that files belong to. Each folder is examined only once.

    ``subfolders`` has the folders below ``listed`` whose names mark a table, so that only they and
    the folders above ``listed`` cost a request.
    """

    def __init__(self, listed: str, subfolders: frozenset[str]) -> None:
        self._listed = listed
        self._subfolders = subfolders
        self._of_folder: Callable[[str], Table | None] = cache(self._find)

    def of(self, name: str) -> Table | None:
        """The table that has a file among its data. Raises OSError."""
        return self._of_folder(name[: name.rindex("/") + 1])

    def _find(self, folder: str) -> Table | None:
        if found := _TRANSACTION.fullmatch(folder):
            return Table(found[1], "transactional Hive")
        for marker, table_format in _MARKERS.items():
            if folder.startswith(self._listed) and f"{folder}{marker}/" not in self._subfolders:
                continue
            names = _names_in(f"{folder}{marker}/")
            if any(table_format != "Iceberg" or _ICEBERG_FILE.fullmatch(name) for name in names):
                return Table(folder, table_format)
        parent, _, name = folder[:-1].rpartition("/")
        # A user who names a table's metadata wants to read just that.
        is_wanted = name in _MARKERS and self._listed.startswith(folder)
        is_top = folder == "/" or f"{parent}/" == S3_SCHEME
        return None if is_wanted or is_top else self._of_folder(f"{parent}/")


def is_marker(name: str) -> bool:
    """True if a subfolder with this name may make its parent a table."""
    return name in _MARKERS


def _names_in(folder: str) -> Iterator[str]:
    """The first names in a folder; none if it does not exist or is not accessible."""
    try:
        if folder.startswith(S3_SCHEME):
            for key, _ in islice(list_objects(*split_url(folder)), _NAMES_MAX):
                yield key.rpartition("/")[2]
        else:
            with os.scandir(folder) as entries:
                yield from (entry.name for entry in islice(entries, _NAMES_MAX))
    except OSError as error:
        # A store's policy often allows listing only the source's own folder.
        is_denied = isinstance(error, PermissionError) or _DENIED.search(str(error))
        if not (is_denied or isinstance(error, FileNotFoundError | NotADirectoryError)):
            raise
