"""If a server has several replicas of a shard, chooses one of them for the query processes."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

from leaf.following.updates import Published
from leaf.node.placement import ShardKey
from leaf.shard.shard import Shard


def chosen(
    replicas: Iterable[tuple[ShardKey, Shard]], before: Mapping[ShardKey, Published]
) -> dict[ShardKey, Published]:
    """Chooses one replica of each shard to publish, among the replicas that can serve queries.

    The argument ``before`` contains the replicas that were chosen for the previous snapshot
    version.
    """
    complete = defaultdict(list)
    for key, shard in replicas:
        if not shard.missing:
            complete[key].append(shard)
    return {key: _one_of(shards, before.get(key)) for key, shards in complete.items()}


def _one_of(replicas: Sequence[Shard], before: Published | None) -> Published:
    """Chooses which of a shard's replicas to publish to the query processes.

    The previous choice is kept while that replica accepts pushes, because a switch invalidates the
    caches. Another replica takes over only after it has caught up with the previous one, so that
    query results never go back in time (invariant I8).
    """
    replicas = [one for one in replicas if not one.failing] or replicas
    if before is None:
        return Published.of(max(replicas, key=lambda one: sum(one.view.positions.offsets.values())))
    for one in replicas:
        if one.path == before.store.path:
            return Published.of(one)
    ahead = (one for one in replicas if one.view.positions.reaches(before.view.positions))
    return next(map(Published.of, ahead), before)
