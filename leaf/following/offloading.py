"""Lets a busy leaf node pass fragments on to its query processes.

The main process takes every call, so the node has one address, and its callers are checked in one
place. It runs a fragment itself unless a query process has fewer running. It first publishes its
shards, so a query process never reads older rows than the main process would (invariant I8). If a
query process can't run a fragment, the main process does, and reports or repairs the cause.
"""

import math
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping
from contextlib import aclosing
from dataclasses import dataclass, field
from typing import Any, Final, cast

from alder.catalog.positions import PositionVector
from alder.errors import AlderError, Reason, Unreachable
from alder.v1 import leaf_pb2
from alder_common.fragments.own_changes import reads_own_changes
from alder_common.interfaces.tiers import LeafClient
from leaf.calls.fragment import FragmentCalls
from leaf.calls.responses import each_response, fragment_responses
from leaf.following.service import FollowingLeaves
from leaf.following.watermark import Watermark

OVERLAPS_MIN: Final = 10
"""In one window, this many fragments must arrive while another runs, for the leaf to be busy."""
CORE_SHARE_MIN: Final = 0.6
"""A busy leaf also uses this share of a core. Otherwise its interpreter is not the limit."""
WINDOW_S: Final = 1.0
_RUN_AGAIN: Final = Reason.NOT_OWNER, Reason.CORRUPT, Reason.UNAVAILABLE
_Responses = AsyncGenerator[leaf_pb2.FragmentResponse]


@dataclass(eq=False, repr=False)
class OffloadingLeaf:
    """Wraps the leaf of the main process. Use it on one event loop only.

    ``processes`` has a client for each query process by its number, and ``is_up`` says whether one
    is running. ``publish`` publishes the shards. ``on_busy`` is called when processes would help.
    """

    leaf: LeafClient
    calls: FragmentCalls
    processes: Mapping[int, LeafClient]
    is_up: Callable[[int], bool]
    publish: Callable[[], None]
    on_busy: Callable[[], None]
    _running: dict[int | None, int] = field(default_factory=dict)
    """How many fragments each query process runs; under None, the main process."""
    _overlaps: int = 0
    _window: tuple[float, float] = (-math.inf, 0.0)
    """The time and the CPU time at which the current window began."""

    def __getattr__(self, method: str) -> Any:
        return getattr(self.leaf, method)

    async def execute(
        self, request: leaf_pb2.FragmentRequest, timeout_s: float | None = None
    ) -> AsyncIterator[leaf_pb2.FragmentResponse]:
        """Runs a fragment in the process that has the fewest running."""
        begun_s, has_responded = time.monotonic(), False
        if (number := self._choose(request)) is not None:
            self.publish()
            self.calls.activity.note(request)
            keys = [(request.collection_id, shard) for shard in request.shards]
            try:
                with self.calls.activity.working_on(keys), self.calls.shards.using(keys):
                    async with aclosing(self._run(number, request, timeout_s)) as responses:
                        async for response in responses:
                            has_responded = True
                            yield response
            except AlderError as error:
                if has_responded or not (
                    isinstance(error, Unreachable) or error.reason in _RUN_AGAIN
                ):
                    raise
            else:
                return
            if timeout_s is not None:
                timeout_s = max(timeout_s - (time.monotonic() - begun_s), 0.0)
        async with aclosing(self._run(None, request, timeout_s)) as responses:
            async for response in responses:
                yield response

    async def _run(
        self, number: int | None, request: leaf_pb2.FragmentRequest, timeout_s: float | None
    ) -> _Responses:
        leaf = self.leaf if number is None else self.processes[number]
        self._running[number] = self._running.get(number, 0) + 1
        try:
            async with aclosing(cast(_Responses, leaf.execute(request, timeout_s))) as responses:
                async for response in responses:
                    yield response
        finally:
            self._running[number] -= 1

    def _choose(self, request: leaf_pb2.FragmentRequest) -> int | None:
        running = self._running
        if not running.get(None) or reads_own_changes(request):
            return None
        if not (up := list(filter(self.is_up, self.processes))):
            self._note_overlap()
            return None
        number = min(up, key=lambda one: running.get(one, 0))
        if running.get(number, 0) >= running[None] or not request.shards:
            return None
        # Only the main process can ask a tailer to hurry, or say why a shard is not ready.
        keys = [(request.collection_id, shard) for shard in request.shards]
        cut = None if request.latest else PositionVector.from_proto(request.at)
        return number if self.calls.readiness.are_ready(keys, cut) else None

    def _note_overlap(self) -> None:
        self._overlaps += 1
        now = time.monotonic(), time.process_time()
        if (passed_s := now[0] - self._window[0]) >= WINDOW_S:
            is_busy = now[1] - self._window[1] >= CORE_SHARE_MIN * passed_s
            if is_busy and self._overlaps >= OVERLAPS_MIN:
                self.on_busy()
            self._overlaps, self._window = 0, now


@dataclass(frozen=True, slots=True)
class OffloadedFragments:
    """The leaf service of a query process, which only its main process calls."""

    leaves: FollowingLeaves
    watermark: Watermark

    def __getattr__(self, method: str) -> Any:
        """None for every other call of a leaf, since the main process serves those itself."""

    async def execute(
        self, request: leaf_pb2.FragmentRequest, timeout_s: float | None = None
    ) -> AsyncIterator[leaf_pb2.FragmentResponse]:
        """Runs a fragment on the newest published shards. Raises NOT_OWNER if one is missing."""
        leaves, version, joined = self.leaves, self.watermark.version, request.joined
        await leaves.subscriber.reach(version)
        if not (
            leaves.shards.version >= version
            and leaves.shards.can_serve(request.collection_id, request.shards)
            and leaves.shards.can_serve(joined.collection_id, joined.shards)
        ):
            raise leaves.calls.readiness.not_owner(request.collection)
        responses = await leaves.calls.run(request, timeout_s, False, fragment_responses)
        async for response in each_response(responses):
            yield response
