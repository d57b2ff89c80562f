"""The controller's claim to its store (:mod:`alder_common.backup.ownership`)."""

import asyncio
import math
import time
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path

from alder.catalog.identity import new_server_name
from alder.v1.storage_pb2 import OwnerRecord
from alder_common.backup.ownership import (
    Note,
    NotOwner,
    Ownership,
    has_unnamed_server,
    record_key,
    servers_in,
)
from alder_common.backup.pins import OWNERS
from alder_common.backup.store import MARKER
from alder_log import EmbeddedLog
from alder_log.archive.reader import ArchiveReader
from alder_server.saving.contents import topic_id_of
from controller.service import Controller


class ServerOwner:
    """Use it on the controller's event loop. Methods raise NotOwner and other AlderErrors."""

    def __init__(
        self, reader: ArchiveReader, data: Path, controller: Controller, log: EmbeddedLog
    ) -> None:
        self._reader, self._data, self._controller = reader, data, controller
        url = reader.store.url
        advice = (
            f"restore the store's newest state into an empty directory with `alder backup restore "
            f"{url} --data DIR`, or make this one a server of its own with `alder storage fork "
            f"{url} --data {data}`"
        )
        self._ownership = Ownership(reader.store, data, "", advice)
        self._advice = advice
        self.is_confirmed = False
        self.is_running = True
        self._clock_ahead_s = 0.0
        self._checking, self._checked_s = asyncio.Lock(), -math.inf
        self._has_name = bool(controller.snapshot.identity.name)
        self._found = dict.fromkeys(map(topic_id_of, controller.snapshot.collections.values()), 0)
        """How far the directory had saved each topic when the controller started."""
        for topic in log.topics.by_name.values():
            self._found[str(topic.spec.topic_id)] = sum(one.saved_end for one in topic.partitions)

    @property
    def name(self) -> str:
        """The server's name in the store."""
        return self._controller.snapshot.identity.name

    async def choose_name(self) -> None:
        """Names the server, unless it has a name. A catalog from an old backup may lack it."""
        if not self.name:
            name = Note.read(self._data).server or new_server_name()
            await self._controller.set_identity(
                replace(self._controller.snapshot.identity, name=name)
            )

    async def advance(self, saved: Mapping[str, int | None]) -> None:
        """Renews the claim, and records how far these topics are saved. None removes one."""
        update = partial(self._update, dict(saved))
        await self._reader.run(partial(self._ownership.advance, self.name, update))
        self._clock_ahead_s = await self._reader.run(self._written_s) - time.monotonic()
        await self._controller.set_identity(
            replace(self._controller.snapshot.identity, has_storage=True)
        )
        self.is_confirmed = True

    async def check(self) -> None:
        """Makes sure that the claim still holds. Callers that wait together share one request."""
        asked_s = time.monotonic()
        async with self._checking:
            if not self.is_confirmed:
                await self.advance({})
            elif self._checked_s <= asked_s:
                begun_s = time.monotonic()
                await self._reader.run(partial(self._ownership.check, self.name))
                self._checked_s = begun_s

    def store_time_s(self) -> float:
        """The time by the store's clock, which a wrong clock of this machine does not move."""
        return time.monotonic() + self._clock_ahead_s

    def _written_s(self) -> float:
        folder, _, name = record_key(self.name).rpartition("/")
        listed = self._reader.store.objects.listing(folder).get(name)
        return listed.written_s if listed else 0.0

    def _update(self, saved: Mapping[str, int | None], record: OwnerRecord) -> None:
        if not self.is_confirmed:
            self._check_first(record)
        if not record.origin:  # A restore has written the record, and the server begins only now.
            record.created_us = 0
        record.is_running = self.is_running
        record.origin = self._controller.snapshot.origins.newest
        for topic_id, offsets in saved.items():
            if offsets is None:
                record.saved_offsets.pop(topic_id, None)
            else:
                record.saved_offsets[topic_id] = offsets

    def _check_first(self, record: OwnerRecord) -> None:
        store = self._reader.store
        if not record.sequence and (others := servers_in(store)):
            raise NotOwner(
                f"{store.url} belongs to the server {min(others)}, and {self._data} is not its "
                f"directory; nothing was deleted. Give this server a store of its own, or "
                f"{self._advice}"
            )
        if not record.sequence and not self._found and has_unnamed_server(store):
            raise NotOwner(
                f"{store.url} belongs to a server of release 0.3, and {self._data} is new; nothing "
                "was deleted. Start that server's directory, or give this one a store of its own"
            )
        # A directory of release 0.3 does not name its store.
        has_pins = not record.sequence and any(self._data.glob(f"*/{OWNERS}/*"))
        if has_pins and store.objects.size(MARKER) is None:
            raise NotOwner(f"{self._data} has used another store than {store.url}; give that one")
        for topic_id, offsets in record.saved_offsets.items():
            # A topic that neither the log nor the catalog has was dropped, unless both are new.
            if self._found.get(topic_id, offsets if self._has_name else 0) < offsets:
                raise NotOwner(
                    f"the log in {self._data} is behind its store {store.url}, which has newer "
                    f"records; nothing was deleted. Put the right log back, or {self._advice}"
                )
