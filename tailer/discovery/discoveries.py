"""Runs the tasks that look for new partitions, one for each source assigned to this tailer."""

import asyncio
from collections.abc import Container, Mapping

from alder.catalog.model import Collection
from alder.catalog.sources import Source
from alder.v1 import common_pb2, tailer_pb2
from alder_common.interfaces.tiers import CatalogClient
from alder_common.tasks.supervisor import Supervisor
from tailer.sources.driver import Drivers, PartitionDiscovery

DiscoveryId = tuple[int, str]
"""The id of a collection, and the name of its source."""


class Discoveries:
    """The running discovery tasks of a tailer, one per source. Use from one event loop."""

    def __init__(self, catalog: CatalogClient, drivers: Drivers) -> None:
        self._catalog = catalog
        self._drivers = drivers
        self._loops = Supervisor()
        self._running: dict[DiscoveryId, tuple[PartitionDiscovery, asyncio.Task[None]]] = {}

    def follow(
        self, changed: Container[int], wanted: Mapping[DiscoveryId, tuple[Collection, Source]]
    ) -> None:
        """Starts, updates and stops the discovery tasks of the collections in ``changed``."""
        for key in [key for key in self._running if key[0] in changed]:
            discovery, task = self._running[key]
            now = (wanted[key][0].name, wanted[key][1].url) if key in wanted else None
            if now != (discovery.collection, discovery.source.url):
                task.cancel()
                del self._running[key]
        for key, (collection, source) in wanted.items():
            if key in self._running:
                self._running[key][0].follow(collection, source)
            elif made := self._drivers.of(source).discovery(self._catalog, collection, source):
                name = f"{collection.name}/{source.name}"
                self._running[key] = made, self._loops.supervise("discovery", made.run, of=name)

    def reports(self) -> list[tailer_pb2.PartitionProgress]:
        """The current discovery errors, as progress reports."""
        return [
            tailer_pb2.PartitionProgress(
                collection=discovery.collection,
                source=discovery.source.name,
                partition=number,
                end_offset=-1,
                error=error,
                paused=discovery.source.paused,
            )
            for discovery, _ in self._running.values()
            for number, error in discovery.errors.items()
        ]

    def warnings(self) -> list[common_pb2.Problem]:
        """The current warnings about sources."""
        return [
            common_pb2.Problem(collection=one.collection, part=one.source.name, message=one.warning)
            for one, _ in self._running.values()
            if one.warning
        ]

    async def close(self) -> None:
        """Cancels all discovery tasks and waits for them."""
        self._running.clear()
        await self._loops.close()
