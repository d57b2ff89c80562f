"""Implements the interface ``ClusterClient``; see ``cluster.proto`` for the calls."""

import asyncio
import secrets
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace

from alder.catalog.model import PRIVATE
from alder.common_errors import invalid
from alder.states.jobs import Job, JobKind
from alder.v1 import access_pb2, cluster_pb2, common_pb2
from alder_common.host.machine import THIS_HOST, machine_if
from alder_common.tasks.supervisor import Supervisor
from alder_common.telemetry.metrics import STORAGE_UNSAVED, Sample
from controller import nodes, promotion
from controller.catalog import Catalog, Decision
from controller.changes import CatalogState, Change, PutAutoBalance, PutCollection
from controller.collections import requests
from controller.jobs.audit import Audit
from controller.jobs.reconciler import Reconciler
from controller.jobs.runner import JobRunner
from controller.jobs.scheduling import steered
from controller.jobs.storage import Storage, give_up
from controller.jobs.submission import job_of_plan, submitted
from controller.jobs.survey import Survey
from controller.placement.forecast import forecast
from controller.placement.layout import Layout
from controller.placement.requested import plan
from controller.samples import catalog_samples
from controller.settings import PlacementSettings


class Cluster:
    """The service that plans and runs jobs to move, split and merge shards.

    Use it between :meth:`start` and :meth:`close`, while the catalog is open.
    """

    def __init__(
        self,
        catalog: Catalog,
        survey: Survey,
        settings: PlacementSettings,
        node_problems: Callable[[], list[common_pb2.Problem]],
        storage: Storage | None = None,
    ) -> None:
        self._storage = storage
        self._catalog = catalog
        self.survey = survey
        self._settings = settings
        self._runner = JobRunner(catalog, survey, settings.grace_s)
        self._audit = Audit(catalog, survey, settings.audit_interval_s)
        self._node_problems = node_problems
        self._loops = Supervisor()

    def problems(self) -> list[common_pb2.Problem]:
        """The current problems of nodes, alerts, erasures, shards and object storage."""
        of_storage = self._storage.problems() if self._storage else ()
        held = promotion.problems(self._catalog.state)
        return [*held, *self._node_problems(), *self._audit.problems(), *of_storage]

    async def start(self) -> None:
        """Starts the background tasks, which resume the jobs in the catalog."""
        reconciler = Reconciler(self._catalog, self.survey, self._settings)
        self._loops.supervise("job scheduling", self._runner.run_forever)
        self._loops.supervise("replica comparison", self._audit.run_forever)
        self._loops.supervise("replica reconciler", reconciler.run_forever)

    async def close(self) -> None:
        """Stops the background tasks. Jobs stay in their current state."""
        await self._loops.close()

    async def samples(self) -> list[Sample]:
        """Prometheus samples that describe the catalog."""
        samples = list(catalog_samples(self._catalog.state))
        if self._storage:
            samples.append(STORAGE_UNSAVED.of(self._storage.describe().unsaved_s))
        return samples

    async def describe_cluster(
        self, request: cluster_pb2.DescribeClusterRequest, timeout_s: float | None = None
    ) -> cluster_pb2.DescribeClusterResponse:
        """Describes the cluster. Contacts all leaves, unless the request is only for problems."""
        self._catalog.check_open()
        response = cluster_pb2.DescribeClusterResponse(
            machine=await machine_if(request.with_machine),
            problems=[entry for entry in self.problems() if PRIVATE not in entry.collection],
            controller_id=THIS_HOST.node,
            saved=self._storage.describe() if self._storage else None,
        )
        if not request.only_problems:
            state = self._catalog.state
            details = cluster_pb2.DescribeClusterResponse(
                catalog=state.snapshot.without_private().to_proto(),
                auto_balance=state.auto_balance,
                leaves=(await self.survey.reports(state.snapshot)).by_leaf,
            )
            response.MergeFrom(details)
        return response

    async def give_up_objects(
        self, request: cluster_pb2.GiveUpObjectsRequest, timeout_s: float | None = None
    ) -> cluster_pb2.GiveUpObjectsResponse:
        """Goes on without a collection's lost objects. Raises AlderError."""
        self._catalog.check_open()
        return await give_up(request, self._catalog, self.survey, self._storage)

    async def promote(
        self, request: cluster_pb2.PromoteRequest, timeout_s: float | None = None
    ) -> access_pb2.AccessChanged:
        """Lets a restored server act as its original. Does nothing for any other server."""
        state = await self._change(promotion.promote)
        return access_pb2.AccessChanged(revision=state.snapshot.revision)

    async def discard_replicas(
        self, request: cluster_pb2.DiscardReplicasRequest, timeout_s: float | None = None
    ) -> cluster_pb2.ClusterChanged:
        """Replaces replicas that differ from the log. Raises INVALID_ARGUMENT and CONFLICT."""
        self._catalog.check_open()
        shard = request.collection, request.collection_id, request.shard
        wrong, right = set(request.wrong_leaves), set(request.right_leaves)
        await self._audit.discard(*shard, wrong, right, "differ from the log")
        return cluster_pb2.ClusterChanged(revision=self._catalog.state.snapshot.revision)

    async def plan_job(
        self, request: cluster_pb2.PlanJobRequest, timeout_s: float | None = None
    ) -> cluster_pb2.Job:
        """Plans a job without starting it. Raises AlderError if the request is impossible."""
        self._catalog.check_open()
        state = self._catalog.state
        _check_options(request)
        reports = await self.survey.reports(state.snapshot)

        def planned() -> Job:
            layout = Layout(state, reports, self._settings, request.by)
            plan(layout, request)
            kind = JobKind(request.kind)
            job = forecast(layout, kind, request.min_serving, request.max_concurrent)
            drained = tuple(request.from_leaves) if kind is JobKind.DRAIN else ()
            return replace(job, plan_id=secrets.token_hex(8), drained_leaves=drained)

        return (await asyncio.to_thread(planned)).to_proto()

    async def submit_job(
        self, request: cluster_pb2.Job, timeout_s: float | None = None
    ) -> cluster_pb2.Job:
        """Starts a planned job.

        Raises the errors of :func:`controller.jobs.submission.submitted`.
        """
        try:
            planned = replace(Job.from_proto(request), automatic=False)
        except ValueError as error:
            raise invalid(f"this is not a valid plan: {error}") from error
        state = await self._change(lambda now: submitted(now, planned, time.time_ns() // 1_000))
        job = job_of_plan(state, planned)
        assert job is not None
        return job.to_proto()

    async def list_jobs(
        self, request: cluster_pb2.ListJobsRequest, timeout_s: float | None = None
    ) -> cluster_pb2.ListJobsResponse:
        """Lists all jobs, or the job with the requested id.

        For a single job, waits up to ``wait_ms`` for the job to end. Raises
        AlderError(INVALID_ARGUMENT) for an unknown id.
        """
        self._catalog.check_open()
        with suppress(TimeoutError):
            async with asyncio.timeout(request.wait_ms / 1_000):
                while request.job_id and not _job(self._catalog.state, request.job_id).has_ended:
                    await self._catalog.changed()
                    self._catalog.check_open()
        jobs = (
            job for job in self._catalog.state.jobs.values() if request.job_id in (0, job.job_id)
        )
        return cluster_pb2.ListJobsResponse(
            jobs=[self._runner.described(job).to_proto() for job in jobs]
        )

    async def change_job(
        self, request: cluster_pb2.ChangeJobRequest, timeout_s: float | None = None
    ) -> cluster_pb2.Job:
        """Pauses, resumes or cancels a job. Raises AlderError(INVALID_ARGUMENT, CONFLICT)."""
        state = await self._change(lambda now: steered(_job(now, request.job_id), request.state))
        return state.jobs[request.job_id].to_proto()

    async def set_replicas(
        self, request: cluster_pb2.SetReplicasRequest, timeout_s: float | None = None
    ) -> cluster_pb2.ClusterChanged:
        """Sets the number of replicas of a collection. Raises AlderError.

        The number also applies to its colocation group, and to a copy that a rebuild is filling.
        """
        requests.check_replicas(request.replicas)

        def decide(state: CatalogState) -> Sequence[Change]:
            known = state.snapshot.collections
            copies = [one for one in known.values() if one.log_topic == request.collection]
            if not copies:
                raise requests.unknown_collection(request.collection, known)
            groups = {one.group for one in copies} - {0}
            return [
                PutCollection(replace(one, replicas=request.replicas))
                for one in known.values()
                if one.log_topic == request.collection or one.group in groups
            ]

        return await self._changed(decide)

    async def change_node(
        self, request: cluster_pb2.ChangeNodeRequest, timeout_s: float | None = None
    ) -> cluster_pb2.ClusterChanged:
        """Undrains or removes a node. Raises AlderError(INVALID_ARGUMENT, CONFLICT)."""
        return await self._changed(lambda state: nodes.changed(state, request))

    async def set_auto_balance(
        self, request: cluster_pb2.AutoBalance, timeout_s: float | None = None
    ) -> cluster_pb2.ClusterChanged:
        """Configures automatic rebalancing. Raises AlderError(INVALID_ARGUMENT)."""
        _check_options(request)
        return await self._changed(lambda _: (PutAutoBalance(request),))

    async def _change(self, decide: Decision) -> CatalogState:
        self._catalog.check_open()
        return await self._catalog.change(decide)

    async def _changed(self, decide: Decision) -> cluster_pb2.ClusterChanged:
        return cluster_pb2.ClusterChanged(revision=(await self._change(decide)).snapshot.revision)


def _job(state: CatalogState, job_id: int) -> Job:
    if job_id not in state.jobs:
        raise invalid(f"there is no job {job_id}; see `alder jobs list`")
    return state.jobs[job_id]


def _check_options(request: cluster_pb2.PlanJobRequest | cluster_pb2.AutoBalance) -> None:
    if min(request.min_serving, request.max_concurrent) < 0:
        raise invalid("min_serving and max_concurrent can't be negative")
