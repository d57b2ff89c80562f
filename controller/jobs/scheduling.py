"""Decides when to start or undo operations, and when a job has ended. Does no I/O."""

from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

from alder.catalog.model import Collection, Snapshot, next_name
from alder.common_errors import conflict, invalid
from alder.states.jobs import Job, JobKind, JobState, Operation, Step
from controller.changes import CatalogState, Change, PutCollection, PutJob, RemoveJob
from controller.jobs.shard_map import at_step, collection_of, linked_operations, without

ENDED_JOBS_MAX: Final = 100
_ORPHANS_MAX: Final = 32
"""How many shards without any serving replica an automatic job may repair at the same time.

These repairs have their own limit because they are urgent, and because they read from the sources
and so put no load on another replica.
"""


def scheduled(state: CatalogState, lost: Container[str], now_us: int) -> Sequence[Change]:
    """Finds the first job that can make progress, and returns its catalog changes, if any.

    The argument ``lost`` contains the leaves that have been down for longer than the grace period.
    """
    for job in state.jobs.values():
        if job.has_ended:
            continue
        if all(one.has_ended for one in job.operations):
            return list(_ended(state, job, now_us))
        if changes := _advanced(state.snapshot, job, lost):
            return changes
    return ()


def steered(job: Job, wanted: int) -> Sequence[Change]:
    """Pauses, resumes or cancels a job. Raises AlderError(INVALID_ARGUMENT, CONFLICT)."""
    if wanted not in (JobState.PAUSED, JobState.RUNNING, JobState.CANCELLING):
        raise invalid(
            "the requested job state is not valid; a job can be paused, resumed or cancelled"
        )
    if job.state == wanted or (job.state, wanted) == (JobState.CANCELLED, JobState.CANCELLING):
        return ()
    if job.has_ended or job.state is JobState.CANCELLING:
        raise conflict(f"job {job.job_id} can't be changed: it is {job.state.name.lower()}")
    return (PutJob(replace(job, state=JobState(wanted))),)


def _advanced(snapshot: Snapshot, job: Job, lost: Container[str]) -> Sequence[Change]:
    links = linked_operations(snapshot, job)
    free = _free_capacity(job, links)
    operations = list(job.operations)
    changed: dict[int, Collection] = {}
    for index, one in enumerate(job.operations):
        if one.has_ended:
            continue
        collection = changed.get(one.collection_id) or collection_of(snapshot, one)
        if collection is None:
            operations[index] = _without_collection(job, one)
            continue
        linked = [operations[at] for at in links.get(index, ())]
        if why := _undo_reason(snapshot, collection, job, one, lost) or _undone_with(one, linked):
            step = Step.UNDOING if one.is_running else Step.UNDONE
        elif any(own.is_running for own in linked) and _can_begin(collection, one):
            step = Step.COPYING
        elif (
            free[one.orphaned] > 0 and job.state is JobState.RUNNING and _can_begin(collection, one)
        ):
            step = Step.COPYING
            free[one.orphaned] -= 1
        else:
            continue
        operations[index] = replace(one, step=step, detail=why)
        changed[one.collection_id] = at_step(collection, one, step)
    after = replace(job, operations=tuple(operations))
    return () if after == job else (PutJob(after), *map(PutCollection, changed.values()))


def _without_collection(job: Job, operation: Operation) -> Operation:
    """Ends an operation whose collection is gone. It is done only if its goal is reached."""
    # Drains and repairs want a replica gone or replaced. Other jobs want a layout that is lost.
    needs_no_result = job.kind in (JobKind.DRAIN, JobKind.REPLICATE)
    has_switched = operation.step in (Step.DRAINING, Step.DROPPING)
    step = Step.DONE if needs_no_result or has_switched else Step.UNDONE
    return replace(operation, step=step, detail=f"{operation.collection} was dropped or rebuilt")


def _undone_with(operation: Operation, linked: Sequence[Operation]) -> str:
    """Why an operation is undone because the same one failed for a colocated collection."""
    failed = (one for one in linked if one.step in (Step.UNDOING, Step.UNDONE))
    if operation.is_undecided and (first := next(failed, None)):
        return f"it is colocated with {first.collection}: {first.detail}"
    return ""


def _free_capacity(job: Job, links: Mapping[int, Sequence[int]]) -> dict[bool, int]:
    """Returns how many more operations of a job may start.

    The result has two counts: the key True is for orphaned operations, and the key False is for all
    other operations. An operation is orphaned if its shard has no serving replica. It may wait
    forever, so it must not use up the capacity for other operations.

    An operation that only waits for a leaf to delete a replica is not counted at all, because a
    failing disk can block the deletion forever. Linked operations count as one.
    """
    free = {False: job.max_concurrent, True: _ORPHANS_MAX if job.automatic else job.max_concurrent}
    running = {
        links.get(index, [index])[0]: one.orphaned
        for index, one in enumerate(job.operations)
        if Step.WAITING < one.step < Step.DROPPING
    }
    for is_orphaned in running.values():
        free[is_orphaned] -= 1
    return free


def _can_begin(collection: Collection, operation: Operation) -> bool:
    """True if the operation has not started, and no target leaf has an old copy of the shard."""
    return operation.step is Step.WAITING and without(collection, operation.added) == collection


def _undo_reason(
    snapshot: Snapshot, collection: Collection, job: Job, operation: Operation, lost: Container[str]
) -> str:
    """The reason why an operation must be undone; empty if it can continue."""
    if not operation.is_undecided:
        return ""
    if job.state is JobState.CANCELLING:
        return "it was cancelled"
    if operation.reshards and next_name(collection.name) in snapshot.collections:
        return (
            f"{collection.name} is being rebuilt with its present shards; split or merge them "
            "after the rebuild"
        )
    # A paused manual operation, a split or a merge would block the job that replaces a lost
    # replica. These operations are therefore undone if any of their leaves is lost.
    blocks_repair = (job.state is JobState.PAUSED and not job.automatic) or operation.reshards
    for replica in operation.replicas if blocks_repair else operation.added:
        if replica.leaf in lost:
            return f"{replica.leaf} is lost"
    if job.kind is JobKind.REPLICATE and operation.added:
        for replica in operation.removed:
            if snapshot.nodes[replica.leaf].live:
                return f"{replica.leaf} is back"
    return ""


def _ended(state: CatalogState, job: Job, now_us: int) -> Iterator[Change]:
    outcome = JobState.DONE
    if any(one.step is Step.UNDONE for one in job.operations):
        outcome = JobState.CANCELLED if job.state is JobState.CANCELLING else JobState.FAILED
    yield PutJob(replace(job, state=outcome, ended_us=now_us))
    # Keep the newest job, so that its id is not reused.
    newest = max(state.jobs)
    ended = sorted((one.ended_us, one.job_id) for one in state.jobs.values() if one.has_ended)
    yield from (RemoveJob(old) for _, old in ended[: 1 - ENDED_JOBS_MAX] if old != newest)
