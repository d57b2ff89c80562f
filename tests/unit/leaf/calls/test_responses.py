"""What a leaf reports about a shard that another thread is changing."""

from alder.catalog.positions import PositionVector
from alder.v1 import leaf_pb2
from alder_common.catalog.schema import Schema
from leaf.calls.responses import positions_response
from leaf.format.keyspace import Counters
from leaf.rows.row_ids import Streams
from leaf.rows.tombstones import Tombstones
from leaf.segment.segment_list import Segments
from leaf.snapshot.view import ShardView


class CatchingUp:
    """A shard that receives its last rows right after its view is taken."""

    opening = 1
    missing = "is being built again"

    @property
    def view(self) -> ShardView:
        self.missing = ""
        positions = PositionVector({("log", 0): 5})
        return ShardView(
            Streams([("log", 0)], 0), positions, Segments(), (), Tombstones(), Schema(), Counters()
        )


def test_positions_from_before_the_end_of_a_refill_are_not_reported_as_complete() -> None:
    told = positions_response({(1, 0): CatchingUp()}, leaf_pb2.PositionsRequest(), reached=True)
    assert told.shards[0].incomplete == "is being built again"
