"""Which replicas a query can still ask, and which shards its answer covers (I5). No I/O.

If a replica fails, the whole query is prepared and run again without it. So all reads of a
collection have the same shards. A shard is missing once all its replicas have failed, which the
policy of the query must allow.

A leaf is only doubted if it seems to hang, or answers for several shards with an error. Other
leaves come first then, and each shard that is left to it is asked for by itself, as if it had a
leaf of its own, so that one damaged shard does not take the others with it. Every attempt rules out
a replica or doubts a leaf, so the attempts end.
"""

from collections.abc import Mapping, Set
from dataclasses import dataclass, field, replace
from typing import Final

from alder.catalog.model import Collection
from alder.catalog.policy import Policy
from alder.catalog.slots import SLOTS
from alder.errors import AlderError, Reason

WAIT_SHARE: Final = 0.5
"""The share of the remaining time that a leaf may take if it may be missing. The rest is for
another attempt."""


_SHARD_SEPARATOR: Final = " shard "
"""Separates the name of a leaf from the one shard that it is asked for."""


class LeafError(AlderError):
    """The failure of a leaf on some shards of a collection.

    ``answered``: the leaf itself sent the error; otherwise it did not answer.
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
    """A leaf was given up before the deadline, because others have its shards."""

    def __init__(self, collection: Collection, leaf: str, shards: list[int]) -> None:
        error = AlderError(Reason.UNAVAILABLE, "it hangs or is overloaded")
        super().__init__(error, collection, leaf, shards, answered=False)


@dataclass(frozen=True, slots=True)
class Missing:
    """A shard that is missing in the answer, and why."""

    shard: int
    leaf: str
    why: str


@dataclass(slots=True)
class Coverage:
    """What has failed a query; it grows from attempt to attempt."""

    policy: Policy = field(default_factory=Policy)
    doubted: set[str] = field(default_factory=set)
    failed: dict[int, dict[tuple[int, str], str]] = field(default_factory=dict)
    """Why replicas are ruled out: by collection id, then by shard and leaf."""
    died: set[str] = field(default_factory=set)
    """Leaves whose connection broke while they ran a fragment of the query."""
    unreachable: set[str] = field(default_factory=set)
    """Other leaves to which there was no connection."""

    def continue_without(self, error: LeafError, collection: Collection) -> bool:
        """Rules out what failed; False if the policy then allows no answer."""
        hit = [one for one in collection.shards if one.shard in error.shards]
        spared = any(one.other_leaves for one in hit) and error.reason is not Reason.DEADLINE
        if not (spared or self.policy.tolerant):
            return False
        unsure = isinstance(error, LeafHangs) or (error.answered and len(hit) > 1)
        if unsure and error.leaf not in self.doubted:
            self.doubted.add(error.leaf)
            return True
        if not (error.answered or error.reason is Reason.DEADLINE or error.leaf in self.died):
            self.unreachable.add(error.leaf)
        for shard in error.shards:
            self.leave_out(error.collection_id, Missing(shard, error.leaf, error.why))
        return self.policy.tolerant or not self.of(collection)

    def leave_out(self, collection_id: int, missing: Missing) -> None:
        """Rules out the replica of a shard on a leaf from now on."""
        self.failed.setdefault(collection_id, {})[missing.shard, missing.leaf] = missing.why

    def readmit(self, leaves: Set[str]) -> None:
        """Lets unreachable leaves be asked again."""
        self.unreachable.difference_update(leaves)
        for key, failed in self.failed.items():
            self.failed[key] = {one: why for one, why in failed.items() if one[1] not in leaves}

    def explained(self, error: LeafError) -> AlderError:
        """The error of the last replica, with those of the others."""
        others = {
            f"; before that, leaf {leaf}: {why}"
            for (shard, leaf), why in self.failed.get(error.collection_id, {}).items()
            if shard in error.shards and leaf != error.leaf
        }
        message = error.message + "".join(sorted(others))
        return AlderError(error.reason, message, error.retry_s, **error.metadata)

    def covered(self, collection: Collection) -> Collection:
        """The collection with only the shards and replicas that the query can read.

        Raises AlderError(UNAVAILABLE) if they are too few for the policy.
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
        share = share_of(covered)
        if share < self.policy.coverage_min:
            listed = "; ".join(
                f"shard {one.shard} on {one.leaf}: {one.why}" for one in missing.values()
            )
            raise AlderError(
                Reason.UNAVAILABLE,
                f"{self.policy} can't be had: {100 * share:.1f} % of {collection.name} "
                f"would answer; missing are {listed}",
            )
        return covered

    def of(self, collection: Collection) -> Mapping[int, Missing]:
        """The missing shards of a collection, by number."""
        failed = self.failed.get(collection.collection_id, {})
        missing = {}
        for one in collection.shards if failed else ():
            if all((one.shard, leaf) in failed for leaf in one.leaves):
                others = (f"on {leaf}: {failed[one.shard, leaf]}" for leaf in one.other_leaves)
                why = "; ".join([failed[one.shard, one.leaf], *others])
                missing[one.shard] = Missing(one.shard, one.leaf, why)
        return missing


def share_of(collection: Collection) -> float:
    """The share of all hash slots that the shards of a collection have."""
    return sum(one.slot_end - one.slot_begin for one in collection.shards) / SLOTS


def name_for(leaf: str, shard: int) -> str:
    """The name under which a leaf is asked for one shard by itself."""
    return f"{leaf}{_SHARD_SEPARATOR}{shard}"


def leaf_of(name: str) -> str:
    """The leaf behind a name that :func:`name_for` may have made for one shard."""
    leaf, _, _ = name.partition(_SHARD_SEPARATOR)
    return leaf
