"""A term: the period in which one controller is the leader. It lasts while the lease is renewed.

The leader renews the lease by rewriting the leader record in the shared store. For the leader, the
lease starts just before it sends that write. For the other controllers, the lease starts later,
when they read the new record. So the lease always expires first for the leader, and the clocks of
the controllers need not be synchronized.
"""

import asyncio
import secrets
from collections.abc import Callable, Sequence
from contextlib import suppress
from copy import copy
from typing import Final

from alder.common_errors import unavailable
from alder.errors import AlderError
from alder.v1.election_pb2 import LeaderRecord
from controller.election.encoding import decode, encode
from controller.election.shared_store import RETRY_S, SharedStore

LEADER_KEY: Final = "leader"
RENEWALS_PER_LEASE: Final = 3
_LEASE_SHARE_USED: Final = 0.9
"""The fraction of its lease during which a controller acts as leader.

The rest of the lease is a safety margin for clock drift.
"""


async def read_record(store: SharedStore) -> tuple[LeaderRecord, str | None]:
    """Returns the leader record and its version in the store.

    The leader record identifies the leader and the current catalog.

    Returns an empty record and None if the store has no leader record yet. Raises
    AlderError(UNAVAILABLE, CORRUPT, UNSUPPORTED).
    """
    found = await store.get(LEADER_KEY)
    if found is None:
        return LeaderRecord(), None
    return decode(LeaderRecord, found.value, store.url), found.version


def succeeding(before: LeaderRecord, holder: str, lease_s: float) -> LeaderRecord:
    """Builds the leader record for the next term. The record keeps pointing to the same catalog."""
    return LeaderRecord(
        holder=holder,
        term=before.term + 1,
        token=secrets.token_hex(8),
        sequence=before.sequence,
        lease_ms=round(lease_s * 1_000),
        parts=before.parts,
    )


class Term:
    """One controller's term as leader.

    The term begins with the first :meth:`renew`. It ends when the leader record can't be written
    before the lease expires, or when the controller resigns.
    """

    def __init__(
        self,
        store: SharedStore,
        record: LeaderRecord,
        version: str | None,
        monotonic_s: Callable[[], float],
    ) -> None:
        """Prepares a term.

        The first :meth:`renew` writes ``record`` as the leader record, provided that the stored
        leader record still has ``version``.
        """
        self.store = store
        self.record = record
        self._version = version
        self._monotonic_s = monotonic_s
        self._lease_s = record.lease_ms / 1_000
        self._renewed_s = monotonic_s()
        self.why_ended = ""
        self._writing = asyncio.Lock()

    def holds(self) -> bool:
        """True while this controller's lease is valid, so that no other controller can lead."""
        return not self.why_ended and self._age_s() < _LEASE_SHARE_USED * self._lease_s

    def check_holds(self) -> None:
        """Raises AlderError(UNAVAILABLE) if the term has ended or its lease has expired."""
        if not self.holds():
            raise unavailable(f"controller {self.record.holder} does not lead any more; try again")

    async def renew(self) -> None:
        """Renews the lease. Raises AlderError(UNAVAILABLE) if the term has ended."""
        async with self._writing:
            await self._write(copy(self.record))

    async def keep(self) -> None:
        """Renews the lease periodically, and returns when a renewal fails."""
        with suppress(AlderError):
            while True:
                await asyncio.sleep(self._lease_s / RENEWALS_PER_LEASE - self._age_s())
                await self.renew()

    async def publish(self, parts: Sequence[str]) -> None:
        """Commits a catalog version by updating the leader record to point to that version.

        ``parts`` are the keys under which the version is stored.

        Raises AlderError(UNAVAILABLE) if the term has ended.
        """
        async with self._writing:
            record = copy(self.record)
            record.parts[:] = parts
            await self._write(record)

    async def resign(self) -> None:
        """Ends the term, and tries to release the lease so that a standby can take over at once."""
        async with self._writing:
            if self.holds():
                self.why_ended = "it has resigned"
                record = copy(self.record)
                record.lease_ms = 0
                with suppress(AlderError):
                    await self.store.swap(LEADER_KEY, self._version, encode(record))

    def _age_s(self) -> float:
        return self._monotonic_s() - self._renewed_s

    async def _write(self, record: LeaderRecord) -> None:
        record.sequence += 1
        # The new lease counts from ``sent_s``, so waiting any later would use up part of it.
        await self.store.wait_until_writable(LEADER_KEY)
        value, sent_s = encode(record), self._monotonic_s()
        why = "its lease ran out"
        while self.holds():
            try:
                if (version := await self._swap(value)) is not None:
                    self.record, self._version, self._renewed_s = record, version, sent_s
                    return
            except AlderError as error:
                why = error.message
            await asyncio.sleep(RETRY_S)
        self.why_ended = self.why_ended or why
        raise unavailable(
            f"controller {record.holder} does not lead any more ({self.why_ended}); the change "
            "may or may not have been made, so check before you try again"
        )

    async def _swap(self, value: bytes) -> str | None:
        version = await self.store.swap(LEADER_KEY, self._version, value)
        if version is not None:
            return version
        # The conflicting value may be an earlier attempt of this write whose response was lost.
        found = await self.store.get(LEADER_KEY)
        if found is not None and found.value == value:
            return found.version
        if (found and found.version) != self._version:
            self.why_ended = "another controller has taken over"
        return None
