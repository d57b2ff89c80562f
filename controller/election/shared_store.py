"""The interface of the key-value store that controllers share (S3 or etcd).

This module also checks that a store really enforces conditional writes.
"""

import asyncio
import secrets
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final, Protocol

from alder.common_errors import ignoring, unsupported
from alder.errors import Reason

VALUE_BYTES_MAX: Final = 512 << 10
"""The maximum size of one stored value. It is well below etcd's request limit of 1.5 MiB."""
RETRY_S: Final = 0.1
_RETRIES: Final = 5
_RACERS: Final = 4


@dataclass(frozen=True, slots=True)
class Versioned:
    """A stored value and its version, which distinguishes it from earlier values of the key."""

    value: bytes
    version: str


class SharedStore(Protocol):
    """A key-value store with compare-and-swap, which all controllers share.

    Each call ends within a time limit, or raises AlderError(UNAVAILABLE). A write that raised an
    error may have taken effect, or may still take effect later.
    """

    url: str

    async def get(self, key: str) -> Versioned | None:
        """Returns the current value of a key with its version; None if the key does not exist."""
        ...

    async def swap(self, key: str, version: str | None, value: bytes) -> str | None:
        """Compare-and-swap: writes the value only if the key's current version is ``version``.

        If ``version`` is None, the value is written only if the key does not exist. Returns the new
        version, or None if the condition is not met.
        """
        ...

    async def wait_until_writable(self, key: str) -> None:
        """Waits until a write of this key would be sent at once. Some stores limit their rate."""
        ...

    async def keys(self, folder: str) -> list[str]:
        """The keys that begin with ``folder/``."""
        ...

    async def delete(self, key: str) -> None:
        """Removes a key if it exists."""
        ...

    async def close(self) -> None:
        """Closes the connections."""
        ...


async def check_conditions(store: SharedStore) -> None:
    """Raises AlderError(UNSUPPORTED) if the store ignores the conditions of writes."""
    key = f"probes/{secrets.token_hex(8)}"
    first = await store.swap(key, None, b"first")
    racers = [store.swap(key, first, b"racer %d" % number) for number in range(_RACERS)]
    winners = sum(version is not None for version in await asyncio.gather(*racers))
    # S3 may reject all concurrent writes. It must then accept the next one.
    winners += await store.swap(key, first, b"late") is not None
    created_twice = await store.swap(key, None, b"second") is not None
    if first is None or winners != 1 or created_twice:
        raise unsupported(
            f"{store.url} does not obey conditional writes (If-Match, If-None-Match), so two "
            "controllers could lead at once; keep the catalog in a store that does, or in etcd"
        )
    await store.delete(key)


async def retried[Result](call: Callable[[], Awaitable[Result]]) -> Result:
    """Runs ``call``, and retries a few times while the store is unavailable."""
    for _ in range(_RETRIES):
        with ignoring(Reason.UNAVAILABLE):
            return await call()
        await asyncio.sleep(RETRY_S)
    return await call()
