"""What shards were busy with of late: for how long, and with which fragments."""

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
    """Time is measured on any thread; fragments belong to the event loop."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._lock = threading.Lock()
        self._loads: dict[ShardKey, tuple[float, float]] = {}
        """An exponential moving average, and the time that it stands for."""
        self._fragments: dict[int, deque[leaf_pb2.Fragment]] = defaultdict(
            lambda: deque(maxlen=FRAGMENTS_MAX)
        )

    @contextmanager
    def working_on(self, keys: Collection[ShardKey]) -> Iterator[None]:
        """Shares the time of some work evenly among its shards."""
        begun_s = self._clock()
        try:
            yield
        finally:
            now_s = self._clock()
            with self._lock:
                for key in keys:
                    share = (now_s - begun_s) / len(keys) / WINDOW_S
                    self._loads[key] = self.load(key) + share, now_s

    def load(self, key: ShardKey) -> float:
        """Seconds of work per second."""
        load, at_s = self._loads.get(key, (0.0, -math.inf))
        return load * math.exp((at_s - self._clock()) / WINDOW_S)

    def note(self, request: leaf_pb2.FragmentRequest) -> None:
        """Remembers the fragment of a call, unless rows come along with it."""
        fragment, joined = request.fragment, request.HasField("joined")
        if not (fragment.inputs or fragment.key_filters or request.groups.keys or joined):
            self._fragments[request.collection_id].append(fragment)

    def fragments(self, collection_id: int) -> Sequence[leaf_pb2.Fragment]:
        """The latest fragments over a collection, each once."""
        noted = self._fragments.get(collection_id, ())
        return list({one.SerializeToString(): one for one in noted}.values())
