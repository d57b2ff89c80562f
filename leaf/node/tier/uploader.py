"""Uploads one segment: pins its name, stores its object, and lets the shard switch to it."""

import io
import tempfile
import threading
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
from alder_common.backup.store import BackupStore, mapped
from leaf.format.keyspace import SegmentEntry
from leaf.format.segment_object import Layout, Location
from leaf.node.tier.leaf_pins import LeafPins
from leaf.remote.range_cache import RangeCache
from leaf.remote.reading import REQUEST_BYTES_MAX
from leaf.shard.shard import Shard

UPLOAD_BYTES_PER_S_MIN: Final = 2 << 20
"""An upload may take ``timeout_s``, plus the time that it needs at this rate."""
IN_MEMORY_BYTES_MAX: Final = 256 << 20
"""A larger object is put together in a file. A leaf with such segments has a large disk."""
_POLL_S: Final = 0.1


@dataclass(eq=False, repr=False)
class Uploader:
    """Uploads the segments of a leaf, one at a time."""

    store: BackupStore
    pins: LeafPins
    cache: RangeCache
    timeout_s: float
    _abandoned: list[threading.Thread] = field(default_factory=list)

    @property
    def has_abandoned(self) -> bool:
        """True while an upload that was given up may still create an object."""
        return any(one.is_alive() for one in self._abandoned)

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
        """Uploads on a thread that can be left behind, so that a hanging store holds no shard."""
        outcome = Future[None]()

        def put() -> None:
            try:
                self.store.put_segment(name, content)
                outcome.set_result(None)
            except (AlderError, OSError) as error:
                outcome.set_exception(error)

        thread = threading.Thread(target=put, name="leaf-upload", daemon=True)
        self._abandoned = [one for one in self._abandoned if one.is_alive()]
        limit_s = self.timeout_s + len(content) / UPLOAD_BYTES_PER_S_MIN
        until_s = time.monotonic() + limit_s
        thread.start()
        try:
            while not wait([outcome], _POLL_S).done:
                check()
                if time.monotonic() > until_s:
                    raise unavailable(
                        f"{self.store.location} took over {limit_s:.0f} s for a segment"
                    )
        except AlderError:
            self._abandoned = [*self._abandoned, thread]
            raise
        outcome.result()
