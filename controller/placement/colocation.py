"""Colocation groups: collections whose equal keys are on the same leaves. Does no I/O.

The members of a group have one hash and one shard map. A job changes the corresponding shards of
all members together (:mod:`controller.placement.layout`). A member can still end up with another
map: if it is restored, if it joins during a job, or if only its repair fails. It is then moved,
split or merged to match the group's oldest member (:func:`controller.placement.automatic.align`).
"""

import hashlib
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace
from operator import attrgetter

from alder.catalog.model import LOG_SOURCE, Collection, Shard, Snapshot
from alder.common_errors import invalid
from alder_common.catalog.sharding import hash_name

Place = tuple[int, int, frozenset[str]]
"""The slots and the leaves of a shard."""


def place_of(shard: Shard) -> Place:
    """Equal for the corresponding shards of a group."""
    return shard.slot_begin, shard.slot_end, frozenset(shard.leaves)


def groups_of(collections: Iterable[Collection]) -> dict[int, list[Collection]]:
    """The members of each group, oldest first."""
    groups = defaultdict(list)
    for one in sorted(filter(attrgetter("group"), collections), key=attrgetter("collection_id")):
        groups[one.group].append(one)
    return groups


def strays(snapshot: Snapshot) -> list[tuple[Collection, Collection]]:
    """Each collection whose shard map differs from its group's, with the group's oldest member."""
    return [
        (one, oldest)
        for oldest, *others in groups_of(snapshot.collections.values()).values()
        for one in others
        if [*map(place_of, one.shards)] != [*map(place_of, oldest.shards)]
    ]


def join_group(
    snapshot: Snapshot, new: Collection, other: Collection
) -> tuple[Collection, Sequence[Collection]]:
    """Gives a collection without rows the group and the shard map of another.

    Also returns the collections that become members with it, if the group is new. Raises
    AlderError(INVALID_ARGUMENT) if the two can't have the same hash.
    """
    for one in (new, other):
        if not one.sharded_by:
            raise invalid(
                f"{one.log_topic} can't be colocated, because it has no key and no shard key; "
                "give it --shard-by, when you create or rebuild it"
            )
    if hash_name(new.key_form, new.keyed) != hash_name(other.key_form, other.keyed):
        raise invalid(
            f"{other.name} hashes its keys by the rules of an earlier release; run "
            f"`alder rebuild {other.name}` first"
        )
    group = other.group or _new_group(other)
    copies = (one for one in snapshot.collections.values() if one.log_topic == other.log_topic)
    founders = [replace(one, group=group) for one in copies if not other.group and one.sharded_by]
    oldest = groups_of(snapshot.collections.values()).get(group, [other])[0]
    return replace(new, group=group, shards=oldest.shards, replicas=oldest.replicas), founders


def _new_group(founder: Collection) -> int:
    """Unique across catalogs, so that a restored collection joins no other group by accident."""
    identity = f"{founder.source(LOG_SOURCE).topic_id} {founder.collection_id}"
    return int.from_bytes(hashlib.sha256(identity.encode()).digest()[:6]) + 1
