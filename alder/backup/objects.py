"""Named bytes in a directory or in an S3-compatible store. Everything here blocks."""

import errno
import os
import re
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, Protocol

import obstore
from obstore.exceptions import BaseError
from obstore.store import S3Store

from alder.errors import AlderError, Reason

_RETRIES_MAX: Final = 8
_CODE: Final = re.compile(r"<Code>(\w+)</Code>")
_UNFINISHED: Final = ".unfinished"


class Objects(Protocol):
    """Keys are ``folder/name``. Methods raise OSError or AlderError."""

    def sizes(self, folder: str) -> dict[str, int]:
        """The sizes of a folder's objects by their names."""
        ...

    def get(self, key: str) -> bytes:
        """Raises FileNotFoundError if there is no such object."""
        ...

    def put(self, key: str, data: bytes) -> None:
        """Stores an object durably: whole, or not at all."""
        ...


def objects_at(location: str) -> Objects:
    """Opens a path or ``s3://bucket/prefix``. Raises AlderError(INVALID_ARGUMENT) for others."""
    scheme, is_url, rest = location.partition("://")
    if location and not is_url:
        return DirectoryObjects(Path(location))
    if scheme == "file" and rest:
        return DirectoryObjects(Path(rest))
    bucket, _, prefix = rest.partition("/")
    if scheme == "s3" and bucket:
        return S3Objects(bucket, prefix.strip("/"))
    raise AlderError(
        Reason.INVALID_ARGUMENT,
        f"{location!r} is no place for backups; name a directory, or s3://BUCKET/PREFIX",
    )


class DirectoryObjects:
    """Files. The local store of obstore has no way to sync them."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def sizes(self, folder: str) -> dict[str, int]:
        """As :meth:`Objects.sizes`."""
        try:
            paths = list((self._root / folder).iterdir())
        except FileNotFoundError:
            return {}
        return {path.name: path.stat().st_size for path in paths if path.suffix != _UNFINISHED}

    def get(self, key: str) -> bytes:
        """As :meth:`Objects.get`."""
        return (self._root / key).read_bytes()

    def put(self, key: str, data: bytes) -> None:
        """As :meth:`Objects.put`."""
        path = self._root / key
        make_directory(path.parent)
        new = path.with_name(secrets.token_hex(8) + _UNFINISHED)
        try:
            new.write_bytes(data)
            sync(new)
            new.replace(path)
        except OSError as error:
            new.unlink(missing_ok=True)
            raise OSError(error.errno, error.strerror, str(path.parent)) from error
        sync(path.parent)


class S3Objects:
    """Objects below a prefix. Endpoint, region and credentials come from the environment."""

    def __init__(self, bucket: str, prefix: str) -> None:
        self._bucket = bucket
        with self._errors():
            self._store = S3Store(
                bucket,
                prefix=prefix or None,
                retry_config={"max_retries": _RETRIES_MAX},
            )

    def sizes(self, folder: str) -> dict[str, int]:
        """As :meth:`Objects.sizes`."""
        with self._errors():
            return {
                found["path"].removeprefix(f"{folder}/"): found["size"]
                for page in obstore.list(self._store, folder)
                for found in page
            }

    def get(self, key: str) -> bytes:
        """As :meth:`Objects.get`."""
        with self._errors():
            return bytes(obstore.get(self._store, key).bytes())

    def put(self, key: str, data: bytes) -> None:
        """As :meth:`Objects.put`."""
        with self._errors():
            obstore.put(self._store, key, data, use_multipart=False)

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except FileNotFoundError as error:
            raise FileNotFoundError(errno.ENOENT, "not found", f"s3://{self._bucket}") from error
        except (BaseError, ValueError) as error:
            # Of the store's answer only the code is shown: the rest may repeat the credentials.
            code = _CODE.search(str(error))
            said = code[1] if code else str(error).partition("\n")[0]
            raise AlderError(
                Reason.UNAVAILABLE,
                f"s3://{self._bucket} can't be used ({said}); check that the bucket is there, and "
                "AWS_ENDPOINT_URL, AWS_ALLOW_HTTP, AWS_REGION, AWS_ACCESS_KEY_ID and "
                "AWS_SECRET_ACCESS_KEY in the environment of this command",
            ) from error


def make_directory(path: Path) -> None:
    """Makes a directory and those above it, so that they outlast a loss of power."""
    if not path.is_dir():
        make_directory(path.parent)
        path.mkdir(exist_ok=True)
        sync(path.parent)


def sync(path: Path) -> None:
    """Brings a file, or the names in a directory, to disk."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
