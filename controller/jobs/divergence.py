"""Computes the catalog changes for replicas that differ (invariant I1). Does no I/O.

A replica that is known to be wrong is dropped, and the reconciler then copies a right one. If it is
unknown which is right, the shard is marked, and aggregators refuse to read it.
"""

from collections import Counter
from collections.abc import Sequence, Set
from dataclasses import replace

from alder.catalog.model import Collection
from alder.catalog.shards import ReplicaState, Shard
from alder.common_errors import conflict, invalid
from controller.changes import CatalogState, Change, PutCollection

Pair = frozenset[str]
"""The leaves of two replicas of a shard."""


def majority(leaves: Sequence[str], agreeing: Set[Pair]) -> set[str]:
    """The replicas that agree with more than half of all, counting themselves."""
    votes = Counter(leaf for pair in agreeing for leaf in pair)
    return {leaf for leaf in leaves if 2 * (1 + votes[leaf]) > len(leaves)}


def mark(state: CatalogState, seen: Collection, shard: int, is_diverged: bool) -> Sequence[Change]:
    """Sets whether queries on a shard are refused, unless its collection has been replaced."""
    now = state.snapshot.collections.get(seen.name)
    if now is None or now.collection_id != seen.collection_id:
        return ()
    marked = _with_mark(now, shard, is_diverged)
    return () if marked == now else (PutCollection(marked),)


def discard(
    state: CatalogState,
    name: str,
    collection_id: int,
    number: int,
    wrong: Set[str],
    right: Set[str],
) -> Sequence[Change]:
    """Drops the wrong replicas of a shard. Raises AlderError(INVALID_ARGUMENT, CONFLICT)."""
    if not wrong or not right or wrong & right:
        raise invalid("name at least one wrong replica and one right replica, on different leaves")
    collection = state.snapshot.collections.get(name)
    shards = collection.shards if collection and collection.collection_id == collection_id else ()
    shard = next((one for one in shards if one.shard == number), None)
    if collection is None or shard is None or not {*wrong, *right} <= {*shard.leaves}:
        raise conflict(f"the replicas of {name}/{number} have changed; compare them again")
    for job in state.jobs.values():
        running = (
            o for o in job.operations if o.collection_id == collection_id and not o.has_ended
        )
        if any(one.shard == number for operation in running for one in operation.replicas):
            raise conflict(
                f"job {job.job_id} is working on {name}/{number}; wait for it or cancel it, and "
                "compare the replicas again"
            )
    first, *others = (leaf for leaf in shard.leaves if leaf not in wrong)
    kept = Shard(number, shard.slot_begin, shard.slot_end, first, tuple(others))
    dropped = (replace(shard.on(leaf), state=ReplicaState.DROPPED) for leaf in sorted(wrong))
    collection = replace(
        collection,
        shards=tuple(kept if one is shard else one for one in shards),
        in_transit=(*collection.in_transit, *dropped),
        epoch=collection.epoch + 1,
    )
    return (PutCollection(_with_mark(collection, number, is_diverged=False)),)


def _with_mark(collection: Collection, shard: int, is_diverged: bool) -> Collection:
    marked = {*collection.diverged_shards} - {shard}
    if is_diverged:
        marked.add(shard)
    return replace(collection, diverged_shards=tuple(sorted(marked)))
