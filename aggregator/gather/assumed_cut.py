"""Reads a collection in one round of calls, without first asking for positions and schemas.

The first fragment request says which schema the plan assumes for each shard, and the leaves check
that. If the cut is *open*, each leaf reads at its own newest positions and reports them. The lowest
of these become the cut, which is the one that a positions request would have given. A leaf that was
ahead of it is asked again, so the result is that of one cut (invariant I4).
"""

from collections.abc import Callable, Mapping, Sequence, Set
from dataclasses import dataclass

from aggregator.gather.answers import Answer
from alder.catalog.positions import PositionVector, cut
from alder.v1 import leaf_pb2


@dataclass(slots=True)
class AssumedCut:
    """The cut of one collection in one attempt of a query.

    While ``is_open``, ``at`` has the positions that the cut must reach. ``confirm`` is called with
    the cut once the leaves have confirmed it, and with the shards that did.
    """

    fingerprints: Mapping[int, int]
    at: PositionVector
    is_open: bool
    confirm: Callable[[PositionVector, Set[int]], None]
    is_confirmed: bool = False

    def add_to(self, request: leaf_pb2.FragmentRequest) -> None:
        """Completes a request whose shards are set."""
        request.at.CopyFrom(self.at.to_proto())
        if not self.is_confirmed:
            request.assumed.schemas.extend([self.fingerprints[one] for one in request.shards])
            request.assumed.reads_newest = self.is_open

    def close(self, answers: Mapping[str, Sequence[Answer]]) -> list[str]:
        """Fixes the cut from the first responses. Returns the leaves that must be asked again."""
        trailers = [(leaf, one.trailer) for leaf, own in answers.items() for one, _ in own]
        ahead: dict[str, None] = {}
        if self.is_open:
            read = [
                (leaf, cut(PositionVector.from_proto(one.positions) for one in trailer.shards))
                for leaf, trailer in trailers
            ]
            self.at = cut(at for _, at in read)
            ahead = {leaf: None for leaf, at in read if not self.at.reaches(at)}
        self.is_open, self.is_confirmed = False, True
        self.confirm(self.at, {one.shard for _, trailer in trailers for one in trailer.shards})
        return [*ahead]
