"""Compares the digests of two replicas of a shard while both keep receiving pushes.

A digest is a sum over rows, so subtracting what the latest pushes added gives the digest at earlier
positions. Each partition contributes independently, so each can be rewound separately.
"""

from collections import defaultdict
from typing import Final

from alder.catalog.model import Collection
from alder.catalog.positions import PartitionKey, PositionVector
from alder.v1.leaf_pb2 import ReplicaReport

DIGEST_BYTES: Final = 16


def totals_compare(collection: Collection) -> bool:
    """True if replicas at the same positions must have the same running digest and row count.

    The running totals include rows that were later removed. A split or merge recomputes the totals,
    and can no longer read those rows. Digests of the stored rows can always be compared.
    """
    removes_rows = collection.settings.retain_us or collection.settings.history_us
    return not (removes_rows and collection.next_shard)


def agree(one: ReplicaReport, other: ReplicaReport) -> bool | None:
    """Whether two replicas have the same rows at the newest positions that both reports cover.

    None if the reports have no positions in common; later reports may.
    """
    if not one.digest or not other.digest:
        return None
    ours, theirs = _added_since(one), _added_since(other)
    difference = int.from_bytes(one.digest) - int.from_bytes(other.digest)
    for key in ours.keys() | theirs.keys():
        common = max(ours[key].keys() & theirs[key].keys(), default=None)
        if common is None:
            return None
        difference -= ours[key][common] - theirs[key][common]
    return not difference % (1 << 8 * DIGEST_BYTES)


def _added_since(report: ReplicaReport) -> dict[PartitionKey, dict[int, int]]:
    """For each partition and offset: what the rows from that offset on added to the digest."""
    since: dict[PartitionKey, dict[int, int]] = defaultdict(lambda: {0: 0})
    for key, offset in PositionVector.from_proto(report.positions).offsets.items():
        since[key] = {offset: 0}
    sums: dict[PartitionKey, int] = defaultdict(int)
    for push in reversed(report.recent_pushes):
        key = push.source, push.partition
        sums[key] += int.from_bytes(push.added)
        since[key][push.from_offset] = sums[key]
    return since
