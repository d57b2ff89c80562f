"""What the shards of a collection last reported, from which queries are planned without a call.

None of it is trusted. A leaf checks that a plan knows its schema, and chooses or confirms the cut
(:mod:`aggregator.gather.assumed_cut`).
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import reduce
from typing import Final

from aggregator.gather.schemas import LeafSchema
from alder.catalog.positions import PositionVector, cut
from alder.v1 import leaf_pb2
from alder_common.catalog.schema import Schema

_AHEAD_SHARE: Final = 4
"""Shards are skewed if more than one in so many are ahead of the cut."""


@dataclass(frozen=True, slots=True)
class SeenSchemas:
    """The schemas of leaves, and by shard, the fingerprint of a schema that they include."""

    parts: tuple[LeafSchema, ...] = ()
    fingerprints: Mapping[int, int] = field(default_factory=dict)


@dataclass(slots=True)
class LastSeen:
    """The last reports about one collection. Use it on one event loop only."""

    schemas: SeenSchemas = SeenSchemas()
    surveyed_s: float = -math.inf
    """When all shards were last asked for their schemas."""
    silent: frozenset[int] = frozenset()
    """The shards that did not respond then."""
    is_skewed: bool = False
    """When several leaves last responded together, many shards were ahead of the others."""
    is_quiet: bool = False
    """Their positions had not changed since the responses before."""
    rows_stored: dict[int, int] = field(default_factory=dict)
    quarantined: Mapping[int, int] = field(default_factory=dict)
    """By shard, the records in quarantine. Running queries share it, so it is never changed."""
    commits_revision: int = 0
    """The newest revision of the catalog in which a leaf has seen ``has_commits``."""
    _positions: dict[int, tuple[float, PositionVector]] = field(default_factory=dict)

    def note_reports(
        self,
        parts: Sequence[LeafSchema],
        entries: Sequence[leaf_pb2.ShardPositions],
        is_whole: bool,
    ) -> None:
        """Stores responses to a positions request. ``is_whole``: they cover all shards."""
        fingerprints = {one.shard: one.schema_fingerprint for one in entries}
        known = self.schemas
        if is_whole:
            self.schemas = SeenSchemas(tuple(parts), fingerprints)
            self.rows_stored, self.quarantined, self.silent = {}, {}, frozenset()
            self._positions = {n: one for n, one in self._positions.items() if n in fingerprints}
        elif not fingerprints.items() <= known.fingerprints.items():
            merged = reduce(Schema.merged, (one.schema for one in (*known.parts, *parts)), Schema())
            self.schemas = SeenSchemas(
                (LeafSchema(merged, ()),), {**known.fingerprints, **fingerprints}
            )
        for one in entries:
            self.rows_stored[one.shard] = one.rows_stored
        self.quarantined = {**self.quarantined, **{one.shard: one.quarantined for one in entries}}

    def note_commits(self, revision: int) -> None:
        """Notes the ``commits_revision`` of a leaf's response."""
        self.commits_revision = max(self.commits_revision, revision)

    def note_positions(self, positions: Mapping[int, PositionVector], asked_s: float) -> None:
        """Stores the positions from the responses to requests that were sent together."""
        if len(positions) > 1:
            lowest, before = cut(positions.values()), self._positions
            ahead = sum(not lowest.reaches(one) for one in positions.values())
            self.is_skewed = ahead > max(len(positions) // _AHEAD_SHARE, 1)
            self.is_quiet = all(n in before and before[n][1] == at for n, at in positions.items())
        for shard, at in positions.items():
            self._positions[shard] = asked_s, at

    def cut_since(self, shards: Iterable[int], since_s: float) -> PositionVector | None:
        """The cut of some shards, if each has responded to a request that was sent since then."""
        found = [self._positions.get(one, (-math.inf, PositionVector())) for one in shards]
        return cut(at for _, at in found) if all(one >= since_s for one, _ in found) else None
