"""One append call that is a commit: receives its messages, and takes it through all steps."""

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from typing import Final

from alder.auth.model import Right
from alder.common_errors import conflict, invalid, over_limit, unavailable, unsupported
from alder.conversion.log_records import request_bytes
from alder.errors import AlderError, Reason
from alder.v1 import log_pb2
from alder_common.interfaces.catalog_editor import CheckedEdits
from alder_common.rpc.caller import IDENTITY
from alder_log.appending import (
    ANY_PARTITION,
    AppendCall,
    Payload,
    Submission,
    payloads,
    token_of,
)
from alder_log.commits.conditions import Conditions, has_conditions, log_ends
from alder_log.commits.edits import awaiting_edits, intent_entry
from alder_log.commits.keys import INTENT
from alder_log.commits.staging import StagedRecords, may_delete_own_rows
from alder_log.commits.writer import CommitWriter, ConnectorState, topic_gone, unstored
from alder_log.parts import LogParts
from alder_log.place import Refusal
from alder_log.producers import connector_key
from alder_log.topics import Partition, Topic

logger = logging.getLogger(__name__)
_UNCHECKED_RECORDS: Final = 1_000
_ROUNDS_MAX: Final = 20
"""Later records are checked until few are left, or this often, before the topics are locked."""


@dataclass(eq=False, repr=False)
class _TopicPart:
    """What a commit does to one topic. ``name`` is the topic's name in the messages."""

    name: str
    topic: Topic
    conditions: Conditions
    usual: Partition | None = None
    has_read: bool = False
    truncated_before: dict[int, int] | None = None


@dataclass(eq=False, repr=False)
class CommitCall:
    """Use it once, on the log's event loop."""

    log: LogParts
    may_be_stored: bool = False
    _parts: dict[str, _TopicPart] = field(default_factory=dict)
    _announced: list[Topic] = field(default_factory=list)
    _connector: ConnectorState | None = None

    async def run(
        self, first: log_pb2.AppendRequest, others: AsyncIterator[log_pb2.AppendRequest]
    ) -> log_pb2.AppendResponse:
        """Stores the commit. An error has ``stored="no"`` in its metadata if that is certain."""
        self._call = AppendCall(self.log.settings.call_bytes_max)
        try:
            part, batches = first.commit, payloads(first, self.log.settings)
            is_plain = not (part.has_read or part.truncates or part.edits or has_conditions(part))
            is_plain = is_plain and not first.HasField("connector_state")
            if part.last and is_plain and len(batches) == 1 and not may_delete_own_rows(first):
                return await self._join_group(first, batches[0])
            return await self._stage_and_commit(first, batches, others)
        except AlderError as error:
            if self.may_be_stored:
                raise
            raise unstored(error) from error

    async def _join_group(
        self, request: log_pb2.AppendRequest, payload: Payload
    ) -> log_pb2.AppendResponse:
        topic, call = self._topic_of(request), self._call
        self._check_writable(topic)
        is_written = False

        def check() -> None:
            nonlocal is_written
            self._check_name(request.topic, topic)
            self._check_writable(topic)
            is_written = True

        is_any, is_divisible = request.partition == ANY_PARTITION, payload.records > 1
        partition = (
            topic.partition_for(payload.size_bytes)
            if is_any
            else topic.partition(request.partition)
        )
        try:
            if is_divisible:
                await self._announce([topic], has_edits=False)
            await call.budget.take(payload.size_bytes)
            await self.log.queue.submit(
                Submission(call, partition, payload, check=check, is_commit=is_divisible)
            )
            self.may_be_stored = True
            if request.commit.inspects:
                await self._inspect(topic, payload, inspects=True)
            await call.budget.emptied()
        finally:
            if is_divisible:
                self._end_announcements()
        if call.error and (not is_written or isinstance(call.error, Refusal)):
            self.may_be_stored = False
        call.check()
        await call.inspect(None, 0)
        response = call.response()
        response.committed[str(topic.spec.topic_id)].CopyFrom(response.token)
        return response

    async def _stage_and_commit(
        self,
        request: log_pb2.AppendRequest,
        batches: list[Payload],
        others: AsyncIterator[log_pb2.AppendRequest],
    ) -> log_pb2.AppendResponse:
        self._records = StagedRecords(self.log.staging_directory)
        try:
            await self._receive(request, batches)
            while not request.commit.last:
                request = await self._next(others)
                await self._receive(request, payloads(request, self.log.settings))
            await self._call.inspect(None, 0)
            for _ in range(_ROUNDS_MAX):
                conditions = [part.conditions for part in self._parts.values()]
                if sum(map(Conditions.count_unchecked, conditions)) <= _UNCHECKED_RECORDS:
                    break
                await self._check_conditions()
        except BaseException:
            self._records.close()
            raise
        self._revision = 0
        self._is_abandoned = False
        try:
            await self.log.run_to_end(self._commit_unless_abandoned(request.commit))
        finally:
            self._is_abandoned = True
        return self._response()

    async def _next(self, requests: AsyncIterator[log_pb2.AppendRequest]) -> log_pb2.AppendRequest:
        silence_s = self.log.settings.commit_silence_s
        try:
            async with asyncio.timeout(silence_s):
                return await anext(requests)
        except StopAsyncIteration:
            # To a server, a call that its client has cancelled can look like one that is complete.
            raise unavailable("the commit ended before its last message") from None
        except TimeoutError:
            message = f"the next message of the commit did not arrive within {silence_s:g} s"
            raise AlderError(Reason.DEADLINE, message) from None

    async def _receive(self, request: log_pb2.AppendRequest, batches: list[Payload]) -> None:
        message = request.commit
        if not request.HasField("commit") or (message.edits and not message.last):
            raise invalid(
                "each message of a commit needs the field commit, and only the last edits"
            )
        if not (request.topic or batches or message.truncates or has_conditions(message)):
            return
        topic = self._topic_of(request)
        if (part := self._parts.get(request.topic)) is None:
            conditions = Conditions(topic, self.log.reads)
            part = self._parts[request.topic] = _TopicPart(request.topic, topic, conditions)
        self._check_name(part.name, part.topic)
        if request.HasField("connector_state"):
            key = connector_key(topic.spec.key, request.producer)
            self._connector = ConnectorState(topic, key, request.sequence, request.connector_state)
        part.has_read |= message.has_read
        if message.truncates:
            part.truncated_before = log_ends(message)
        await part.conditions.add(message)
        if batches:
            self._check_writable(topic)
            await self._stage(part, request, batches)

    async def _stage(
        self, part: _TopicPart, request: log_pb2.AppendRequest, batches: list[Payload]
    ) -> None:
        if request.partition != ANY_PARTITION:
            partition = part.topic.partition(request.partition)
        else:
            part.usual = partition = part.usual or part.topic.partition_for(request_bytes(request))
        deletes_own_rows = may_delete_own_rows(request)
        for payload in batches:
            self._records.add(partition, payload, deletes_own_rows)
            await self._inspect(part.topic, payload, request.commit.inspects)
        self._check_size()
        if self._records.memory_bytes > self.log.settings.group_bytes_max:
            await asyncio.to_thread(self._records.spill)

    async def _inspect(self, topic: Topic, payload: Payload, inspects: bool) -> None:
        inspector = self.log.hooks.inspector if inspects else None
        inspection = inspector(topic.spec.name, payload.content) if inspector else None
        await self._call.inspect(inspection, payload.records)

    def _check_size(self) -> None:
        settings = self.log.settings
        limit_bytes, setting = settings.commit_bytes_max, "commit_bytes_max"
        if self.log.is_in_kafka and settings.kafka_commit_bytes_max < limit_bytes:
            limit_bytes, setting = settings.kafka_commit_bytes_max, "kafka_commit_bytes_max"
        if self._records.size_bytes > limit_bytes:
            raise over_limit(
                f"a commit may have at most {limit_bytes:,} bytes of records; write them in "
                f"several commits, or raise {setting} in [settings.log]"
            )

    def _topic_of(self, request: log_pb2.AppendRequest) -> Topic:
        has_state = request.HasField("connector_state")
        if (request.producer or has_state) and not (has_state and request.commit.last):
            raise invalid("the messages of a commit can't have a producer")
        topic = self.log.topics.get(request.topic)
        if request.topic_id and request.topic_id != str(topic.spec.topic_id):
            message = f"{request.topic} was dropped and created again"
            raise AlderError(Reason.IDENTITY_CHANGED, message)
        return topic

    def _check_name(self, name: str, topic: Topic) -> None:
        if topic.deleted or topic.spec.name != name:
            raise topic_gone(name)

    def _check_writable(self, topic: Topic, is_editing: bool = False) -> None:
        topics, name = self.log.topics, topic.spec.name
        # While this commit edits the catalog, no other can be dropping or renaming its topics.
        own = topics.rolled_back.get(name) or topics.held.get(name)
        if refusal := (own if is_editing else topics.refusal(name)) or self.log.store_refusal():
            raise refusal.with_traceback(None)
        if topic.awaits_edits:
            raise awaiting_edits()

    async def _check_conditions(self) -> None:
        for part in self._parts.values():
            self._check_name(part.name, part.topic)
            await part.conditions.check()

    async def _announce(self, topics: Sequence[Topic], has_edits: bool) -> None:
        self._announced += topics
        for topic in topics:
            topic.open_commits += 1
        if announcer := self.log.hooks.announcer:
            await announcer(topics, has_edits)

    def _end_announcements(self) -> None:
        for topic in self._announced:
            topic.open_commits -= 1
            topic.last_commit_s = time.monotonic()

    async def _commit_unless_abandoned(self, last: log_pb2.CommitPart) -> None:
        try:
            await self._commit(last)
        except AlderError as error:
            if not self._is_abandoned:
                raise
            logger.info("a commit has failed after its call had ended: %s", error)

    async def _commit(self, last: log_pb2.CommitPart) -> None:
        records, editor = self._records, self.log.hooks.editor
        async with AsyncExitStack() as held:
            held.callback(records.close)
            held.callback(self._end_announcements)
            count = sum(records.counts.values())
            if count > 1 or (count and last.edits):
                await self._announce(list(records.topic_counts), has_edits=bool(last.edits))
            if not last.edits:
                await self._lock_topics(held)
                await self._write(None)
                self._writer.publish()
                return
            if editor is None:
                raise unsupported("this log has no catalog, so a commit can't have edits")
            async with editor.editing(last.edits) as edits:
                if self.log.edits.exist:
                    raise awaiting_edits()
                await self._lock_topics(held)
                if await self._write_and_apply(edits):
                    return
            self._revision = await self.log.edits.redo(editor)
            self._note_edits()

    def _note_edits(self) -> None:
        """Makes readers wait for the records, from before they can have the catalog's changes."""
        for topic in self._records.topic_counts:
            topic.edited_at = self._writer.end_us, self._revision

    async def _write_and_apply(self, edits: CheckedEdits) -> bool:
        """False if the commit is stored, but its edits have to be redone."""
        unapplied = self.log.edits
        intent = intent_entry(edits.intent, (part.topic for part in self._parts.values()))
        unapplied.is_applying = True
        try:
            try:
                await self._write(intent)
            except AlderError:
                unapplied.is_in_doubt |= self.may_be_stored and self.log.disk.failure is not None
                raise
            self._note_edits()
            try:
                self._revision = await edits.apply()
            except BaseException as error:
                unapplied.adopt(intent[INTENT], self._writer.publish)
                if isinstance(error, AlderError):
                    return False
                raise
            self._note_edits()
            self._writer.publish()
            try:
                await unapplied.remove_intent()
            except AlderError:
                unapplied.adopt(intent[INTENT])
            return True
        finally:
            unapplied.is_applying = False

    async def _lock_topics(self, held: AsyncExitStack) -> None:
        topics = sorted((part.topic for part in self._parts.values()), key=lambda t: t.spec.key)
        for topic in topics:
            await held.enter_async_context(topic.commit_lock)
        await self.log.queue.committer.drain(topics)

    async def _write(self, intent: dict[bytes, bytes | None] | None) -> None:
        """Checks the conditions, and makes the commit durable."""
        log, records, parts = self.log, self._records, self._parts.values()
        generation = log.writes.generation
        await self._check_conditions()

        def check() -> None:
            if self._is_abandoned:
                raise AlderError(Reason.CANCELLED, "the call of the commit has ended")
            # The log may have records of a failed write that the conditions have not seen.
            if log.disk.failure or generation != log.writes.generation:
                raise unavailable("a write of the log has failed during the commit; try again")
            own = self._connector
            if own and own.sequence != log.writes.producers.get(own.key).next_sequence:
                raise conflict("another process has written for this sink; resuming from there")
            for part in parts:
                self._check_name(part.name, part.topic)
                if part.topic in records.topic_counts or part.topic.awaits_edits:
                    self._check_writable(part.topic, is_editing=intent is not None)

        count = sum(records.counts.values())
        self._writer = writer = CommitWriter(
            records,
            log.writes,
            log.disk,
            log.exclusively,
            None if log.is_in_kafka else log.settings.group_bytes_max,
            check,
            {p.topic: p.truncated_before for p in parts if p.truncated_before is not None},
            intent or {},
            is_recorded=count > 1 or intent is not None or any(part.has_read for part in parts),
            connector=self._connector,
        )
        # The caller's deadline may pass while the writes go on.
        self.may_be_stored = True
        try:
            await writer.write()
        finally:
            self.may_be_stored = writer.may_be_stored
        for part in parts:
            topic = part.topic
            # ERASE makes the writers fail that have read its rows. A mere reader must not do so.
            is_barrier = (
                part.conditions.unchanged_since_us
                and not (count or intent)
                and any(
                    IDENTITY.get().may(right, part.name) for right in (Right.APPEND, Right.DELETE)
                )
            )
            if part.has_read and (topic in records.topic_counts or is_barrier):
                topic.changed_us = writer.end_us - 1
            if part.truncated_before is not None:
                ends = writer.ends.items()
                topic.truncated_until = {p.number: end for p, end in ends if p.topic is topic}

    def _response(self) -> log_pb2.AppendResponse:
        response = self._call.response()
        response.records = sum(self._records.counts.values())
        response.revision = self._revision
        for topic in self._records.topic_counts:
            ends = self._writer.ends.items()
            token = token_of({p.number: end for p, end in ends if p.topic is topic})
            response.committed[str(topic.spec.topic_id)].CopyFrom(token)
            if len(self._records.topic_counts) == 1:
                response.token.CopyFrom(token)
        return response
