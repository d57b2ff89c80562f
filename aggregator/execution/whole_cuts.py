"""Makes the cut of a query divide no commit of the log (invariant I17).

Only collections with ``has_commits`` need this. One call asks the log to move the shards' positions
back (:mod:`alder_log.commits.cuts`), so queries see the old rows while a commit is being indexed.

Moving back must not lose what the query has to see. The log therefore also names the earliest whole
cut that has it. The query waits for that cut, in up to two rounds:

1. For a while, if it is needed for an acknowledged write, or for a commit that an earlier query has
   seen in another collection. If that wait times out, the result has a warning.
2. Up to the deadline, if it is needed for the request's positions, or for monotonic reads (I8).
"""

import enum
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from aggregator.execution.commit_marks import CommitMarks
from aggregator.gather.last_seen import LastSeen
from alder.catalog.model import LOG_SOURCE, Collection
from alder.catalog.positions import PositionVector
from alder.common_errors import unavailable
from alder.errors import AlderError, Reason
from alder.v1 import log_pb2
from alder_common.cluster.membership import CatalogFollower
from alder_common.interfaces.tiers import LogClient
from alder_common.lru import LruCache
from alder_common.records.erasures import log_positions

PATIENCE_S: Final = 2.0
"""How long a query waits for the log, if it knows an earlier whole cut."""
PAUSE_S: Final = 2.0
"""How long such queries don't call the log after that."""
LOG_DOWN_WARNING: Final = (
    "the log can't be reached, so the result lacks the newest rows, which may be part of a commit"
)
_CATALOG_WAIT_S: Final = 5.0
_CUTS_MAX: Final = 1_024
Positions = Mapping[int, PositionVector]
"""By collection id."""


class _Round(enum.Enum):
    FIRST = enum.auto()
    HAS_AWAITED = enum.auto()
    HAS_REQUIRED = enum.auto()


@dataclass(eq=False, slots=True)
class CommitWaits:
    """What one selection of a cut waits for, by collection id."""

    served: dict[int, PositionVector] = field(default_factory=dict)
    """What earlier queries had read when the selection began."""
    awaited: Positions = field(default_factory=dict)
    required: Positions = field(default_factory=dict)
    round: _Round = _Round.FIRST


class WholeCut(NamedTuple):
    """The positions of a cut in all sources. ``is_held``: they are older, as the log is down."""

    positions: Positions
    is_held: bool = False


class _Rounded(NamedTuple):
    """A response of the log, for the positions ``indexed``. It covers only the log's partitions."""

    indexed: Positions
    seen_us: int
    revision: int
    whole: Positions


class WholeCuts:
    """Use it on one event loop only. Methods raise AlderError."""

    def __init__(
        self,
        log: LogClient,
        follower: CatalogFollower,
        marks: CommitMarks,
        last_seen: Mapping[int, LastSeen],
    ) -> None:
        self.marks: Final = marks
        self._log = log
        self._follower = follower
        self._last_seen = last_seen
        self._last: LruCache[frozenset[int], _Rounded] = LruCache(_CUTS_MAX)
        self._silent_until_s = 0.0

    def with_commits(self, collections: Iterable[Collection]) -> dict[int, Collection]:
        """The collections in which the positions that leaves have reported may divide a commit.

        The flag may have been set after the query looked its collections up. An aggregator that
        is cut off from the controller gets no announcement, and learns of the flag from the leaves.
        One report counts for all collections, because the leaves of the others may be cut off too.
        """
        by_id = {collection.collection_id: collection for collection in collections}
        reported = (self._last_seen[key].commits_revision for key in by_id)
        needed, snapshot = max([self.marks.revision.get(), *reported]), self._follower.snapshot
        flagged = {}
        for key, collection in by_id.items():
            now = snapshot.collection_of_id(key, collection.name) or collection
            if collection.has_commits or now.has_commits or snapshot.revision < needed:
                flagged[key] = collection
        return flagged

    def stamp(self) -> tuple[int, int]:
        """Changes whenever a query may need more of a commit, although no shard has changed."""
        return self.marks.seen_us.get(), self._follower.snapshot.revision

    async def round(
        self,
        collections: Mapping[int, Collection],
        indexed: Positions,
        required: Positions,
        awaited: Positions,
        waits: CommitWaits,
        read: Iterable[Collection],
        timeout_s: float,
    ) -> WholeCut | None:
        """Moves ``indexed`` back. Returns None if the shards must first reach what ``waits`` says.

        ``read`` has all collections of the query, also those without commits.
        """
        is_first = waits.round is _Round.FIRST
        in_log = {key: _in_log(indexed[key]) for key in collections}
        floor = {key: _in_log(required[key]) for key in collections}
        least = dict(floor)
        for key in awaited.keys() & least.keys() if is_first else ():
            least[key] = least[key].merged(awaited[key])
        seen_us, revision = self.stamp()
        last = self._last.get(ids := frozenset(collections))
        if last and last[:3] == (in_log, seen_us, revision) and _reach(last.whole, least):
            return WholeCut(_with_log(indexed, last.whole))
        fallback = last.whole if last and _is_between(last.whole, floor, in_log) else None
        if fallback is None and len(waits.served) == len(collections) == 1:
            # What was served of one collection is a whole cut.
            served = {key: _in_log(cut) for key, cut in waits.served.items() if cut.offsets}
            fallback = served if served and _is_between(served, floor, in_log) else None
        request = _request(collections, in_log, least, seen_us if is_first else 0)
        if (response := await self._ask(request, fallback is not None, timeout_s)) is None:
            assert fallback is not None
            return WholeCut(_with_log(indexed, fallback), not _reach(fallback, in_log))
        topics = dict(zip(collections, response.topics, strict=True))
        whole = {key: log_positions(topic.offsets) for key, topic in topics.items()}
        needed = {key: log_positions(topic.least) for key, topic in topics.items()}
        if not _reach(whole, needed):
            if is_first:
                waits.awaited, waits.round = needed, _Round.HAS_AWAITED
            elif waits.round is _Round.HAS_AWAITED:
                _check_not_paused(collections, in_log, needed)
                waits.required, waits.round = needed, _Round.HAS_REQUIRED
            else:
                raise unavailable("the shards lack a part of a commit that was read; try again")
            return None
        if response.revision:
            await self._check_catalog(response.revision, read)
        self.marks.seen_us.raise_to(response.seen_us)
        if _reach(whole, waits.awaited):
            self._last.put(ids, _Rounded(in_log, seen_us if is_first else -1, revision, whole))
        return WholeCut(_with_log(indexed, whole))

    async def _ask(
        self, request: log_pb2.RoundCutRequest, has_fallback: bool, timeout_s: float
    ) -> log_pb2.RoundCutResponse | None:
        if has_fallback and time.monotonic() < self._silent_until_s:
            return None
        try:
            limit_s = min(timeout_s / 2, PATIENCE_S) if has_fallback else timeout_s
            return await self._log.round_cut(request, timeout_s=limit_s)
        except AlderError as error:
            if error.reason not in (Reason.UNAVAILABLE, Reason.DEADLINE, Reason.CORRUPT):
                raise
            if not has_fallback:
                raise AlderError(
                    error.reason,
                    f"{request.topics[0].topic} was changed recently, and only the log knows "
                    f"which of its rows are committed together: {error.message}",
                ) from error
            if error.reason is Reason.DEADLINE and limit_s == PATIENCE_S:
                self._silent_until_s = time.monotonic() + PAUSE_S
            return None

    async def _check_catalog(self, revision: int, read: Iterable[Collection]) -> None:
        """Makes the query start again if it has the rows of a commit, but not its edits."""
        follower = self._follower
        if not await follower.wait_until(lambda known: known.revision >= revision, _CATALOG_WAIT_S):
            raise unavailable("this aggregator lacks a commit's changes of the catalog; try again")
        snapshot = follower.snapshot
        for collection in read:
            now = snapshot.collections.get(collection.name)
            before = collection.collection_id, collection.settings.columns
            if now is None or (now.collection_id, now.settings.columns) != before:
                raise AlderError(
                    Reason.SCHEMA_CHANGED, f"{collection.name} has changed; run the query again"
                )


async def before_commit(
    log: LogClient, collection: Collection, given: PositionVector, timeout_s: float
) -> PositionVector:
    """Moves positions that a user has written back, if they divide a commit."""
    # A table that a transaction has created was filled before it had a reader.
    if not (collection.had_commits or any(collection.initial_ends)):
        return given
    key = collection.collection_id
    request = _request({key: collection}, {key: _in_log(given)}, {key: PositionVector()}, 0)
    [topic] = (await log.round_cut(request, timeout_s=max(timeout_s, 0.001))).topics
    return _with_log({key: given}, {key: log_positions(topic.offsets)})[key]


def _check_not_paused(
    collections: Mapping[int, Collection], indexed: Positions, needed: Positions
) -> None:
    for key, collection in collections.items():
        if collection.source(LOG_SOURCE).paused and not indexed[key].reaches(needed[key]):
            raise unavailable(
                f"{collection.name} is paused, and lacks its part of a commit that queries have "
                f"already seen; run `alder source {collection.name} resume`"
            )


def _request(
    collections: Mapping[int, Collection], indexed: Positions, least: Positions, seen_us: int
) -> log_pb2.RoundCutRequest:
    request = log_pb2.RoundCutRequest(seen_us=seen_us)
    for key, collection in collections.items():
        request.topics.add(
            topic=collection.log_topic,
            topic_id=collection.topic_id,
            offsets=_offsets(indexed[key]),
            least=_offsets(least[key]),
        )
    return request


def _offsets(positions: PositionVector) -> list[int]:
    count = max((number + 1 for _, number in positions), default=0)
    return [positions[LOG_SOURCE, number] for number in range(count)]


def _in_log(positions: PositionVector) -> PositionVector:
    offsets = positions.offsets.items()
    return PositionVector({key: offset for key, offset in offsets if key[0] == LOG_SOURCE})


def _reach(positions: Positions, wanted: Positions) -> bool:
    return all(positions[key].reaches(wanted[key]) for key in positions.keys() & wanted.keys())


def _is_between(positions: Positions, lowest: Positions, highest: Positions) -> bool:
    return _reach(positions, lowest) and _reach(highest, positions)


def _with_log(indexed: Positions, whole: Positions) -> Positions:
    """The indexed positions, with the log's partitions moved back to the whole cut."""
    return {
        key: PositionVector(
            {
                partition: min(offset, cut[partition]) if partition[0] == LOG_SOURCE else offset
                for partition, offset in indexed[key].offsets.items()
            }
        )
        for key, cut in whole.items()
    }
