"""The state machine of a move, split or merge operation that has started. Does no I/O.

    COPYING -> CATCHING_UP -> VERIFYING -> DRAINING -> DROPPING -> DONE
       '-------------'------------'-----------'----> UNDOING -> UNDONE

The catalog stores only the current step of an operation. All other progress is fetched from the
leaves again, so any controller can resume the operation.

An operation replaces some replicas with others. Tailers feed both, so no writes are handed over.
Each step is committed with its shard map, and leaves act only on the catalog. New replicas are
*joining* until they are built, caught up and verified. They then serve in a new epoch, and the old
ones are *draining* until no query uses the old map, and then *dropped*. A colocation group switches
in one commit, except for repairs.
"""

from collections import Counter
from collections.abc import Container, Sequence
from dataclasses import dataclass, replace
from functools import reduce

from alder.catalog.model import Collection, Snapshot
from alder.catalog.positions import PositionVector, cut
from alder.catalog.shards import Replica
from alder.states.jobs import Job, JobState, Operation, Step
from alder_common.cluster.replica_digests import agree, totals_compare
from controller.changes import Change, PutCollection, PutJob
from controller.jobs.shard_map import (
    at_step,
    collection_of,
    linked_operations,
    serving,
    switched,
    without,
)
from controller.placement.reports import Reports

Outcome = tuple[Step, str]
"""The next (or unchanged) step, and the reason why the operation waits or is undone."""


@dataclass(frozen=True, slots=True)
class Observed:
    """What the controller has observed about an operation, to decide its next step.

    - ``target``: the positions that new replicas must reach; None while unknown.
    - ``orphaned``: no serving replica responds, and the operation has stopped waiting for one.
    - ``difference``: the result of comparing the stored rows of old and new replicas; empty if they
      are equal, None before the comparison.
    - ``readers``: the aggregators that may still use the old shard map.
    - ``verified``: the indexes of the job's operations that could have switched at their last poll.
    """

    reports: Reports
    target: PositionVector | None = None
    orphaned: bool = False
    difference: str | None = None
    readers: Sequence[str] = ()
    verified: Container[int] = ()


@dataclass(frozen=True, slots=True)
class Running:
    """An operation in progress (a move, split or merge), with the logic that decides its next step.

    The operation is number ``index`` of ``job``. ``snapshot`` and ``collection`` are the catalog
    state on which the decision is based.
    """

    snapshot: Snapshot
    collection: Collection
    job: Job
    index: int

    @property
    def operation(self) -> Operation:
        return self.job.operations[self.index]

    def compares_rows(self, reports: Reports) -> bool:
        """True if the stored rows must be scanned to verify the new replicas.

        Usually it is enough to compare the running digests: checksums that each replica updates
        during ingestion. A split or merge always needs a scan. A scan is also needed if the running
        digests differ, but the collection is one where healthy replicas can have different running
        digests (see ``totals_compare``).
        """
        if self.operation.reshards:
            return True
        verdicts = (
            v for one in self.operation.added for v in self._verdicts(one, reports).values()
        )
        return not totals_compare(self.collection) and False in verdicts

    def answering(self, reports: Reports) -> list[Replica]:
        """The replicas that serve the operation's slots and can answer queries."""
        old = serving(self.collection, self.operation)
        return [one for one in old if reports.answers(self.collection.collection_id, one)]

    def positions(self, reports: Reports, replica: Replica) -> PositionVector:
        """The positions that a replica has reached."""
        return reports.positions(self.collection.collection_id, replica)

    def served_cut(self, reports: Reports) -> PositionVector | None:
        """Returns the newest cut that is readable on all shards involved in the operation.

        Returns None if one of these shards has no replica that can answer queries.
        """
        told: dict[int, list[PositionVector]] = {
            one.shard: [] for one in serving(self.collection, self.operation)
        }
        for one in self.answering(reports):
            told[one.shard].append(self.positions(reports, one))
        if not all(told.values()):
            return None
        return cut(reduce(PositionVector.merged, vectors) for vectors in told.values())

    def is_verified(self, seen: Observed) -> bool:
        """True if only colocated collections can keep the operation from switching."""
        return self.operation.step is Step.VERIFYING and self._building(seen)[0] is Step.DRAINING

    def next_step(self, seen: Observed) -> Outcome:
        """Decides the next step from an observation that was made in the current step."""
        step = self.operation.step
        if self.is_verified(seen):
            for at, linked in self._linked().items():
                if linked.step is not Step.VERIFYING or at not in seen.verified:
                    return step, f"{linked.collection}, which is colocated, is not ready yet"
        if self.operation.is_undecided:
            return self._building(seen)
        if step is Step.DRAINING:
            return self._draining(seen)
        # A leaf that is down deletes its replica when it is back.
        for one in self._dropped:
            is_live = self.snapshot.nodes[one.leaf].live
            if is_live and not seen.reports.is_deleted(self.collection.collection_id, one):
                return step, f"{self._name(one)} is being deleted"
        return Step.DONE if step is Step.DROPPING else Step.UNDONE, self.operation.detail

    def changes(self, seen: Observed) -> Sequence[Change]:
        """Returns the catalog changes that advance the operation; none if it has to wait."""
        step, detail = self.next_step(seen)
        if step is self.operation.step:
            return ()
        if step is Step.DRAINING:
            return self._switch_all()
        operations = list(self.job.operations)
        operations[self.index] = replace(self.operation, step=step, detail=detail)
        after = at_step(self.collection, self.operation, step)
        if operations[self.index].has_ended:
            owner = after.collection_id
            after = without(after, (r for r in self._dropped if seen.reports.is_deleted(owner, r)))
        return PutJob(replace(self.job, operations=tuple(operations))), PutCollection(after)

    def _linked(self) -> dict[int, Operation]:
        """The other operations that must switch to their new replicas in the same commit."""
        linked = linked_operations(self.snapshot, self.job).get(self.index, ())
        others = {at: self.job.operations[at] for at in linked if at != self.index}
        return {at: one for at, one in others.items() if not Step.DRAINING <= one.step <= Step.DONE}

    def _switch_all(self) -> Sequence[Change]:
        operations, changes = list(self.job.operations), list[Change]()
        for at in (self.index, *self._linked()):
            one, operations[at] = operations[at], replace(operations[at], step=Step.DRAINING)
            if collection := collection_of(self.snapshot, one):
                changes.append(PutCollection(at_step(collection, one, Step.DRAINING)))
        return PutJob(replace(self.job, operations=tuple(operations))), *changes

    def _building(self, seen: Observed) -> Outcome:
        step = self.operation.step
        told = {r: seen.reports.of(self.collection.collection_id, r) for r in self.operation.added}
        for one, report in told.items():
            if report.failure:
                return Step.UNDOING, f"{self._name(one)} can't be built: {report.failure}"
        for one, report in told.items():
            if not report.open or (report.incomplete and step is not Step.COPYING):
                return step, f"{self._name(one)} {report.incomplete}"
        if step is Step.COPYING:
            return Step.CATCHING_UP, ""
        if seen.target is None:
            return step, "no old replica responds; waiting for one during the grace period"
        for one in told:
            if not self.positions(seen.reports, one).reaches(seen.target):
                return step, f"{self._name(one)} has not caught up; see alder status if this lasts"
        if step is Step.CATCHING_UP:
            return Step.VERIFYING, ""
        return self._verified(seen) or self._switch(seen.reports, seen.target)

    def _draining(self, seen: Observed) -> Outcome:
        """Decides when to drop the old replicas, after queries have switched to the new replicas.

        The old replicas are kept while no other replica responds, because they may be the last copy
        of the data.
        """
        if self.served_cut(seen.reports) is None:
            owner, old = self.collection.collection_id, self.operation.removed
            answering = {one.shard for one in old if seen.reports.answers(owner, one)}
            if not seen.orphaned:
                return Step.DRAINING, "the old replicas are kept, since no other replica responds"
            if old and answering == {one.shard for one in old}:
                return Step.UNDOING, "the new replicas were lost, so the old ones serve again"
        if seen.readers:
            return Step.DRAINING, f"queries on {seen.readers[0]} still use the old replicas"
        return Step.DROPPING, ""

    def _verified(self, seen: Observed) -> Outcome | None:
        """Checks that the digests of the new replicas match those of the other replicas.

        Returns None if the new replicas may serve. Otherwise returns the next step (keep verifying,
        or undo) and the reason.
        """
        if seen.orphaned:
            return None
        if seen.difference:
            return Step.UNDOING, f"the digests differ: {seen.difference}"
        if self.compares_rows(seen.reports):
            if seen.difference is None:
                return Step.VERIFYING, "the rows of old and new replicas are being compared"
            if not self.operation.reshards:
                return None
        for one in self.operation.added:
            verdicts = self._verdicts(one, seen.reports)
            for other, verdict in verdicts.items():
                if verdict is False:
                    return Step.UNDOING, (
                        f"the digests differ between {self._name(one)} and the replica on {other}"
                    )
            if not any(verdicts.values()):
                return Step.VERIFYING, (
                    f"{self._name(one)} has no positions in common with another replica yet"
                )
        return None

    def _verdicts(self, new: Replica, reports: Reports) -> dict[str, bool | None]:
        """Compares the digest of a new replica with the digests of other replicas of its shard.

        Returns one result for each other replica, keyed by its leaf. The result is True if the
        digests match, False if they differ, and None if the two replicas have no positions in
        common yet.
        """
        if self.operation.reshards:
            others = [one for one in self.operation.added if one.shard == new.shard][:1]
        else:
            # Prefer replicas that stay: a replica may be leaving because its rows are wrong.
            old = self.answering(reports)
            others = [one for one in old if one not in self.operation.removed] or old
        owner = self.collection.collection_id
        return {one.leaf: agree(reports.of(owner, new), reports.of(owner, one)) for one in others}

    def _switch(self, reports: Reports, target: PositionVector) -> Outcome:
        if self.job.state is not JobState.RUNNING:
            return Step.VERIFYING, "the job is paused"
        after = replace(self, collection=switched(self.collection, self.operation))
        ready = Counter(
            one.shard
            for one in after.answering(reports)
            if self.positions(reports, one).reaches(target)
        )
        gives_up = set(self.operation.removed) & set(self.answering(reports))
        needed = self.job.min_serving if gives_up else 1
        if min(ready.values(), default=0) < needed:
            return Step.VERIFYING, f"fewer than {needed} replicas would keep serving"
        return Step.DRAINING, ""

    @property
    def _dropped(self) -> tuple[Replica, ...]:
        operation = self.operation
        return operation.removed if operation.step is Step.DROPPING else operation.added

    def _name(self, replica: Replica) -> str:
        return f"{self.collection.name}/{replica.shard} on {replica.leaf}"
