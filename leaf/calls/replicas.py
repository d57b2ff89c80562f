"""Reports the state of a leaf's replicas.

The controller uses the reports when it moves replicas. Other leaves use them when they copy a
replica.
"""

import asyncio
import shutil
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

from alder.common_errors import unavailable
from alder.states.health import State
from alder.v1.leaf_pb2 import ReplicaReport, ReplicasRequest, ReplicasResponse
from alder_common.interfaces.health import state_of
from alder_common.store.failures import store_failure
from alder_common.tasks.watchdog import WATCHDOG
from leaf.calls.activity import Activity
from leaf.calls.log_needs import LogNeedsCalls
from leaf.calls.readiness import Readiness
from leaf.calls.uploads import Uploads
from leaf.node.copying.copier import Copier
from leaf.node.open_shards import ShardKey, Shards
from leaf.node.tier.service import Tier
from leaf.settings import LeafSettings
from leaf.shard.shard import Shard


@dataclass(frozen=True, slots=True)
class ReplicaCalls:
    """Builds replica reports without waiting for queries."""

    shards: Shards
    readiness: Readiness
    copier: Copier
    activity: Activity
    log_needs: LogNeedsCalls
    directory: Path
    disk_free_bytes: Callable[[], int]
    settings: LeafSettings
    uploads: Uploads | None
    tier: Tier | None

    async def report(self, request: ReplicasRequest) -> ReplicasResponse:
        """Reports the state and size of the requested replicas.

        Raises AlderError(UNAVAILABLE) if the leaf is stopping, or has not applied the catalog
        revision that the request specifies.
        """
        self.readiness.check_open()
        shards, wait_for = self.shards, self.readiness.wait_for
        if not await wait_for(
            lambda: shards.revision >= request.revision, self.settings.follow_wait_s
        ):
            raise unavailable(
                f"the leaf has not applied catalog revision {request.revision} yet; try again"
            )
        progress = self.copier.progress
        if request.wait_ms and (building := progress.keys() & self._keys(request)):
            await wait_for(lambda: not building <= progress.keys(), request.wait_ms / 1_000)
        keys = self._keys(request)
        response = ReplicasResponse(
            replicas=map(self._report, keys),
            restarting=WATCHDOG.restarting,
            unused_replicas=map(str, shards.unused()),
            storage_copies=self.tier.copies_of(request.collection_id) if self.tier else (),
        )
        if request.with_fragments:
            response.fragments.extend(self.activity.fragments(request.collection_id))
        if request.with_log_needs:
            await self.log_needs.add_to(response.replicas)
        if request.with_lost_objects and self.tier:
            for report in response.replicas:
                lost = await self.tier.lost_objects((report.collection_id, report.shard))
                report.lacks_objects = bool(lost)
                response.lost_objects.update(lost)
        opened = {key: shard for key in keys if (shard := shards.get(key))}
        await asyncio.to_thread(self._measure, response, opened, request.with_digests)
        return response

    def _keys(self, request: ReplicasRequest) -> list[ShardKey]:
        keys = {*self.shards.owned(), *self.shards.undeleted(), *self.copier.progress}
        return sorted(key for key in keys if request.collection_id in (0, key[0]))

    def _report(self, key: ShardKey) -> ReplicaReport:
        report = ReplicaReport(collection_id=key[0], shard=key[1], load=self.activity.load(key))
        if shard := self.shards.get(key):
            report.open, report.incomplete = True, shard.missing
            report.positions.CopyFrom(shard.view.positions.to_proto())
            report.baseline.CopyFrom(shard.baseline)
            report.rows = shard.view.rows_stored
            report.quarantined = shard.view.counters.quarantined
            report.storage_bytes = shard.view.segments.remote_bytes
            report.erased_until = shard.view.erasures.applied_until
            report.purged_until = shard.view.erasures.purged_until
            if self.uploads and self.shards.placement.serves(key):
                report.purged_until = min(report.purged_until, self.uploads.purged_until(key))
            if self.tier:
                report.purged_until = min(report.purged_until, self.tier.purged_until(key))
        elif refusal := self.shards.refusal([key]):
            report.incomplete = f"can't be opened: {refusal.message}"
            if self.shards.placement.joins(key) and state_of(refusal) == State.FOREIGN:
                report.failure = refusal.message
        else:
            report.incomplete = "is being opened" if key in self.shards.owned() else "is dropped"
        report.incomplete = self.copier.progress.get(key, report.incomplete)
        if failure := self.copier.failures.get(key):
            report.failure, report.incomplete = failure, f"can't be built: {failure}"
        return report

    def _measure(
        self, response: ReplicasResponse, opened: Mapping[ShardKey, Shard], with_digests: bool
    ) -> None:
        for report in response.replicas:
            if shard := opened.get((report.collection_id, report.shard)):
                report.disk_bytes = shard.size_bytes()
                if with_digests:
                    shard.digests.add_to(report)
        try:
            response.disk_free_bytes = self.disk_free_bytes()
            response.disk_total_bytes = shutil.disk_usage(self.directory).total
        except OSError as error:
            raise store_failure(self.directory, "read", error) from error
