"""When the responses of other replicas may stand in for a leaf's response to a fragment."""

from collections.abc import Mapping, Sequence

from aggregator.gather.routing import Route
from alder.catalog.positions import PositionVector
from alder.common_errors import unavailable
from alder.v1 import leaf_pb2


def check_freshness(
    scans: Sequence[leaf_pb2.ShardScan], reported: Mapping[int, PositionVector]
) -> None:
    """Raises AlderError if the response to a hedged request may be too old for the query.

    The response must have reached the positions that the original replica reported, because only
    those positions are known to be fresh enough.
    """
    if not all(
        PositionVector.from_proto(one.positions).reaches(reported[one.shard]) for one in scans
    ):
        raise unavailable(
            "the replica that received the hedged request is behind the original replica"
        )


def can_replace(
    request: leaf_pb2.FragmentRequest,
    sole: bool,
    joined: Route | None,
    leaf: str,
    others: list[str],
) -> bool:
    """True if the combined responses of ``others`` are equivalent to the response of ``leaf``."""
    if request.joined.latest:
        return False  # The other replicas may be staler than the query allows.
    if joined is not None:
        shards = joined.collection.shards_by_leaf()[leaf]
        return len(others) == 1 and all(others[0] in joined.spares(one, leaf) for one in shards)
    # A leaf that has all shards returns final groups, and the top-N search keeps its bounds per
    # leaf. In both cases only a single leaf can replace the original leaf.
    return len(others) == 1 or not (sole or request.fragment.aggregation.HasField("top"))
