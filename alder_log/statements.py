"""Commits the records of SQL statements, so that statements behave as if they ran one by one.

This is optimistic concurrency control. A statement reads its collection up to the log's end, and
then sends its records with what it has read. The log refuses them if another such statement has
committed since, or if an append has written one of their keys. All other appends count as later
than the statement, so they never wait for it to finish.

A topic's statement number is not stored. It is random after each start of the log, so that the
statements which began earlier are refused.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from functools import partial
from typing import Final

import numpy as np

from alder.common_errors import conflict, invalid, over_limit, unavailable
from alder.conversion import arrow_ipc, log_records
from alder.errors import AlderError, Reason
from alder.v1 import log_pb2
from alder_log import key_hashes
from alder_log.appending import ANY_PARTITION, AppendCall, Submission, payloads
from alder_log.reading import Reads
from alder_log.settings import LogSettings
from alder_log.topics import Partition, Topic
from alder_log.writing import Writes

KEYS_MAX: Final = 10_000_000
SILENCE_S_MAX: Final = 60.0
"""How long a statement that is partly stored may keep other statements waiting for a message."""
_UNCHECKED_RECORDS: Final = 1_000
_ROUNDS_MAX: Final = 20
"""The keys of appends are checked until few are left, or this often, before taking the lock."""
_READ_BYTES: Final = 4 << 20


class _WrittenKeys:
    """The hashes of the keys that a statement writes, each with the number of its part."""

    def __init__(self) -> None:
        self._parts: list[np.ndarray] = []
        self._sorted = self._owners = np.empty(0, np.int64)
        self.count = 0

    def add(self, keys: bytes, read: log_pb2.StatementPart) -> None:
        """Adds the keys of the next part, which are encoded like the values of records."""
        decoded = log_records.decode(keys)[log_records.VALUE]
        self._parts.append(key_hashes.of_keys(decoded, read.key_path, read.key_type).hashes)
        self.count += len(decoded)
        if self.count > KEYS_MAX:
            raise over_limit(f"a statement may write at most {KEYS_MAX:,} keys")

    def overlaps(
        self, records: bytes | memoryview, read: log_pb2.StatementPart, first_part: int
    ) -> bool:
        """True if one of the records may have a key of the parts from ``first_part`` on."""
        others = key_hashes.of_records(arrow_ipc.from_bytes(records), read.key_path, read.key_type)
        if others is None:
            return True
        if len(self._sorted) < sum(map(len, self._parts)):
            hashes = np.concatenate(self._parts).view(np.int64)
            order = np.argsort(hashes, kind="stable")
            owners = np.repeat(np.arange(len(self._parts)), list(map(len, self._parts)))
            self._sorted, self._owners = hashes[order], owners[order]
        wanted = others.hashes
        last = np.searchsorted(self._sorted, wanted, side="right") - 1
        return bool(((self._sorted[last] == wanted) & (self._owners[last] >= first_part)).any())


@dataclass(eq=False, repr=False)
class StatementCall:
    """One append call with the records of a statement.

    ``alone`` runs a change while no other write runs. ``check_open`` raises the error with which
    the topic refuses a message, if there is one. ``commit_in_group`` stores a payload together with
    those of other appends.
    """

    topic: Topic
    first: log_pb2.AppendRequest
    settings: LogSettings
    reads: Reads
    writes: Writes
    alone: Callable[[Callable[[], Awaitable[None]]], Awaitable[None]]
    check_open: Callable[[Topic, log_pb2.AppendRequest], None]
    commit_in_group: Callable[[Submission], Awaitable[None]]
    _keys: _WrittenKeys = field(default_factory=_WrittenKeys)
    _waiting: list[Submission] = field(default_factory=list)
    _parts_received: int = 0
    _parts_stored: int = 0
    _number: int = 0
    _truncates: bool = False

    def __post_init__(self) -> None:
        self._read = self.first.statement
        self._checked = {one.partition: one.next_offset for one in self._read.read_to.positions}
        self._call = AppendCall(self.settings.call_bytes_max)

    async def run(self, others: AsyncIterator[log_pb2.AppendRequest]) -> log_pb2.AppendResponse:
        """Stores the records. An error says in ``parts_stored`` how many messages are stored."""
        try:
            async with AsyncExitStack() as held:
                await self._store(others, held)
        except AlderError as error:
            metadata = {**error.metadata, "parts_stored": str(self._parts_stored)}
            raise AlderError(error.reason, error.message, error.retry_s, **metadata) from error
        response = self._call.response()
        response.statement_number = self._number
        return response

    async def _store(
        self, others: AsyncIterator[log_pb2.AppendRequest], held: AsyncExitStack
    ) -> None:
        request = self.first
        # All parts go to one partition unless they name their own, so that they stay in order.
        usual = self.topic.partition_for(log_records.request_bytes(request))
        while True:
            await self._receive(request, usual)
            size_bytes = sum(one.payload.size_bytes for one in self._waiting)
            if (is_last := request.statement.last) or size_bytes >= self.settings.group_bytes_max:
                is_ordered = self._parts_stored or self._read.number or self._read.reservation
                if is_last and size_bytes and not is_ordered:
                    # It has read nothing and is stored at once, so it is like any other append.
                    await self._append()
                else:
                    if not self._parts_stored:
                        await held.enter_async_context(self.topic.statement_lock)
                    await self._commit()
            if is_last:
                return
            request = await _next(others)

    async def _receive(self, request: log_pb2.AppendRequest, usual: Partition) -> None:
        self.check_open(self.topic, request)
        if request.producer or request.topic not in ("", self.topic.spec.final_name):
            raise invalid("the messages of a statement must have one topic, and no producer")
        if request.statement.keys:
            await asyncio.to_thread(self._keys.add, request.statement.keys, self._read)
        is_any = request.partition == ANY_PARTITION
        partition = usual if is_any else self.topic.partition(request.partition)
        batches = payloads(request, self.settings)
        self._waiting += [Submission(self._call, partition, payload) for payload in batches]
        self._parts_received += bool(batches)
        self._truncates = request.statement.last and request.statement.truncates

    async def _append(self) -> None:
        # A group commit could split several payloads, and a statement must be stored as a whole.
        if len(self._waiting) > 1 or self._truncates:
            await self.alone(self._write)
        else:
            [entry] = self._waiting
            entry.check = partial(self.check_open, self.topic, self.first)
            await self.commit_in_group(entry)

    async def _commit(self) -> None:
        for _ in range(_ROUNDS_MAX):
            if await self._validate() <= _UNCHECKED_RECORDS:
                break

        async def write_if_valid() -> None:
            await self._validate()
            await self._write()
            self._number = self.topic.statement_number = self.topic.statement_number + 1

        await self.alone(write_if_valid)

    async def _write(self) -> None:
        self.check_open(self.topic, self.first)
        group = self.writes.new_group()
        placed = [(entry.payload.records, group.add(entry)) for entry in self._waiting]
        if self._truncates:
            read_to = {one.partition: one.next_offset for one in self._read.read_to.positions}
            deleted = {
                one.number: min(read_to.get(one.number, 0), one.bounds.end)
                for one in self.topic.partitions
            }
            group.add_truncation(self.topic.spec.key, deleted)
        await self.writes.write_group(group)
        group.publish()
        for records, ends in placed:
            self._call.committed(ends, records)
        self._waiting, self._parts_stored = [], self._parts_received

    async def _validate(self) -> int:
        """Raises AlderError(CONFLICT) for a race. Returns how many records it had to read."""
        name, count = self.topic.spec.name, 0
        if self._read.number and (self._number or self._read.number) != self.topic.statement_number:
            raise conflict(f"another statement has changed {name} since this one read it")
        for partition in self.topic.partitions if self._keys.count else ():
            number, end = partition.number, partition.bounds.end
            while (offset := self._checked.get(number, 0)) < end:
                request = log_pb2.ReadRequest(
                    topic=name, partition=number, offset=offset, size_bytes_max=_READ_BYTES
                )
                records = (await self.reads.read(request)).records
                if await asyncio.to_thread(
                    self._keys.overlaps, records, self._read, self._parts_stored
                ):
                    raise conflict(
                        f"an append has changed a key of {name} since this statement read it"
                    )
                self._checked[number] = offset + arrow_ipc.from_bytes(records).num_rows
                count += self._checked[number] - offset
        return count


async def _next(requests: AsyncIterator[log_pb2.AppendRequest]) -> log_pb2.AppendRequest:
    try:
        async with asyncio.timeout(SILENCE_S_MAX):
            return await anext(requests)
    except StopAsyncIteration:
        # To a server, a call that its client has cancelled can look like one that is complete.
        raise unavailable("the statement ended before its last message") from None
    except TimeoutError:
        raise AlderError(Reason.DEADLINE, "the statement's next message did not arrive") from None
