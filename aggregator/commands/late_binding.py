"""Binds views and saved queries whose names could not be bound when they were created.

Binding stores the field that each name in the SQL refers to. Fields that are added later then can't
change the meaning of the SQL; see :mod:`aggregator.statement.published`. CREATE normally binds a
new version at once. But a version is unbound if an earlier release stored it, and partly unbound if
it reads a collection that has no fields yet. :class:`LateBinder` binds these versions as soon as
they can be planned.
"""

import asyncio
import logging
import time
from collections.abc import Hashable
from contextlib import suppress
from contextvars import Context
from dataclasses import replace
from typing import Final

from aggregator.commands.definitions import wait_for_revision
from aggregator.commands.model import Server
from aggregator.commands.saved_queries import example_request
from aggregator.execution.model import Run
from alder.catalog.definitions import Version
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2
from alder_common.lru import LruCache
from alder_common.tasks.supervisor import Backoff, report_failure

logger = logging.getLogger(__name__)
EVERY_S: Final = 10.0
RETRY_S: Final = 0.05
"""The first retry delay if a leaf or the controller is unavailable. It doubles up to EVERY_S."""
TIMEOUT_S: Final = 10.0
QUERY_WAIT_S: Final = 3.0
STARTUP_WAIT_S: Final = 10.0
_ATTEMPTS_KEPT: Final = 4096
_TRANSIENT: Final = frozenset({Reason.UNAVAILABLE, Reason.DEADLINE, Reason.NOT_OWNER})


class LateBinder:
    """Binds the names in versions of views and saved queries that were stored without bindings.

    Use it from one event loop only.
    """

    def __init__(self, server: Server) -> None:
        self._server = server
        self._first_pass = asyncio.Event()
        self._attempted: LruCache[Hashable, bool] = LruCache(_ATTEMPTS_KEPT)

    async def wait_for_first_pass(self) -> None:
        """Waits a limited time for the background task to try to bind every unbound version.

        Startup calls this, so that views are bound before clients can append documents with new
        fields.
        """
        definitions = self._server.follower.snapshot.definitions.values()
        if not all(version.is_bound for one in definitions for version in one.versions):
            with suppress(TimeoutError):
                await asyncio.wait_for(self._first_pass.wait(), STARTUP_WAIT_S)

    async def run_forever(self) -> None:
        """Periodically binds unbound views and saved queries, even unused ones, until cancelled.

        At first, each pass tries all unbound versions. Once a pass has ended without a node being
        unavailable, later passes try only the newest version of each view or saved query.
        """
        follower, backoff = self._server.follower, Backoff(RETRY_S, EVERY_S)
        while follower.snapshot.revision == 0:
            await follower.changed()
        while True:
            done = [
                await self._bind(one.name, version, TIMEOUT_S)
                for one in list(follower.snapshot.definitions.values())
                for version in (one.versions[-1:] if self._first_pass.is_set() else one.versions)
                if not version.is_bound
            ]
            if all(done):
                self._first_pass.set()
                backoff.reset()
            await asyncio.sleep(EVERY_S if all(done) else backoff.next_delay_s())

    async def after_query(self, run: Run) -> None:
        """Binds the unbound views and saved queries that a query read, before the result is sent.

        So once a client has seen a result, the names in these views and saved queries keep their
        meaning. Only the first query that reads a version tries to bind it. Another query tries
        again if the set of collections with fields has changed. If an attempt fails because a node
        is down, the background task retries, so later queries are not delayed.
        """
        if not run.unbound or run.prepared is None:
            return
        states = run.prepared.at.states
        filled = frozenset(key for key, one in states.items() if not one.schema.is_empty)
        for name, version in run.unbound:
            if filled and (name, version, filled) not in self._attempted:
                timeout_s = min(QUERY_WAIT_S, self._server.queries.left_s(run) / 2)
                # A new context, because this is the node's own work and not the caller's.
                await asyncio.create_task(self._bind(name, version, timeout_s), context=Context())
                self._attempted.put((name, version, filled), True)

    async def _bind(self, name: str, version: Version, timeout_s: float) -> bool:
        """Tries to bind the names in one version of a view or saved query, and stores the bindings.

        Returns False if a node was unavailable or too slow, in which case the caller should retry
        soon.
        """
        try:
            async with asyncio.timeout(timeout_s):
                await self._store(name, version, time.monotonic() + timeout_s)
        except TimeoutError:
            return False
        except AlderError as error:
            logger.debug("the names in %s@%d are not bound yet: %s", name, version.number, error)
            return error.reason not in _TRANSIENT
        except Exception as error:  # noqa: BLE001 - it must not fail a query or other views
            report_failure("view binding", error, of=f"{name}@{version.number}")
        return True

    async def _store(self, name: str, version: Version, deadline_s: float) -> None:
        server = self._server
        request = await server.queries.with_evaluator(
            lambda evaluator: example_request(evaluator, version)
        )
        run = Run("bind", request, version.sql, deadline_s)
        if version.publisher is not None:
            # The publisher can read the stored binding, so the binding must be built with the
            # publisher's privileges.
            run.rights = server.follower.snapshot.access.privileges_of(version.publisher)
        bound, _ = await server.queries.bound(run, version)
        if len(bound.tables) > len(version.tables):
            message = catalog_pb2.DefineRequest(
                name=name, definition=replace(bound, publisher=None).to_proto(), bind=True
            )
            response = await server.catalog.define(message, timeout_s=server.queries.left_s(run))
            await wait_for_revision(server, run, response.revision)
