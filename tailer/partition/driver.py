"""Runs a lane: one reader of a partition, together with the replicas that the reader feeds.

All decisions are made by the state machine in ``tailer.partition.state_machine``. This module only
performs its effects (reads, pushes, position requests and waits), each in its own task. The results
go back to the state machine as events, one at a time.
"""

import asyncio
import time
from collections.abc import Callable, Coroutine, Iterable
from concurrent.futures import Executor
from dataclasses import dataclass
from functools import partial
from typing import Final, Protocol

from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.sources import Source, SourcePartition
from alder.errors import AlderError, Reason
from alder.states.lag import EndsSeen
from alder.v1 import leaf_pb2, tailer_pb2
from alder_common.interfaces.tiers import PushDirectory
from alder_common.messages.push import Push, serialized
from alder_common.processes.limited_process import LimitExceeded
from tailer.partition import events, state_machine
from tailer.partition.advances import Advances
from tailer.partition.encoded_range import PreparedRange, check_generations, covers
from tailer.partition.fence import Fence
from tailer.partition.grouping import LaneStatus
from tailer.partition.leaf_calls import LeafPositions, PositionCalls, failure_of, joined, push
from tailer.partition.losses import check_may_skip
from tailer.partition.reader import PartitionReader
from tailer.partition.verdicts import PartitionVerdicts, VerdictStore
from tailer.partition.workload import Workload
from tailer.rows.factory import builder_of
from tailer.rows.row_builder import Builder
from tailer.settings import RANGES_MAX, TailerSettings
from tailer.sources.driver import CRASH_MESSAGE
from tailer.sources.model import PartitionSource, Range

_EXPENSIVE_RETRY_S: Final = 300.0
"""The delay before a transformation that exceeded its limits may use up those resources again."""


@dataclass(frozen=True, slots=True)
class Feed:
    """The resources that all lanes (readers) of one partition share.

    ``ends`` collects the end offsets observed for the partition.
    """

    source: Source
    partition: SourcePartition
    open: Callable[[], PartitionSource]
    ends: EndsSeen
    fence: Fence
    directory: PushDirectory
    positions: PositionCalls
    settings: TailerSettings
    executor: Executor
    workload: Workload
    verdicts: VerdictStore
    advances: Advances


class Owner(Protocol):
    """The object that manages all lanes (readers) of a partition."""

    collection: Collection

    def stepped(self, effects: Iterable[events.Effect]) -> None:
        """Called after a lane (reader) has handled an event, with the resulting effects.

        The owner must perform the ``Release`` effects, which move replicas to other lanes.
        """

    def advanced(self, event: events.Advanced | events.AdvanceFailed) -> None:
        """Passes the outcome of an advance to the lanes that now have its replicas."""

    def positions(self) -> events.Offsets:
        """The last known position of each replica in this partition."""


class Lane:
    """Reads one partition of a source and pushes its rows to some replicas."""

    def __init__(
        self,
        feed: Feed,
        owner: Owner,
        shard_map: events.ShardMap,
        released: events.Release | None = None,
    ) -> None:
        self._feed = feed
        self._owner = owner
        self._key = feed.source.name, feed.partition.partition
        self._refused_assignment = 0
        self._paths: frozenset[str] = frozenset()
        self._leader_epochs: dict[int, int] = {}
        self._generations: frozenset[int] = frozenset()
        self._prepared: dict[Range, PreparedRange] = {}
        self._work: asyncio.Queue[Callable[[], Coroutine[None, None, None]]] = asyncio.Queue()
        self._unanswered: dict[str, float] = {}
        """For each leaf, when the oldest call without a response was sent."""
        self.owed = asyncio.Event()
        """Set while this lane feeds several leaves and awaits a response from one of them."""
        self._reading: asyncio.Task[None] | None = None
        self._reader_free = asyncio.Lock()
        self._is_closed = False
        self._waited_s = 0.0
        self.records = 0
        self.quarantined = 0
        self.applied_log_time_us = 0
        self._reads_log = feed.source.url == LOG_SOURCE
        self._verdicts = PartitionVerdicts(feed.verdicts, lambda: owner.collection, self._key)
        self._reader = PartitionReader(
            feed.open(),
            self._make_builder,
            feed.workload.build_executor(owner.collection, feed.executor),
            feed.workload.log_wait_ms if self._reads_log else lambda: feed.settings.read_wait_ms,
            feed.workload.file_gate(owner.collection, shard_map.leaves),
            None if feed.source.kind.is_external_stream else feed.ends,
        )
        spread_max = RANGES_MAX * feed.settings.batch_rows_max
        self.state, effects = state_machine.start(shard_map, spread_max, released)
        self._perform(effects)

    async def run(self) -> None:
        """Reads and pushes records until cancelled. An exception from this method means a bug."""
        self._feed.workload.log_lanes += self._reads_log
        self._note_busy(True)
        try:
            async with asyncio.TaskGroup() as tasks:
                while True:
                    tasks.create_task((await self._work.get())())
        finally:
            self._feed.workload.log_lanes -= self._reads_log
            self.close()
            self._reader.close()

    def close(self) -> None:
        """Makes this reader ignore all further events, because it no longer feeds any replica."""
        self._is_closed = True
        self._verdicts.cancelled.set()
        self._note_busy(False)

    @property
    def replicas(self) -> events.Replicas:
        """The replicas to which this reader pushes rows."""
        return self.state.shard_map.replicas

    @property
    def status(self) -> LaneStatus:
        """The data needed to decide whether this lane (reader) can merge with another one."""
        reader = self._reader
        return LaneStatus(self.state, reader.reads_at_end, not reader.error, self._generations)

    @property
    def error(self) -> str:
        """The error that blocks reading or pushing; empty if there is none."""
        return self.state.error or self._reader.error

    def wake(self) -> None:
        """Says that the partition may have more files."""
        self._reader.has_grown.set()

    def note_crash(self) -> None:
        """Reports an unexpected failure of the partition until the next successful read."""
        self._reader.error = CRASH_MESSAGE

    def unanswered_s(self, now_s: float) -> dict[str, float]:
        """Returns how many seconds this reader has waited for each leaf that has a pending call.

        ``now_s`` is the current time of the monotonic clock.
        """
        return {leaf: now_s - since_s for leaf, since_s in self._unanswered.items()}

    def change_map(self, shard_map: events.ShardMap, merged: Lane | None = None) -> None:
        """Switches to a new epoch or set of replicas.

        ``merged`` is the lane whose replicas are added.
        """
        keeps = all(covers(held, shard_map.replicas) for held in self._prepared.values())
        added = merged.state if merged else state_machine.PartitionState(shard_map, 0)
        self._handle(events.MapChanged(shard_map, added.positions, keeps, added.acknowledged))

    def advanced(self, event: events.Advanced | events.AdvanceFailed) -> None:
        """Takes the outcome of an advance, if it is about replicas of this lane."""
        if not event.replicas.isdisjoint(self.replicas):
            self._handle(event)

    def release(self, replicas: events.Replicas) -> None:
        """Removes these replicas from this lane (reader), so that they get readers of their own.

        Does nothing if no replica would remain in this lane.
        """
        if replicas and replicas < self.replicas:
            self._handle(events.FellBehind(replicas))

    def observe(self, idle_at: int, answers: LeafPositions) -> None:
        """Applies the positions that a periodic poll of the leaves returned.

        ``idle_at`` is the lane's sequence number when the poll began. If that number has changed,
        the positions may be stale and are ignored.
        """
        if idle_at == self.state.sequence:
            known = self.state.positions
            silent = {one: at for one, at in known.items() if one.leaf in answers.errors}
            if (positions := silent | self._positions(answers)) != known:
                self._handle(events.Observed(idle_at, positions))

    def progress(self) -> tailer_pb2.PartitionProgress:
        """Returns a status report with the position, the end offset and the memory in use."""
        ends = self._feed.ends.ages_us(time.monotonic())
        return tailer_pb2.PartitionProgress(
            collection=self._owner.collection.name,
            source=self._feed.source.name,
            partition=self._feed.partition.partition,
            next_offset=self.state.next_offset,
            end_offset=max((end for end, _ in ends), default=self._reader.source_end),
            at_open_transaction=self._feed.ends.is_at_open_transaction(self.state.next_offset),
            ends=[tailer_pb2.EndSeen(end_offset=end, age_us=age_us) for end, age_us in ends],
            applied_log_time_us=self.applied_log_time_us,
            waiting_log_time_us=self._waiting_log_time_us(),
            held_bytes=sum(held.size_bytes for held in self._prepared.values())
            + self._reader.pending_bytes,
        )

    def _note_busy(self, is_busy: bool) -> None:
        if is_busy:
            self._feed.workload.busy.add(self)
        else:
            self._feed.workload.busy.discard(self)

    def _waiting_log_time_us(self) -> int:
        for held in self.state.ranges:
            times = self._prepared[held].log_times_us
            if times is not None and held.end > self.state.next_offset:
                return times[0]
        return 0

    def _forget_ranges(self) -> None:
        """Frees the batches that are no longer needed, and stores the last applied log time."""
        held = self.state.ranges
        for gone in sorted(self._prepared.keys() - set(held), key=lambda one: one.begin):
            times = self._prepared.pop(gone).log_times_us
            if times is not None and gone.end <= self.state.next_offset:
                self.applied_log_time_us = times[1]

    def _perform(self, effects: list[events.Effect]) -> None:
        for effect in effects:
            match effect:
                case events.Read():
                    self._work.put_nowait(partial(self._read, effect))
                case events.Push():
                    prepared = self._prepared[effect.range]
                    request = self._request(effect, prepared)
                    self._work.put_nowait(partial(self._push, effect, request, prepared.is_loss))
                case events.Advance():
                    self._advance(effect)
                case events.Ask():
                    self._work.put_nowait(partial(self._ask, effect))
                case events.Wait():
                    self._work.put_nowait(partial(self._wait, effect))
                case events.AwaitAssignment():
                    self._work.put_nowait(partial(self._await_assignment, effect))

    async def _read(self, effect: events.Read) -> None:
        if self._reading is not None:
            self._reading.cancel()
        self._reading = asyncio.current_task()
        async with self._reader_free:
            prepared = await self._next_range(effect.offset)
        self._reading = None
        if prepared is not None:
            self._reader.error = ""
            self.records += prepared.records
            self.quarantined += prepared.quarantined
            self._note_generations([prepared.leader_epoch])
            self._prepared[prepared.range] = prepared
            self._handle(events.RangeRead(effect.number, prepared.range, prepared.empty_shards))

    async def _next_range(self, offset: int) -> PreparedRange | None:
        """Reads the next range of records, and retries on errors.

        Returns None if the topic or file was replaced by a different one.
        """
        failures = 0
        while True:
            try:
                prepared = await self._reader.next(
                    offset,
                    lambda: self._owner.collection.fed_replicas(),
                    self._leader_epochs.get(offset, -1),
                )
                if self._reads_log:
                    check_generations(prepared, self._leader_epochs)
                if covers(prepared, self.replicas):
                    return prepared
            except AlderError as error:
                # An operator can repair the embedded log, but a replaced topic or file is
                # permanent.
                if error.reason is Reason.IDENTITY_CHANGED and not self._reads_log:
                    self._handle(events.Refused(error.message))
                    return None
                failures += 1
                self._reader.error = error.message
                is_expensive = isinstance(error, LimitExceeded)
                if (is_expensive or error.reason is Reason.OUT_OF_RANGE) and not self.state.ranges:
                    known = self.state.positions
                    self.release(frozenset(one for one in known if known[one] == offset))
                delay_s = self._feed.settings.delay_s(failures)
                await asyncio.sleep(_EXPENSIVE_RETRY_S if is_expensive else delay_s)

    def _handle(self, event: events.Event) -> None:
        if self._is_closed:
            return
        before = self.state.shard_map
        self.state, effects = state_machine.step(self.state, event)
        self._perform(effects)
        self._forget_ranges()
        self._note_busy(bool(self.state.positions) and not self.state.idle)
        if self.state.shard_map is not before:
            leaves = self.state.shard_map.leaves
            self._reader.change_gate(self._feed.workload.file_gate(self._owner.collection, leaves))
            for leaf in self._unanswered.keys() - leaves:
                self._note_response(leaf)
            for leaf in self._unanswered:
                self._note_call(leaf)
        self._owner.stepped(effects)

    def _advance(self, effect: events.Advance) -> None:
        request = self._request(effect, self._prepared[effect.range])()
        push = leaf_pb2.ApplyRequest.FromString(serialized(request))
        try:
            self._feed.fence.check()
        except AlderError:
            failed = events.AdvanceFailed(effect.replicas)
            asyncio.get_running_loop().call_soon(self._owner.advanced, failed)
        else:
            self._feed.advances.send(effect, push, self._owner.advanced)

    def _request(
        self, effect: events.Push | events.Advance, prepared: PreparedRange
    ) -> Callable[[], Push]:
        collection = self._owner.collection

        def make() -> Push:
            return Push(
                collection=collection.name,
                collection_id=collection.collection_id,
                epoch=collection.epoch,
                source=self._feed.source.name,
                partition=self._feed.partition.partition,
                source_identity=self._feed.source.topic_id or self._feed.partition.identity,
                overflow=prepared.overflow,
                shards=tuple(
                    prepared.rows(piece.shard, piece.begin, piece.empty_offsets)
                    for piece in effect.slices
                ),
                leader_epoch=prepared.leader_epoch,
                assignment=self._feed.fence.assignment,
                fields=prepared.fields,
                commits_revision=prepared.commits_revision,
            )

        return make

    async def _push(self, effect: events.Push, make: Callable[[], Push], is_loss: bool) -> None:
        is_whole = all(piece.begin <= effect.range.begin for piece in effect.slices)
        loop = asyncio.get_running_loop()
        try:
            if is_loss:
                owner = self._owner
                await check_may_skip(
                    effect, owner.collection, owner.positions(), self._feed.positions
                )
            # A thread is needed only if part of the range must be sliced and encoded again.
            request = make() if is_whole else await loop.run_in_executor(self._feed.executor, make)
            self._feed.fence.check()
            self._note_call(effect.leaf)
            results = await push(
                self._feed.directory, effect.leaf, request, self._feed.settings.push_timeout_s
            )
            self._note_response(effect.leaf)
        except AlderError as error:
            self._handle(events.PushFailed(effect.number, failure_of(effect.leaf, error)))
        else:
            statuses = {result.status for result in results.values()}
            if leaf_pb2.APPLY_STATUS_STALE_ASSIGNMENT in statuses:
                self._refused_assignment = request.assignment
            self._handle(events.Pushed(effect.number, results))

    async def _ask(self, effect: events.Ask) -> None:
        # The shards of a new collection open one by one. Wait, so that they start in one lane.
        is_first = not (self.state.positions or self.state.failures)
        replicas, patient = self.replicas, is_first or len(self.replicas) == 1

        async def ask(leaf: str) -> LeafPositions:
            self._note_call(leaf)
            answer = await self._feed.positions.ask(self._owner.collection, leaf, replicas, patient)
            self._note_response(leaf)
            return answer

        begun_s = time.monotonic()
        answers = joined(await asyncio.gather(*map(ask, sorted(self.state.shard_map.leaves))))
        if effect.number != self.state.waiting_for:
            return
        if answers.errors and replicas.isdisjoint(answers.positions):
            self._waited_s = time.monotonic() - begun_s
            self._handle(events.AskFailed(effect.number, failure_of(*min(answers.errors.items()))))
        else:
            self._paths = answers.paths
            self._handle(events.Positions(effect.number, self._positions(answers)))

    def _note_call(self, leaf: str) -> None:
        if leaf in self.state.shard_map.leaves:
            self._unanswered.setdefault(leaf, time.monotonic())
            if len(self.state.shard_map.leaves) > 1:
                self.owed.set()

    def _note_response(self, leaf: str) -> None:
        self._unanswered.pop(leaf, None)
        if not self._unanswered:
            self.owed.clear()

    async def _wait(self, effect: events.Wait) -> None:
        # Time that the leaf spent waiting for a replica to open counts towards the delay.
        waited_s, self._waited_s = self._waited_s, 0.0
        await asyncio.sleep(self._feed.settings.delay_s(effect.failures) - waited_s)
        self._handle(events.WaitOver(effect.number))

    async def _await_assignment(self, effect: events.AwaitAssignment) -> None:
        await self._feed.fence.newer_than(self._refused_assignment)
        self._handle(events.WaitOver(effect.number))

    def _positions(self, answers: LeafPositions) -> dict[events.ReplicaId, int]:
        self._leader_epochs = answers.leader_epochs_at(self._key, self.replicas)
        self._note_generations(self._leader_epochs.values())
        return answers.of_partition(self._key, self.replicas)

    def _note_generations(self, leader_epochs: Iterable[int]) -> None:
        if self._reads_log:
            self._generations = frozenset(one for one in leader_epochs if one > 0)

    def _make_builder(self) -> Builder:
        owner, settings = self._owner, self._feed.settings
        return builder_of(
            owner.collection,
            *self._key,
            settings,
            self._paths,
            self._verdicts,
            lambda: owner.collection,
        )
