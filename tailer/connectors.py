"""Runs the connectors that are assigned to this tailer, and restarts those that fail."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator, KeysView, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

from alder.auth.access_list import PROMOTE_ADVICE
from alder.catalog.lake_url import LakeUrl
from alder.catalog.model import Collection, Snapshot
from alder.catalog.sources import Source
from alder.catalog.table_copy import TableCopy
from alder.common_errors import unavailable
from alder.errors import AlderError
from alder.states.source_state import WHOLE_SOURCE
from alder.v1 import catalog_pb2, common_pb2, tailer_pb2
from alder_common.cluster.connectors import ConnectorId, connector_id, connector_owner, target_id
from alder_common.interfaces.tiers import CatalogClient, LogClient
from alder_common.tasks.supervisor import Backoff, Supervisor, report_failure
from tailer.rows.erased_documents import ErasedDocuments
from tailer.sources.connector import Connector, ConnectorLog, Target
from tailer.sources.driver import CRASH_MESSAGE, Drivers

_RETRY_S: Final = 0.25
_RETRY_S_MAX: Final = 10.0
_REMOVAL_S_MAX: Final = 60.0
"""A released connector starts again after this time, in case that its removal has failed."""
_CATALOG_S_MAX: Final = 15.0
_HELD: Final = f"a restored server leaves the replication slot to its original; {PROMOTE_ADVICE}"


@dataclass(eq=False)
class _Running:
    targets: dict[Target, None]
    connector: Connector
    task: asyncio.Task[None]


class Connectors:
    """The connectors of one tailer. Use from one event loop."""

    def __init__(
        self,
        node_id: str,
        drivers: Drivers,
        log: LogClient | None,
        catalog: CatalogClient,
        has_indexed: Callable[[Collection, int], Awaitable[bool]],
        is_held: Callable[[], bool],
    ) -> None:
        """Without a ``log`` to append to, no connector runs.

        ``has_indexed`` says whether the shards of a collection have reached an offset of the log.
        While ``is_held``, the replication slots belong to the original of this restored server.
        """
        self._node_id = node_id
        self._drivers = drivers
        self._log = log
        self._catalog = catalog
        self._has_indexed = has_indexed
        self._is_held = is_held
        self._loops = Supervisor()
        self._targets: dict[tuple[str, str], Target] = {}
        self._running: dict[ConnectorId, _Running] = {}
        self._stopped_until_s: dict[ConnectorId, float] = {}

    def follow(self, snapshot: Snapshot, tailers: Sequence[str]) -> None:
        """Starts and stops connectors according to the catalog."""
        wanted: dict[ConnectorId, list[Target]] = {}
        changed: set[ConnectorId] = set()
        renamed: set[ConnectorId] = set()
        for collection in snapshot.collections.values() if self._log and tailers else ():
            # The copy that a rebuild makes reads the log of the serving collection.
            for source in () if collection.topic else collection.sources:
                key = connector_id(collection, source.name) if source.kind.is_connector else None
                # A private collection may be dropped at any time, and must leave no slot behind.
                if collection.is_private and source.kind.is_database:
                    continue
                if key and connector_owner(key, tailers) == self._node_id:
                    target = self._targets.get(target_id(collection, source.name))
                    if target and target.collection.name != collection.name:
                        target = None  # Its requests have the old name.
                        renamed.add(key)
                    if target is None or target.source != source:
                        changed.add(key)
                    target = target or self._target(collection, source)
                    target.current_at_s = None if source.paused else target.current_at_s
                    target.collection, target.source = collection, source
                    wanted.setdefault(key, []).append(target)
        self._targets = {
            target_id(one.collection, one.source.name): one
            for own in wanted.values()
            for one in own
        }
        for key in self._running.keys() - wanted.keys():
            self._running.pop(key).task.cancel()
            self._stopped_until_s.pop(key, None)
        for key, targets in wanted.items():
            running = self._running.get(key)
            is_outdated = key in changed and not targets[0].source.kind.is_database
            if running is None or is_outdated or key in renamed:
                self._restart(key, targets)
            elif key in changed or len(targets) != len(running.targets):
                running.targets.clear()
                running.targets.update(dict.fromkeys(targets))
                running.connector.notify()

    def reports(self) -> Iterator[tailer_pb2.PartitionProgress]:
        """The state of each connector's sources."""
        now_s = time.monotonic()
        for one in self._targets.values():
            at_s = one.current_at_s
            yield tailer_pb2.PartitionProgress(
                collection=one.collection.name,
                source=one.source.name,
                partition=WHOLE_SOURCE,
                end_offset=-1,
                error=one.problem,
                paused=one.source.paused,
                activity=one.activity,
                backlog_bytes=one.backlog_bytes,
                connector_lag_us=None if at_s is None else round((now_s - at_s) * 1e6),
            )

    def warnings(self) -> list[common_pb2.Problem]:
        """The current warnings about sources."""
        return [
            common_pb2.Problem(
                collection=one.collection.name, part=one.source.name, message=one.warning
            )
            for one in self._targets.values()
            if one.warning
        ]

    async def find_commit(
        self, request: tailer_pb2.FindCommitRequest, wait_s: float
    ) -> tailer_pb2.FindCommitResponse:
        """Waits for a connector to reach an LSN. Raises AlderError(UNAVAILABLE) if it does not."""
        target = self._targets.get((request.topic_id, request.source))
        if target is None or target.source.paused:
            raise unavailable(f"it is {'paused' if target else 'not being read yet'}")
        connector = self._running[connector_id(target.collection, request.source)].connector
        with suppress(TimeoutError):
            return await asyncio.wait_for(connector.find_commit(target, request), wait_s)
        raise unavailable(
            target.problem
            or target.activity
            or "it is behind, or the LSN is not from its database server"
        )

    async def release(self, collection: Collection, source: Source) -> None:
        """Stops a connector, and frees what its source holds for it. Raises AlderError."""
        if source.kind.is_database and self._is_held():
            raise unavailable(_HELD)
        key, target = connector_id(collection, source.name), self._target(collection, source)
        self._stopped_until_s[key] = time.monotonic() + _REMOVAL_S_MAX
        try:
            if running := self._running.get(key):
                self._restart(key, list(running.targets))
                await asyncio.wait([running.task])
            is_unused = False
            with suppress(AlderError):
                await target.log.load()
                is_unused = not target.log.state and key == target_id(collection, source.name)
            # A source that never worked, such as one with a misspelt host, holds nothing.
            if not is_unused:
                await self._drivers.of(source).connector({target}).release()
        except BaseException:
            self._stopped_until_s.pop(key, None)
            raise

    async def close(self) -> None:
        """Cancels all connectors and waits for them."""
        self.follow(Snapshot(), ())
        await self._loops.close()

    def _target(self, collection: Collection, source: Source) -> Target:
        assert self._log is not None
        topic_id, name = target_id(collection, source.name)
        producer = LakeUrl.parse(source.url).producer if source.kind.is_lake else name
        log = ConnectorLog(self._log, collection.name, topic_id, producer)
        declare = partial(self._declare, collection.name, topic_id, name)
        request = catalog_pb2.AllowDeletionsRequest(collection=collection.name)
        target = Target(
            collection,
            source,
            log,
            declare,
            lambda: self._catalog.allow_deletions(request, _CATALOG_S_MAX),
            lambda unsaved: self._catalog.add_conventions(unsaved, _CATALOG_S_MAX),
        )
        target.find_erased = ErasedDocuments(lambda: target.collection, self._drivers.settings).find
        target.other_tables = lambda: [
            self._target(target.collection, one)
            for one in target.collection.sources
            if one.kind.is_lake and one.name != name
        ]
        return target

    async def _declare(self, name: str, topic_id: str, source: str, table: TableCopy) -> Collection:
        request = catalog_pb2.DeclareTableRequest(
            collection=name, topic_id=topic_id, source=source, table=table.to_proto()
        )
        response = await self._catalog.declare_table(request, _CATALOG_S_MAX)
        reader = Collection.from_proto(response.collection)
        if reader.topic and table.end is not None and await self._has_indexed(reader, table.end):
            request.swap_id = reader.collection_id
            response = await self._catalog.declare_table(request, _CATALOG_S_MAX)
        return Collection.from_proto(response.collection)

    def _restart(self, key: ConnectorId, targets: Sequence[Target]) -> None:
        if key in self._running:
            self._running[key].task.cancel()
        own, name = dict.fromkeys(targets), f"{targets[0].collection.name}/{targets[0].source.name}"
        connector = self._drivers.of(targets[0].source).connector(own.keys())
        run = partial(self._run, key, name, own.keys(), connector)
        self._running[key] = _Running(
            own, connector, self._loops.supervise("connector", run, of=name)
        )

    async def _run(
        self, key: ConnectorId, name: str, targets: KeysView[Target], connector: Connector
    ) -> None:
        backoff = Backoff(_RETRY_S, _RETRY_S_MAX)
        while True:
            begun_s = time.monotonic()
            if self._is_held() and any(one.source.kind.is_database for one in targets):
                for one in targets:
                    one.problem = _HELD
                await asyncio.sleep(_RETRY_S)
                continue
            if begun_s >= self._stopped_until_s.get(key, 0.0):
                problem = await _run_once(name, connector)
                for one in targets:
                    one.problem, one.activity = "" if one.source.paused else problem, ""
            if any((one.current_at_s or 0.0) > begun_s for one in targets):
                backoff.reset()
            await backoff.wait()


async def _run_once(name: str, connector: Connector) -> str:
    """Returns why the connector has stopped."""
    try:
        await connector.run()
    except AlderError as error:
        return error.message
    except Exception as error:  # noqa: BLE001 - the problem must appear in the status
        report_failure("connector", error, of=name)
        return CRASH_MESSAGE
    return ""
