"""Decides how far the start of a log partition may advance, and what holds it. Does no I/O.

A record is removed only if all of these hold:

- It is older than the collection's retention and history, measured in log time.
- Every replica has it on disk, so that no replica needs it after a crash.
- If the leaves store checkpoints, the checkpoints of every shard have it.
- A shard that loses all its replicas can be built again without it: either from a checkpoint, or
  from the rest of the log because the record's rows have expired. The second way does not exist
  for a collection with a key, where key versions and merged documents outlive their rows, for
  one in a named snapshot, or for one whose log deletes rows of other sources.

The reasons that this module returns complete the sentence "the log keeps records because ...".
"""

from collections.abc import Mapping
from typing import NamedTuple

from alder.catalog.model import LOG_SOURCE, Collection, LogTrimming
from alder.catalog.positions import PositionVector
from alder.catalog.shards import Replica


class Needs(NamedTuple):
    """The first records that a replica needs; see the message ``LogNeeds``."""

    synced: PositionVector
    unexpired: PositionVector
    checkpointed: PositionVector | None


Reports = Mapping[Replica, Needs]


class Limit(NamedTuple):
    """The first offset that must stay, and why."""

    offset: int
    reason: str


def period_us(collection: Collection, grace_us: int = 0) -> int:
    """The age up to which records are kept in any case.

    ``grace_us`` is the grace period of object storage. It holds records whose rows are in use.
    """
    is_chosen = collection.log_trimming is LogTrimming.CHECKPOINTED
    settings = collection.settings
    return max(settings.retain_us or grace_us * is_chosen, settings.history_us)


def kept_by_choice(collection: Collection) -> str:
    """Why the collection's settings keep all records; empty if they allow trimming."""
    name, trimming = collection.name, collection.log_trimming
    if collection.has_lake_sources:
        return "its Delta or Iceberg source finds the rows of removed files in the log"
    if trimming is LogTrimming.CHECKPOINTED:
        return ""
    if not collection.settings.retain_us:
        return (
            f"the collection has no retention; `alder log trim {name} --checkpointed` removes "
            "the records that checkpoints cover"
        )
    if trimming is LogTrimming.UNDECIDED:
        return (
            f"the collection is from a release that never trimmed; `alder log trim {name}` "
            f"removes expired records, and `alder log keep {name}` keeps them for rebuilds"
        )
    if trimming is LogTrimming.KEEP:
        return f"an operator chose to keep them; `alder log trim {name}` removes expired records"
    return ""


def unreported(collection: Collection, reports: Reports) -> str:
    """Names a replica whose needs are unknown, so that nothing may be removed; else empty."""
    for one in collection.fed_replicas():
        if one not in reports:
            return f"shard {one.shard} on {one.leaf} is down or being built; see `alder shards`"
    return ""


def lacks_store(collection: Collection, reports: Reports) -> str:
    """Explains that trimming needs a checkpoint store which a leaf does not have; else empty."""
    leaves = sorted(one.leaf for one, needs in reports.items() if needs.checkpointed is None)
    if not (leaves and _relies_on_checkpoints(collection)):
        return ""
    return (
        f"this log is trimmed only behind checkpoints, and {leaves[0]} stores none; set "
        "`checkpoints` in its settings file, or use `alder serve --checkpoints`"
    )


def limit_of(collection: Collection, reports: Reports, partition: int, first_young: int) -> Limit:
    """The first offset of a partition that must stay. ``reports`` must cover all replicas.

    ``first_young`` is the first offset that is not older than :func:`period_us`.
    """
    key = LOG_SOURCE, partition
    limits = [young(first_young)]
    for one, needs in reports.items():
        shard = f"shard {one.shard}"
        limits.append(Limit(needs.synced[key], f"{shard} on {one.leaf} has not stored them yet"))
        if not _relies_on_checkpoints(collection):
            limits.append(Limit(needs.unexpired[key], f"{shard} has rows that have not expired"))
        if needs.checkpointed is not None or _relies_on_checkpoints(collection):
            covered = needs.checkpointed or PositionVector()
            limits.append(Limit(covered[key], f"the checkpoints of {shard} do not cover them yet"))
    return min(limits, key=lambda limit: limit.offset)


def young(first_young: int) -> Limit:
    """The limit that the age of the records sets."""
    return Limit(first_young, "they are the newest, or within the retention or history")


def expired_until(collection: Collection, reports: Reports, partition: int) -> int:
    """The offset before which no shard needs a record in order to be built from nothing."""
    if _deletes_elsewhere(collection) or collection.settings.pins:
        return 0
    return min(needs.unexpired[LOG_SOURCE, partition] for needs in reports.values())


def _relies_on_checkpoints(collection: Collection) -> bool:
    is_chosen = collection.log_trimming is LogTrimming.CHECKPOINTED
    outlives_rows = collection.keyed or bool(collection.settings.pins)
    return outlives_rows or is_chosen or _deletes_elsewhere(collection)


def _deletes_elsewhere(collection: Collection) -> bool:
    """True if a deletion in the log may be all that hides a row of a file or topic."""
    return collection.has_deletions and collection.has_external_sources
