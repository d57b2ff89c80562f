"""A term: one controller's time as leader, which lasts while it keeps renewing the leader record.

The leader counts its lease from before it sends a write, the others from after they have read it.
So the lease always ends first for the leader, and no clocks need to be compared.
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
"""The fraction of the lease that the leader uses. The rest allows for clock drift."""


async def read_record(store: SharedStore) -> tuple[LeaderRecord, str | None]:
    """Reads the leader record and its version. A new store gives an empty record and None.

    Raises AlderError(UNAVAILABLE, CORRUPT, UNSUPPORTED).
    """
    found = await store.get(LEADER_KEY)
    if found is None:
        return LeaderRecord(), None
    return decode(LeaderRecord, found.value, store.url), found.version


def succeeding(before: LeaderRecord, holder: str, lease_s: float) -> LeaderRecord:
    """Builds the leader record for the next term. It points to the same catalog."""
    return LeaderRecord(
        holder=holder,
        term=before.term + 1,
        token=secrets.token_hex(8),
        sequence=before.sequence,
        lease_ms=round(lease_s * 1_000),
        parts=before.parts,
    )


class Term:
    """One term of leadership. It begins with the first :meth:`renew`; a failed write ends it."""

    def __init__(
        self,
        store: SharedStore,
        record: LeaderRecord,
        version: str | None,
        monotonic_s: Callable[[], float],
    ) -> None:
        """``record`` is to replace that ``version`` in the store."""
        self.store = store
        self.record = record
        self._version = version
        self._monotonic_s = monotonic_s
        self._lease_s = record.lease_ms / 1_000
        self._renewed_s = monotonic_s()
        self.why_ended = ""
        self._writing = asyncio.Lock()

    def holds(self) -> bool:
        """True while no other controller can have taken over."""
        return not self.why_ended and self._age_s() < _LEASE_SHARE_USED * self._lease_s

    def check_holds(self) -> None:
        """Raises AlderError(UNAVAILABLE) unless the term :meth:`holds`."""
        if not self.holds():
            raise unavailable(f"controller {self.record.holder} does not lead any more; try again")

    async def renew(self) -> None:
        """Renews the lease. Raises AlderError(UNAVAILABLE) if the term has ended."""
        async with self._writing:
            await self._write(copy(self.record))

    async def keep(self) -> None:
        """Renews the lease until that fails."""
        with suppress(AlderError):
            while True:
                await asyncio.sleep(self._lease_s / RENEWALS_PER_LEASE - self._age_s())
                await self.renew()

    async def publish(self, parts: Sequence[str]) -> None:
        """Makes the catalog under these keys the current one. Raises like :meth:`renew`."""
        async with self._writing:
            record = copy(self.record)
            record.parts[:] = parts
            await self._write(record)

    async def resign(self) -> None:
        """Ends the term, and tries to release the lease so that others need not wait for it."""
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
