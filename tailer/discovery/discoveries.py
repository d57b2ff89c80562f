"""Runs the tasks that look for new partitions, one for each source assigned to this tailer."""

import asyncio
import logging
from collections.abc import Callable, Container, Coroutine, Mapping

from alder.catalog.model import Collection
from alder.catalog.sources import Source
from alder.contract.interfaces import CatalogClient
from alder.v1 import tailer_pb2
from tailer.sources.driver import Drivers, PartitionDiscovery

logger = logging.getLogger(__name__)
DiscoveryId = tuple[int, str]
"""The id of a collection, and the name of its source."""
Start = Callable[[int, Coroutine[None, None, None]], asyncio.Task[None]]


class Discoveries:
    """The running discovery tasks of a tailer, one per source. Use from one event loop."""

    def __init__(self, catalog: CatalogClient, drivers: Drivers, start: Start) -> None:
        """``start(collection_id, coroutine)`` must run the coroutine as a new task."""
        self._catalog = catalog
        self._drivers = drivers
        self._start = start
        self._running: dict[DiscoveryId, tuple[PartitionDiscovery, asyncio.Task[None]]] = {}

    def follow(
        self, changed: Container[int], wanted: Mapping[DiscoveryId, tuple[Collection, Source]]
    ) -> None:
        """Starts, updates and stops the discovery tasks of the collections in ``changed``."""
        for key in [key for key in self._running if key[0] in changed]:
            discovery, task = self._running[key]
            if task.done() and not task.cancelled():
                logger.error(
                    "discovery for %s/%s failed; restarting it",
                    discovery.collection,
                    key[1],
                    exc_info=task.exception(),
                )
            if key not in wanted or wanted[key][0].name != discovery.collection or task.done():
                task.cancel()
                del self._running[key]
        for key, (collection, source) in wanted.items():
            if key in self._running:
                self._running[key][0].source = source
            elif made := self._drivers.of(source).discovery(self._catalog, collection.name, source):
                self._running[key] = made, self._start(key[0], made.run())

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

    async def close(self) -> None:
        """Cancels all discovery tasks and waits for them."""
        tasks = [task for _, task in self._running.values()]
        self._running.clear()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
