"""Object storage for backups, in a directory or an S3-compatible store. All calls block."""

import errno
import fcntl
import os
import secrets
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

import obstore
from obstore.exceptions import AlreadyExistsError, BaseError, PreconditionError
from obstore.store import S3Store

from alder.common_errors import invalid, unavailable
from alder_common.backup.swapping import Conditions, locked, probe_conditions
from alder_common.s3 import aws
from alder_common.s3.access import (
    as_unavailable,
    demands_checksum,
    is_throttled,
    lacks_conditions,
    open_s3,
)

if TYPE_CHECKING:
    from obstore import PutMode

UNFINISHED: Final = ".unfinished"
UPLOAD_BYTES_PER_S_MIN: Final = 32 << 10
_TIMEOUT_S: Final = 30.0
_PIECE_BYTES: Final = 32 << 10
WRITE_INTERVAL_S: Final = 1.0
"""Some stores, such as Cloudflare R2, allow one write of a key in this time."""
Progress = Callable[[], None]


def _ignore() -> None:
    """For readers that don't watch the progress."""


class Listed(NamedTuple):
    """An entry of a listing. ``written_s`` is the Unix time of the write, by the store's clock."""

    size_bytes: int
    written_s: float


class Versioned(NamedTuple):
    """The content of an object, and what tells it from earlier contents."""

    data: bytes
    version: str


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

    def get_range(self, key: str, begin: int, end: int, progress: Progress = _ignore) -> bytes:
        """Reads a part of an object. Raises FileNotFoundError if the object does not exist.

        It may take any time, as long as bytes arrive. ``progress`` is called when they do.
        """
        ...

    def put(self, key: str, data: bytes | memoryview) -> None:
        """Stores an object durably and atomically."""
        ...

    def move(self, key: str, target: str) -> None:
        """Renames an object, if it exists. After a failure it may have both names."""
        ...

    def versioned(self, key: str) -> Versioned | None:
        """Reads an object for :meth:`swap`; None if it does not exist."""
        ...

    def swap(self, key: str, before: Versioned | None, data: bytes) -> bool:
        """Stores an object unless it has changed since it was read. Returns False if it has."""
        ...

    def unfinished(self, folder: str) -> list[str]:
        """Lists what running or interrupted writes have left. Each name begins with the key's."""
        ...


def objects_at(location: str, retries: int, timeout_s: float = 0.0) -> Objects:
    """Opens the object store at a location, which is a directory or ``s3://bucket/prefix``.

    A request fails after ``timeout_s`` without progress, by default 30 seconds. Raises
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

    def get_range(self, key: str, begin: int, end: int, progress: Progress = _ignore) -> bytes:
        with (self._root / key).open("rb", buffering=0) as file:
            return os.pread(file.fileno(), end - begin, begin)

    def unfinished(self, folder: str) -> list[str]:
        return [path.name for path in (self._root / folder).glob(f"*{UNFINISHED}")]

    def put(self, key: str, data: bytes | memoryview) -> None:
        try:
            self._write(self._root / key, data)
        except FileNotFoundError:
            # A pruner removes unfinished copies of a chunk that another writer has just stored.
            self._write(self._root / key, data)

    def _write(self, path: Path, data: bytes | memoryview) -> None:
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

    def move(self, key: str, target: str) -> None:
        make_directory((path := self._root / target).parent)
        with suppress(FileNotFoundError):
            (self._root / key).replace(path)
            sync(path.parent)

    def versioned(self, key: str) -> Versioned | None:
        with suppress(FileNotFoundError):
            return Versioned(self.get(key), "")
        return None

    def swap(self, key: str, before: Versioned | None, data: bytes) -> bool:
        make_directory((path := self._root / key).parent)
        # NFS locks only files that are open for writing.
        with path.with_name(f"{path.name}.lock").open("ab") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if is_unchanged := self.versioned(key) == before:
                self.put(key, data)
        return is_unchanged


class S3Objects:
    """Stores objects below a prefix in an S3 bucket."""

    def __init__(self, bucket: str, prefix: str, retries: int, timeout_s: float = 0.0) -> None:
        self.keeps_versions = False
        self._url = f"s3://{bucket}"
        self._open = partial(open_s3, bucket, prefix, retries)
        self._timeout_s = timeout_s or _TIMEOUT_S
        self._clients: dict[float, S3Store] = {}
        self._conditions: Conditions | None = None
        self._keys_version = aws.files_version()
        self._client()

    def listing(self, folder: str) -> dict[str, Listed]:
        with self._errors():
            return {
                found["path"].removeprefix(f"{folder}/"): Listed(
                    found["size"], found["last_modified"].timestamp()
                )
                for page in obstore.list(self._client(), folder)
                for found in page
            }

    def size(self, key: str) -> int | None:
        with suppress(FileNotFoundError), self._errors():
            return obstore.head(self._client(), key)["size"]
        return None

    def delete(self, key: str) -> None:
        with suppress(FileNotFoundError), self._errors():
            _paced(partial(obstore.delete, self._client(), key))

    def get(self, key: str) -> bytes:
        with self._errors():
            return bytes(obstore.get(self._client(), key).bytes())

    def get_range(self, key: str, begin: int, end: int, progress: Progress = _ignore) -> bytes:
        pieces = []
        with self._errors():
            found = obstore.get(self._client(), key, options={"range": (begin, end)})
            progress()
            for piece in found.stream(_PIECE_BYTES):
                pieces.append(piece)
                progress()
        return b"".join(pieces)

    def unfinished(self, folder: str) -> list[str]:
        """Always empty: an object is written in one request, which leaves nothing if it fails."""
        return []

    def put(self, key: str, data: bytes | memoryview) -> None:
        with self._errors():
            self._put(key, data, "overwrite")

    def move(self, key: str, target: str) -> None:
        with suppress(FileNotFoundError), self._errors():
            try:
                obstore.copy(self._client(), key, target)
            except BaseError:
                # Another pruner may have been first, which SeaweedFS calls an invalid argument.
                obstore.head(self._client(), key)
                raise
            # S3 can answer a copy that fails later with the status 200.
            if self.size(target) is None:
                raise unavailable(f"{self._url} has failed to copy {key}")
            obstore.delete(self._client(), key)

    def versioned(self, key: str) -> Versioned | None:
        with suppress(FileNotFoundError), self._errors():
            found = obstore.get(self._client(), key)
            version = found.meta["e_tag"] or ""
            return Versioned(bytes(found.bytes()), version)
        return None

    def swap(self, key: str, before: Versioned | None, data: bytes) -> bool:
        if self._conditions is None:
            self._conditions = probe_conditions(self, self._put_if)
        if self._conditions is not Conditions.NONE:
            etag = self._conditions.spelling(before.version) if before else None
            return self._put_if(key, data, etag)
        with locked(self, key) as until_s:
            if may_write := self.versioned(key) == before and time.monotonic() < until_s:
                self.put(key, data)
        return may_write

    def etag(self, key: str) -> str:
        """The ETag of an object as the store returns it; empty if there is none."""
        found = self.versioned(key)
        return found.version if found else ""

    def write_times(self, folder: str) -> dict[str, float]:
        """When each object of a folder was written, by the store's clock."""
        return {name: one.written_s for name, one in self.listing(folder).items()}

    def _put_if(self, key: str, data: bytes, etag: str | None) -> bool:
        mode: PutMode = "create" if etag is None else {"e_tag": etag}
        with self._errors(), suppress(AlreadyExistsError, PreconditionError):
            try:
                _paced(partial(self._put, key, data, mode))
            except BaseError as error:
                if lacks_conditions(error):
                    return False
                raise
            return True
        return False

    def _put(self, key: str, data: bytes | memoryview, mode: PutMode) -> None:
        # An upload shows no progress until it ends, so it gets the time for a very slow link.
        # A time limit belongs to a client, so uploads of similar sizes share one.
        extra_s = 4 ** ((len(data) // UPLOAD_BYTES_PER_S_MIN).bit_length() // 2 + 1)
        extra_s *= len(data) >= UPLOAD_BYTES_PER_S_MIN
        try:
            stored = obstore.put(self._client(extra_s), key, data, mode=mode, use_multipart=False)
        except BaseError as error:
            if not demands_checksum(error):
                raise
            self._open, self._clients = partial(self._open, checksums=True), {}
            stored = obstore.put(self._client(extra_s), key, data, mode=mode, use_multipart=False)
        # While versioning is suspended, new objects get the version "null" and old versions stay.
        self.keeps_versions |= stored["version"] is not None

    def _client(self, extra_s: float = 0.0) -> S3Store:
        if (client := self._clients.get(extra_s)) is None:
            with as_unavailable(self._url, OSError):
                client = self._clients[extra_s] = self._open(silence_s=self._timeout_s + extra_s)
        return client

    @contextmanager
    def _errors(self) -> Iterator[None]:
        # A client keeps its keys for minutes, even if they have expired.
        if (version := aws.files_version()) != self._keys_version:
            self._keys_version, self._clients = version, {}
        try:
            with as_unavailable(self._url):
                yield
        except FileNotFoundError as error:
            raise FileNotFoundError(errno.ENOENT, "not found", self._url) from error


def _paced(write: Callable[[], None]) -> None:
    """Repeats a write that came too soon after the last one of its key."""
    try:
        write()
    except BaseError as error:
        if not is_throttled(error):
            raise
        time.sleep(WRITE_INTERVAL_S)
        write()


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
