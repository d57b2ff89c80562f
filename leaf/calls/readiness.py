"""Makes a request wait until this leaf has the epoch, the shards and the rows that it needs.

The leaf can lag behind a request for two reasons. The caller may receive a catalog change before
the leaf does. And after a restart, the leaf may be behind a cut that it reported earlier. So a
request waits briefly, and fails if the wait times out. A request runs only on the shards and at the
cut that it specifies (invariants I4, I6).

Nothing is polled: every event that may end a wait calls :meth:`Readiness.changed`. Everything here
runs on the event loop.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence

from alder.catalog.model import Collection, Snapshot
from alder.catalog.positions import PositionVector
from alder.common_errors import unavailable
from alder.errors import AlderError, Reason
from alder_common.messages.push import PushFields
from alder_common.tasks.signal import Signal
from leaf.node.open_shards import Follower, ShardKey
from leaf.node.repair import check_complete
from leaf.node.served import ServedShards
from leaf.settings import LeafSettings


class Readiness:
    """Lets requests check and wait for the leaf's catalog state and open shards."""

    def __init__(
        self, node_id: str, shards: ServedShards, follower: Follower, settings: LeafSettings
    ) -> None:
        self._node_id = node_id
        self._shards = shards
        self._follower = follower
        self._settings = settings
        self._moved = Signal()
        self.is_closing = False
        self._indexed: Snapshot | None = None
        self._by_id: dict[int, Collection] = {}
        self.on_change: Callable[[], object] = lambda: None
        self.on_behind: list[Callable[[], object]] = []
        """Called whenever a request finds that a shard has not reached the positions it needs."""

    def changed(self) -> None:
        """Wakes all waiting requests, so that they check their condition again."""
        self._moved.notify()
        self.on_change()

    def close(self) -> None:
        """Rejects all requests from now on."""
        self.is_closing = True

    def check_open(self) -> None:
        """Raises AlderError(UNAVAILABLE) if the leaf is stopping."""
        if self.is_closing:
            raise unavailable(f"{self._node_id} is stopping; try again")

    def collection(self, collection_id: int) -> Collection | None:
        """Returns the collection with this id, or None.

        The name in a request is only for messages. It may be from before a rename, or be the name
        under which a transaction sees the collection.
        """
        if (snapshot := self._follower.snapshot) is not self._indexed:
            self._by_id = {entry.collection_id: entry for entry in snapshot.collections.values()}
            self._indexed = snapshot
        return self._by_id.get(collection_id)

    def commits_revision(self, collection_ids: Iterable[int]) -> int:
        """The catalog's revision if one of the collections has ``has_commits``; otherwise 0."""
        for collection_id in collection_ids:
            if (collection := self.collection(collection_id)) and collection.has_commits:
                return self._follower.snapshot.revision
        return 0

    @property
    def assignment(self) -> int:
        """The newest assignment of partitions to tailers that this leaf knows."""
        return self._follower.snapshot.assignment

    def knows_epoch(self, request: PushFields) -> bool:
        """True if this leaf knows the epoch of the request, or a later one."""
        collection = self.collection(request.collection_id)
        return collection is not None and collection.epoch >= request.epoch

    async def wait_for_commit_flag(self, request: PushFields) -> None:
        """Waits until queries could be told of a push's commits. Raises AlderError(UNAVAILABLE)."""
        if not await self.wait_for(
            lambda: self._follower.snapshot.revision >= request.commits_revision,
            self._settings.follow_wait_s,
        ):
            raise unavailable(
                f"{self._node_id} lacks a change of the catalog that a commit to "
                f"{request.collection} needs; check that it reaches the controller"
            )

    def have_reached(self, keys: Sequence[ShardKey], wanted: PositionVector) -> bool:
        """True if the shards have reached the given positions. Ignores shards that are not open."""
        shards = [self._shards.get(key) for key in keys]
        reached = all(shard is None or shard.view.positions.reaches(wanted) for shard in shards)
        for notify in () if reached else self.on_behind:
            notify()
        return reached

    def are_ready(self, keys: Sequence[ShardKey], cut: PositionVector | None) -> bool:
        """True if all shards are open and complete, and have reached the cut."""
        for shard in map(self._shards.get, keys):
            if (
                shard is None
                or shard.missing
                or not (cut is None or shard.view.positions.reaches(cut))
            ):
                return False
        return True

    def have_passed(self, keys: Sequence[ShardKey], cut: PositionVector) -> bool:
        """True if each open shard is beyond the cut in some partition."""
        shards = [self._shards.get(key) for key in keys]
        return not any(cut.reaches(shard.view.positions) for shard in shards if shard)

    def is_any_stuck(self, keys: Sequence[ShardKey]) -> bool:
        """True if one of the shards can't advance until an operator acts, so no wait can help."""
        return any(shard.is_stuck for shard in map(self._shards.get, keys) if shard)

    def not_owner(self, collection: str) -> AlderError:
        """The error for a caller whose shard map differs from that of this leaf."""
        return AlderError(
            Reason.NOT_OWNER,
            f"{self._node_id} does not serve the requested shards of {collection}, according to "
            "its shard map; try again, and see `alder status` if the error persists",
        )

    def refusal(self, collection: str, keys: Sequence[ShardKey]) -> AlderError:
        """Returns the error for a request that failed because one of its shards is not open."""
        return self._shards.refusal(keys) or self.not_owner(collection)

    async def wait_for_shards(self, collection_id: int, numbers: Sequence[int]) -> list[ShardKey]:
        """Waits briefly for the given shards of a collection to open, and returns their keys.

        If ``numbers`` is empty, the call returns the keys of all shards that this leaf serves for
        the collection. The wait may time out, so the caller must still check that the shards are
        open.
        """
        keys = [(collection_id, number) for number in numbers]
        await self.wait_for(
            lambda: (
                all(self._shards.get(key) or self._shards.refusal([key]) for key in keys)
                and bool(keys or self._shards.of_collection(collection_id))
            ),
            self._settings.follow_wait_s,
        )
        return keys or [(collection_id, one) for one in self._shards.of_collection(collection_id)]

    async def wait_for_cut(
        self, keys: Sequence[ShardKey], cut: PositionVector, timeout_s: float | None
    ) -> None:
        """Waits until the shards have reached a cut. Raises AlderError(UNAVAILABLE)."""
        wait_s = min(timeout_s or self._settings.catch_up_wait_s, self._settings.catch_up_wait_s)
        await self.wait_for(lambda: self.have_reached(keys, cut) or self.is_any_stuck(keys), wait_s)
        if not self.have_reached(keys, cut):
            check_complete({key: shard for key in keys if (shard := self._shards.get(key))})
            raise unavailable(
                f"a shard on {self._node_id} has not caught up with the requested position; try "
                "again"
            )

    async def wait_for(self, condition: Callable[[], bool], wait_s: float) -> bool:
        """Waits until a condition holds, but no longer than ``wait_s``. True if it holds."""
        if condition():
            return True
        try:
            async with asyncio.timeout(wait_s):
                while not condition():
                    await self._moved.wait()
        except TimeoutError:
            return condition()
        return True
