"""Implements ``SharedStore``, the key-value store that controllers share, on S3.

The version of a value is its ETag, and compare-and-swap is a PUT with If-Match or If-None-Match.
"""

import asyncio
from collections.abc import Awaitable
from contextlib import suppress
from typing import TypeVar

from obstore.exceptions import AlreadyExistsError, PreconditionError

from alder.runtime.s3 import as_unavailable, open_s3
from controller.election.shared_store import Versioned

_Result = TypeVar("_Result")


class S3SharedStore:
    """Implements ``SharedStore``. Endpoint, region and credentials come from the environment."""

    def __init__(self, bucket: str, prefix: str, timeout_s: float) -> None:
        self.url = f"s3://{bucket}/{prefix}"
        self._timeout_s = timeout_s
        with as_unavailable(self.url, OSError):
            # Callers retry, because only they know for how long a retry is useful.
            self._store = open_s3(bucket, prefix, retries=0)

    async def get(self, key: str) -> Versioned | None:
        with as_unavailable(self.url, OSError), suppress(FileNotFoundError):
            found = await self._in_time(self._store.get_async(key))
            version = found.meta["e_tag"] or ""
            return Versioned(bytes(await self._in_time(found.bytes_async())), version)
        return None

    async def swap(self, key: str, version: str | None, value: bytes) -> str | None:
        with as_unavailable(self.url, OSError), suppress(AlreadyExistsError, PreconditionError):
            writing = self._store.put_async(
                key, value, mode="create" if version is None else {"e_tag": version}
            )
            return (await self._in_time(writing))["e_tag"] or ""
        return None

    async def keys(self, folder: str) -> list[str]:
        with as_unavailable(self.url, OSError):
            return [
                found["path"]
                for found in await self._in_time(self._store.list(folder).collect_async())
            ]

    async def delete(self, key: str) -> None:
        with as_unavailable(self.url, OSError), suppress(FileNotFoundError):
            await self._in_time(self._store.delete_async(key))

    async def close(self) -> None:
        """Does nothing: obstore closes its connections by itself."""

    async def _in_time(self, call: Awaitable[_Result]) -> _Result:
        # Passing a timeout option would make obstore ignore AWS_ALLOW_HTTP and similar variables.
        try:
            async with asyncio.timeout(self._timeout_s):
                return await call
        except TimeoutError:
            raise TimeoutError(f"no answer within {self._timeout_s:g} s") from None
