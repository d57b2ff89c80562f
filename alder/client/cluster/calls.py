"""Methods to list shards and nodes, and to plan, submit and monitor jobs that move shards.

A plan is a job that has not been submitted. Planning changes nothing in the cluster.
"""

import time
from collections.abc import Callable, Iterable
from typing import Any, Final

from google.protobuf.message import Message

from alder.client.calls import checked_count
from alder.client.channel import Channel, deadline_of
from alder.client.cluster.model import MEASURES, ClusterDescription, NodeInfo, ShardInfo
from alder.dbapi_errors import (
    OperationalError,
    ProgrammingError,
    invalid_argument,
)
from alder.errors import Reason
from alder.states.jobs import Job
from alder.v1 import cluster_pb2

CALL_S_MAX: Final = 30.0
POLL_S: Final = 1.0
RETRY_S: Final = 0.2
_RESPONSE_S_MAX: Final = 5.0
"""How long to wait for the controller's response when polling the state of a job.

A controller that takes longer may no longer be the leader, so the poll is retried.
"""
_TRANSIENT: Final = frozenset({Reason.UNAVAILABLE, Reason.DEADLINE, Reason.OVERLOADED})


class Cluster:
    """Inspects and changes replica placement. Failures raise subclasses of Error.

    Several methods share three arguments. ``by`` is the quantity to balance across leaves:
    "replicas", "bytes", "rows" or "load". A replica is removed only if its shard still has at least
    ``min_serving`` serving replicas afterwards. ``max_concurrent`` is how many operations run at a
    time. For ``min_serving`` and ``max_concurrent``, None selects the controller's default.
    """

    def __init__(self, open_channel: Callable[[], Channel]) -> None:
        self._open_channel = open_channel

    def describe(self) -> ClusterDescription:
        """Returns a snapshot of shards, nodes, problems and the auto-balancing setting."""
        request = cluster_pb2.DescribeClusterRequest()
        return ClusterDescription.from_proto(self._call("describe_cluster", request))

    def shards(self, collection: str | None = None) -> list[ShardInfo]:
        """Lists the shards of one collection (default: of all collections), with their replicas."""
        found = [one for one in self.describe().shards if collection in (None, one.collection)]
        if collection is not None and not found:
            raise ProgrammingError(
                Reason.UNKNOWN_COLLECTION, f"there is no collection {collection!r}"
            )
        return found

    def nodes(self) -> list[NodeInfo]:
        """Lists all nodes, including those that are down."""
        return list(self.describe().nodes)

    def plan_move(self, collection: str, shard: int, to: str, from_leaf: str = "") -> Job:
        """Plans to move a replica of a shard to another leaf.

        The argument ``to`` is the destination leaf, and ``from_leaf`` is the source leaf. Without
        ``from_leaf``, the replica on the fullest leaf is moved.
        """
        request = _about_shards(cluster_pb2.JOB_KIND_MOVE, collection, shard)
        request.to_leaf = to
        request.from_leaves.extend([from_leaf] if from_leaf else [])
        return self._plan(request)

    def plan_split(self, collection: str, shard: int) -> Job:
        """Plans to split a shard in two. Both new shards get new numbers."""
        return self._plan(_about_shards(cluster_pb2.JOB_KIND_SPLIT, collection, shard))

    def plan_merge(self, collection: str, a: int, b: int) -> Job:
        """Plans to merge two shards whose slot ranges are adjacent."""
        return self._plan(_about_shards(cluster_pb2.JOB_KIND_MERGE, collection, a, b))

    def plan_rebalance(
        self,
        *,
        by: str = "replicas",
        min_serving: int | None = None,
        max_concurrent: int | None = None,
    ) -> Job:
        """Plans the moves that balance the leaves. The plan may be empty."""
        rules = _rules(by, min_serving, max_concurrent)
        return self._plan(cluster_pb2.PlanJobRequest(kind=cluster_pb2.JOB_KIND_REBALANCE, **rules))

    def plan_drain(
        self,
        leaves: str | Iterable[str],
        to: str = "",
        *,
        by: str = "replicas",
        min_serving: int | None = None,
        max_concurrent: int | None = None,
    ) -> Job:
        """Plans to drain leaves: all their replicas move away, and the leaves get no new replicas.

        The argument ``to`` is the destination leaf. By default, the replicas are spread over all
        other leaves.
        """
        request = cluster_pb2.PlanJobRequest(
            kind=cluster_pb2.JOB_KIND_DRAIN,
            from_leaves=[leaves] if isinstance(leaves, str) else leaves,
            to_leaf=to,
            **_rules(by, min_serving, max_concurrent),
        )
        return self._plan(request)

    def submit(self, plan: Job) -> Job:
        """Starts a job that runs exactly this plan. Fails with CONFLICT if the plan is out of date.

        If no controller responds, the request is retried for up to 30 seconds. Retries are safe,
        because submitting is idempotent.
        """
        deadline_s = deadline_of(CALL_S_MAX)
        while True:
            try:
                return Job.from_proto(self._call("submit_job", plan.to_proto()))
            except OperationalError as error:
                if error.reason not in _TRANSIENT or time.monotonic() >= deadline_s:
                    raise
            time.sleep(RETRY_S)

    def wait(
        self,
        job: Job | int,
        timeout_s: float | None = None,
        progress: Callable[[Job | OperationalError], None] = lambda _: None,
    ) -> Job:
        """Waits until a job is DONE, FAILED or CANCELLED, and returns the job.

        The wait continues even while no server or controller responds. After ``timeout_s`` this
        method fails with DEADLINE, but the job keeps running. About once a second, ``progress`` is
        called with the job, or with the error if the job could not be fetched.
        """
        deadline_s = deadline_of(timeout_s)
        request = cluster_pb2.ListJobsRequest(job_id=_id_of(job))
        while True:
            wait_s = min(max(deadline_s - time.monotonic(), 0), POLL_S)
            request.wait_ms = round(wait_s * 1_000)
            try:
                (found,) = self._listed(request, wait_s + _RESPONSE_S_MAX)
            except OperationalError as error:
                if error.reason not in _TRANSIENT:
                    raise
                progress(error)
                state = f"its state is unknown: {error.message}"
                time.sleep(RETRY_S)
            else:
                progress(found)
                if found.has_ended:
                    return found
                state = f"it is still {found.state.name.lower()}"
            if time.monotonic() >= deadline_s:
                raise OperationalError(
                    Reason.DEADLINE, f"waited {timeout_s:g} s for job {request.job_id}; {state}"
                )

    def jobs(self) -> list[Job]:
        """Lists running jobs and recently ended ones, the oldest first."""
        return self._listed(cluster_pb2.ListJobsRequest())

    def job(self, job: Job | int) -> Job:
        """Fetches the current state of a job."""
        return self._listed(cluster_pb2.ListJobsRequest(job_id=_id_of(job)))[0]

    def pause(self, job: Job | int) -> Job:
        """Pauses a job: no operation starts, and no new replica begins to serve."""
        return self._change_job(job, cluster_pb2.JOB_STATE_PAUSED)

    def resume(self, job: Job | int) -> Job:
        """Resumes a paused job."""
        return self._change_job(job, cluster_pb2.JOB_STATE_RUNNING)

    def cancel(self, job: Job | int) -> Job:
        """Cancels a job. An operation is rolled back if its new replicas are not serving yet."""
        return self._change_job(job, cluster_pb2.JOB_STATE_CANCELLING)

    def set_replicas(self, collection: str, replicas: int) -> None:
        """Sets the number of replicas per shard. The controller starts the necessary jobs."""
        count = checked_count("replicas", replicas)
        request = cluster_pb2.SetReplicasRequest(collection=collection, replicas=count)
        self._call("set_replicas", request)

    def undrain(self, leaf: str) -> None:
        """Allows a drained leaf to accept replicas again."""
        change = cluster_pb2.NODE_CHANGE_UNDRAIN
        self._call("change_node", cluster_pb2.ChangeNodeRequest(node_id=leaf, change=change))

    def remove_node(self, node_id: str) -> None:
        """Removes a node from the catalog. The node must be down and have no replicas."""
        change = cluster_pb2.NODE_CHANGE_REMOVE
        self._call("change_node", cluster_pb2.ChangeNodeRequest(node_id=node_id, change=change))

    def set_auto_balance(
        self,
        enabled: bool,
        *,
        by: str = "replicas",
        min_serving: int | None = None,
        max_concurrent: int | None = None,
    ) -> None:
        """Enables or disables the controller's automatic rebalancing and splitting."""
        rules = _rules(by, min_serving, max_concurrent)
        self._call("set_auto_balance", cluster_pb2.AutoBalance(enabled=enabled, **rules))

    def _plan(self, request: cluster_pb2.PlanJobRequest) -> Job:
        return Job.from_proto(self._call("plan_job", request))

    def _listed(
        self, request: cluster_pb2.ListJobsRequest, timeout_s: float = CALL_S_MAX
    ) -> list[Job]:
        return list(map(Job.from_proto, self._call("list_jobs", request, timeout_s).jobs))

    def _change_job(self, job: Job | int, state: cluster_pb2.JobState) -> Job:
        request = cluster_pb2.ChangeJobRequest(job_id=_id_of(job), state=state)
        return Job.from_proto(self._call("change_job", request))

    def _call(self, method: str, request: Message, timeout_s: float = CALL_S_MAX) -> Any:
        return self._open_channel().unary(f"Cluster.{method}", request, timeout_s)


def _id_of(job: Job | int) -> int:
    job_id = job.job_id if isinstance(job, Job) else job
    if not 0 < job_id < 1 << 63:
        raise invalid_argument(
            f"{job_id} is not a valid job id; if the job is only a plan, submit the plan first"
        )
    return job_id


def _about_shards(
    kind: cluster_pb2.JobKind, collection: str, *shards: int
) -> cluster_pb2.PlanJobRequest:
    for shard in shards:
        if not 0 <= shard < 1 << 31:
            raise invalid_argument(f"{collection} has no shard {shard}")
    return cluster_pb2.PlanJobRequest(kind=kind, collection=collection, shards=shards)


def _rules(by: str, min_serving: int | None, max_concurrent: int | None) -> dict[str, Any]:
    if by not in MEASURES:
        raise invalid_argument(f"`by` must be one of {', '.join(MEASURES)}, not {by!r}")
    return {
        "by": MEASURES[by],
        "min_serving": checked_count("min_serving", min_serving),
        "max_concurrent": checked_count("max_concurrent", max_concurrent),
    }
