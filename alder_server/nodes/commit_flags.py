"""Sets ``Collection.has_commits`` before a commit that readers could divide, and clears it later.

Queries of a collection with the flag ask the log for a whole cut. So the flag is cleared once the
collection has had no such commit for a while, and all replicas have the last one on disk.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Final

from alder.catalog.model import Collection, Snapshot, next_name
from alder.catalog.positions import PositionVector
from alder.errors import AlderError
from alder.v1 import catalog_pb2, leaf_pb2
from alder_common.cluster.membership import CatalogFollower
from alder_common.interfaces.tiers import NodeDirectory
from alder_common.records.erasures import log_positions
from alder_common.tasks.supervisor import Supervisor
from alder_log import EmbeddedLog
from alder_log.topics import Topic
from controller.changes import CatalogState, Change, PutCollection
from controller.service import Controller

logger = logging.getLogger(__name__)
QUIET_S: Final = 60.0
_ROUND_S: Final = 15.0
_CALL_S_MAX: Final = 10.0


@dataclass(eq=False, repr=False)
class CommitFlags:
    """Use it on the log's event loop, between :meth:`start` and :meth:`close`.

    ``follower`` is that of this process, which may have an aggregator too. ``tell_processes``
    announces a revision to the query processes of a server without aggregator nodes.
    """

    controller: Controller
    log: EmbeddedLog
    follower: CatalogFollower
    directory: NodeDirectory
    tell_processes: Callable[[int], None]
    _announced: set[bytes] = field(default_factory=set)
    """The ids of the topics whose flag all aggregators know of."""
    _loops: Supervisor = field(default_factory=Supervisor)

    async def start(self) -> None:
        """Becomes the log's announcer, and starts clearing flags in the background."""
        self.log.announcer, snapshot = self.announce, self.controller.snapshot
        for topic in self.log.topics.by_name.values():
            if any(reader.has_commits for reader in _readers_of(snapshot, topic)):
                topic.commits_revision = snapshot.revision
        self._loops.supervise("clearing the flags of commits", self._clear_forever)

    async def close(self) -> None:
        """Stops clearing flags."""
        await self._loops.close()

    async def announce(self, topics: Sequence[Topic], has_edits: bool) -> None:
        """Implements :data:`alder_log.parts.Announcer`. Raises AlderError."""
        snapshot, new = self.controller.snapshot, []
        for topic in topics:
            readers = _readers_of(snapshot, topic)
            # Only its own session reads a private collection, and always up to the log's end.
            if not has_edits and all(reader.is_private for reader in readers):
                continue
            if topic.spec.key not in self._announced or not all(r.has_commits for r in readers):
                new.append(topic)
        if not new:
            return

        def set_flags(state: CatalogState) -> list[Change]:
            readers = (reader for topic in new for reader in _readers_of(state.snapshot, topic))
            return [
                PutCollection(replace(r, has_commits=True, had_commits=True))
                for r in readers
                if not r.has_commits
            ]

        revision = (await self.controller.change(set_flags)).snapshot.revision
        for topic in new:
            topic.commits_revision = revision
        self.tell_processes(revision)
        await self.follower.wait_until(lambda known: known.revision >= revision, _CALL_S_MAX)
        await self.log.announcements.announce(revision, self._live_aggregators)
        self._announced.update(topic.spec.key for topic in new)

    async def clear_quiet(self) -> None:
        """Clears the flags that are no longer needed. Raises AlderError."""
        snapshot, topics = self.controller.snapshot, list(self.log.topics.by_name.values())
        self._announced &= {topic.spec.key for topic in topics}
        quiet: dict[Topic, float] = {}
        for topic in filter(_is_quiet, topics):
            readers, last_commit_s = _readers_of(snapshot, topic), topic.last_commit_s
            # The copy that a rebuild is making may be anywhere in the log.
            if len(readers) == 1 and readers[0].has_commits:
                ends = log_positions(await self.log.end_of_commits(topic))
                if await self._all_have(readers[0], ends):
                    quiet[topic] = last_commit_s

        def clear_flags(state: CatalogState) -> list[Change]:
            changes: list[Change] = []
            for topic, last_commit_s in quiet.items():
                readers = _readers_of(state.snapshot, topic)
                if len(readers) == 1 and _is_quiet(topic) and topic.last_commit_s == last_commit_s:
                    # From now on, a commit waits for this change, and then sets the flag again.
                    self._announced.discard(topic.spec.key)
                    changes.append(PutCollection(replace(readers[0], has_commits=False)))
            return changes

        if quiet:
            await self.controller.change(clear_flags)

    def _live_aggregators(self) -> list[str]:
        nodes = self.controller.snapshot.live_nodes(catalog_pb2.NODE_ROLE_AGGREGATOR)
        # A restore clears the addresses of the original nodes.
        return [node.node_id for node in nodes if node.address]

    async def _clear_forever(self) -> None:
        while True:
            await asyncio.sleep(_ROUND_S)
            try:
                await self.clear_quiet()
            except AlderError as error:
                logger.debug("the flags of commits stay for now: %s", error)

    async def _all_have(self, collection: Collection, ends: PositionVector) -> bool:
        """True if no replica can be before these positions again while it serves queries."""
        snapshot = self.controller.snapshot
        lacking = {(replica.leaf, replica.shard) for replica in collection.fed_replicas()}
        leaves = {leaf for leaf, _ in lacking}
        if not all(leaf in snapshot.nodes and snapshot.nodes[leaf].live for leaf in leaves):
            return False
        request = leaf_pb2.ReplicasRequest(
            revision=snapshot.revision, collection_id=collection.collection_id, with_log_needs=True
        )
        for leaf in leaves:
            with suppress(AlderError):
                response = await self.directory.leaf(leaf).replicas(request, _CALL_S_MAX)
                lacking -= {
                    (leaf, report.shard)
                    for report in response.replicas
                    if PositionVector.from_proto(report.log_needs.synced).reaches(ends)
                }
        return not lacking


def _is_quiet(topic: Topic) -> bool:
    is_busy = topic.open_commits or topic.awaits_edits
    return not is_busy and time.monotonic() - topic.last_commit_s >= QUIET_S


def _readers_of(snapshot: Snapshot, topic: Topic) -> list[Collection]:
    """The collection of a topic, and its copy during a rebuild."""
    topic_id = str(topic.spec.topic_id)
    serving = snapshot.collections.get(topic.spec.name)
    if serving is None or serving.topic_id != topic_id:
        serving = snapshot.collection_of_topic(topic_id)
    if serving is None:
        return []
    copy = snapshot.collections.get(next_name(serving.name))
    return [serving, copy] if copy and copy.topic_id == topic_id else [serving]
