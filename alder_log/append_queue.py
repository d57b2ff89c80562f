"""Admits payloads to the group commit: within the memory budget, and not during a commit."""

from dataclasses import dataclass

from alder_log.appending import Submission
from alder_log.budget import ByteBudget
from alder_log.commits.edits import awaiting_edits
from alder_log.committer import GroupCommitter
from alder_log.reading import Reads
from alder_log.registry import Topics
from alder_log.repeats import Repeats
from alder_log.writing import Writes


@dataclass(eq=False, repr=False)
class AppendQueue:
    """Use it on the log's event loop. The committer gives the bytes back to ``pending``."""

    topics: Topics
    reads: Reads
    writes: Writes
    pending: ByteBudget
    committer: GroupCommitter

    async def submit(self, entry: Submission, producer_name: str = "") -> None:
        """Hands a payload to the committer, at a moment when no commit has locked its topic."""
        topic, size_bytes = entry.partition.topic, entry.payload.size_bytes
        while True:
            await self.pending.take(size_bytes)
            try:
                if producer_name:
                    await self._check_repeats(entry, producer_name)
            except BaseException:
                self.pending.give_back(size_bytes)
                raise
            if not topic.commit_lock.locked():
                break
            # A waiting payload must not use up the budget of other topics.
            self.pending.give_back(size_bytes)
            async with topic.commit_lock:
                if topic.awaits_edits:
                    raise awaiting_edits()
                if refusal := self.topics.refusal(topic.spec.name):
                    raise refusal.with_traceback(None)
        self.committer.submit(entry)

    async def _check_repeats(self, entry: Submission, name: str) -> None:
        """Compares the records that the commit will skip, including those stored meanwhile."""
        producers, key = self.writes.producers, entry.producer
        while True:
            while self.committer.overlaps(entry):
                await self.committer.settled.wait()
                if stall := self.committer.stall:
                    raise stall.with_traceback(None)
            stored = min(producers.get(key).next_sequence - entry.sequence, entry.payload.records)
            if stored <= entry.repeated:
                return
            repeats = Repeats(self.reads, producers, entry.partition.topic.spec, name, key)
            await repeats.check(entry.sequence, entry.payload.table.slice(0, stored))
            entry.repeated = stored
