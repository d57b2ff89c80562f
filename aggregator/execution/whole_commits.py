"""Keeps a cut from dividing a commit of a Delta or Iceberg table.

The log stores the offsets of recent commits atomically with their records. So a response of the log
describes every position that the leaves had reported before it was requested.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Final, NamedTuple

from alder.catalog.lake_url import LakeUrl
from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PositionVector
from alder.v1 import log_pb2
from alder_common.interfaces.tiers import LogClient
from alder_common.lru import LruCache
from alder_common.records.lake_commits import Commits, decode_state

_LOG: Final = LOG_SOURCE, 0
_SOURCES_MAX: Final = 1_024
_SLOW_COMMIT_US: Final = 10_000_000


class WholeCut(NamedTuple):
    """Positions between two commits.

    ``is_known`` is false if they are older than the commits that the log lists. ``is_final`` is
    false if the warnings may change although the leaves don't.
    """

    positions: PositionVector
    is_known: bool
    is_final: bool
    warnings: list[str]


@dataclass(eq=False, repr=False)
class WholeCommits:
    """Caches the commits of each table until its leaves move on. Use from one event loop."""

    log: LogClient
    wall_clock_us: Callable[[], int]
    _known: LruCache[tuple[int, int, str], tuple[int, Commits]] = field(
        default_factory=partial(LruCache, _SOURCES_MAX), init=False
    )

    async def cut(self, collection: Collection, at: PositionVector, timeout_s: float) -> WholeCut:
        """The last positions up to ``at``, which the leaves have reached. Raises AlderError."""
        offset, name = at[_LOG], collection.name
        urls = (one.url for one in collection.sources if one.kind.is_lake)
        tables = [await self._commits(collection, one, offset, timeout_s) for one in urls]
        while (earlier := min(one.whole_at(offset) for one in tables)) < offset:
            offset = earlier
        opened_us = [one.opened_us for one in tables if one.open_from is not None]
        warnings = []
        if any(one.loaded_at is None or offset < one.loaded_at for one in tables):
            warnings.append(f"a table of {name} is not loaded yet, so its rows are missing")
        elif opened_us and self.wall_clock_us() - min(opened_us) > _SLOW_COMMIT_US:
            warnings.append(f"{name} lacks a commit that is being loaded, and later appends")
        if any(one.is_cut or one.differs_at > collection.copy_begin for one in tables):
            warnings.append(f"{name} lacks rows of its table")
        return WholeCut(
            at if offset == at[_LOG] else PositionVector({**at.offsets, _LOG: offset}),
            all(offset >= one.known_from for one in tables),
            not opened_us,
            [f"{one}; see `alder status`" for one in warnings],
        )

    async def _commits(
        self, collection: Collection, url: str, offset: int, timeout_s: float
    ) -> Commits:
        key = collection.collection_id, collection.restore_id, url
        if (known := self._known.get(key)) and offset <= known[0]:
            return known[1]
        request = log_pb2.ProducerRequest(
            topic=collection.log_topic, producer=LakeUrl.parse(url).producer, connector=True
        )
        stored = await self.log.producer(request, timeout_s)
        end = max((one.next_offset for one in stored.token.positions), default=0)
        commits, _ = decode_state(stored.connector_state, end)
        self._known.put(key, (offset, commits))
        return commits


def old_commit_warning(collection: Collection) -> str:
    """For a time before the commits that the log lists."""
    return f"at that time, {collection.name} may have had only a part of a commit of its table"
