"""A shared store in S3: versions are ETags, and a swap is a PUT with If-Match or If-None-Match."""

import asyncio
import re
from collections.abc import Awaitable, Iterator
from contextlib import contextmanager, suppress
from typing import Final, TypeVar

from obstore.exceptions import AlreadyExistsError, BaseError, PreconditionError
from obstore.store import S3Store

from alder.errors import AlderError, Reason
from controller.election.shared_store import Versioned

_CODE: Final = re.compile(r"<Code>(\w+)</Code>")
_Result = TypeVar("_Result")


class S3SharedStore:
    """Implements ``SharedStore``. Endpoint, region and credentials come from the environment."""

    def __init__(self, bucket: str, prefix: str, timeout_s: float) -> None:
        self.url = f"s3://{bucket}/{prefix}"
        self._timeout_s = timeout_s
        with self._errors():
            self._store = S3Store(
                bucket,
                prefix=prefix or None,
                # Callers know how long it is of use to try again.
                retry_config={"max_retries": 0},
            )

    async def get(self, key: str) -> Versioned | None:
        """As :meth:`SharedStore.get`."""
        with self._errors(), suppress(FileNotFoundError):
            found = await self._in_time(self._store.get_async(key))
            version = found.meta["e_tag"] or ""
            return Versioned(bytes(await self._in_time(found.bytes_async())), version)
        return None

    async def swap(self, key: str, version: str | None, value: bytes) -> str | None:
        """As :meth:`SharedStore.swap`."""
        with self._errors(), suppress(AlreadyExistsError, PreconditionError):
            writing = self._store.put_async(
                key, value, mode="create" if version is None else {"e_tag": version}
            )
            return (await self._in_time(writing))["e_tag"] or ""
        return None

    async def keys(self, folder: str) -> list[str]:
        """As :meth:`SharedStore.keys`."""
        with self._errors():
            return [
                found["path"]
                for found in await self._in_time(self._store.list(folder).collect_async())
            ]

    async def delete(self, key: str) -> None:
        """As :meth:`SharedStore.delete`."""
        with self._errors(), suppress(FileNotFoundError):
            await self._in_time(self._store.delete_async(key))

    async def close(self) -> None:
        """obstore closes its connections by itself."""

    async def _in_time(self, call: Awaitable[_Result]) -> _Result:
        # With an option for a time limit, obstore would ignore AWS_ALLOW_HTTP and the like.
        try:
            async with asyncio.timeout(self._timeout_s):
                return await call
        except TimeoutError:
            raise TimeoutError(f"no answer within {self._timeout_s:g} s") from None

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except (BaseError, OSError, ValueError) as error:
            # Of the store's answer only the code is shown: the rest may repeat the credentials.
            code = _CODE.search(str(error))
            said = code[1] if code else str(error).partition("\n")[0]
            raise AlderError(
                Reason.UNAVAILABLE,
                f"{self.url} can't be used ({said}); check that the bucket is there, and the "
                "AWS_ variables in the environment of the controller",
            ) from error
