"""Opens files on this machine or in an S3-compatible store.

If a file can't be reached, the error is an OSError with an ``errno``, and reading is retried later.
If the content of a file is damaged, pyarrow raises an OSError without an ``errno``, and the damaged
part goes to quarantine.
"""

import os
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import cache, partial
from typing import Final, NamedTuple, Protocol

import pyarrow as pa

from alder.catalog.file_blocks import ListedFile
from alder_common.file_identity import identity_of
from tailer.sources.files.links import ANY_LINKS, Links
from tailer.sources.files.s3.objects import S3_SCHEME, StoredObject

_AHEAD_FILES: Final = 16
_AHEAD_BYTES_MAX: Final = 1 << 20


class StoredFile(Protocol):
    """A file that can be opened as often as needed."""

    @property
    def name(self) -> str:
        """The file's path or URL."""
        ...

    def identity(self) -> str:
        """Identifies the file's version: ``size:mtime_ns``, plus the ETag for an object.

        Raises OSError.
        """
        ...

    def open(self) -> pa.NativeFile:
        """Opens the file for reading at any position. Raises OSError."""
        ...


class LocalFile:
    """A file on this machine.

    The file is not memory-mapped, because truncating a mapped file during a read would kill the
    process.
    """

    def __init__(self, path: str, links: Links = ANY_LINKS) -> None:
        self.name = path
        self._links = links

    def identity(self) -> str:
        """The file's size and modification time, as ``size:mtime_ns``."""
        return identity_of(os.stat(self.name))

    def open(self) -> pa.NativeFile:
        """Opens the file for reading. Raises OSError."""
        if not self._links.is_enforced:
            return pa.OSFile(self.name)
        descriptor = self._links.open(self.name, os.O_RDONLY)
        try:
            return pa.OSFile(f"/dev/fd/{descriptor}")
        finally:
            os.close(descriptor)


class MemoryText(NamedTuple):
    """Presents bytes as a file that never changes."""

    name: str
    data: bytes

    def identity(self) -> str:
        """The name, because there are no versions."""
        return self.name

    def open(self) -> pa.NativeFile:
        """Opens the bytes for reading."""
        return pa.BufferReader(self.data)


def stored_file(name: str, identity: str = "", links: Links = ANY_LINKS) -> StoredFile:
    """Returns the local file or S3 object with this name. ``identity`` pins an object's version."""
    if name.startswith(S3_SCHEME):
        return StoredObject(name, identity)
    return LocalFile(name, links)


def fetched_ahead[Result](
    function: Callable[[ListedFile], Result], files: Iterator[ListedFile]
) -> Iterator[tuple[ListedFile, Callable[[], Result]]]:
    """Yields each file with a call that returns or raises what ``function`` does for it.

    For small objects, several calls run ahead on threads, because each mostly waits for the store.
    """
    waiting = deque[tuple[ListedFile, Callable[[], Result]]]()
    for file in files:
        runs_ahead = file.name.startswith(S3_SCHEME) and file.size_bytes <= _AHEAD_BYTES_MAX
        call = _fetchers().submit(function, file).result if runs_ahead else partial(function, file)
        waiting.append((file, call))
        if len(waiting) >= _AHEAD_FILES:
            yield waiting.popleft()
    yield from waiting


@cache
def _fetchers() -> ThreadPoolExecutor:
    return ThreadPoolExecutor(2 * _AHEAD_FILES, "objects")


def is_damage(error: OSError) -> bool:
    """True if the file's content is damaged; False if the file can't be reached."""
    return error.errno is None
