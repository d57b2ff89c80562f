"""Copies the log's records to object storage, and then removes them from the disk.

The log's store lists the objects of each partition. A pin protects them from pruners, as it does a
replica's segments. An object is first pinned, then uploaded, and only then listed.
"""

import asyncio
import secrets
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import AsyncExitStack
from functools import partial
from typing import Final, cast

from alder.common_errors import unavailable
from alder.errors import AlderError
from alder.v1.storage_pb2 import LogObject, SavedLog
from alder_common.backup.pins import OF_LOGS, write_pin
from alder_common.backup.points import as_chunk
from alder_common.backup.store import LOG_OBJECTS
from alder_common.records.erasures import Offsets
from alder_log import EmbeddedLog
from alder_log import block as blocks
from alder_log.archive import log_objects
from alder_log.archive.commit_summary import CommitSummary
from alder_log.archive.log_objects import OBJECT_BYTES, Built, Stored
from alder_log.archive.reader import ArchiveReader
from alder_log.erasing import PADDING_RECORDS_MAX, without
from alder_log.history import Bounds
from alder_log.storage import LogStorage
from alder_log.topics import Partition, Topic
from alder_log.trimming.starts import Starts

_UNREAD_ROUNDS: Final = 20
"""Saved records that no tailer has read yet stay on the disk for so many rounds."""
_LARGE_AT_ONCE: Final = 3
_SMALL_BYTES: Final = 2 << 20
_Change = tuple[Partition, Sequence[LogObject], Built]
"""A new object, and those of a partition that it replaces."""


class Archiver:
    """Use it on the log's event loop. Methods raise AlderError.

    Calls for one topic must take turns, so that no erasure misses an object that is being uploaded.
    ``check_owner`` raises unless this server may write to the store.
    """

    def __init__(
        self,
        log: EmbeddedLog,
        reader: ArchiveReader,
        server: str,
        check_owner: Callable[[], Awaitable[None]],
    ) -> None:
        self._log, self._reader, self._check_owner = log, reader, check_owner
        self._starts = cast(Starts, log.starts)
        self._folder = f"{OF_LOGS}/{server}"
        self._memory = asyncio.Semaphore(_LARGE_AT_ONCE)
        """Held while large objects are in memory."""
        self._pins: dict[str, set[str]] | None = None
        """The keys of the pins that each topic may have, by its id."""
        self._also: dict[str, Collection[str]] = {}
        self._saved_ends: dict[bytes, deque[int]] = {}
        self._summaries: dict[str, CommitSummary] = {}

    async def protect(self, topic_id: str, topic: Topic | None, others: Collection[str]) -> None:
        """Pins a topic's objects, and ``others`` until the next call."""
        self._also[topic_id] = others
        await self._pin(topic_id, topic)

    async def find_pins(self, topic_id: str) -> None:
        """Lists a topic's pins again, so that the next change of its pin deletes them all.

        Deleting a pin seems to succeed while the store's directory is not mounted.
        """
        folder, pins = f"{self._folder}/{topic_id}", await self._known_pins()
        for name in await self._reader.run(partial(self._reader.store.objects.listing, folder)):
            pins.setdefault(topic_id, set()).add(f"{folder}/{name}")

    async def pinned(self) -> Collection[str]:
        """The ids of the topics that may have pins."""
        return (await self._known_pins()).keys()

    async def release(self, topic_id: str) -> None:
        """Deletes the pins of a topic that is gone."""
        self._also.pop(topic_id, None)
        self._summaries.pop(topic_id, None)
        if topic_id in await self.pinned():
            await self._pin(topic_id, None)

    async def save(self, topic: Topic) -> SavedLog:
        """Uploads all records up to now, and describes the topic as of now."""
        saved = await self._log.state_of(topic)
        ends = {one: at.end for one, at in zip(topic.partitions, saved.partitions, strict=False)}
        while await self._upload_some(topic, ends):
            pass
        for one in ends:
            described = saved.partitions[one.number]
            described.begin, described.expired = min(one.bounds.begin, ends[one]), one.expired
            described.objects.extend(at for at in one.objects if at.end > described.begin)
        summary = self._summaries.setdefault(str(topic.spec.topic_id), CommitSummary())
        await summary.add_to(saved, topic, self._log)
        return saved

    async def tidy(self, topic: Topic) -> None:
        """Frees the disk, drops trimmed objects and merges small ones. Call it once a round."""
        for one in topic.partitions:
            await self._evict(one)
        for one in topic.partitions:
            if trimmed := [at for at in one.objects if at.end <= one.bounds.begin]:
                await self._list(one, trimmed, ())
            if small := log_objects.to_merge(one.objects):
                async with self._memory:
                    built = await self._reader.run(partial(self._merged, small))
                    await self._store(topic, [(one, small, built)])

    async def erase(self, topic: Topic, records: Mapping[int, Offsets]) -> None:
        """Replaces the objects with these records. The disk must no longer have them."""
        for number, offsets in records.items():
            partition = topic.partitions[number]
            for one in partition.objects:
                first, end = offsets.searchsorted([one.begin, one.end + PADDING_RECORDS_MAX])
                rewrite = partial(self._erased, partition, one, offsets[first:end])
                if first < end and (built := await self._reader.run(rewrite)):
                    await self._store(topic, [(partition, [one], built)])

    async def lost(self, topics: Iterable[Topic]) -> list[tuple[Partition, LogObject]]:
        """The objects that the store lacks. This call needs no turn."""
        every = [(one, at) for topic in topics for one in topic.partitions for at in one.objects]
        chunks = [as_chunk(at) for _, at in every]
        absent = await self._reader.run(partial(self._reader.store.lacking, chunks))
        names = {one.sha256 for one in absent}
        # An object may have been replaced and pruned meanwhile.
        return [(one, at) for one, at in every if at.sha256 in names and at in one.objects]

    async def give_up(self, partition: Partition, one: LogObject) -> None:
        """Records the offsets of a lost object as lost."""
        await self._starts.evict(partition, one.end)
        await self._list(partition, [one], (), Bounds(one.begin, one.end))

    async def _upload_some(self, topic: Topic, ends: Mapping[Partition, int]) -> bool:
        async with AsyncExitStack() as memory:
            await memory.enter_async_context(self._memory)
            changes, size_bytes = list[_Change](), 0
            for one, end in ends.items():
                if size_bytes < OBJECT_BYTES and one.saved_end < end:
                    build = partial(_next_object, one, Bounds(one.saved_end, end))
                    if built := await self._log.on_reader(build):
                        changes.append((one, (), built))
                        size_bytes += built[0].size_bytes
            if size_bytes < _SMALL_BYTES:
                await memory.aclose()
            if changes:
                await self._store(topic, changes)
            return bool(changes)

    async def _store(self, topic: Topic, changes: Sequence[_Change]) -> None:
        await self._pin(str(topic.spec.topic_id), topic, [one.sha256 for _, _, (one, _) in changes])
        put = self._reader.store.objects.put
        await asyncio.gather(
            *(
                self._reader.run(partial(put, f"{LOG_OBJECTS}/{one.sha256}", data))
                for _, _, (one, data) in changes
            )
        )
        for partition, old, (one, _) in changes:
            await self._list(partition, old, [one])

    async def _list(
        self,
        partition: Partition,
        old: Sequence[LogObject],
        new: Sequence[LogObject],
        lost: Bounds | None = None,
    ) -> None:
        async def change() -> None:
            if partition.topic.deleted:
                raise unavailable(f"{partition.topic.spec.name} was dropped")
            history = partition.history.with_lost(lost) if lost else None
            asked = partition.key, old, new, history
            await self._log.on_writer(lambda store: _local(store).list_objects(*asked))
            gone = {one.begin for one in old}
            kept = (one for one in partition.objects if one.begin not in gone)
            partition.objects = sorted([*kept, *new], key=lambda one: one.begin)
            partition.history = history or partition.history

        await self._log.exclusively(change)

    async def _evict(self, partition: Partition) -> None:
        """Waits a round, so that a replica which restarts or lags a little reads from the disk."""
        ends = self._saved_ends.setdefault(partition.key, deque([0], _UNREAD_ROUNDS))
        until = max(ends[0], min(ends[-1], partition.read_until))
        ends.append(partition.saved_end)
        whole = next((one.end for one in reversed(partition.objects) if one.end <= until), 0)
        await self._starts.evict(partition, whole)

    async def _pin(self, topic_id: str, topic: Topic | None, new: Iterable[str] = ()) -> None:
        async def listed() -> list[str]:
            # After a failed write, the disk may list objects that memory does not.
            self._log.check_writable()
            partitions = topic.partitions if topic else ()
            return [at.sha256 for one in partitions for at in one.objects]

        # A cancelled call may still be listing an object.
        names = await self._log.exclusively(listed)
        await self._check_owner()
        store, pins = self._reader.store, await self._known_pins()
        older = sorted(keys := pins.setdefault(topic_id, set()))
        if every := {*names, *new, *self._also.get(topic_id, ())}:
            keys.add(key := f"{self._folder}/{topic_id}/{secrets.token_hex(8)}")
            await self._reader.run(partial(write_pin, store, key, every))
        for key in older:
            await self._reader.run(partial(store.objects.delete, key))
            keys.discard(key)
        if not keys:
            del pins[topic_id]

    async def _known_pins(self) -> dict[str, set[str]]:
        if self._pins is None:
            listing = partial(self._reader.store.objects.listing, self._folder)
            found: dict[str, set[str]] = {}
            for name in await self._reader.run(listing):
                found.setdefault(name.partition("/")[0], set()).add(f"{self._folder}/{name}")
            self._pins = found if self._pins is None else self._pins
        return self._pins

    def _merged(self, inputs: Sequence[LogObject]) -> Built:
        get = self._reader.store.objects.get
        read = [(one, get(f"{LOG_OBJECTS}/{one.sha256}")) for one in inputs]
        try:
            return log_objects.merged(read)
        except AlderError as error:
            raise self._reader.failure(inputs[0], f"it or a following one: {error}") from error

    def _erased(self, partition: Partition, one: LogObject, offsets: Offsets) -> Built | None:
        """The object without these records; None if it does not have them any more."""
        spec, stored, has_changed = partition.topic.spec, list[Stored](), False
        for first, value in self._reader.blocks(one):
            end = first + blocks.header_of(value)[0]
            low, high, padded = offsets.searchsorted([first, end, end + PADDING_RECORDS_MAX])
            key, new = blocks.block_key(spec.key, partition.number, first), None
            if low < padded:
                new = without(key, blocks.decode(spec.name, key, value), offsets[low:high])
            has_changed |= new is not None
            stored.append((first, new or value))
        return log_objects.build(stored, float("inf")) if has_changed else None


def _next_object(partition: Partition, wanted: Bounds, store: object) -> Built | None:
    with _local(store).checked_blocks(partition.topic.spec, partition.number, wanted) as stored:
        return log_objects.build(stored)


def _local(store: object) -> LogStorage:
    return cast(LogStorage, store)
