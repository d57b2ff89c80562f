"""Which replica query processes follow, if the leaves of a server have several of a shard."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

from leaf.following.updates import Published
from leaf.node.placement import ShardKey
from leaf.shard.shard import Shard


def chosen(
    replicas: Iterable[tuple[ShardKey, Shard]], before: Mapping[ShardKey, Published]
) -> dict[ShardKey, Published]:
    """One complete replica of each shard, for the edition that follows ``before``."""
    complete = defaultdict(list)
    for key, shard in replicas:
        if not shard.missing:
            complete[key].append(shard)
    return {key: _one_of(shards, before.get(key)) for key, shards in complete.items()}


def _one_of(replicas: Sequence[Shard], before: Published | None) -> Published:
    """The same as before while it takes pushes, since a change empties the caches.

    Another one takes over only when it has come as far, so that answers never go back (I8).
    """
    replicas = [one for one in replicas if not one.failing] or replicas
    if before is None:
        return Published.of(max(replicas, key=lambda one: sum(one.view.positions.offsets.values())))
    for one in replicas:
        if one.path == before.store.path:
            return Published.of(one)
    ahead = (one for one in replicas if one.view.positions.reaches(before.view.positions))
    return next(map(Published.of, ahead), before)
