"""The interface for the placement of replicas; see :mod:`alder_common.interfaces.tiers`."""

from typing import Protocol

from alder.v1 import cluster_pb2


class ClusterClient(Protocol):
    """The controller's Cluster service, as aggregators and gateways call it."""

    async def describe_cluster(
        self, request: cluster_pb2.DescribeClusterRequest, timeout_s: float | None = None
    ) -> cluster_pb2.DescribeClusterResponse: ...

    async def list_jobs(
        self, request: cluster_pb2.ListJobsRequest, timeout_s: float | None = None
    ) -> cluster_pb2.ListJobsResponse: ...

    async def discard_replicas(
        self, request: cluster_pb2.DiscardReplicasRequest, timeout_s: float | None = None
    ) -> cluster_pb2.ClusterChanged: ...

    async def set_replicas(
        self, request: cluster_pb2.SetReplicasRequest, timeout_s: float | None = None
    ) -> cluster_pb2.ClusterChanged: ...
