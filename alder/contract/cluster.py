"""The interface for listing and moving replicas; see :mod:`alder.contract.interfaces`."""

from typing import Protocol

from alder.v1 import cluster_pb2


class ClusterClient(Protocol):
    """The controller's calls for inspecting and changing the placement of replicas."""

    async def describe_cluster(
        self, request: cluster_pb2.DescribeClusterRequest, timeout_s: float | None = None
    ) -> cluster_pb2.DescribeClusterResponse: ...

    async def plan_job(
        self, request: cluster_pb2.PlanJobRequest, timeout_s: float | None = None
    ) -> cluster_pb2.Job: ...

    async def submit_job(
        self, request: cluster_pb2.Job, timeout_s: float | None = None
    ) -> cluster_pb2.Job: ...

    async def list_jobs(
        self, request: cluster_pb2.ListJobsRequest, timeout_s: float | None = None
    ) -> cluster_pb2.ListJobsResponse: ...

    async def change_job(
        self, request: cluster_pb2.ChangeJobRequest, timeout_s: float | None = None
    ) -> cluster_pb2.Job: ...

    async def set_replicas(
        self, request: cluster_pb2.SetReplicasRequest, timeout_s: float | None = None
    ) -> cluster_pb2.ClusterChanged: ...

    async def change_node(
        self, request: cluster_pb2.ChangeNodeRequest, timeout_s: float | None = None
    ) -> cluster_pb2.ClusterChanged: ...

    async def set_auto_balance(
        self, request: cluster_pb2.AutoBalance, timeout_s: float | None = None
    ) -> cluster_pb2.ClusterChanged: ...
