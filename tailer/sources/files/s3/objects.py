"""Lists and reads the objects of a file source in an S3-compatible store.

Every read is conditional on the ETag that the object had when it was registered, so a read never
returns bytes of another version.
"""

import functools
import io
from collections.abc import Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import obstore
import pyarrow as pa
from obstore.exceptions import InvalidPathError
from obstore.store import S3Store

from alder_common.s3.access import as_os_error, open_s3
from tailer.sources.files.s3 import odd_keys
from tailer.sources.files.s3.identity import is_empty, object_identity, same_version

if TYPE_CHECKING:
    from obstore import GetOptions, ObjectMeta

S3_SCHEME: Final = "s3://"
_BLOCK_BYTES: Final = 4 << 20
"""The minimum size of a fetch. Each request has an overhead equal to transferring about 1 MB."""
_LISTED_AT_ONCE: Final = 1000


class StoredObject:
    """One version of an S3 object: the version given by ``identity``, or the newest by default."""

    def __init__(self, url: str, identity: str = "") -> None:
        self.name = url
        self._identity = identity
        self._bucket, self._key = split_url(url)
        self._size, _, self._tag = (*identity.split(":", 2), "", "")[:3]

    def identity(self) -> str:
        """Returns ``size:mtime_ns:entity tag`` of the newest version of the object.

        If the object is unchanged, the identity given to the constructor is returned as it is.
        """
        if is_empty(self._identity):
            # A catalog may list a folder marker under a name that lacks the key's final "/".
            return self._identity
        newest = self._newest()
        return self._identity if same_version(newest, self._identity) else newest

    def _newest(self) -> str:
        if odd_keys.is_odd(self._key):
            return odd_keys.identity(self._bucket, self._key)
        with as_os_error():
            return _identity_of(obstore.head(_store(self._bucket), self._key))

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
        return True

    def seekable(self) -> bool:
        return True

    def tell(self) -> int:
        return self._at

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        bases = {io.SEEK_SET: 0, io.SEEK_CUR: self._at, io.SEEK_END: self._size}
        self._at = bases[whence] + offset
        return self._at

    def read(self, size: int = -1) -> bytes:
        """Reads ``size`` bytes, or fewer at the end of the object."""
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
        with as_os_error():
            return memoryview(obstore.get(_store(self._bucket), self._key, options=options).bytes())


def list_objects(bucket: str, prefix: str) -> Iterator[tuple[str, str]]:
    """Yields the key and identity of each object below a folder, fetching page by page.

    ``prefix`` ends with "/", or is empty for the whole bucket. Raises OSError.
    """
    key = ""
    if not prefix or not odd_keys.is_odd(prefix[:-1]):
        with as_os_error(), suppress(InvalidPathError):
            for page in obstore.list(_store(bucket), prefix or None, chunk_size=_LISTED_AT_ONCE):
                for found in page:
                    key = found["path"]
                    yield key, _identity_of(found)
            return
    yield from odd_keys.list_after(bucket, prefix, key)


def split_url(url: str) -> tuple[str, str]:
    """Splits ``s3://bucket/key`` into bucket and key."""
    bucket, _, key = url.removeprefix(S3_SCHEME).partition("/")
    return bucket, key


def _identity_of(found: ObjectMeta) -> str:
    return object_identity(found["size"], found["last_modified"], found["e_tag"])


@functools.cache
def _store(bucket: str) -> S3Store:
    return open_s3(bucket, "", retries=2, retry_s=10)
