"""Object storage for backups, in a directory or an S3-compatible store. All calls block."""

import errno
import os
import secrets
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple, Protocol

import obstore
from obstore.exceptions import BaseError

from alder.common_errors import invalid
from alder_common.s3.access import as_unavailable, demands_checksum, open_s3

UNFINISHED: Final = ".unfinished"


class Listed(NamedTuple):
    """An entry of a listing. ``written_s`` is the Unix time of the write, by the store's clock."""

    size_bytes: int
    written_s: float


class Objects(Protocol):
    """An object store with keys of the form ``folder/name``.

    Methods raise OSError or AlderError.
    """

    keeps_versions: bool
    """True once a write has shown that the store keeps the earlier versions of objects."""

    def listing(self, folder: str) -> dict[str, Listed]:
        """Lists all objects below a folder, keyed by their paths relative to it."""
        ...

    def size(self, key: str) -> int | None:
        """Returns the size of an object in bytes, or None if it does not exist."""
        ...

    def delete(self, key: str) -> None:
        """Removes an object if it exists."""
        ...

    def get(self, key: str) -> bytes:
        """Reads an object. Raises FileNotFoundError if it does not exist."""
        ...

    def get_range(self, key: str, begin: int, end: int) -> bytes:
        """Reads a part of an object. Raises FileNotFoundError if the object does not exist."""
        ...

    def put(self, key: str, data: bytes | memoryview) -> None:
        """Stores an object durably and atomically."""
        ...

    def unfinished(self, folder: str) -> list[str]:
        """Lists what running or interrupted writes have left. Each name begins with the key's."""
        ...


def objects_at(location: str, retries: int, timeout_s: float = 0.0) -> Objects:
    """Opens the object store at a location, which is a directory or ``s3://bucket/prefix``.

    ``timeout_s`` replaces the default time limit of a request, 30 seconds. Raises
    AlderError(INVALID_ARGUMENT) for any other location.
    """
    scheme, is_url, rest = location.partition("://")
    if location and not is_url:
        return DirectoryObjects(Path(location))
    if scheme == "file" and rest:
        return DirectoryObjects(Path(rest))
    bucket, _, prefix = rest.partition("/")
    if scheme == "s3" and bucket:
        return S3Objects(bucket, prefix.strip("/"), retries, timeout_s)
    raise invalid(
        f"{location!r} is not a valid backup location; use a directory or s3://BUCKET/PREFIX"
    )


class DirectoryObjects:
    """Stores objects as local files. obstore's local store is not used because it can't fsync."""

    keeps_versions = False

    def __init__(self, root: Path) -> None:
        self._root = root

    def listing(self, folder: str) -> dict[str, Listed]:
        try:
            paths = list((self._root / folder).iterdir())
        except FileNotFoundError:
            return {}
        found: dict[str, Listed] = {}
        for path in paths:
            if path.is_dir():
                below = self.listing(f"{folder}/{path.name}")
                found |= {f"{path.name}/{name}": one for name, one in below.items()}
            elif path.suffix != UNFINISHED:
                with suppress(FileNotFoundError):
                    status = path.stat()
                    found[path.name] = Listed(status.st_size, status.st_mtime)
        return found

    def size(self, key: str) -> int | None:
        with suppress(FileNotFoundError):
            return (self._root / key).stat().st_size
        return None

    def delete(self, key: str) -> None:
        """Removes an object if it exists, and its subfolder if that is then empty."""
        (self._root / key).unlink(missing_ok=True)
        if key.count("/") > 1:
            with suppress(OSError):
                (self._root / key).parent.rmdir()

    def get(self, key: str) -> bytes:
        return (self._root / key).read_bytes()

    def get_range(self, key: str, begin: int, end: int) -> bytes:
        with (self._root / key).open("rb", buffering=0) as file:
            return os.pread(file.fileno(), end - begin, begin)

    def unfinished(self, folder: str) -> list[str]:
        return [path.name for path in (self._root / folder).glob(f"*{UNFINISHED}")]

    def put(self, key: str, data: bytes | memoryview) -> None:
        path = self._root / key
        make_directory(path.parent)
        new = path.with_name(f"{path.name}.{secrets.token_hex(8)}{UNFINISHED}")
        try:
            new.write_bytes(data)
            sync(new)
            new.replace(path)
        except OSError as error:
            new.unlink(missing_ok=True)
            raise OSError(error.errno, error.strerror, str(path.parent)) from error
        sync(path.parent)


class S3Objects:
    """Stores objects below a prefix in an S3 bucket."""

    def __init__(self, bucket: str, prefix: str, retries: int, timeout_s: float = 0.0) -> None:
        self.keeps_versions = False
        self._url = f"s3://{bucket}"
        self._open = partial(open_s3, bucket, prefix, retries, timeout_s=timeout_s)
        with as_unavailable(self._url, OSError):
            self._store = self._open()

    def listing(self, folder: str) -> dict[str, Listed]:
        with self._errors():
            return {
                found["path"].removeprefix(f"{folder}/"): Listed(
                    found["size"], found["last_modified"].timestamp()
                )
                for page in obstore.list(self._store, folder)
                for found in page
            }

    def size(self, key: str) -> int | None:
        with suppress(FileNotFoundError), self._errors():
            return obstore.head(self._store, key)["size"]
        return None

    def delete(self, key: str) -> None:
        with suppress(FileNotFoundError), self._errors():
            obstore.delete(self._store, key)

    def get(self, key: str) -> bytes:
        with self._errors():
            return bytes(obstore.get(self._store, key).bytes())

    def get_range(self, key: str, begin: int, end: int) -> bytes:
        with self._errors():
            return bytes(obstore.get_range(self._store, key, start=begin, end=end))

    def unfinished(self, folder: str) -> list[str]:
        """Always empty: an object is written in one request, which leaves nothing if it fails."""
        return []

    def put(self, key: str, data: bytes | memoryview) -> None:
        with self._errors():
            try:
                stored = obstore.put(self._store, key, data, use_multipart=False)
            except BaseError as error:
                if not demands_checksum(error):
                    raise
                self._store = self._open(checksums=True)
                stored = obstore.put(self._store, key, data, use_multipart=False)
        self.keeps_versions = stored["version"] not in (None, "null")

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            with as_unavailable(self._url):
                yield
        except FileNotFoundError as error:
            raise FileNotFoundError(errno.ENOENT, "not found", self._url) from error


def make_directory(path: Path) -> None:
    """Creates a directory and its parents, and syncs them so that they survive a power loss."""
    if not path.is_dir():
        make_directory(path.parent)
        path.mkdir(exist_ok=True)
        sync(path.parent)


def sync(path: Path) -> None:
    """Calls fsync on a file or a directory."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
