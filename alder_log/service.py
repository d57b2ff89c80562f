"""The log as a service: implements ``alder_common.interfaces.tiers.LogClient`` with its own store.

The in-memory state (topics, their offsets and waiting readers) is accessed only on the event loop.
The store is accessed only on worker threads: one writer thread and several reader threads.
"""

import asyncio
import logging
import time
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, cast

from alder.common_errors import invalid
from alder.errors import AlderError, Reason
from alder.v1 import common_pb2, log_pb2
from alder.v1.storage_pb2 import LogObject, SavedLog
from alder_common.interfaces.catalog_editor import CatalogEditor
from alder_common.interfaces.health import LOG_PART, problem_of
from alder_common.messages.log_read import Read
from alder_common.rpc.caller import IDENTITY
from alder_common.store.sizes import directory_bytes
from alder_common.tasks.supervisor import keep_running
from alder_common.telemetry import metrics
from alder_common.telemetry.latency import LATENCIES, Timed
from alder_log.append_queue import AppendQueue
from alder_log.append_stream import run_append
from alder_log.appending import (
    Inspector,
    token_of,
)
from alder_log.archive.reader import ArchiveReader
from alder_log.budget import ByteBudget
from alder_log.commits.announcements import Announcements
from alder_log.commits.cuts import ReadTopic, round_cut
from alder_log.commits.edits import UnappliedEdits, awaiting_edits
from alder_log.commits.index import CommitList
from alder_log.committer import GroupCommitter
from alder_log.disk import LogDisk
from alder_log.erasing import Eraser
from alder_log.history import Bounds
from alder_log.newest_blocks import NewestBlocks
from alder_log.parts import Announcer, LogParts
from alder_log.place import Place, Storage
from alder_log.producers import connector_key, producer_key
from alder_log.reading import Reads
from alder_log.registry import Topics
from alder_log.runs import find_runs
from alder_log.settings import LogSettings
from alder_log.storage import LogDirectory, LogStorage
from alder_log.topics import Topic, TopicSpec
from alder_log.trimming.starts import Starts
from alder_log.writing import Writes

logger = logging.getLogger(__name__)
RETENTION_CHECK_S: Final = 60.0
"""Time between two checks for records that are older than the retention of their topic."""
_NAME_CHARACTERS_MAX: Final = 255
_HOLD_MS_MAX: Final = 600_000


class EmbeddedLog:
    """The log that a controller hosts.

    Use it on one event loop, between :meth:`start` and :meth:`close`.
    """

    def __init__(
        self,
        place: Path | Place,
        clock_us: Callable[[], int],
        settings: LogSettings | None = None,
        new_id: Callable[[], uuid.UUID] = uuid.uuid4,
        archive: ArchiveReader | None = None,
    ) -> None:
        """Creates a log in ``place``, which is a local directory or another storage backend.

        ``clock_us`` returns the current time in microseconds since 1970 UTC. ``archive`` reads the
        records that are in object storage.
        """
        self.topics = Topics()
        self.archive = archive
        self.is_copy = False
        """True if the log's files may be a copy, such as a restored backup.

        It stays True until the log has been compared with the shards.
        """
        self.settings = settings or LogSettings()
        self._new_id = new_id
        self._place = LogDirectory(place) if isinstance(place, Path) else place
        self._directory = place if isinstance(place, Path) else None
        self._disk = LogDisk(self._place, self.settings)
        newest = NewestBlocks()
        self.reads = Reads(self.topics, self._disk, newest, archive)
        self.on_reader, self.on_writer = self._disk.read, self._disk.write
        self.before_delete: Callable[[Topic], Awaitable[None]] | None = None
        """Called with a topic that is about to be deleted."""
        self.editor: CatalogEditor | None = None
        """Applies the changes of the catalog that commits have."""
        self.inspector: Inspector | None = None
        """Finds the appended records that will go to quarantine. The log itself decodes none."""
        self.announcer: Announcer | None = None
        """Tells the readers of topics that they must not divide commits."""
        self.announcements = Announcements()
        self._writes = Writes(self.topics, self._disk, newest, clock_us)
        self.starts = (
            None if self._place.is_shared else Starts(self._disk, self.reads, self.exclusively)
        )
        """Moves the start of partitions; None if the backend removes old records by itself."""
        self.eraser = (
            None
            if self._place.is_shared
            else Eraser(self.topics, self._disk, newest, self.exclusively)
        )
        """None if the backend can't change records."""
        self._exclusive = asyncio.Lock()
        self._pending = ByteBudget(self.settings.pending_bytes_max)
        self._changes: set[asyncio.Future[Any]] = set()
        self._edits = UnappliedEdits(self.topics, self._disk, self.exclusively)

    async def start(self) -> None:
        """Opens the store and reads its topics. Raises AlderError(UNAVAILABLE, CORRUPT)."""
        recovered = await self._disk.open()
        self._writes.load(recovered)
        self.is_copy = recovered.is_copy
        await self._disk.check_free_space()
        self._committer = GroupCommitter(
            self._writes.new_group,
            self._writes.write_group,
            self._exclusive,
            self.settings.group_bytes_max,
            self._pending.give_back,
            self._disk.fail,
            self.topics.check_not_changing,
        )
        self._edits.adopt(recovered.intent)
        self._parts = LogParts(
            self,
            self.settings,
            self.topics,
            self.reads,
            self._writes,
            self._disk,
            self._edits,
            self.exclusively,
            self._place.is_shared,
            self._directory and self._directory.parent,
            self._store_refusal,
            AppendQueue(self.topics, self.reads, self._writes, self._pending, self._committer),
            self._run_to_end,
        )
        self.topics.is_open = True
        self._committing = asyncio.create_task(keep_running("log commits", self._committer.run))
        self._maintaining = asyncio.create_task(keep_running("log maintenance", self._maintain))

    async def close(self) -> None:
        """Rejects new calls, commits the queued records, and closes the store."""
        if not self.topics.is_open:
            return
        self.topics.close()
        self.announcements.end_waits()
        self._maintaining.cancel()
        self._committer.close()
        running = self._maintaining, self._committing, *self._changes
        await asyncio.gather(*running, return_exceptions=True)
        await self._disk.close()

    async def redo_edits(self) -> None:
        """Gives the catalog the changes of an interrupted commit. A failure is retried later.

        Call it after setting :attr:`editor`, and before the log gets calls.
        """
        if self.editor and self._edits.exist:
            try:
                await self._edits.redo(self.editor)
            except AlderError as error:
                logger.error("a commit has yet to change the catalog: %s", error)

    @property
    def has_unfinished_commit(self) -> bool:
        """True while the store may have an intent to change the catalog."""
        return self._edits.exist or self._edits.is_applying or self._edits.is_in_doubt

    @property
    def has_topics(self) -> bool:
        """True if the log has at least one topic."""
        return bool(self.topics.by_name)

    def problems(self) -> list[common_pb2.Problem]:
        """Returns each topic's current problem, such as a full disk. Omits healthy topics."""
        names = sorted({*self.topics.by_name, *self.topics.rolled_back})
        return [problem for name in names if (problem := self._problem(name))]

    async def samples(self) -> list[metrics.Sample]:
        """Prometheus samples that describe the log and its topics."""
        names = {*self.topics.by_name, *self.topics.rolled_back}
        found = [metrics.LOG_WRITABLE.of(self._refusal(name) is None, name) for name in names]
        if self._directory:
            size_bytes = await asyncio.to_thread(directory_bytes, self._directory)
            found.append(metrics.LOG_BYTES.of(size_bytes))
        return found + [
            metrics.LOG_RECORDS.of(one.bounds.end - one.bounds.begin, name)
            for name, topic in self.topics.by_name.items()
            for one in topic.partitions
        ]

    async def create_topic(
        self, request: log_pb2.CreateTopicRequest, timeout_s: float | None = None
    ) -> log_pb2.CreateTopicResponse:
        """Creates a topic. If the name exists, returns that topic, even if its settings differ.

        Raises AlderError(INVALID_ARGUMENT, LIMIT).
        """
        self.topics.check_open()
        if not 0 < len(request.topic) <= _NAME_CHARACTERS_MAX:
            raise invalid(
                f"a topic's name must have 1 to {_NAME_CHARACTERS_MAX} characters; choose another"
            )
        if not 1 <= request.partitions <= self.settings.partitions_max:
            raise invalid(
                f"a topic must have 1 to {self.settings.partitions_max} partitions, "
                f"not {request.partitions}"
            )
        if request.retention_ms < 0:
            raise invalid("the retention must not be negative; 0 keeps records forever")
        spec = TopicSpec(request.topic, self._new_id(), request.partitions, request.retention_ms)
        topic = await self.exclusively(self._writes.create, spec)
        return log_pb2.CreateTopicResponse(
            topic_id=str(topic.spec.topic_id),
            partitions=topic.spec.partitions,
            time_us=self.now_us(),
        )

    async def delete_topic(
        self, request: log_pb2.DeleteTopicRequest, timeout_s: float | None = None
    ) -> log_pb2.DeleteTopicResponse:
        """Removes a topic and its records, if it exists, and wakes the readers that wait for it."""
        self.topics.check_open()
        topic = self.topics.by_name.get(request.topic)
        if topic and self.before_delete:
            await self.before_delete(topic)
        await self.exclusively(self._writes.delete, request.topic)
        if topic and self.starts:
            self.starts.note_deleted(topic)
        return log_pb2.DeleteTopicResponse()

    async def rename_topic(self, topic: Topic, name: str) -> None:
        """Gives a topic a name that is free."""
        await self.exclusively(self._writes.rename, topic, name)

    async def append(
        self, requests: AsyncIterator[log_pb2.AppendRequest], timeout_s: float | None = None
    ) -> log_pb2.AppendResponse:
        """Appends the records from a stream of messages. Responds when all records are durable.

        If a call fails or is cancelled, some of its records may be in the log, and stay there,
        unless it is a commit (:mod:`alder_log.commits`).
        Raises AlderError(UNKNOWN_COLLECTION, INVALID_ARGUMENT, LIMIT, UNAVAILABLE, DEADLINE,
        CONFLICT, IDENTITY_CHANGED, CORRUPT).
        """
        begun_s = time.monotonic()
        try:
            async with asyncio.timeout(timeout_s) as deadline:
                response = await run_append(self._parts, requests)
        except AlderError as error:
            metrics.APPEND_ERRORS.add(1, error.reason)
            raise
        except TimeoutError as error:
            if not deadline.expired():
                raise
            metrics.APPEND_ERRORS.add(1, Reason.DEADLINE)
            raise AlderError(
                Reason.DEADLINE,
                "the deadline passed before the records were on disk; some may be in the log",
            ) from error
        LATENCIES.observe(Timed.APPEND_TOTAL, time.monotonic() - begun_s)
        return response

    async def read(self, request: log_pb2.ReadRequest, timeout_s: float | None = None) -> Read:
        """Returns consecutive records, starting at an offset; see :meth:`Reads.read`."""
        return await self.reads.read(request, timeout_s)

    async def offsets(
        self, request: log_pb2.OffsetsRequest, timeout_s: float | None = None
    ) -> log_pb2.OffsetsResponse:
        """Returns the begin and end offset of each partition.

        If the request has a timestamp, the response also has the offset that each partition had
        reached at that time.

        Raises AlderError: UNKNOWN_COLLECTION, OUT_OF_RANGE (records of that time were truncated),
        CORRUPT, UNAVAILABLE.
        """
        topic = self.topics.get(request.topic, request.topic_id)
        if not 0 <= request.hold_ms <= _HOLD_MS_MAX:
            raise invalid(f"hold_ms must be 0 to {_HOLD_MS_MAX}, not {request.hold_ms}")
        topic.held_until_s = max(topic.held_until_s, time.monotonic() + request.hold_ms / 1_000)
        response = log_pb2.OffsetsResponse(
            topic_id=str(topic.spec.topic_id),
            problem=self._problem(topic.spec.name),
            warning=topic.warning,
        )
        moment_us = request.at_timestamp_us if request.HasField("at_timestamp_us") else None
        if moment_us is not None:
            # Records that have a timestamp but are not on disk yet must be visible to the search.
            async with self._exclusive:
                response.ahead_us = self._writes.advance_past(moment_us)
        if request.waits_for_commit or (moment_us and not response.ahead_us):
            await self.wait_for_commit(topic, moment_us or self.now_us())
        if self._place.is_shared and self._disk.failure is not None:
            # Readers may have the records of the failed write, or of another controller.
            raise self._disk.failure.with_traceback(None)
        response.time_us, partitions = self._writes.settled_us(topic), topic.partitions
        for partition in partitions:
            bounds, history = partition.bounds, partition.history
            entry = response.partitions.add(
                partition=partition.number,
                begin_offset=bounds.begin,
                end_offset=bounds.end,
                generation=max(history.last_generation, 0),
                expired_offset=partition.expired,
                local_offset=partition.local_begin,
                held_by=partition.held_by if self.starts else "Kafka applies its own retention",
            )
            for lost in history.lost:
                entry.lost.add(begin=lost.begin, end=lost.end)
        if moment_us is not None and not response.ahead_us:
            offsets = await self.reads.offsets_at(topic, moment_us)
            for entry, offset in zip(response.partitions, offsets, strict=False):
                entry.at_offset = offset
        return response

    async def round_cut(
        self, request: log_pb2.RoundCutRequest, timeout_s: float | None = None
    ) -> log_pb2.RoundCutResponse:
        """Moves a cut back, so that it divides no commit; see :mod:`alder_log.commits.cuts`."""
        topics = [await self._read_topic(entry) for entry in request.topics]
        return await self._disk.read(partial(round_cut, topics, request.seen_us))

    async def _read_topic(self, cut: log_pb2.TopicCut) -> ReadTopic:
        self.topics.check_open()
        if (topic := self.topics.of_id(cut.topic_id)) is None:
            if cut.topic in self.topics.rolled_back or cut.topic in self.topics.held:
                # The log has lost the topic, and the shards have all that is left of it.
                return ReadTopic(bytes(16), cut.offsets, cut.least)
            raise AlderError(Reason.SCHEMA_CHANGED, f"{cut.topic} was dropped or replaced")
        # Readers of Kafka may have the records of a write before its writer knows the outcome.
        offsets = list(cut.offsets)
        for partition, offset in zip(topic.partitions, cut.offsets, strict=False):
            if partition.bounds.end < offset <= partition.sent_end:
                async with self._exclusive:
                    self.check_writable()
                offsets[partition.number] = min(offset, partition.bounds.end)
        return ReadTopic(topic.spec.key, offsets, cut.least, topic.edited_at)

    async def await_announcement(
        self, request: log_pb2.AwaitAnnouncementRequest, timeout_s: float | None = None
    ) -> log_pb2.AwaitAnnouncementResponse:
        """See :mod:`alder_log.commits.announcements`."""
        return await self.announcements.wait(request)

    async def end_of_commits(self, topic: Topic) -> Sequence[int]:
        """The offsets after a topic's last commit that a cut could divide."""
        last = await self._disk.read(
            lambda store: CommitList(store, topic.spec.key).last_ending_by()
        )
        return last.after if last else ()

    async def wait_for_commit(self, topic: Topic, until_us: int) -> None:
        """Waits until a topic's commits up to a log time are readable. Raises AlderError."""
        if 0 < topic.unpublished_us <= until_us:
            async with topic.commit_lock:
                if topic.unpublished_us:
                    self.check_writable()
                    raise awaiting_edits()

    async def producer(
        self, request: log_pb2.ProducerRequest, timeout_s: float | None = None
    ) -> log_pb2.ProducerResponse:
        """Returns the progress of a producer of the calling user.

        Raises AlderError(UNKNOWN_COLLECTION, LIMIT).
        """
        spec = self.topics.get(request.topic).spec
        key = producer_key(spec.key, request.producer, IDENTITY.get().user)
        ownerless, producers = producer_key(spec.key, request.producer), self._writes.producers
        if request.connector:
            key = ownerless = connector_key(spec.key, request.producer)
        found = producers.get(key if key in producers else ownerless)
        if producers.is_truncated_file(spec.key, request.producer, found):
            # TRUNCATE itself does not reset the producer, because its load may still be running.
            await self.exclusively(self._writes.forget_own, key, ownerless)
            found = producers.get(key)
        ranges = []
        if request.with_ranges and found.next_sequence:
            owner = key if key in producers else ownerless
            runs, _ = find_runs(owner, 0, found.next_sequence, producers.get)
            if sum(run.end - run.begin for run in runs) == found.next_sequence:
                ranges = [
                    log_pb2.ProducedRange(
                        partition=partition, begin=offset, end=offset + end - begin
                    )
                    for begin, end, partition, offset in runs
                ]
        if request.forget and found.next_sequence:
            await self.exclusively(self._writes.forget_own, key, ownerless)
        return log_pb2.ProducerResponse(
            next_sequence=found.next_sequence,
            token=token_of(found.ends),
            topic_id=str(spec.topic_id),
            connector_state=found.state,
            ranges=ranges,
        )

    async def checkpoint(self, target: Path) -> tuple[dict[str, list[Bounds]], list[LogObject]]:
        """Copies the log to a new directory; see :meth:`Writes.checkpoint`."""
        return await self.exclusively(self._writes.checkpoint, target)

    async def state_of(self, topic: Topic) -> SavedLog:
        """Describes a topic at one time, without its objects."""
        async with self._exclusive:
            self.check_writable()
            entries = self._writes.producers.of_topic(topic.spec.key)
            saved = SavedLog(
                time_us=self._writes.settled_us(topic) + 1,
                producer_keys=entries,
                producer_entries=entries.values(),
            )
            for one in topic.partitions:
                saved.partitions.add(end=one.bounds.end, history=one.history.encode())
        return saved

    def now_us(self) -> int:
        """The time of the log, which never goes back."""
        return self._writes.now_us()

    def check_writable(self) -> None:
        """Raises AlderError while the state in memory may differ from that on the disk."""
        if self._disk.failure is not None:
            raise self._disk.failure.with_traceback(None)

    async def grow(self, topic: Topic, partitions: int) -> None:
        """Gives a topic at least so many partitions. Raises AlderError(INVALID_ARGUMENT)."""
        if partitions > max(self.settings.partitions_max, topic.spec.partitions):
            raise invalid(f"a topic may have at most {self.settings.partitions_max} partitions")
        await self.exclusively(self._writes.grow, topic, partitions)

    async def skip_to(self, spec: TopicSpec, ends: Mapping[int, int]) -> None:
        """Advances partitions to the offsets in ``ends``, and marks the skipped offsets as lost."""
        await self.exclusively(self._writes.skip_to, spec, ends)

    async def confirm(self) -> None:
        """Marks the log's files as validated, so that they no longer count as a restored copy.

        Call it after checking that no shard is ahead of the log.
        """
        if self.is_copy:
            await self.exclusively(lambda: self._disk.write(lambda store: store.confirm()))
            self.is_copy = False

    async def truncate_expired(self) -> None:
        """Removes records that are past their topic's retention, and forgets idle producers."""
        await self.exclusively(self._writes.forget_idle)
        for topic in list(self.topics.by_name.values()):
            may_expire = topic.spec.retention_ms or self._place.is_shared
            for partition in topic.partitions if may_expire else ():
                until = await self._writes.expired_until(partition)
                await self.exclusively(self._writes.truncate, partition, until)
            if self.starts and any(partition.bounds.begin for partition in topic.partitions):
                await self._forget_trimmed_commits(topic)

    async def _forget_trimmed_commits(self, topic: Topic) -> None:
        """Removes the records of commits that neither ``AS OF`` nor a replica can reach."""
        begins = [partition.bounds.begin for partition in topic.partitions]
        read = [max(partition.read_until, partition.bounds.begin) for partition in topic.partitions]
        until_us = await self._disk.read(
            lambda store: CommitList(store, topic.spec.key).trimmed_until(begins, read)
        )

        def forget(store: Storage) -> None:
            cast(LogStorage, store).forget_commits(topic.spec, 0, until_us + 1)

        if until_us:
            await self.exclusively(self._disk.write, forget)

    def _refusal(self, name: str) -> AlderError | None:
        return self.topics.refusal(name) or self._store_refusal()

    def _store_refusal(self) -> AlderError | None:
        return self._disk.shortage or self._disk.failure or self._committer.stall

    def _problem(self, name: str) -> common_pb2.Problem | None:
        error = (
            self._refusal(name) or self.topics.by_name[name].damage or self._writes.clock_problem()
        )
        return None if error is None else problem_of(name, LOG_PART, error)

    async def exclusively[Result, *Arguments](
        self, work: Callable[[*Arguments], Awaitable[Result]], *given: *Arguments
    ) -> Result:
        """Runs ``work`` under the write lock.

        ``work`` runs to completion even if the caller is cancelled, so that the in-memory state
        always matches the store.
        """

        async def alone() -> Result:
            async with self._exclusive:
                self.topics.check_open()
                return await work(*given)

        return await self._run_to_end(alone())

    async def _run_to_end[Result](self, work: Awaitable[Result]) -> Result:
        task = asyncio.ensure_future(work)
        self._changes.add(task)
        task.add_done_callback(self._changes.discard)
        return await asyncio.shield(task)

    async def _recover(self) -> None:
        if (recovered := await self._writes.recover()) and not self._edits.is_applying:
            self._edits.adopt(recovered.intent)
            self._edits.is_in_doubt = False

    async def _maintain(self) -> None:
        # Kafka applies its retention also while no controller runs, so check soon after the start.
        due_s = time.monotonic() + (0 if self._place.is_shared else RETENTION_CHECK_S)
        while True:
            await asyncio.sleep(self.settings.retry_s)
            await self._disk.check_free_space()
            if self._disk.failure is not None:
                # Reopening needs disk space, and a store that stays open can still be read.
                if self._disk.shortage is None:
                    await self.exclusively(self._recover)
            elif self._edits.exist and self.editor:
                await self.redo_edits()
            elif self.reads.found_expired or time.monotonic() >= due_s:
                due_s, self.reads.found_expired = time.monotonic() + RETENTION_CHECK_S, False
                try:
                    await self.truncate_expired()
                except AlderError as error:
                    logger.error("expired records could not be removed: %s", error)
