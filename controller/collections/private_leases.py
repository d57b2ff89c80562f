"""The leases that keep private collections until they are published or abandoned."""

from collections.abc import Callable, Iterable
from typing import Final

from alder.catalog.model import PRIVATE, Snapshot

PRIVATE_LEASE_S: Final = 60.0


class PrivateLeases:
    """Leases are not stored, so after a start each private collection gets a new one."""

    def __init__(self, monotonic_s: Callable[[], float]) -> None:
        self._monotonic_s = monotonic_s
        self._ends_s: dict[str, float] = {}

    def renew(self, names: Iterable[str]) -> None:
        """Starts the leases of these collections again."""
        self._ends_s |= dict.fromkeys(names, self._monotonic_s() + PRIVATE_LEASE_S)

    def expired(self, snapshot: Snapshot) -> list[str]:
        """The private collections whose leases have ended."""
        now_s = self._monotonic_s()
        self._ends_s = {
            name: self._ends_s.get(name, now_s + PRIVATE_LEASE_S)
            for name, collection in snapshot.collections.items()
            if PRIVATE in name and not collection.topic
        }
        return [name for name, end_s in self._ends_s.items() if end_s <= now_s]
