"""Keeps a cut from dividing a commit of a Delta or Iceberg table.

The log stores the offsets of recent commits atomically with their records. So a response of the log
describes every position that the leaves had reported before it was requested.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Final, NamedTuple

from aggregator.execution.first_loads import NotLoaded, before_first_load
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

    async def check_loaded(
        self, collection: Collection, at: PositionVector, timeout_s: float
    ) -> None:
        """Raises NotLoaded if the newest positions lack a part of a table's first commit.

        That is also so while a table needs a new copy, because it has lowered versions.
        """
        offset = at[_LOG]
        for source in collection.sources:
            if source.kind.is_lake:
                commits = await self._commits(collection, source.url, offset, timeout_s)
                if commits.loaded_at is None or offset < commits.loaded_at:
                    raise NotLoaded(collection, source, offset, commits.loaded_at)
                if commits.differs_at > collection.copy_begin:
                    raise NotLoaded(collection, source, offset, None)

    async def check_past(
        self, collection: Collection, at: PositionVector, is_time: bool, timeout_s: float
    ) -> None:
        """Raises AlderError(OUT_OF_RANGE) if an AS OF is within the first commit of a table.

        What the collection had before that commit can still be read. But if it had nothing, the
        result for a time would claim that the table was empty then.
        """
        offset = at[_LOG]
        for source in collection.sources:
            if source.kind.is_lake:
                commits = await self._commits(collection, source.url, offset, timeout_s)
                is_early = commits.loaded_at is None or offset < commits.loaded_at
                may_divide = commits.whole_at(offset) < offset or 0 < offset < commits.known_from
                if is_early and (may_divide or (is_time and offset == 0)):
                    raise before_first_load(collection)

    async def cut(self, collection: Collection, at: PositionVector, timeout_s: float) -> WholeCut:
        """The last positions up to ``at``, which the leaves have reached. Raises AlderError."""
        offset, name = at[_LOG], collection.name
        urls = (one.url for one in collection.sources if one.kind.is_lake)
        tables = [await self._commits(collection, one, offset, timeout_s) for one in urls]
        while (earlier := min(one.whole_at(offset) for one in tables)) < offset:
            offset = earlier
        opened_us = [one.opened_us for one in tables if one.open_from is not None]
        warnings = []
        if opened_us and self.wall_clock_us() - min(opened_us) > _SLOW_COMMIT_US:
            warnings.append(f"{name} lacks a commit that is being loaded, and later appends")
        if any(one.is_cut for one in tables):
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
        # The first commit may end while the leaves are behind.
        known = self._known.get(key)
        if known and offset <= known[0] and known[1].loaded_at is not None:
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
