"""Implements ``SharedStore``, the key-value store that controllers share, on S3.

The version of a value is its ETag, and compare-and-swap is a PUT with If-Match or If-None-Match.
Ceph and DigitalOcean Spaces match an ETag only without its quotes.

Some stores, such as Cloudflare R2, allow one write a second to each key. Once a store has rejected
a write for its rate, all writes keep that pace. Other stores are not slowed down, because every
change of the catalog writes the same key.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from obstore.exceptions import AlreadyExistsError, BaseError, PreconditionError

from alder_common.s3.access import as_unavailable, demands_checksum, is_throttled, open_s3
from controller.election.shared_store import Versioned

if TYPE_CHECKING:
    from obstore import PutMode, PutResult

WRITE_INTERVAL_S: Final = 1.0
_PACED_URLS: Final[set[str]] = set()
"""Shared by all instances, so that the leader knows what the check at startup has found."""
_UNQUOTES: Final[dict[str, bool]] = {}
"""Whether a store needs If-Match without quotes, by URL, once a write has shown it."""


class S3SharedStore:
    """Implements ``SharedStore``. Endpoint, region and credentials come from the environment."""

    def __init__(self, bucket: str, prefix: str, timeout_s: float) -> None:
        self.url = f"s3://{bucket}/{prefix}"
        self._timeout_s = timeout_s
        self._writable_s: dict[str, float] = {}
        """For each key that was written recently, the time at which it may be written again."""
        # Callers retry, because only they know for how long a retry is useful.
        self._open = partial(open_s3, bucket, prefix, retries=0)
        with as_unavailable(self.url, OSError):
            self._store = self._open()

    async def get(self, key: str) -> Versioned | None:
        with as_unavailable(self.url, OSError), suppress(FileNotFoundError):
            found = await self._in_time(self._store.get_async(key))
            version = found.meta["e_tag"] or ""
            return Versioned(bytes(await self._in_time(found.bytes_async())), version)
        return None

    async def swap(self, key: str, version: str | None, value: bytes) -> str | None:
        unquotes = _UNQUOTES.get(self.url)
        etag = version and (version.strip('"') if unquotes else version)
        written = await self._put_if(key, etag, value)
        if version is None or unquotes is not None:
            return written
        # This is the check at startup, which goes on to test the form that is chosen here.
        if written is not None:
            _UNQUOTES.setdefault(self.url, False)
        elif (found := await self.get(key)) and found.version == version:
            _UNQUOTES.setdefault(self.url, True)
            return await self.swap(key, version, value)
        return written

    async def _put_if(self, key: str, etag: str | None, value: bytes) -> str | None:
        with as_unavailable(self.url, OSError), suppress(AlreadyExistsError, PreconditionError):
            mode: PutMode = "create" if etag is None else {"e_tag": etag}
            written = await self._write(key, partial(self._put, key, value, mode))
            return written["e_tag"] or ""
        return None

    async def wait_until_writable(self, key: str) -> None:
        while self.url in _PACED_URLS:
            if (wait_s := self._writable_s.get(key, 0) - time.monotonic()) <= 0:
                return
            await asyncio.sleep(wait_s)

    async def keys(self, folder: str) -> list[str]:
        with as_unavailable(self.url, OSError):
            return [
                found["path"]
                for found in await self._in_time(self._store.list(folder).collect_async())
            ]

    async def delete(self, key: str) -> None:
        with as_unavailable(self.url, OSError), suppress(FileNotFoundError):
            await self._write(key, partial(self._store.delete_async, key))

    async def close(self) -> None:
        """Does nothing: obstore closes its connections by itself."""

    async def _put(self, key: str, value: bytes, mode: PutMode) -> PutResult:
        try:
            return await self._store.put_async(key, value, mode=mode)
        except BaseError as error:
            if not demands_checksum(error):
                raise
        self._store = self._open(checksums=True)
        return await self._store.put_async(key, value, mode=mode)

    async def _write[Result](self, key: str, send: Callable[[], Awaitable[Result]]) -> Result:
        await self.wait_until_writable(key)
        was_paced = self.url in _PACED_URLS
        self._postpone(key)  # Concurrent writes of the key wait for this one.
        try:
            return await self._in_time(send())
        except BaseError as error:
            if was_paced or not is_throttled(error):
                raise
            _PACED_URLS.add(self.url)
        finally:
            self._postpone(key)
        return await self._write(key, send)

    def _postpone(self, key: str) -> None:
        now_s = time.monotonic()
        self._writable_s = {one: at_s for one, at_s in self._writable_s.items() if at_s > now_s}
        self._writable_s[key] = now_s + WRITE_INTERVAL_S

    async def _in_time[Result](self, call: Awaitable[Result]) -> Result:
        # Passing a timeout option would make obstore ignore AWS_ALLOW_HTTP and similar variables.
        try:
            async with asyncio.timeout(self._timeout_s):
                return await call
        except TimeoutError:
            raise TimeoutError(f"no answer within {self._timeout_s:g} s") from None
