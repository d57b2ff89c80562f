"""Reads zip archives. An archive with exactly one file is read as that file."""

import zipfile
import zlib
from contextlib import suppress
from dataclasses import dataclass
from typing import IO, Final

import pyarrow as pa

from tailer.sources.files.damage import UnreadableError
from tailer.sources.files.storage import StoredFile

ZIP: Final = b"PK\x03\x04"
_NO_FILES: Final = ("__MACOSX/", ".DS_Store", "Thumbs.db")
"""Metadata entries that operating systems add to archives."""
_NAMED_MAX: Final = 5
_ENCRYPTED: Final = 1
_SPREADSHEET: Final = {"[Content_Types].xml", "META-INF/manifest.xml"}


def is_spreadsheet(file: StoredFile) -> bool:
    """Whether a zip archive is a spreadsheet, judged by the names of its entries."""
    with suppress(UnreadableError):
        return any(entry.filename in _SPREADSHEET for entry in _entries(file))
    return False


def only_file(file: StoredFile) -> ArchivedFile:
    """The only file in an archive. Raises UnreadableError and OSError."""
    found = [
        entry
        for entry in _entries(file)
        if not (entry.filename.startswith(_NO_FILES) or entry.filename.endswith(("/", *_NO_FILES)))
    ]
    if len(found) != 1:
        names = ", ".join(entry.filename for entry in found[:_NAMED_MAX])
        more = ", ..." if len(found) > _NAMED_MAX else ""
        held = f"{len(found)} files ({names}{more})" if found else "no file"
        raise UnreadableError(f"it holds {held}; unpack it, and name the files that you want")
    if found[0].flag_bits & _ENCRYPTED:
        raise UnreadableError("it has a password; unpack it first")
    return ArchivedFile(f"{file.name}/{found[0].filename}", file, found[0])


def _entries(file: StoredFile) -> list[zipfile.ZipInfo]:
    with file.open() as opened:
        try:
            return zipfile.ZipFile(opened).infolist()
        except (zipfile.BadZipFile, pa.ArrowInvalid) as error:  # pyarrow refuses a wrong seek.
            raise UnreadableError(f"it is no whole zip archive: {error}") from error


@dataclass(frozen=True, slots=True)
class ArchivedFile:
    """A file in an archive. Implements StoredFile."""

    name: str
    archive: StoredFile
    entry: zipfile.ZipInfo

    def identity(self) -> str:
        """Identifies the version of the archive."""
        return self.archive.identity()

    def open(self) -> pa.NativeFile:
        """Opens the file. A backward seek decompresses it again from its start."""
        return pa.PythonFile(_Entry(zipfile.ZipFile(self.archive.open()).open(self.entry)), "r")


class _Entry:
    """An open entry of an archive, whose damage raises an OSError without an errno."""

    def __init__(self, opened: IO[bytes]) -> None:
        self._opened = opened

    def __getattr__(self, name: str) -> object:
        return getattr(self._opened, name)

    def read(self, size: int = -1) -> bytes:
        try:
            return self._opened.read(size)
        except (zipfile.BadZipFile, zlib.error, EOFError) as error:
            raise OSError(f"damaged zip archive: {error}") from error
