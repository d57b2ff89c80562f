"""Origins: random numbers that say which catalog assigned the id of a collection.

A catalog that was lost, or restored from an old backup, reuses ids that shards on the leaves
already have. So the controller picks a random number at each start: the origin of all ids that it
assigns until its next start. Leaves store the origin with their shards. When a shard is missing
from the catalog, its origin shows whether the collection was dropped, so that the shard may be
deleted, or whether this catalog never contained it.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Origins:
    """The origins of a catalog, keyed by the first collection id that each applies to.

    Empty for the catalog of an early release, which had no origins.
    """

    by_first_id: Mapping[int, int] = field(default_factory=dict)

    def of(self, collection_id: int) -> int:
        """The origin of a collection's id; 0 if it is unknown."""
        first = max((first for first in self.by_first_id if first <= collection_id), default=0)
        return self.by_first_id.get(first, 0)

    def contradict(self, other: "Origins", collection_id: int) -> bool:
        """True if the id has different origins in the two catalogs, so it means two collections."""
        mine, theirs = self.of(collection_id), other.of(collection_id)
        return 0 != mine != theirs != 0

    def with_next(self, next_id: int, origin: int) -> "Origins":
        """A copy with a new origin for the ids from ``next_id`` on.

        The first origin of a catalog also applies to all smaller ids: an early release assigned
        them without an origin.
        """
        return Origins({**self.by_first_id, next_id if self.by_first_id else 1: origin})
