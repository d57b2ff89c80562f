"""Tracks which replicas a query can still use, and which shards its result covers (invariant I5).

If a replica fails, the whole query is prepared and run again without that replica, so all reads of
a collection use the same shards. A shard is missing once all its replicas have failed; the query
then fails unless its coverage policy allows missing shards.

A leaf that seems to hang, or that returns one error for several shards, is marked as suspect
instead of being excluded. Other leaves are then preferred. Each shard that must still be read from
the suspect leaf gets a separate request, so that one damaged shard does not fail the others. Every
attempt excludes a replica or marks a leaf as suspect, so the number of attempts is finite.
"""

from collections.abc import Mapping, Set
from dataclasses import dataclass, field, replace
from typing import Final

from alder.catalog.model import Collection
from alder.catalog.policy import Policy
from alder.common_errors import unavailable
from alder.errors import AlderError, Reason
from alder.states.health import State
from alder_common.catalog.slots import SLOTS
from alder_common.cluster.replica_digests import divergence_message

WAIT_SHARE: Final = 0.5
"""The fraction of a query's remaining time that it waits for a leaf, if shards may be missing.

The rest of the time is reserved for another attempt.
"""


_SHARD_SEPARATOR: Final = " shard "
"""Separates the leaf name from the shard number in the names that :func:`name_for` builds."""


class LeafError(AlderError):
    """A failed request to a leaf for some shards of a collection.

    ``answered`` is true if the leaf itself returned the error, and false if it did not respond.
    """

    def __init__(
        self,
        error: AlderError,
        collection: Collection,
        leaf: str,
        shards: list[int],
        answered: bool,
    ) -> None:
        where = f"leaf {leaf} (shards {', '.join(map(str, shards))} of {collection.name})"
        message = f"{where}: {error.message}"
        super().__init__(error.reason, message, error.retry_s, **error.metadata)
        self.collection_id = collection.collection_id
        self.leaf = leaf
        self.shards = tuple(shards)
        self.answered = answered
        self.why = error.message


class LeafHangs(LeafError):
    """The error for a request that was abandoned early because the leaf seems to hang.

    The query then still has time to try other replicas.
    """

    def __init__(self, collection: Collection, leaf: str, shards: list[int]) -> None:
        error = unavailable("the leaf is unresponsive or overloaded")
        super().__init__(error, collection, leaf, shards, answered=False)


STRICT: Final = Policy()


@dataclass(frozen=True, slots=True)
class Missing:
    """A shard that is missing from the result, and the reason."""

    shard: int
    leaf: str
    why: str


@dataclass(slots=True)
class Coverage:
    """The leaves and replicas that have failed during a query, accumulated over its attempts."""

    policy: Policy = STRICT
    suspects: set[str] = field(default_factory=set)
    failed: dict[int, dict[tuple[int, str], str]] = field(default_factory=dict)
    """The error of each excluded replica, by collection id and then by shard and leaf."""
    died: set[str] = field(default_factory=set)
    """Leaves whose connection broke while they ran a fragment of the query."""
    unreachable: set[str] = field(default_factory=set)
    """Leaves that could not be reached, apart from those in ``died``."""

    def continue_without(self, error: LeafError, collection: Collection) -> bool:
        """Registers a failed request, so that the next attempt avoids the failed leaf or replicas.

        Returns false if the query can't be retried.
        """
        hit = [one for one in collection.shards if one.shard in error.shards]
        spared = any(one.other_leaves for one in hit) and error.reason is not Reason.DEADLINE
        if not (spared or self.policy.tolerant):
            return False
        unsure = isinstance(error, LeafHangs) or (error.answered and len(hit) > 1)
        if unsure and error.leaf not in self.suspects:
            self.suspects.add(error.leaf)
            return True
        if not (error.answered or error.reason is Reason.DEADLINE or error.leaf in self.died):
            self.unreachable.add(error.leaf)
        for shard in error.shards:
            self.leave_out(error.collection_id, Missing(shard, error.leaf, error.why))
        return self.policy.tolerant or not self.of(collection)

    def leave_out(self, collection_id: int, missing: Missing) -> None:
        """Excludes a shard's replica on one leaf from all further attempts."""
        self.failed.setdefault(collection_id, {})[missing.shard, missing.leaf] = missing.why

    def leave_out_diverged(self, collection: Collection) -> None:
        """Excludes the shards whose replicas differ. Raises AlderError if none may be missing."""
        for one in collection.shards if collection.diverged_shards else ():
            if one.shard in collection.diverged_shards:
                why = divergence_message(collection, one.shard)
                if not self.policy.tolerant:
                    raise AlderError(Reason.UNAVAILABLE, why, state=State.DIVERGED)
                for leaf in one.leaves:
                    self.leave_out(collection.collection_id, Missing(one.shard, leaf, why))

    def readmit(self, leaves: Set[str]) -> None:
        """Allows the given unreachable leaves to be tried again."""
        self.unreachable.difference_update(leaves)
        for key, failed in self.failed.items():
            self.failed[key] = {one: why for one, why in failed.items() if one[1] not in leaves}

    def explained(self, error: LeafError) -> AlderError:
        """Extends the error message with earlier errors from other replicas of the shards."""
        others = {
            f"; before that, leaf {leaf}: {why}"
            for (shard, leaf), why in self.failed.get(error.collection_id, {}).items()
            if shard in error.shards and leaf != error.leaf
        }
        message = error.message + "".join(sorted(others))
        return AlderError(error.reason, message, error.retry_s, **error.metadata)

    def covered(self, collection: Collection) -> Collection:
        """Returns the collection with only the shards and replicas that the query can still read.

        Raises AlderError(UNAVAILABLE) if too few shards remain for the coverage policy.
        """
        failed = self.failed.get(collection.collection_id)
        if not failed:
            return collection
        shards = tuple(
            replace(one, leaf=left[0], other_leaves=left[1:])
            for one in collection.shards
            if (left := tuple(leaf for leaf in one.leaves if (one.shard, leaf) not in failed))
        )
        covered, missing = replace(collection, shards=shards), self.of(collection)
        share = share_of(covered) / share_of(collection)
        if share < self.policy.coverage_min:
            listed = "; ".join(
                f"shard {one.shard} on {one.leaf}: {one.why}" for one in missing.values()
            )
            raise unavailable(
                f"policy {self.policy} not met: only {100 * share:.1f} % of {collection.name} is "
                f"available; these shards are missing: {listed}"
            )
        return covered

    def of(self, collection: Collection) -> Mapping[int, Missing]:
        """Returns the missing shards of a collection, by shard number."""
        failed = self.failed.get(collection.collection_id, {})
        missing = {}
        for one in collection.shards if failed else ():
            if all((one.shard, leaf) in failed for leaf in one.leaves):
                others = (f"on {leaf}: {failed[one.shard, leaf]}" for leaf in one.other_leaves)
                why = "; ".join([failed[one.shard, one.leaf], *others])
                missing[one.shard] = Missing(one.shard, one.leaf, why)
        return missing


def share_of(collection: Collection) -> float:
    """Returns the fraction of all hash slots that the collection's shards cover."""
    return sum(one.slot_end - one.slot_begin for one in collection.shards) / SLOTS


def name_for(leaf: str, shard: int) -> str:
    """Returns a per-shard alias for a leaf's name.

    Shards are grouped into requests by leaf name, so a shard with such an alias gets a request of
    its own.
    """
    return f"{leaf}{_SHARD_SEPARATOR}{shard}"


def leaf_of(name: str) -> str:
    """Returns the real leaf name for a leaf name or an alias from :func:`name_for`."""
    leaf, _, _ = name.partition(_SHARD_SEPARATOR)
    return leaf
