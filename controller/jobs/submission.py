"""Validates a plan and turns it into a job. Does no I/O.

A plan comes from a client, and may be outdated or edited. It is either accepted unchanged or
rejected. Only one operation at a time may work on a replica, or on a shard that is being split or
merged. So once an operation has been validated, no other operation can make it invalid before it
starts.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise
from typing import Final

from alder.catalog.model import Collection, Snapshot
from alder.catalog.shards import Replica, ReplicaState
from alder.common_errors import conflict, invalid, over_limit
from alder.errors import AlderError
from alder.states.jobs import Job, JobState, Operation, Step
from controller.changes import CatalogState, Change, PutCollection, PutJob, PutNode
from controller.jobs.shard_map import collection_of, serving
from controller.nodes import check_takes_replicas, found_leaf

OPERATIONS_MAX: Final = 10_000
"""The maximum number of unfinished operations in all jobs together.

The number is limited because each step of an operation rewrites its whole job in the catalog.
"""
_PLAN_ID_CHARACTERS_MAX: Final = 64


def job_of_plan(state: CatalogState, plan: Job) -> Job | None:
    """Returns the job that was created from this plan; None if the plan has not been submitted."""
    return next((job for job in state.jobs.values() if job.plan_id == plan.plan_id), None)


def submitted(state: CatalogState, plan: Job, now_us: int) -> Sequence[Change]:
    """Validates a plan, and returns the catalog changes that start it as a job.

    Raises AlderError(INVALID_ARGUMENT, CONFLICT, LIMIT, UNSUPPORTED).
    """
    if job_of_plan(state, plan):
        return ()
    snapshot = state.snapshot
    others = [one for job in state.jobs.values() for one in job.operations if not one.has_ended]
    _check_limits(plan, len(others))
    numbered: dict[int, Collection] = {}
    operations = []
    for one in plan.operations:
        collection = numbered.get(one.collection_id) or collection_of(snapshot, one)
        if collection is None or not _is_possible(collection, one):
            raise _out_of_date(f"the shards of {one.collection} are not as the plan expects")
        for replica in one.added:
            check_takes_replicas(snapshot, replica.leaf)
        is_served = any(snapshot.nodes[old.leaf].live for old in serving(collection, one))
        operations.append(replace(one, orphaned=not is_served))
        if one.reshards:
            next_shard = 1 + max(replica.shard for replica in one.added)
            numbered[one.collection_id] = replace(collection, next_shard=next_shard)
    _check_apart([*others, *plan.operations])
    _check_empties(snapshot, plan, others)
    job = replace(plan, job_id=1 + max(state.jobs, default=0), operations=tuple(operations))
    drained = (replace(found_leaf(snapshot, one), drained=True) for one in plan.drained_leaves)
    return (
        PutJob(replace(job, state=JobState.RUNNING, created_us=now_us, ended_us=0)),
        *map(PutCollection, numbered.values()),
        *map(PutNode, drained),
    )


def _check_limits(plan: Job, others: int) -> None:
    if others + len(plan.operations) > OPERATIONS_MAX:
        raise over_limit(
            f"all jobs together can have at most {OPERATIONS_MAX:,} operations at a time; wait "
            "for other jobs, or include fewer leaves in this job"
        )
    if (
        not 0 < len(plan.plan_id) <= _PLAN_ID_CHARACTERS_MAX
        or min(plan.min_serving, plan.max_concurrent) < 1
        or any(one.step is not Step.WAITING for one in plan.operations)
        or not (plan.automatic or all(one.added and one.removed for one in plan.operations))
    ):
        raise invalid(
            "this is not a valid plan; submit a plan unchanged, as the server returned it"
        )


def _is_possible(collection: Collection, operation: Operation) -> bool:
    added, removed, now = operation.added, operation.removed, serving(collection, operation)
    if any(one.state is not ReplicaState.SERVING for one in added):
        return False
    if not operation.reshards:
        return (
            len(added) <= 1
            and len(removed) <= 1
            and _bounds(operation.replicas) == _bounds(now)
            and set(removed) <= set(now)
            and not set(added) & set(now)
        )
    old, new = _bounds(removed), _bounds(added)
    replicas = Counter(one.shard for one in set(added))
    first = collection.unused_shard
    return (
        Counter(removed) == Counter(now)
        and {len(old), len(new)} == {2, 3}
        and (old[0], old[-1]) == (new[0], new[-1])
        and sorted(replicas) == list(range(first, first + len(new) - 1))
        and replicas.total() == len(added)
        and min(replicas.values()) >= max(Counter(one.shard for one in now).values())
    )


def _bounds(replicas: Sequence[Replica]) -> list[int]:
    """Returns the boundaries of the replicas' slot ranges.

    The result is empty if the ranges overlap or have gaps.
    """
    ranges = sorted({(one.slot_begin, one.slot_end, one.shard) for one in replicas})
    bounds = sorted({slot for begin, end, _ in ranges for slot in (begin, end)})
    return bounds if [one[:2] for one in ranges] == list(pairwise(bounds)) else []


def _check_apart(operations: Sequence[Operation]) -> None:
    at_shard: dict[tuple[int, int], list[Operation]] = defaultdict(list)
    for operation in operations:
        for shard in {one.shard for one in operation.replicas}:
            for other in at_shard[operation.collection_id, shard]:
                shared = set(operation.replicas) & set(other.replicas)
                if shared or operation.reshards or other.reshards:
                    raise _out_of_date(f"another job is working on {operation.collection}/{shard}")
            at_shard[operation.collection_id, shard].append(operation)


def _check_empties(snapshot: Snapshot, plan: Job, others: Sequence[Operation]) -> None:
    """Rejects a drain plan that would leave replicas on a drained leaf."""
    if not plan.drained_leaves:
        return
    held = {
        (c.collection_id, one) for c in snapshot.collections.values() for one in c.fed_replicas()
    }
    held |= {(o.collection_id, one) for o in (*others, *plan.operations) for one in o.added}
    held -= {(o.collection_id, one) for o in plan.operations for one in o.removed}
    if left := {one.leaf for _, one in held}.intersection(plan.drained_leaves):
        raise _out_of_date(f"it would leave replicas on {min(left)}")


def _out_of_date(why: str) -> AlderError:
    return conflict(f"the plan is out of date: {why}; plan again")
