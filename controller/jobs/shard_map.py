"""Computes a collection's shard map for each step of an operation. Does no I/O.

An operation's step and the matching shard map are written in one commit. So after any crash,
queries use either all the old replicas or all the new replicas, never a mixture.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace

from alder.catalog.model import Collection, Shard, Snapshot
from alder.catalog.shards import Replica, ReplicaState
from alder.states.jobs import Job, JobKind, Operation, Step


def collection_of(snapshot: Snapshot, operation: Operation) -> Collection | None:
    """Returns the collection that an operation works on; None if the collection was dropped.

    The lookup is by id, because the end of a rebuild renames the rebuilt collection.
    """
    return snapshot.collection_of_id(operation.collection_id, operation.collection)


def linked_operations(snapshot: Snapshot, job: Job) -> dict[int, Sequence[int]]:
    """For each operation of a colocation group, all that do the same to a member, by their index.

    They start, switch and are undone together, so queries never see the members on different
    leaves. Repairs are not linked, because a member that can't be repaired must hold up no other.
    """
    groups = {one.collection_id: one.group for one in snapshot.collections.values() if one.group}
    alike: dict[object, list[int]] = defaultdict(list)
    for index, one in enumerate(
        job.operations if groups and job.kind is not JobKind.REPLICATE else ()
    ):
        if group := groups.get(one.collection_id):
            added, removed = (
                frozenset((at.slot_begin, at.slot_end, at.leaf) for at in replicas)
                for replicas in (one.added, one.removed)
            )
            alike[group, added, removed].append(index)
    return {index: indexes for indexes in alike.values() for index in indexes}


def at_step(collection: Collection, operation: Operation, step: Step) -> Collection:
    """Returns a copy of the collection, with the shard map for the operation's next ``step``."""
    match step:
        case Step.COPYING:
            return _marked(collection, operation.added, ReplicaState.JOINING)
        case Step.DRAINING:
            return _marked(
                switched(collection, operation), operation.removed, ReplicaState.DRAINING
            )
        case Step.DROPPING:
            return _marked(collection, operation.removed, ReplicaState.DROPPED)
        case Step.UNDOING:
            if operation.step is Step.DRAINING:
                back = replace(operation, added=operation.removed, removed=operation.added)
                collection = switched(collection, back)
            return _marked(collection, operation.added, ReplicaState.DROPPED)
    return collection


def switched(collection: Collection, operation: Operation) -> Collection:
    """Returns a copy of the collection in which the new replicas replace the old replicas."""
    numbers = {one.shard for one in operation.replicas}
    shards = [one for one in collection.shards if one.shard not in numbers]
    staying = [one for one in serving(collection, operation) if one not in operation.removed]
    for number in numbers:
        if replicas := [one for one in (*staying, *operation.added) if one.shard == number]:
            first, others = replicas[0], tuple(one.leaf for one in replicas[1:])
            shards.append(Shard(number, first.slot_begin, first.slot_end, first.leaf, others))
    return replace(
        without(collection, operation.added),
        shards=tuple(sorted(shards, key=lambda one: one.slot_begin)),
        epoch=collection.epoch + 1,
    )


def serving(collection: Collection, operation: Operation) -> list[Replica]:
    """Returns the serving replicas of all shards involved in an operation."""
    numbers = {one.shard for one in operation.replicas}
    return [one for shard in collection.shards if shard.shard in numbers for one in shard.replicas]


def without(collection: Collection, replicas: Iterable[Replica]) -> Collection:
    """Returns a copy of the collection whose ``in_transit`` list omits the given replicas.

    That list contains the replicas that are being built or removed, and so don't serve queries.
    """
    gone = {(one.shard, one.leaf) for one in replicas}
    others = (one for one in collection.in_transit if (one.shard, one.leaf) not in gone)
    return replace(collection, in_transit=tuple(others))


def _marked(
    collection: Collection, replicas: tuple[Replica, ...], state: ReplicaState
) -> Collection:
    marked = (replace(one, state=state) for one in replicas)
    return replace(collection, in_transit=(*without(collection, replicas).in_transit, *marked))
