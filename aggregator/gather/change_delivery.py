"""Sends the staged changes of transactions to the leaves that their queries read.

1. A tailer decodes staged records into pushes, a piece of a few megabytes at a time.
2. Each piece goes to a leaf inside a positions request, which every query sends anyway. The leaf
   applies it to an overlay of each shard (:mod:`leaf.shard.overlay`), and reports the fields that
   the changes have.
3. Fragment requests only name the changes, by their id and version.

The id is the version after the first staged batch. A piece names the version that it follows, and
the leaf drops all that it had after that version. So a rollback to a savepoint needs no message.

The aggregator keeps no rows. It remembers which versions it has sent to each replica, and sends
only later batches. A replica may have dropped them, or be another one after a failure or in a
hedged request. It then refuses the request, and gets all batches again.

Nothing that depends on the changes goes into a cache that other queries read. Leaves report it in
fields of its own, and the aggregator keeps it here, with the transaction.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Hashable, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from aggregator.gather.coverage import leaf_of
from aggregator.gather.own_changes import OWN_CHANGES, StagedRecords
from aggregator.gather.spellings import SpellingsMemory
from alder.catalog.model import LOG_SOURCE, Collection, Snapshot
from alder.common_errors import over_limit, unavailable
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, leaf_pb2, tailer_pb2
from alder_common.fragments.own_changes import are_changes_missing
from alder_common.interfaces.tiers import NodeDirectory
from alder_common.lru import LruCache

READ_BYTES_MAX: Final = 128 << 20
"""A statement can read a collection for which its transaction has staged at most so much."""
PIECE_BYTES: Final = 4 << 20
ATTEMPTS_MAX: Final = 3
"""How often one request sends the changes to a leaf that keeps dropping them."""
_BATCHES_MAX: Final = 1 << 19
"""The limit for the remembered batches of all transactions, at about 200 bytes each."""
_TRANSACTION_WEIGHT: Final = 64
"""What is remembered of a transaction takes as much memory as so many batches."""


def name_changes(versions: Sequence[str]) -> leaf_pb2.OwnChanges:
    """Names all staged batches in a request, given their versions."""
    return leaf_pb2.OwnChanges(id=versions[0], version=versions[-1])


@dataclass(eq=False, repr=False)
class SentChanges:
    """What the aggregator remembers of one transaction's changes to one collection."""

    versions: list[str] = field(default_factory=list)
    times_us: list[int] = field(default_factory=list)
    """The log time of each batch, which is the time of the first statement that has read it."""
    offsets: dict[int, int] = field(default_factory=lambda: {0: 0})
    """For each number of batches at which a piece has ended, the number of their records."""
    sent: dict[tuple[str, int], list[int]] = field(default_factory=dict)
    """By leaf and shard, the ascending numbers of batches at which its pieces have ended."""
    spellings: SpellingsMemory | None = None
    """Replaces the shared spellings once the changes may have others than the committed rows."""

    def follow(self, staged: StagedRecords) -> None:
        """Forgets the batches that were rolled back, and notes the new ones."""
        versions = staged.versions
        count = min(len(versions), len(self.versions))
        while count and versions[count - 1] != self.versions[count - 1]:
            count -= 1
        if count < len(self.versions):
            del self.versions[count:], self.times_us[count:]
            self.offsets = {end: offset for end, offset in self.offsets.items() if end <= count}
            for ends in self.sent.values():
                ends[:] = [end for end in ends if end <= count]
            self.spellings = None
        self.versions += versions[count:]
        self.times_us += [time.time_ns() // 1_000] * (len(versions) - count)

    def count_sent(self, leaf: str, shards: Sequence[int]) -> int:
        """The highest number of batches at which all these replicas have had a piece end."""
        first, *others = (self.sent.get((leaf, shard), []) for shard in shards)
        common = (end for end in reversed(first) if all(end in ends for ends in others))
        return next(common, 0)

    def note_sent(self, leaf: str, shards: Sequence[int], begin: int, end: int) -> None:
        """Notes that replicas have got the batches in a range, and have dropped later ones."""
        for shard in shards:
            ends = self.sent.setdefault((leaf, shard), [])
            while ends and ends[-1] > begin:
                ends.pop()
            ends.append(end)


@dataclass(frozen=True, slots=True)
class _Piece:
    """The decoded batches up to the number ``end``, of which the last has this version."""

    end: int
    version: str
    pushes: Sequence[leaf_pb2.ApplyRequest]


class ChangeDelivery:
    """Sends the changes of all transactions of an aggregator. Use it on one event loop only."""

    def __init__(self, directory: NodeDirectory, snapshot: Callable[[], Snapshot]) -> None:
        self._directory = directory
        self._snapshot = snapshot
        self._known: LruCache[tuple[int, str], SentChanges] = LruCache(_BATCHES_MAX)
        self._decoding: dict[Hashable, asyncio.Task[_Piece]] = {}

    def changes_to(self, collection: Collection) -> SentChanges | None:
        """The changes that the current statement reads on top of a collection, if any.

        Raises AlderError(LIMIT) if they are too large.
        """
        staged = OWN_CHANGES.get().get(collection.collection_id)
        if staged is None or not staged.versions:
            return None
        if staged.size_bytes > READ_BYTES_MAX:
            raise over_limit(
                f"the statement can't read {collection.name}, because its transaction has "
                f"{staged.size_bytes >> 20} MiB of uncommitted changes to it, and the limit is "
                f"{READ_BYTES_MAX >> 20} MiB; commit first"
            )
        key = collection.collection_id, staged.versions[0]
        changes = self._known.get(key) or SentChanges()
        changes.follow(staged)
        weight = min(_TRANSACTION_WEIGHT + len(changes.versions), _BATCHES_MAX)
        self._known.put(key, changes, weight)
        return changes

    async def deliver[T](
        self,
        changes: SentChanges,
        collection: Collection,
        leaf: str,
        shards: Sequence[int],
        send: Callable[[leaf_pb2.OwnChanges], Awaitable[T]],
        timeout_s: float,
    ) -> T:
        """Brings replicas up to date, with one or more calls of ``send``.

        That function sends a positions request. Returns its last result. Raises AlderError.
        """
        leaf, attempts = leaf_of(leaf), 0
        begin = changes.count_sent(leaf, shards)
        while True:
            message, end = name_changes(changes.versions), len(changes.versions)
            if begin < end:
                piece = await self._decode_once(changes, collection, begin, timeout_s)
                message.version, end = piece.version, piece.end
                message.after_version = changes.versions[begin - 1] if begin else ""
                message.pushes.extend(_for_shards(push, shards) for push in piece.pushes)
            try:
                response = await send(message)
            except AlderError as error:
                attempts, begin = attempts + 1, 0
                if not are_changes_missing(error) or attempts == ATTEMPTS_MAX:
                    raise
                continue
            if begin < end:
                changes.note_sent(leaf, shards, begin, end)
            if (begin := end) == len(changes.versions):
                return response

    async def _decode_once(
        self, changes: SentChanges, collection: Collection, begin: int, timeout_s: float
    ) -> _Piece:
        """Decodes a piece for all leaves that need it at the same time."""
        key = (
            id(changes),
            begin,
            changes.versions[-1],
            *(entry.shard for entry in collection.shards),
        )
        if (task := self._decoding.get(key)) is None:
            task = asyncio.create_task(self._decode(changes, collection, begin, timeout_s))
            self._decoding[key] = task
            task.add_done_callback(lambda _: self._end_decoding(key))
        return await asyncio.shield(task)

    def _end_decoding(self, key: Hashable) -> None:
        task = self._decoding.pop(key)
        if not task.cancelled():
            task.exception()  # Otherwise asyncio logs the error if all callers were cancelled.

    async def _decode(
        self, changes: SentChanges, collection: Collection, begin: int, timeout_s: float
    ) -> _Piece:
        offset, count = changes.offsets[begin], len(changes.versions) - begin
        last_version = changes.versions[-1]
        records = OWN_CHANGES.get()[collection.collection_id]
        batches = await asyncio.to_thread(_read_piece, records, begin, count)
        if changes.versions[-1] != last_version:
            raise unavailable("the statement was cancelled")  # Its transaction has gone on.
        end = begin + len(batches)
        # A tailer needs only the rules, and a collection may list thousands of files.
        rules = replace(collection, sources=(collection.source(LOG_SOURCE),), erasures=())
        staged = tailer_pb2.StagedBatches(
            first_offset=offset, batches=batches, times_us=changes.times_us[begin:end]
        )
        request = tailer_pb2.CheckRecordsRequest(collection=rules.to_proto(), staged=staged)
        version = changes.versions[end - 1]
        response = await self._ask_tailer(request, timeout_s)
        if changes.versions[end - 1 : end] == [version]:
            changes.offsets[end] = response.next_offset
        return _Piece(end, version, response.pushes)

    async def _ask_tailer(
        self, request: tailer_pb2.CheckRecordsRequest, timeout_s: float
    ) -> tailer_pb2.CheckRecordsResponse:
        reason = "no tailer is running; start one"
        for node in self._snapshot().live_nodes(catalog_pb2.NODE_ROLE_TAILER):
            try:
                return await self._directory.tailer(node.node_id).check_records(request, timeout_s)
            except AlderError as error:
                if error.reason is not Reason.UNAVAILABLE:
                    raise
                reason = error.message
        raise unavailable(f"the uncommitted changes of the transaction can't be decoded: {reason}")


def _read_piece(staged: StagedRecords, begin: int, count_max: int) -> list[bytes]:
    batches, size_bytes = [], 0
    for batch in staged.batches(begin):
        batches.append(batch)
        size_bytes += len(batch)
        if size_bytes >= PIECE_BYTES or len(batches) == count_max:
            break
    return batches


def _for_shards(push: leaf_pb2.ApplyRequest, shards: Sequence[int]) -> leaf_pb2.ApplyRequest:
    if len(push.shards) == len(shards):
        return push
    parts = [part for part in push.shards if part.shard in shards]
    return leaf_pb2.ApplyRequest(
        source=push.source, overflow=push.overflow, fields=push.fields, shards=parts
    )
