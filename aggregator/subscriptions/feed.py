"""The evaluation loop that equal subscriptions share.

A feed never waits for its subscribers, and keeps nothing for any one of them. It numbers its
batches and keeps the last few, and each subscriber fetches what it lacks when it is ready.
"""

import asyncio
import math
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from typing import Final

import pyarrow as pa

from aggregator.execution import first_loads
from aggregator.execution.model import Cut
from aggregator.gather.coverage import leaf_of
from aggregator.subscriptions.evaluation import State
from aggregator.subscriptions.evaluator import Evaluator, Resources
from aggregator.subscriptions.position import Position
from alder.catalog.model import Collection
from alder.catalog.positions import PositionVector
from alder.catalog.positions import cut as lowest
from alder.conversion.arrow_ipc import SMALL_BYTES, exceeds, to_bytes
from alder.errors import AlderError, Reason
from alder.v1 import leaf_pb2, query_pb2
from alder_common.tasks.signal import Signal
from alder_common.tasks.supervisor import report_failure

HEARTBEAT_S: Final = 5.0
IDLE_S: Final = 1.0
"""How often a query is evaluated without new records: for now(), and to notice a redrive."""
PAUSE_S: Final = 0.02
RECOMPUTE_PAUSE_S: Final = 0.1
RECOMPUTE_PAUSE_FACTOR: Final = 4
"""A query that was computed in full pauses this many times as long as it ran."""
RETRY_S: Final = 0.2
RECENT_MAX: Final = 64
RECENT_BYTES_MAX: Final = 1 << 20
TEMPORARY: Final = frozenset(
    {Reason.UNAVAILABLE, Reason.OVERLOADED, Reason.NOT_OWNER, Reason.SCHEMA_CHANGED}
    | {Reason.CORRUPT, Reason.DEADLINE}
)


@dataclass(frozen=True)
class Batch:
    """The rows that were removed and added, and the position after them.

    A ``snapshot`` replaces all earlier batches.
    """

    rows: pa.Table
    position: str
    snapshot: bool = False

    @cached_property
    def message(self) -> query_pb2.SubscribeResponse | None:
        """A small batch as one message, which all its subscribers share."""
        if exceeds(self.rows, SMALL_BYTES):
            return None
        return query_pb2.SubscribeResponse(
            arrow=to_bytes(self.rows), position=self.position, snapshot=self.snapshot
        )


class Feed:
    """Follows one query. ``number`` counts its batches, and ``position`` is that of the last one.

    ``changed`` is notified after each batch, catalog change and final error.
    """

    def __init__(
        self, resources: Resources, evaluator: Evaluator, check_memory: Callable[[Feed], None]
    ) -> None:
        self.evaluator = evaluator
        self.changed = Signal()
        self.number = self.subscribers = self.size_bytes = 0
        self.position = Position({})
        self.error: AlderError | None = None
        self._resources = resources
        self._check_memory = check_memory
        self._state: State | None = None
        self._recent: deque[tuple[Batch, int]] = deque(maxlen=RECENT_MAX)
        self._published_s = 0.0
        self._rounds_begun = self._rounds_ended = 0
        self._evaluated = Signal()
        self._wanted = asyncio.Event()

    def since(self, number: int) -> list[Batch]:
        """The batches after the given one; empty unless all of them are still here."""
        count = self.number - number
        return [self._recent[at][0] for at in range(-count, 0) if count <= len(self._recent)]

    async def fresh_state(self) -> State:
        """The current state, once it is as new as a query would be. Raises AlderError."""
        begun = self._rounds_begun
        self._wanted.set()
        while not self.error and self._rounds_ended <= begun:
            await self._evaluated.wait()
        self.check()
        assert self._state is not None
        return self._state

    def check(self) -> None:
        """Raises the error that has ended the feed, if any."""
        if error := self.error:
            raise AlderError(error.reason, error.message, error.retry_s, **error.metadata)

    def end(self, error: AlderError) -> None:
        """Makes all subscribers fail with an error."""
        self.error, self._state, self.size_bytes = error, None, 0
        self._recent.clear()
        self._evaluated.notify()
        self.changed.notify()

    async def run(self) -> None:
        """Evaluates the query whenever its result may have changed, until it fails."""
        try:
            await self._follow()
        except AlderError as error:
            self.end(error)
        except Exception as error:  # noqa: BLE001 - subscribers must fail rather than wait
            report_failure("subscription", error)
            message = "the subscription failed inside the server; the server log says why"
            self.end(AlderError(Reason.INTERNAL, message))

    async def _follow(self) -> None:
        follower, revision = self._resources.follower, 0
        while True:
            self._wanted.clear()
            self._rounds_begun += 1
            cut = self._state and self._state.position.cut
            state = self._state = await self._advanced()
            self._publish(state)
            self._rounds_ended += 1
            self._evaluated.notify()
            if revision != follower.snapshot.revision:
                revision = follower.snapshot.revision
                self.changed.notify()
            await asyncio.sleep(pause_s(self.evaluator.took_s, state.read_all))
            if state.position.cut == cut:
                await self._wait_for_records(state)

    async def _advanced(self) -> State:
        """The next state. Once there is a result, an outage is endured for a query's timeout."""
        give_up_s, load_wait_end_s = math.inf, time.monotonic() + first_loads.WAIT_S_MAX
        while True:
            try:
                return await self.evaluator.advance(self._state)
            except AlderError as error:
                now_s = time.monotonic()
                give_up_s = min(give_up_s, now_s + self._resources.settings.timeout_s_default)
                is_loading = first_loads.LOADING_KEY in error.metadata and now_s < load_wait_end_s
                is_endured = self._state is not None and error.reason in TEMPORARY
                if not (is_loading or is_endured) or now_s >= give_up_s:
                    raise
            await asyncio.sleep(RETRY_S)

    def _publish(self, state: State) -> None:
        self.size_bytes = state.size_bytes
        self._check_memory(self)
        change, now_s = state.change, time.monotonic()
        if change is None:
            self._recent.clear()
        elif change.num_rows or now_s - self._published_s >= HEARTBEAT_S:
            while sum(size for _, size in self._recent) > RECENT_BYTES_MAX:
                self._recent.popleft()
            batch = Batch(change, str(state.position))
            self._recent.append((batch, change.get_total_buffer_size()))
        else:
            return
        self.number, self.position, self._published_s = self.number + 1, state.position, now_s
        self.changed.notify()

    async def _wait_for_records(self, state: State) -> None:
        at = state.prepared.at
        waits: list[asyncio.Future[object]] = [
            asyncio.ensure_future(self._passed(at.collections[name], _indexed(at, name)))
            for name in at.followed_tables()
        ]
        waits.append(asyncio.ensure_future(self._wanted.wait()))
        try:
            await asyncio.wait(waits, timeout=IDLE_S, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for one in waits:
                one.cancel()

    async def _passed(self, collection: Collection, cut: PositionVector) -> None:
        """Waits until all shards are beyond a cut. Errors are left to the next evaluation."""
        for leaf, shards in collection.shards_by_leaf().items():
            request = leaf_pb2.PositionsRequest(
                collection=collection.name,
                collection_id=collection.collection_id,
                shards=shards,
                omit_schema=True,
                beyond=cut.to_proto(),
                wait_ms=int(IDLE_S * 1000),
            )
            with suppress(AlderError):
                client = self._resources.directory.leaf(leaf_of(leaf))
                await client.positions(request, timeout_s=2 * IDLE_S)


def _indexed(at: Cut, name: str) -> PositionVector:
    """How far a table's shards were. Its cut is earlier while they have only part of a commit."""
    collection = at.collections[name]
    if not collection.has_commits:
        return at.positions[name]
    return lowest(at.states[collection.collection_id].positions.values())


def pause_s(took_s: float, read_all: bool) -> float:
    """The pause after an evaluation, which bounds the share of a core that one query takes."""
    if read_all:
        return max(RECOMPUTE_PAUSE_S, RECOMPUTE_PAUSE_FACTOR * took_s)
    return max(PAUSE_S, took_s)
