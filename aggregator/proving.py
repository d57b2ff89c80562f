"""Forwards the requests of ``alder verify`` to a leaf that serves the shard."""

from collections.abc import Awaitable, Callable

from aggregator.execution.queries import Queries
from aggregator.gather.routing import Route
from alder.common_errors import invalid
from alder.errors import AlderError, Reason
from alder.v1 import proof_pb2
from alder_common.interfaces.tiers import NodeDirectory, VerifyClient

Request = proof_pb2.DigestRequest | proof_pb2.ProbeRequest | proof_pb2.CheckStoredRequest


class VerifyRouter:
    """Serves verification requests for any shard by forwarding them to one of its replicas."""

    def __init__(self, queries: Queries, directory: NodeDirectory) -> None:
        self._queries = queries
        self._directory = directory

    async def digest(
        self, request: proof_pb2.DigestRequest, timeout_s: float | None = None
    ) -> proof_pb2.DigestResponse:
        """Returns digests of the data that a shard stores; see proof.proto."""
        return await self._ask(request, lambda leaf: leaf.digest(request, timeout_s))

    async def probe(
        self, request: proof_pb2.ProbeRequest, timeout_s: float | None = None
    ) -> proof_pb2.ProbeResponse:
        """Finds the rows of a shard that meet the given conditions; see proof.proto."""
        return await self._ask(request, lambda leaf: leaf.probe(request, timeout_s))

    async def check_stored(
        self, request: proof_pb2.CheckStoredRequest, timeout_s: float | None = None
    ) -> proof_pb2.CheckStoredResponse:
        """Reads all stored data of a shard to detect damage; see proof.proto."""
        return await self._ask(request, lambda leaf: leaf.check_stored(request, timeout_s))

    async def _ask[T](self, request: Request, call: Callable[[VerifyClient], Awaitable[T]]) -> T:
        """Sends a request to a replica of the shard, or to the next replica if the first is down.

        Other errors, such as damaged data, are raised without trying another replica.
        """
        *first, last = await self._leaves(request)
        for leaf in first:
            try:
                return await call(self._directory.prover(leaf))
            except AlderError as error:
                if error.reason not in (Reason.UNAVAILABLE, Reason.NOT_OWNER):
                    raise
        return await call(self._directory.prover(last))

    async def _leaves(self, request: Request) -> list[str]:
        """The leaves to try, best first.

        Raises AlderError: UNKNOWN_COLLECTION, or INVALID_ARGUMENT if there is no such replica.
        """
        collection = await self._queries.collection(request.collection)
        scatter = self._queries.scatter
        for shard in collection.shards:
            if shard.shard == request.shard and collection.collection_id == request.collection_id:
                if request.leaf in shard.leaves:
                    return [request.leaf]
                if not request.leaf:
                    await scatter.surveyor.refresh([collection])
                    best = scatter.router.healthiest(Route(collection), shard.shard, shard.leaves)
                    return sorted(shard.leaves, key=lambda leaf: leaf not in best)
        where = f" on {request.leaf}" if request.leaf else ""
        raise invalid(
            f"{request.collection} has no shard {request.shard}{where}, or the collection was "
            "replaced; the shard map may have changed, so run the verification again"
        )
