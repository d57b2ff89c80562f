"""Uploads one segment: pins its name, stores its object, and lets the shard switch to it."""

import io
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, wait
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from typing import IO, Final

import numpy as np

from alder.common_errors import unavailable
from alder.errors import AlderError
from alder_common.backup.pins import Holder
from alder_common.backup.store import MARKER, SEGMENTS, BackupStore, mapped
from alder_common.tasks.daemon_threads import DaemonThreads
from leaf.format.keyspace import SegmentEntry
from leaf.format.segment_object import Layout, Location
from leaf.node.tier.leaf_pins import LeafPins
from leaf.remote.range_cache import RangeCache
from leaf.remote.reading import REQUEST_BYTES_MAX
from leaf.shard.shard import Shard

IN_MEMORY_BYTES_MAX: Final = 256 << 20
"""A larger object is put together in a file. A leaf with such segments has a large disk."""
_POLL_S: Final = 0.1
_PROBE_FACTOR: Final = 2
"""The answer to a probe may take so many timeouts, because the upload fills the link."""


@dataclass(eq=False, repr=False)
class Uploader:
    """Uploads the segments of a leaf, one at a time."""

    store: BackupStore
    pins: LeafPins
    cache: RangeCache
    timeout_s: float
    _abandoned: dict[str, Future[None]] = field(default_factory=dict)
    _threads: DaemonThreads = field(default_factory=lambda: DaemonThreads(64, "leaf-upload"))

    @property
    def has_abandoned(self) -> bool:
        """True while an upload that was given up may still create an object."""
        return not all(one.done() for one in self._abandoned.values())

    def offload(
        self,
        shard: Shard,
        entry: SegmentEntry,
        holder: Holder,
        revision: int,
        check: Callable[[], None],
    ) -> bool:
        """Moves a segment, unless it is busy. Blocks, until ``check`` raises AlderError.

        Raises AlderError and OSError, and then leaves the shard unchanged.
        """

        @contextmanager
        def uploaded(location: Location, layout: Layout) -> Iterator[None]:
            with self.pins.holding(holder, [location.name]):
                self.pins.add(holder, revision, [location.name])
                self._put(location.name, content := mapped(file), check)
                self._warm_up(layout, content)
                yield

        with ExitStack() as stack:
            file: IO[bytes] = io.BytesIO()
            if entry.size_bytes > IN_MEMORY_BYTES_MAX:
                file = stack.enter_context(tempfile.TemporaryFile(dir=self.cache.folder))
            return shard.offloading.offload(entry.segment, file, uploaded)

    def _warm_up(self, layout: Layout, content: memoryview) -> None:
        """While the disk has space to spare, queries need not notice that a segment has moved."""
        if 2 * len(content) <= self.cache.spare_bytes:
            for first, end in layout.runs(np.arange(len(layout.resident)), 0, REQUEST_BYTES_MAX):
                data = content[layout.offsets.item(first) : layout.offsets.item(end)]
                self.cache.put(layout, range(first, end), data, evicts=False)

    def _put(self, name: str, content: memoryview, check: Callable[[], None]) -> None:
        """Uploads on a thread that can be left behind, so that a hanging store holds no shard.

        An upload shows no progress, so it counts as going on while the store answers others.
        """
        # An upload that was given up may still be running, or have arrived since.
        key, earlier = f"{SEGMENTS}/{name}", self._abandoned.get(name)
        if earlier and earlier.done() and self.store.objects.size(key) == len(content):
            return
        self._abandoned = {one: put for one, put in self._abandoned.items() if not put.done()}
        outcome = self._abandoned.get(name) or self._threads.submit(
            self.store.objects.put, key, content
        )
        probe_s = time.monotonic() + self.timeout_s
        try:
            while not wait([outcome], _POLL_S).done:
                check()
                if time.monotonic() > probe_s:
                    self._probe(check)
                    probe_s = time.monotonic() + self.timeout_s
        except AlderError:
            self._abandoned = {**self._abandoned, name: outcome}
            raise
        outcome.result()

    def _probe(self, check: Callable[[], None]) -> None:
        answer = self._threads.submit(self.store.objects.size, MARKER)
        until_s = time.monotonic() + _PROBE_FACTOR * self.timeout_s
        while not wait([answer], _POLL_S).done and time.monotonic() < until_s:
            check()
        if not answer.done() or answer.exception():
            raise unavailable(f"{self.store.location} does not respond during an upload")
