"""Handles an aggregator's request to store the partials of an accelerated view on a leaf."""

from concurrent.futures import Executor
from functools import partial

from alder.v1 import leaf_pb2
from leaf.calls.readiness import Readiness
from leaf.node.open_shards import Shards
from leaf.node.threads import uninterrupted
from leaf.query.shard_read import visibility_of


async def keep_partials(
    request: leaf_pb2.KeepPartialsRequest,
    open_shards: Shards,
    readiness: Readiness,
    threads: Executor,
) -> leaf_pb2.KeepPartialsResponse:
    """Registers an accelerated view's fragments with each shard of the collection.

    The partials of these fragments are built in the background. The response says how many partials
    are ready.
    """
    readiness.check_open()
    keys = await readiness.wait_for_shards(request.collection_id, [])
    ready = total = 0
    with open_shards.using(keys) as shards:
        if not shards or readiness.collection(request.collection_id) is None:
            raise readiness.refusal(request.collection, keys)
        for (_, number), shard in shards.items():
            call = partial(shard.partial_store.keep, request.view, list(request.kept))
            await uninterrupted(threads, call)
            if request.shards and number not in request.shards:
                continue
            view = shard.view
            current = view.segments.chosen(visibility_of(view, None).rows_max > 0)
            done, wanted = shard.partial_store.progress(request.view, current)
            ready, total = ready + done, total + wanted
    return leaf_pb2.KeepPartialsResponse(segments_ready=ready, segments_total=total)
