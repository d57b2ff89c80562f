"""Retries a query: on other replicas, with a newer shard map or schema, or with fewer shards."""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from aggregator.execution.log_snapshot import SNAPSHOT
from aggregator.execution.metadata import Metadata
from aggregator.gather import decisions
from aggregator.gather.coverage import Coverage, LeafError
from aggregator.gather.scatter import Scatter
from aggregator.planning.prepared import PreparedStatements
from aggregator.protection.poison_statements import DEATHS_MAX, PoisonStatements
from alder.catalog.model import Collection
from alder.errors import AlderError, Reason
from alder_common.fragments.own_changes import has_key_changed

logger = logging.getLogger(__name__)
CATALOG_WAIT_S: Final = 0.02
"""How long to wait for a newer catalog if a leaf seems to have one already.

The time is multiplied by the attempt number.
"""
RECONNECT_S: Final = 0.1
RECONNECTS_MAX: Final = 30
"""Chosen so that all reconnect delays together exceed gRPC's reconnect backoff."""


@dataclass(eq=False, repr=False)
class Attempts:
    """Decides whether and how to retry a failed query. Use from one event loop only."""

    metadata: Metadata
    scatter: Scatter
    prepared: PreparedStatements
    poison_statements: PoisonStatements

    async def run[T](
        self,
        sql: str,
        names: Sequence[str],
        coverage: Coverage,
        deadline_s: float,
        attempt: Callable[[Mapping[str, Collection]], Awaitable[T]],
    ) -> T:
        """Calls ``attempt`` until it succeeds or no retry can help, and returns its result.

        Each attempt uses the newest catalog. If a leaf crashes during an attempt, but other
        replicas then complete the statement, the crash does not count toward quarantining the
        statement.
        """
        refreshed = crashes = reconnects = 0
        reconnects_max = 1 if coverage.policy.tolerant else RECONNECTS_MAX
        half_time_s = (time.monotonic() + deadline_s) / 2
        while True:
            collections = await self.metadata.collections(names)
            dead = len(coverage.died)
            try:
                return await attempt(collections)
            except AlderError as error:
                crashes += len(coverage.died) > dead
                by_id = {one.collection_id: one for one in collections.values()}
                if await self._refreshed(error, by_id, coverage, refreshed + 1):
                    logger.info("planning a query again after an error: %s", error)
                    refreshed += 1
                elif not isinstance(error, LeafError):
                    self._record_crashes(sql, coverage)
                    raise
                else:
                    collection = by_id[error.collection_id]
                    self.scatter.router.shun(error.collection_id, error.leaf, error.shards)
                    goes_on = coverage.continue_without(error, collection)
                    patient = reconnects < reconnects_max and time.monotonic() < half_time_s
                    if patient and self._readmitted(collection, coverage):
                        await asyncio.sleep(RECONNECT_S if reconnects else 0.0)
                        reconnects += 1
                    elif not goes_on:
                        self._record_crashes(sql, coverage)
                        raise coverage.explained(error) from error
                if crashes >= DEATHS_MAX or any(map(coverage.of, by_id.values())):
                    self._record_crashes(sql, coverage)
                    self.poison_statements.check(sql, time.monotonic())

    async def _refreshed(
        self, error: AlderError, by_id: Mapping[int, Collection], coverage: Coverage, number: int
    ) -> bool:
        """True if a stale schema, spellings, cut or shard map may have caused the error.

        May wait briefly for a newer catalog.
        """
        if number >= decisions.ATTEMPTS_MAX or error.reason is Reason.DEADLINE:
            return False
        if has_key_changed(error):
            return SNAPSHOT.get() is None  # Otherwise all statements have the same cut.
        if error.reason is Reason.SCHEMA_CHANGED:
            self.scatter.spellings.expire(by_id)
            if "spellings" in error.metadata:
                return True
            self.scatter.schemas.keep(set())
            self.prepared.clear()
            await self.metadata.newer(CATALOG_WAIT_S * number)
            return True
        if not isinstance(error, LeafError):
            return False
        collection = by_id[error.collection_id]
        left = coverage.covered(collection).shards
        spared = all(one.other_leaves for one in left if one.shard in error.shards)
        if error.reason is Reason.NOT_OWNER and not spared:
            await self.metadata.moved(collection, CATALOG_WAIT_S * number)
            return True
        return not spared and await self.metadata.moved(collection, 0.0)

    def _readmitted(self, collection: Collection, coverage: Coverage) -> bool:
        """Allows a query to retry unreachable leaves that are live according to the catalog.

        Does so only if every missing shard has a replica on such a leaf, and then returns True. A
        rolling restart needs this. When the second leaf stops, the first leaf is up again, but its
        connection and its circuit breaker may not have recovered yet.
        """
        missing = coverage.of(collection)
        live = set(filter(self.metadata.is_live, coverage.unreachable))
        candidates = [
            live.intersection(one.leaves if one.other_leaves else ())
            for one in collection.shards
            if one.shard in missing
        ]
        if not candidates or not all(candidates):
            return False
        leaves = {leaf for own in candidates for leaf in own}
        coverage.readmit(leaves)
        for leaf in leaves:
            self.scatter.circuits.answered(leaf)
        return True

    def _record_crashes(self, sql: str, coverage: Coverage) -> None:
        while coverage.died:
            self.poison_statements.died(coverage.died.pop(), sql, time.monotonic())
