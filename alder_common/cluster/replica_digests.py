"""Compares the digests of two replicas of a shard while both keep receiving pushes.

A digest is a checksum that is computed as a sum over rows. So the contribution of the latest pushes
can be subtracted. This rewinds both digests to earlier positions that both replicas have reached.
Each partition contributes to the sum independently, so each partition can be rewound separately.
"""

from collections import defaultdict
from typing import Final

from alder.catalog.model import Collection
from alder.catalog.positions import PartitionKey, PositionVector
from alder.v1.leaf_pb2 import ReplicaReport

DIGEST_BYTES: Final = 16


def totals_compare(collection: Collection) -> bool:
    """True if replicas of this collection can be compared by their running digest and row count.

    These running totals cover every row that a replica ever applied, including rows that were later
    removed for their age. A split or merge recomputes the totals from the remaining rows only. So
    if a collection removes old rows and was split or merged, healthy replicas can have different
    totals. Likewise, an erasure can't subtract a row that is already removed. Digests of the
    currently stored rows can always be compared.
    """
    removes_rows = collection.settings.removes_rows
    return not (removes_rows and (collection.next_shard or collection.erasures))


def agree(one: ReplicaReport, other: ReplicaReport) -> bool | None:
    """True if two replicas of a shard have the same rows, according to their reported digests.

    Returns None if that is unknown; the caller can try again with later reports.
    """
    difference = digest_difference(one, other)
    return None if difference is None else not difference


def digest_difference(one: ReplicaReport, other: ReplicaReport) -> int | None:
    """Subtracts two digests at the newest positions that both reports cover; None without any.

    Rows that both replicas get later don't change the difference.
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
    return difference % (1 << 8 * DIGEST_BYTES)


def _added_since(report: ReplicaReport) -> dict[PartitionKey, dict[int, int]]:
    """Computes what to subtract from a replica's digest to rewind it to an earlier offset.

    The result has one amount per partition and offset. That amount is the contribution to the
    digest of all rows at or after the offset.
    """
    since: dict[PartitionKey, dict[int, int]] = defaultdict(lambda: {0: 0})
    for key, offset in PositionVector.from_proto(report.positions).offsets.items():
        since[key] = {offset: 0}
    sums: dict[PartitionKey, int] = defaultdict(int)
    for push in reversed(report.recent_pushes):
        key = push.source, push.partition
        sums[key] += int.from_bytes(push.added)
        since[key][push.from_offset] = sums[key]
    return since


def divergence_message(collection: Collection, shard: int) -> str:
    """Says why a shard serves no queries, and how to fix that."""
    name = collection.name
    return (
        f"the replicas of {name}/{shard} have different rows, so queries can't read that shard; "
        f"run `alder verify {name} --shard {shard} --sample 1`, which replaces those that differ "
        "from the log. If a redrive was interrupted, repeat it instead"
    )
