"""Finds out which conditional writes a store obeys, and does without them if it obeys none.

Stores differ: Ceph and DigitalOcean Spaces match an ETag only without its quotes, and others ignore
the conditions or reject them. All calls block, and raise the errors of the store.
"""

import enum
import random
import secrets
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, Protocol

from alder.common_errors import unavailable

PROBES: Final = "probes"
LOCKS: Final = "locks"
LOCK_S: Final = 60.0
"""After this time, a lock counts as left behind by a process that has died."""
_ATTEMPTS_MAX: Final = 5
_BACKOFF_S: Final = 0.2
PutIf = Callable[[str, bytes, str | None], bool]
"""Writes a key if it has this ETag, or with None if it does not exist. False if that is refused."""


class Conditions(enum.Enum):
    """The form of an ETag in If-Match that a store obeys, together with If-None-Match."""

    AS_RETURNED = enum.auto()
    UNQUOTED = enum.auto()
    NONE = enum.auto()

    def spelling(self, etag: str) -> str:
        """The value of If-Match for an ETag that the store has returned."""
        return etag.strip('"') if self is Conditions.UNQUOTED else etag


class Store(Protocol):
    """The calls that need no conditions."""

    def put(self, key: str, data: bytes) -> None: ...
    def delete(self, key: str) -> None: ...
    def etag(self, key: str) -> str: ...
    def write_times(self, folder: str) -> dict[str, float]: ...


def probe_conditions(store: Store, put_if: PutIf) -> Conditions:
    """Tries writes that must succeed and writes that must fail, on an object of its own."""
    key = f"{PROBES}/{secrets.token_hex(8)}"
    try:
        if not put_if(key, b"first", None) or put_if(key, b"created again", None):
            return Conditions.NONE
        first = store.etag(key)
        for form in (Conditions.AS_RETURNED, Conditions.UNQUOTED):
            if first and put_if(key, b"second", form.spelling(first)):
                obeys = not put_if(key, b"outdated", form.spelling(first))
                return form if obeys else Conditions.NONE
        return Conditions.NONE
    finally:
        store.delete(key)


@contextmanager
def locked(store: Store, key: str) -> Iterator[float]:
    """Keeps all other users of this function from a key, in a store that lists new objects at once.

    Each writer announces itself, and then lists the announcements. Of two writers, at least one
    sees the other, and backs off. Yields the monotonic time until which a write may begin.
    """
    folder = f"{LOCKS}/{key}"
    for _ in range(_ATTEMPTS_MAX):
        own, begun_s = secrets.token_hex(8), time.monotonic()
        try:
            store.put(f"{folder}/{own}", b"lock")
            others = store.write_times(folder)
            if (now_s := others.pop(own, None)) is None:
                raise unavailable(
                    "the store neither obeys conditional writes (If-Match, If-None-Match) nor "
                    "lists new objects at once, so two servers could write to it; use another store"
                )
            for name in [name for name, at_s in others.items() if now_s - at_s > LOCK_S]:
                store.delete(f"{folder}/{name}")
                del others[name]
            if not others:
                yield begun_s + LOCK_S / 4
                return
        finally:
            store.delete(f"{folder}/{own}")
        time.sleep(random.uniform(0, _BACKOFF_S))
    raise unavailable(
        f"another process is changing {key} in the store, or was killed while it did; try again in "
        f"{LOCK_S:g} s"
    )
