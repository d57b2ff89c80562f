"""Origins: random numbers that say which catalog assigned the id of a collection.

After a catalog is lost or restored from an old backup, the controller may reuse ids that shards on
the leaves still have. To tell the ids apart, the controller picks a random number at each start.
That number is the origin of all ids that the controller assigns until its next start.

Leaves store the origin with their shards. When a shard is missing from the catalog, the origin
shows why. Either the collection was dropped, and the shard may be deleted, or this catalog never
contained the collection.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Origins:
    """Stores the origin of each collection id: which run of the controller assigned the id.

    An origin is a random number. The controller picks a new origin at each start, for all ids that
    it assigns from then on. In ``by_first_id``, each value is an origin, and its key is the first
    collection id with that origin. The map is empty for a catalog from an early release, which had
    no origins.
    """

    by_first_id: Mapping[int, int] = field(default_factory=dict)

    def of(self, collection_id: int) -> int:
        """Returns the random number of the controller run that assigned an id; 0 if unknown."""
        first = max((first for first in self.by_first_id if first <= collection_id), default=0)
        return self.by_first_id.get(first, 0)

    @property
    def newest(self) -> int:
        """The random number of the controller's current run."""
        return self.by_first_id.get(max(self.by_first_id, default=0), 0)

    def contradict(self, other: "Origins", collection_id: int) -> bool:
        """True if the same collection id refers to different collections in the two catalogs.

        That is the case if both catalogs know an origin for the id, and the origins differ.
        """
        mine, theirs = self.of(collection_id), other.of(collection_id)
        return 0 != mine != theirs != 0

    def with_next(self, next_id: int, origin: int) -> "Origins":
        """Returns a copy in which collection ids from ``next_id`` on have the given origin.

        If this is the catalog's first origin, it also applies to all smaller ids, because an early
        release assigned those ids without an origin.
        """
        return Origins({**self.by_first_id, next_id if self.by_first_id else 1: origin})
