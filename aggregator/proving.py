"""``alder verify``: passes calls about a shard on to a leaf that serves it."""

from collections.abc import Awaitable, Callable
from typing import TypeVar

from aggregator.execution.queries import Queries
from aggregator.gather.routing import Route
from alder.contract.interfaces import NodeDirectory, ProofClient
from alder.errors import AlderError, Reason
from alder.v1 import proof_pb2

T = TypeVar("T")
Request = proof_pb2.DigestRequest | proof_pb2.ProbeRequest | proof_pb2.CheckStoredRequest


class Prover:
    """Implements :class:`alder.contract.interfaces.ProofClient` for the shards of all leaves."""

    def __init__(self, queries: Queries, directory: NodeDirectory) -> None:
        self._queries = queries
        self._directory = directory

    async def digest(
        self, request: proof_pb2.DigestRequest, timeout_s: float | None = None
    ) -> proof_pb2.DigestResponse:
        """Digests of what a shard stores; see proof.proto."""
        return await self._ask(request, lambda leaf: leaf.digest(request, timeout_s))

    async def probe(
        self, request: proof_pb2.ProbeRequest, timeout_s: float | None = None
    ) -> proof_pb2.ProbeResponse:
        """Which rows of a shard meet conditions; see proof.proto."""
        return await self._ask(request, lambda leaf: leaf.probe(request, timeout_s))

    async def check_stored(
        self, request: proof_pb2.CheckStoredRequest, timeout_s: float | None = None
    ) -> proof_pb2.CheckStoredResponse:
        """Reads all that a shard stores; see proof.proto."""
        return await self._ask(request, lambda leaf: leaf.check_stored(request, timeout_s))

    async def _ask(self, request: Request, call: Callable[[ProofClient], Awaitable[T]]) -> T:
        """Asks the next replica if one is away. Damage is a finding, so it is not passed over."""
        *first, last = await self._leaves(request)
        for leaf in first:
            try:
                return await call(self._directory.prover(leaf))
            except AlderError as error:
                if error.reason not in (Reason.UNAVAILABLE, Reason.NOT_OWNER):
                    raise
        return await call(self._directory.prover(last))

    async def _leaves(self, request: Request) -> list[str]:
        """Raises AlderError: UNKNOWN_COLLECTION, INVALID_ARGUMENT if there is no such replica."""
        collection = await self._queries.collection(request.collection)
        scatter = self._queries.scatter
        for shard in collection.shards:
            if shard.shard == request.shard and collection.collection_id == request.collection_id:
                if request.leaf in shard.leaves:
                    return [request.leaf]
                if not request.leaf:
                    await scatter.surveyor.refresh([collection])
                    best = scatter.router.fittest(Route(collection), shard.shard, shard.leaves)
                    return sorted(shard.leaves, key=lambda leaf: leaf not in best)
        where = f" on {request.leaf}" if request.leaf else ""
        raise AlderError(
            Reason.INVALID_ARGUMENT,
            f"{request.collection} has no shard {request.shard}{where}, or is another one by now; "
            "look at its shards again",
        )
