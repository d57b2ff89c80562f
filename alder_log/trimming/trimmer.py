"""Trims each topic in rounds: asks the replicas what they need, and moves the start up to there.

:mod:`alder_log.trimming.limits` has the rules. A log in Kafka is not trimmed here, because the
brokers apply the retention of their topics.
"""

import asyncio
import logging
import math
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import Final, NamedTuple

from alder.catalog.model import Collection, LogTrimming, Snapshot, next_name
from alder.catalog.positions import PositionVector
from alder.errors import AlderError
from alder.v1 import leaf_pb2
from alder_common.interfaces.tiers import NodeDirectory
from alder_common.tasks.supervisor import Supervisor
from alder_log import EmbeddedLog
from alder_log.guard import topic_of
from alder_log.topics import Topic
from alder_log.trimming import limits
from alder_log.trimming.limits import Limit, Needs, Reports
from alder_log.trimming.starts import Starts

logger = logging.getLogger(__name__)
ASK_TIMEOUT_S: Final = 60.0
TICK_S: Final = 1.0
ROUNDS_PER_PERIOD: Final = 64
ROUND_S_MAX: Final = 300.0
OVERDUE_US: Final = 3_600_000_000
"""The status warns once records outstay a quarter more than retention and history, plus this."""


class _Round(NamedTuple):
    """When a collection's next round is due, and the choice under which the last one ran."""

    due_s: float
    trimming: LogTrimming


class LogTrimmer:
    """Trims the embedded log. Use it on the log's loop, between :meth:`start` and :meth:`close`."""

    def __init__(
        self,
        log: EmbeddedLog,
        snapshot: Callable[[], Snapshot],
        directory: NodeDirectory,
        grace_us: int = 0,
    ) -> None:
        """``grace_us`` is as for :func:`limits.period_us`."""
        self._grace_us = grace_us
        self._log = log
        self._snapshot = snapshot
        self._directory = directory
        self._rounds: dict[int, _Round] = {}
        self._silent: set[str] = set()

    async def start(self) -> None:
        """Starts trimming in the background."""
        self._loops = Supervisor()
        self._loops.supervise("log trimming", self._trim_forever)

    async def close(self) -> None:
        """Stops trimming."""
        await self._loops.close()

    async def _trim_forever(self) -> None:
        interval_s = self._log.settings.trim_interval_s
        seen, due_s = None, 0.0
        while starts := self._log.starts:
            if seen is not self._snapshot() or due_s <= time.monotonic():
                seen = self._snapshot()
                due_s = await self._run_due_rounds(starts, seen)
            try:
                await starts.reclaim()
            except AlderError as error:
                logger.warning("the disk space of trimmed records was not freed: %s", error)
                await asyncio.sleep(interval_s)
            await asyncio.sleep(min(TICK_S, interval_s))

    async def _run_due_rounds(self, starts: Starts, snapshot: Snapshot) -> float:
        """Returns the time at which the next round is due."""
        interval_s = self._log.settings.trim_interval_s
        before, self._rounds, self._silent = self._rounds, {}, set()
        for one in (one for one in snapshot.collections.values() if not one.topic):
            last = before.get(one.collection_id)
            if not last or last.trimming != one.log_trimming or last.due_s <= time.monotonic():
                await self.run_round(starts, one)
                share_s = min(limits.period_us(one) / 1e6 / ROUNDS_PER_PERIOD, ROUND_S_MAX)
                # Without retention, only a change of `log_trimming` can give a round work.
                if not one.settings.retain_us and limits.kept_by_choice(one):
                    share_s = ROUND_S_MAX if one.collection_id in before else 0.0
                last = _Round(time.monotonic() + max(interval_s, share_s), one.log_trimming)
            self._rounds[one.collection_id] = last
        return min((one.due_s for one in self._rounds.values()), default=math.inf)

    async def run_round(self, starts: Starts, collection: Collection) -> None:
        """Trims the topic of one collection, and notes what holds its start."""
        topic = self._log.topics.by_name.get(collection.name)
        if topic is None or topic.spec.topic_id != topic_of(collection).topic_id:
            return
        try:
            found, warning = await self._trim(starts, topic, collection)
        except AlderError as error:
            found, warning = _everywhere(topic, error.message), ""
        # Partitions that were added meanwhile wait for the next round.
        for partition, limit in zip(topic.partitions, found, strict=False):
            partition.held_by = limit.reason
        topic.warning = warning and f"the log of {collection.name} keeps old records: {warning}"

    async def _trim(
        self, starts: Starts, topic: Topic, collection: Collection
    ) -> tuple[list[Limit], str]:
        """Trims a topic. Returns each partition's limit, and a reason that deserves a warning."""
        if reason := limits.kept_by_choice(collection):
            undecided = collection.log_trimming is LogTrimming.UNDECIDED
            warns = undecided and collection.settings.retain_us
            return _everywhere(topic, reason), reason if warns else ""
        firsts = await starts.first_young(topic, limits.period_us(collection, self._grace_us))
        partitions = topic.partitions[: len(firsts)]
        furthest = [await starts.start_for(one, firsts[one.number]) for one in partitions]
        if furthest == [one.bounds.begin for one in partitions]:
            return list(map(limits.young, firsts)), ""
        reports = await self._reports(collection)
        if reason := limits.lacks_store(collection, reports):
            return _everywhere(topic, reason), reason
        if reason := self._obstacle(topic, collection) or limits.unreported(collection, reports):
            found = _everywhere(topic, reason)
        else:
            found = [limits.limit_of(collection, reports, *one) for one in enumerate(firsts)]
            for one, limit in zip(partitions, found, strict=True):
                expired = limits.expired_until(collection, reports, one.number)
                await starts.advance(
                    one, limit.offset, expired, lambda: not self._obstacle(topic, collection)
                )
        return found, await _overdue(starts, topic, collection, found)

    def _obstacle(self, topic: Topic, asked: Collection) -> str:
        """Why nothing may be removed now, whatever the replicas of ``asked`` have reported."""
        collections = self._snapshot().collections
        now = collections.get(asked.name)
        if now is None or replace(now, sources=()) != replace(asked, sources=()):
            return "the collection is being changed"
        if next_name(asked.name) in collections:
            return f"a rebuild reads them; `alder rebuild {asked.name} --abort` gives it up"
        if topic.damage or self._log.topics.refusal(asked.name):
            return "the log has a problem; see `alder status`"
        if topic.held_until_s > time.monotonic():
            return "`alder verify` or `alder rebuild` has asked for them"
        return ""

    async def _reports(self, collection: Collection) -> Reports:
        """Asks the leaves what their replicas need. Omits replicas that can't tell."""
        snapshot = self._snapshot()
        replicas = {(one.leaf, one.shard): one for one in collection.fed_replicas()}
        request = leaf_pb2.ReplicasRequest(
            revision=snapshot.revision, collection_id=collection.collection_id, with_log_needs=True
        )
        found = {}

        async def ask(leaf: str) -> None:
            # A leaf that hangs costs one timeout, not one for each collection.
            self._silent.add(leaf)
            with suppress(AlderError):
                response = await self._directory.leaf(leaf).replicas(request, ASK_TIMEOUT_S)
                self._silent.remove(leaf)
                for one in response.replicas:
                    if one.HasField("log_needs") and (replica := replicas.get((leaf, one.shard))):
                        found[replica] = _needs_of(one.log_needs)

        live = {name for name, node in snapshot.nodes.items() if node.live} - self._silent
        await asyncio.gather(*map(ask, live & {leaf for leaf, _ in replicas}))
        return found


async def _overdue(starts: Starts, topic: Topic, collection: Collection, found: list[Limit]) -> str:
    """The reason that holds records far beyond their time; empty if there are none."""
    settings = collection.settings
    patience_us = (settings.retain_us + settings.history_us) * 5 // 4 + OVERDUE_US
    firsts = await starts.first_young(topic, patience_us)
    for one, limit in zip(topic.partitions, found, strict=False):
        if await starts.start_for(one, firsts[one.number]) > one.bounds.begin:
            return limit.reason
    return ""


def _everywhere(topic: Topic, reason: str) -> list[Limit]:
    return [Limit(0, reason)] * len(topic.partitions)


def _needs_of(message: leaf_pb2.LogNeeds) -> Needs:
    vector = PositionVector.from_proto
    checkpointed = vector(message.checkpointed) if message.HasField("checkpointed") else None
    return Needs(vector(message.synced), vector(message.unexpired), checkpointed)
