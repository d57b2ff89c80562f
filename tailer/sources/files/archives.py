"""Reads zip archives. An archive with exactly one file is read as that file."""

import io
import zipfile
import zlib
from typing import Final

import pyarrow as pa

from tailer.sources.files.storage import StoredFile

ZIP: Final = b"PK\x03\x04"
_NO_FILES: Final = ("__MACOSX/", ".DS_Store", "Thumbs.db")
"""Metadata entries that operating systems add to archives."""
_NAMED_MAX: Final = 5
_ENCRYPTED: Final = 1
_BAD_ARCHIVE: Final = (zipfile.BadZipFile, pa.ArrowInvalid)
"""The exceptions that a damaged archive causes. ArrowInvalid means a seek outside the file."""
_SPREADSHEET: Final = {"[Content_Types].xml", "META-INF/manifest.xml"}


class ArchiveError(Exception):
    """The archive can't be read as one file. The message says why, and what to do."""


def is_spreadsheet(file: StoredFile) -> bool:
    """Whether a zip archive is a spreadsheet, judged by the names of its entries."""
    with file.open() as opened:
        try:
            return not _SPREADSHEET.isdisjoint(zipfile.ZipFile(opened).namelist())
        except _BAD_ARCHIVE:
            return False


def only_file(file: StoredFile) -> ArchivedFile:
    """The only file in an archive. Raises ArchiveError and OSError."""
    with file.open() as opened:
        try:
            parts = zipfile.ZipFile(opened).infolist()
        except _BAD_ARCHIVE as error:
            raise ArchiveError(f"it is no whole zip archive: {error}") from error
    found = [
        part
        for part in parts
        if not part.is_dir()
        and not part.filename.startswith(_NO_FILES)
        and not part.filename.endswith(_NO_FILES)
    ]
    if len(found) != 1:
        names = ", ".join(part.filename for part in found[:_NAMED_MAX])
        more = ", ..." if len(found) > _NAMED_MAX else ""
        held = f"{len(found)} files ({names}{more})" if found else "no file"
        raise ArchiveError(f"it holds {held}; unpack it, and name the files that you want")
    if found[0].flag_bits & _ENCRYPTED:
        raise ArchiveError("it has a password; unpack it first")
    return ArchivedFile(file, found[0].filename)


class ArchivedFile:
    """A file in an archive. Implements StoredFile."""

    def __init__(self, archive: StoredFile, part: str) -> None:
        self.name = f"{archive.name}/{part}"
        self._archive = archive
        self._part = part

    def identity(self) -> str:
        """Returns the version identifier (size and modification time) of the archive."""
        return self._archive.identity()

    def open(self) -> pa.NativeFile:
        """Opens the file for reading. Raises OSError."""
        return pa.PythonFile(_Part(self._archive, self._part), "r")


class _Part(io.RawIOBase):
    """Reads one entry of an archive. Corrupt data raises an OSError without an errno."""

    def __init__(self, archive: StoredFile, part: str) -> None:
        super().__init__()
        self._opened = archive.open()
        self._part = zipfile.ZipFile(self._opened).open(part)  # noqa: SIM115

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        """Seeking is supported, but a backward seek reads the entry again from its start."""
        return True

    def tell(self) -> int:
        return self._part.tell()

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        return self._part.seek(offset, whence)

    def read(self, size: int = -1) -> bytes:
        """Reads ``size`` bytes, or fewer at the end of the entry."""
        try:
            return self._part.read(size)
        except (zipfile.BadZipFile, zlib.error, EOFError) as error:
            raise OSError(f"damaged zip archive: {error}") from error

    def close(self) -> None:
        """Closes the archive."""
        if not self.closed:
            self._part.close()
            self._opened.close()
        super().close()
