"""Settles gone files in the background: steps 2 and 3 of :mod:`alder.catalog.file_changes`."""

import asyncio
import logging
import secrets
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import batched
from typing import Any, Final

from aggregator.commands.model import Server
from aggregator.execution.staleness import LagSources, tailer_reports
from aggregator.gone_files.comparison import Comparison, Outcome, own_run
from aggregator.quarantine import Quarantine, position_of
from alder.catalog.field_types import quote
from alder.catalog.file_changes import (
    DELETE,
    KEEP,
    Gone,
    GoneRange,
    Settlement,
    range_at,
    ranges_to_proto,
)
from alder.catalog.model import LOG_SOURCE, Collection, next_name
from alder.catalog.positions import PositionVector
from alder.catalog.sources import Source
from alder.common_errors import conflict
from alder.conversion import log_records
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, log_pb2, quarantine_pb2
from alder_common.interfaces.tiers import QUARANTINE_RECORDS_MAX
from alder_common.records.erasures import RecordSet
from alder_common.records.row_deletions import OFFSETS_MAX, RowDeletion
from alder_common.rpc.uploads import as_stream
from alder_common.tasks.supervisor import Backoff, keep_running

logger = logging.getLogger(__name__)
_CALL_S_MAX: Final = 60.0
_CLAIM_EVERY_S: Final = 1.5
_DELETIONS_AT_ONCE: Final = 4
_POLL_S: Final = 0.1
_RETRY_S_MAX: Final = 5.0
_SPREAD_S: Final = 0.1
"""The time for other aggregators to learn of a settlement, before its deletions can be seen."""


class Settler:
    """Runs a task for each source that has gone files. Use from one event loop.

    The catalog of ``server`` must have the node's own privileges.
    """

    def __init__(self, server: Server) -> None:
        self._server = server
        self._worker = secrets.token_hex(8)

    async def run_forever(self) -> None:
        """Follows the catalog until cancelled."""
        follower, tasks = self._server.follower, dict[tuple[str, str], asyncio.Task[None]]()
        try:
            while True:
                wanted = {
                    (collection.name, source.name)
                    for collection in follower.snapshot.collections.values()
                    for source in (() if collection.topic else collection.changing_sources)
                }
                for key in tasks.keys() - wanted:
                    tasks.pop(key).cancel()
                for key in wanted - tasks.keys():
                    running = keep_running("gone files", partial(self._follow, *key), "/".join(key))
                    tasks[key] = asyncio.create_task(running)
                await follower.changed()
        finally:
            for task in tasks.values():
                task.cancel()
            await asyncio.gather(*tasks.values(), return_exceptions=True)

    async def _follow(self, name: str, source_name: str) -> None:
        """Tries again after each error, and after a refusal whenever the files have changed."""
        follower, backoff = self._server.follower, Backoff(_POLL_S, _RETRY_S_MAX)
        settled: object = None
        while True:
            collection = follower.snapshot.collections.get(name)
            source = next(iter(collection.with_found([source_name])), None) if collection else None
            if collection is None or source is None:
                await follower.changed()
                continue
            changes = source.changes
            state = collection.collection_id, changes.round, changes.gone, changes.found_us
            if state == settled or not changes.opened_us or changes.is_partial:
                await follower.changed()
                continue
            try:
                await _Attempt(self._server, collection, source, self._worker).run()
                settled = state
                backoff.reset()
            except AlderError as error:
                if error.reason is not Reason.CONFLICT:
                    logger.warning("can't settle the gone files of %s yet: %s", name, error.message)
                await backoff.wait()


@dataclass(frozen=True, slots=True)
class _Attempt:
    """One attempt for one source. Methods raise AlderError; then begin again from the catalog."""

    server: Server
    collection: Collection
    source: Source
    worker: str

    async def run(self) -> None:
        await self._step()
        claiming = asyncio.create_task(self._keep_claim())
        try:
            await self._settle()
        finally:
            claiming.cancel()

    async def _settle(self) -> None:
        changes = self.source.changes
        settlement = changes.settlement or Settlement(
            await self._indexed_cut(), changes.open_ranges, changes.found_us
        )
        comparison = Comparison(self.server, self.collection, self.source, settlement)
        outcome = await comparison.compare()
        if not (changes.settlement or await self._begin(comparison, outcome)):
            return
        deleted = [outcome.replaced, outcome.revived]
        if self.source.removed == DELETE:
            deleted.append(outcome.vanished)
        log_end = await self._delete(RecordSet.union(deleted))
        await self._drop_quarantined(settlement)
        closed = (one._replace(state=self._new_state(outcome, one)) for one in settlement.ranges)
        finish = catalog_pb2.SettledFiles(
            ranges=ranges_to_proto(closed), log_end=log_end, unmatched=outcome.unmatched_bitmap
        )
        await self._step(finish=finish)

    async def _begin(self, comparison: Comparison, outcome: Outcome) -> bool:
        """Stores the settlement. False if it needs the user's choice, or a rebuild, first."""
        settlement, removed = comparison.settlement, self.source.removed
        lacks_patches = any(map(self._had_patches, settlement.ranges))
        if not removed and (outcome.vanished or lacks_patches):
            await self._step(refusal=self._undecided(outcome))
            return False
        deletes_keys = self.collection.keyed and removed == DELETE
        if deletes_keys and (lacks_patches or await comparison.hides_other_rows()):
            await self._rebuild(settlement.at)
            return False
        await self._step(begin=settlement.to_proto())
        return True

    def _had_patches(self, gone: GoneRange) -> bool:
        """A merged document shows no sign of the files that its earlier patches came from."""
        unread = range_at(self.source.changes.unread, gone.partition, gone.begin)
        was_read = unread is None or unread.end < gone.end
        return self.collection.settings.merge and was_read and gone.state is not Gone.OUTGROWN

    def _new_state(self, outcome: Outcome, gone: GoneRange) -> Gone:
        key = self.source.name, gone.partition
        had_rows = len(outcome.vanished.between(key, gone.begin, gone.end)) > 0
        if self.source.removed == KEEP and (had_rows or self._had_patches(gone)):
            return Gone.KEPT
        if len(outcome.unmatched.between(key, gone.begin, gone.end)):
            return Gone.WITHDRAWN
        if self.source.removed == KEEP:
            return Gone.DELETED
        is_withdrawn = self.collection.settings.version_path and (had_rows or gone.settled_us)
        return Gone.WITHDRAWN if is_withdrawn else Gone.DELETED

    async def _step(self, **step: Any) -> None:
        request = catalog_pb2.SettleFilesRequest(
            collection=self.collection.name,
            collection_id=self.collection.collection_id,
            source=self.source.name,
            worker=self.worker,
            round=self.source.changes.round,
            **step,
        )
        await self.server.catalog.settle_files(request, _CALL_S_MAX)

    async def _keep_claim(self) -> None:
        while True:
            await asyncio.sleep(_CLAIM_EVERY_S)
            with suppress(AlderError):
                await self._step()

    async def _indexed_cut(self) -> PositionVector:
        """Returns a cut once the shards have all registered files, and all of the log."""
        name, ends = self.source.name, {}
        for one in self.source.current_partitions:
            ends[name, one.partition] = one.blocks[-1].end if one.blocks else -1
        while unknown := [key for key, end in ends.items() if end < 0]:
            self._check_current()
            reports = await tailer_reports(self._nodes(), self.collection, _CALL_S_MAX)
            for key in unknown:
                ends[key] = max((one.end_offset for one in reports.get(key, ())), default=-1)
            await asyncio.sleep(_POLL_S if min(ends.values()) < 0 else 0.0)
        return await self._reach(self.collection.name, PositionVector(ends))

    async def _reach(self, name: str, wanted: PositionVector) -> PositionVector:
        """Returns a cut of a collection or of its copy, once that has reached some positions."""
        while True:
            self._check_current()
            run = own_run(f"SELECT 1 FROM {quote(name)}")
            run.deadline_s, run.writes_to = time.monotonic() + _RETRY_S_MAX, name
            run.request.min_positions.add(collection=name, positions=wanted.to_proto())
            try:
                return (await self.server.queries.prepare(run)).at.positions[name]
            except AlderError as error:
                if error.reason is not Reason.DEADLINE:
                    raise
            if name != self.collection.name:
                await self._check_copy(name)

    def _check_current(self) -> None:
        """Ends a wait for a file that has gone meanwhile, or for an outdated choice."""
        now = self.server.follower.snapshot.collections.get(self.collection.name)
        sources = now.with_found([self.source.name]) if now else []
        is_same = sources and sources[0].changes.round == self.source.changes.round
        if not is_same or len(self.source.current_partitions) > len(
            {one.partition for one in sources[0].current_partitions}
            & {one.partition for one in self.source.partitions}
        ):
            raise conflict("the files have changed again")

    def _nodes(self) -> LagSources:
        tailers = self.server.follower.snapshot.live_nodes(catalog_pb2.NODE_ROLE_TAILER)
        return LagSources(self.server.log, self.server.directory, [one.node_id for one in tailers])

    async def _delete(self, records: RecordSet) -> int:
        """Appends deletions, and returns the offset after them. Repeating them changes nothing."""
        if not records:
            return 0
        name, end = self.collection.name, 0
        if not self.collection.has_deletions:
            allowing = catalog_pb2.AllowDeletionsRequest(collection=name)
            await self.server.catalog.allow_deletions(allowing, _CALL_S_MAX)
        await asyncio.sleep(_SPREAD_S)
        for deletions in batched(_deletions(records), _DELETIONS_AT_ONCE, strict=False):
            request = log_pb2.AppendRequest(
                topic=name,
                topic_id=self.collection.source(LOG_SOURCE).topic_id,
                records=log_records.encode([one.encode() for one in deletions]),
            )
            response = await self.server.log.append(as_stream(request), _CALL_S_MAX)
            end = PositionVector.from_proto(response.token)[LOG_SOURCE, 0]
        return end

    async def _drop_quarantined(self, settlement: Settlement) -> None:
        """Drops the quarantined records of gone files, unless their rows are to be kept."""
        is_kept, server = self.source.removed == KEEP, self.server
        ranges = [one for one in settlement.ranges if one.state is Gone.OUTGROWN or not is_kept]
        snapshot = server.follower.snapshot
        quarantine = Quarantine(server.queries, snapshot, self.collection, server.directory, 5.0)
        request = quarantine_pb2.QuarantineRequest(records_max=QUARANTINE_RECORDS_MAX)
        request.collection, request.after.source = self.collection.name, self.source.name
        request.after.offset = -1
        # Queries are waiting, so this does not wait for a replica that is down.
        with suppress(AlderError):
            while ranges and request.after.source == self.source.name:
                if not (page := list(map(position_of, await quarantine.page(request)))):
                    return
                request.after.CopyFrom(page[-1])
                own = (one for one in page if one.source == self.source.name)
                if gone := [one for one in own if range_at(ranges, one.partition, one.offset)]:
                    await quarantine.drop_at(gone)

    async def _rebuild(self, at: PositionVector) -> None:
        """Builds the collection again without the gone files, and lets the copy serve."""
        name = self.collection.name
        request = catalog_pb2.RebuildRequest(name=name, step=catalog_pb2.REBUILD_STEP_BEGIN)
        try:
            response = await self.server.catalog.rebuild(request, _CALL_S_MAX)
        except AlderError as error:
            if error.reason is not Reason.OUT_OF_RANGE:
                raise
            await self._step(refusal=self._needs_rebuild(error))
            return
        await self.server.follower.wait_until(
            lambda now: next_name(name) in now.collections, _CALL_S_MAX
        )
        copy = Collection.from_proto(response.collection)
        # The second round is short, so that queries hardly wait for the copy after the swap.
        for _ in range(2):
            await self._reach(copy.name, at)
            at = await self._reach(name, PositionVector())
        request.step, request.collection_id = catalog_pb2.REBUILD_STEP_FINISH, copy.collection_id
        await self.server.catalog.rebuild(request, _CALL_S_MAX)

    async def _check_copy(self, name: str) -> None:
        """Aborts a rebuild that is stuck at a file which has gone since it began."""
        if (copy := self.server.follower.snapshot.collections.get(name)) is None:
            raise conflict("the rebuild has ended")
        reports = await tailer_reports(self._nodes(), copy, _CALL_S_MAX)
        for (source, partition), own in reports.items():
            gone = copy.source(source).changes.gone
            if any(one.error and range_at(gone, partition, one.next_offset) for one in own):
                request = catalog_pb2.RebuildRequest(
                    name=copy.topic, collection_id=copy.collection_id
                )
                request.step = catalog_pb2.REBUILD_STEP_ABORT
                await self.server.catalog.rebuild(request, _CALL_S_MAX)
                raise conflict("the rebuild must begin again")

    def _undecided(self, outcome: Outcome) -> str:
        count = len(outcome.vanished)
        rows = f"{count:,} of its rows are" if count else "some of its patches are"
        return (
            f"{self.collection.name} can't be queried, because {rows} no longer in the files of "
            f"{self.source.name}, such as {self._example(outcome)}. To keep such rows, run "
            f"{self._command(KEEP)}; to delete them, run {self._command(DELETE)}"
        )

    def _needs_rebuild(self, error: AlderError) -> str:
        return (
            f"{self.collection.name} can't be queried, because rows that have left the files of "
            f"{self.source.name} had replaced others, which only a rebuild brings back. To keep "
            f"them instead, run {self._command(KEEP)}. {error.message}"
        )

    def _command(self, choice: str) -> str:
        return f"`alder source {self.collection.name} set {self.source.name} removed={choice}`"

    def _example(self, outcome: Outcome) -> str:
        """The name of a file that has lost rows."""
        firsts = ((key[1], int(own[0])) for key, own in outcome.vanished.offsets.items())
        partition, offset = next(firsts, self.source.changes.open_ranges[0][:2])
        entry = next(one for one in self.source.partitions if one.partition == partition)
        return next(entry.files(offset)).name


def _deletions(records: RecordSet) -> Iterator[RowDeletion]:
    for key, offsets in records.offsets.items():
        for begin in range(0, len(offsets), OFFSETS_MAX):
            yield RowDeletion(key, offsets[begin : begin + OFFSETS_MAX])
