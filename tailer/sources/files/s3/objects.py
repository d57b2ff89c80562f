"""Lists and reads the objects of a file source in an S3-compatible store.

Every read is conditional on the ETag that the object had when it was registered, so a read never
returns bytes of another version.
"""

import functools
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import obstore
import pyarrow as pa
from obstore.exceptions import InvalidPathError
from obstore.store import S3Store

from alder_common.s3.access import as_os_error, open_s3
from tailer.sources.files.range_reader import RangeReader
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
        blocks = _Blocks(self._bucket, self._key, int(self._size), self._tag)
        return pa.PythonFile(RangeReader(blocks.size, blocks.read_at), "r")


@dataclass(slots=True)
class _Blocks:
    """Reads an object in blocks. Its errors are OSErrors with an errno."""

    bucket: str
    key: str
    size: int
    tag: str
    _begin: int = 0
    _block: bytes | memoryview = b""

    def read_at(self, size: int, position: int) -> bytes:
        if not self._begin <= position <= self._begin + len(self._block) - size:
            end = min(position + max(size, _BLOCK_BYTES), self.size)
            self._begin, self._block = position, self._fetch(position, end)
        return bytes(self._block[position - self._begin : position - self._begin + size])

    def _fetch(self, begin: int, end: int) -> memoryview:
        if odd_keys.is_odd(self.key):
            return memoryview(odd_keys.read(self.bucket, self.key, self.tag, begin, end))
        options: GetOptions = {"range": (begin, end)}
        if self.tag:
            options["if_match"] = self.tag
        with as_os_error():
            return memoryview(obstore.get(_store(self.bucket), self.key, options=options).bytes())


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
