"""Objects of S3-compatible stores.

Endpoint, region and credentials come from the environment as for other tools of AWS
(``AWS_ENDPOINT_URL``, ``AWS_REGION``, ``AWS_ACCESS_KEY_ID``, ...), so they are never part of a URL,
the catalog or a message. Every read asks for the entity tag that the object had when it was
registered, so it never gets bytes of another version.
"""

import errno
import functools
import io
import re
from collections.abc import Iterator
from datetime import timedelta
from typing import TYPE_CHECKING, Final

import obstore
import pyarrow as pa
from obstore.exceptions import BaseError, InvalidPathError, PreconditionError
from obstore.store import S3Store

from tailer.sources.files.s3 import odd_keys
from tailer.sources.files.s3.identity import is_empty, object_identity, same_version

if TYPE_CHECKING:
    from obstore import GetOptions, ObjectMeta

S3_SCHEME: Final = "s3://"
_BLOCK_BYTES: Final = 4 << 20
"""A smaller read fetches this much, because each request costs the time of about a megabyte."""
_LISTED_AT_ONCE: Final = 1000
_CODE: Final = re.compile(r"<Code>(\w+)</Code>")
_DURATION: Final = re.compile(r" in [0-9.]+[a-zµ]*s\b")
_ROLE_PATH: Final = "/latest/api/token"
"""If no credentials are set, the client asks for those of the machine's role at this path."""
_RETRIES_MAX: Final = 2
_RETRY_S_MAX: Final = 10


class StoredObject:
    """An object in the version that ``identity`` names; without an identity, the newest version."""

    def __init__(self, url: str, identity: str = "") -> None:
        self.name = url
        self._identity = identity
        self._bucket, self._key = split_url(url)
        self._size, _, self._tag = (*identity.split(":", 2), "", "")[:3]

    def identity(self) -> str:
        """``size:mtime_ns:entity tag`` of the newest version; the given one if that is the same."""
        if is_empty(self._identity):
            # Catalogs may have markers of folders, under names that lack the last "/" of the key.
            return self._identity
        newest = self._newest()
        return self._identity if same_version(newest, self._identity) else newest

    def _newest(self) -> str:
        if odd_keys.is_odd(self._key):
            return odd_keys.identity(self._bucket, self._key)
        try:
            return _identity_of(obstore.head(_store(self._bucket), self._key))
        except (BaseError, OSError) as error:
            raise _os_error(error) from error

    def open(self) -> pa.NativeFile:
        """Opens this version of the object; reads raise ESTALE if the store no longer has it."""
        return pa.PythonFile(
            _ObjectReader(self._bucket, self._key, int(self._size), self._tag), "r"
        )


class _ObjectReader(io.RawIOBase):
    """Reads an object in blocks. Its errors are OSErrors with an errno."""

    def __init__(self, bucket: str, key: str, size: int, tag: str) -> None:
        super().__init__()
        self._bucket = bucket
        self._key, self._size, self._tag = key, size, tag
        self._at = 0
        self._block_at = 0
        self._block = memoryview(b"")

    def readable(self) -> bool:
        """Always true."""
        return True

    def seekable(self) -> bool:
        """Always true."""
        return True

    def tell(self) -> int:
        """Where the next read begins."""
        return self._at

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        """Moves there; costs nothing."""
        bases = {io.SEEK_SET: 0, io.SEEK_CUR: self._at, io.SEEK_END: self._size}
        self._at = bases[whence] + offset
        return self._at

    def read(self, size: int = -1) -> bytes:
        """``size`` bytes, or fewer at the end."""
        end = self._size if size < 0 else min(self._at + size, self._size)
        if end <= self._at:
            return b""
        if not self._block_at <= self._at <= end <= self._block_at + len(self._block):
            self._block = self._fetch(max(end, min(self._at + _BLOCK_BYTES, self._size)))
            self._block_at = self._at
        first = self._at - self._block_at
        self._at = end
        return bytes(self._block[first : end - self._block_at])

    def _fetch(self, end: int) -> memoryview:
        if odd_keys.is_odd(self._key):
            return memoryview(odd_keys.read(self._bucket, self._key, self._tag, self._at, end))
        options: GetOptions = {"range": (self._at, end)}
        if self._tag:
            options["if_match"] = self._tag
        try:
            return memoryview(obstore.get(_store(self._bucket), self._key, options=options).bytes())
        except (BaseError, OSError) as error:
            raise _os_error(error) from error


def list_objects(bucket: str, prefix: str) -> Iterator[tuple[str, str]]:
    """Keys and identities of the objects below a folder, page by page.

    ``prefix`` ends with "/", or is empty for all. Raises OSError.
    """
    key = ""
    if not prefix or not odd_keys.is_odd(prefix[:-1]):
        try:
            for page in obstore.list(_store(bucket), prefix or None, chunk_size=_LISTED_AT_ONCE):
                for found in page:
                    key = found["path"]
                    yield key, _identity_of(found)
            return
        except InvalidPathError:
            pass
        except (BaseError, OSError) as error:
            raise _os_error(error) from error
    yield from odd_keys.list_after(bucket, prefix, key)


def split_url(url: str) -> tuple[str, str]:
    """Bucket and key of ``s3://bucket/key``."""
    bucket, _, key = url.removeprefix(S3_SCHEME).partition("/")
    return bucket, key


def _identity_of(found: "ObjectMeta") -> str:
    return object_identity(found["size"], found["last_modified"], found["e_tag"])


@functools.cache
def _store(bucket: str) -> S3Store:
    return S3Store(
        bucket,
        retry_config={
            "max_retries": _RETRIES_MAX,
            "retry_timeout": timedelta(seconds=_RETRY_S_MAX),
        },
    )


def _os_error(error: BaseError | OSError) -> OSError:
    """The error as an OSError with an errno.

    Durations are removed, so that repeated errors have the same text. Of the store's answer only
    the error code is kept, because the rest may tell who asked.
    """
    if isinstance(error, FileNotFoundError):
        return FileNotFoundError(errno.ENOENT, "there is no such object")
    said, _, answer = str(error).partition("\n")[0].partition(": <")
    if _ROLE_PATH in said:
        return PermissionError(
            errno.EACCES,
            "there are no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for the "
            "tailer, or AWS_SKIP_SIGNATURE=true for objects that are open to all",
        )
    code = _CODE.search(answer)
    message = _DURATION.sub("", said) + (f" ({code[1]})" if code else "")
    return OSError(errno.ESTALE if isinstance(error, PreconditionError) else errno.EIO, message)
