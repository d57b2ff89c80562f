"""Gathers the leaves' checks of their indexes."""

from typing import Final

from aggregator.gather import decisions
from aggregator.gather.coverage import leaf_of
from aggregator.gather.leaf_calls import LeafCall, gather
from aggregator.gather.routing import Route
from aggregator.gather.scatter import Scatter
from alder.v1 import leaf_pb2

_SEVERITY: Final = {
    leaf_pb2.INDEX_VERDICT_UNFINISHED: 1,
    leaf_pb2.INDEX_VERDICT_DIFFERENT: 2,
    leaf_pb2.INDEX_VERDICT_DAMAGED: 3,
}


async def check_index(
    scatter: Scatter, route: Route, seed: int, timeout_s: float
) -> list[leaf_pb2.IndexCheck]:
    """Sends the leaves a request to check their indexes against scans.

    Returns the results by shard and access path.

    Each replica has its own indexes, so all available replicas are checked and the worst result
    is returned.
    """
    collection = route.collection

    async def ask(leaf: str, shards: list[int]) -> leaf_pb2.CheckIndexResponse:
        request = leaf_pb2.CheckIndexRequest(
            collection=collection.name,
            collection_id=collection.collection_id,
            shards=shards,
            seed=seed,
        )
        async with LeafCall(scatter.circuits, collection, leaf, shards, runs=True):
            client = scatter.directory.leaf(leaf_of(leaf))
            answer = await client.check_index(request, timeout_s=timeout_s)
        for check in answer.checks:
            if check.detail and collection.replicas > 1:
                check.detail = f"on {leaf_of(leaf)}: {check.detail}"
        return answer

    await scatter.surveyor.finished(collection.collection_id)
    by_leaf = scatter.router.with_spares(route)
    answers = await gather([ask(leaf, shards) for leaf, shards in by_leaf.items()])
    checks = [check for answer in answers for check in answer.checks]
    decisions.check_answers(
        [entry.shard for entry in collection.shards], {check.shard for check in checks}
    )
    checks.sort(key=lambda one: (one.shard, one.path, _SEVERITY.get(one.verdict, 0)))
    return list({(one.shard, one.path): one for one in checks}.values())
