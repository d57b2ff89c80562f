"""Chooses which replica query processes follow if a server has several replicas of a shard."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

from leaf.following.updates import Published
from leaf.node.placement import ShardKey
from leaf.shard.shard import Shard


def chosen(
    replicas: Iterable[tuple[ShardKey, Shard]], before: Mapping[ShardKey, Published]
) -> dict[ShardKey, Published]:
    """Chooses one complete replica per shard, given the previous snapshot version's choice."""
    complete = defaultdict(list)
    for key, shard in replicas:
        if not shard.missing:
            complete[key].append(shard)
    return {key: _one_of(shards, before.get(key)) for key, shards in complete.items()}


def _one_of(replicas: Sequence[Shard], before: Published | None) -> Published:
    """Keeps the previous replica while it accepts pushes, since switching empties the caches.

    Another replica takes over only after it has caught up, so that query results never go back in
    time (invariant I8).
    """
    replicas = [one for one in replicas if not one.failing] or replicas
    if before is None:
        return Published.of(max(replicas, key=lambda one: sum(one.view.positions.offsets.values())))
    for one in replicas:
        if one.path == before.store.path:
            return Published.of(one)
    ahead = (one for one in replicas if one.view.positions.reaches(before.view.positions))
    return next(map(Published.of, ahead), before)
