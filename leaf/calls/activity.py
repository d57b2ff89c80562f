"""Tracks the recent load of shards, and the fragments that recently ran on them."""

import math
import threading
import time
from collections import defaultdict, deque
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from alder.v1 import leaf_pb2
from leaf.node.placement import ShardKey

WINDOW_S: Final = 60.0
FRAGMENTS_MAX: Final = 16


class Activity:
    """The recent load and fragments of a leaf's shards.

    Work can be measured on any thread. Fragments must be recorded and read on the event loop.
    """

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._lock = threading.Lock()
        self._loads: dict[ShardKey, tuple[float, float]] = {}
        """For each shard, an exponential moving average of its load, and when it was updated."""
        self._fragments: dict[int, deque[leaf_pb2.Fragment]] = defaultdict(
            lambda: deque(maxlen=FRAGMENTS_MAX)
        )

    @contextmanager
    def working_on(self, keys: Collection[ShardKey]) -> Iterator[None]:
        """Adds the duration of the ``with`` block to the load of the shards, in equal parts."""
        begun_s = self._clock()
        try:
            yield
        finally:
            self.add_work(keys, self._clock() - begun_s)

    def add_work(self, keys: Collection[ShardKey], took_s: float) -> None:
        """Adds a duration to the load of the shards, in equal parts."""
        with self._lock:
            for key in keys:
                self._loads[key] = self.load(key) + took_s / len(keys) / WINDOW_S, self._clock()

    def load(self, key: ShardKey) -> float:
        """The shard's recent load, in seconds of work per second."""
        load, at_s = self._loads.get(key, (0.0, -math.inf))
        return load * math.exp((at_s - self._clock()) / WINDOW_S)

    def note(self, request: leaf_pb2.FragmentRequest) -> None:
        """Remembers a request's fragment, so that a new replica can warm its caches with it.

        A fragment that has input tables, key filters, group keys or a join is not remembered.
        """
        fragment, joined = request.fragment, request.HasField("joined")
        is_special = fragment.inputs or fragment.key_filters or request.groups.keys or joined
        if not (is_special or request.HasField("lookup")):
            self._fragments[request.collection_id].append(fragment)

    def fragments(self, collection_id: int) -> Sequence[leaf_pb2.Fragment]:
        """The distinct fragments that most recently ran on a collection."""
        noted = self._fragments.get(collection_id, ())
        return list({one.SerializeToString(): one for one in noted}.values())
