"""What a leaf tells of a shard that another thread changes meanwhile."""

from types import SimpleNamespace

from alder.catalog.positions import PositionVector
from alder.catalog.schema import Schema
from alder.v1 import leaf_pb2
from leaf.calls.responses import positions_response


class CatchingUp:
    """Gets its last rows right after its view was taken."""

    opening = 1
    missing = "is being built again"

    @property
    def view(self) -> SimpleNamespace:
        self.missing = ""
        positions = PositionVector({("log", 0): 5})
        return SimpleNamespace(
            schema=Schema(), positions=positions, rows_stored=5, leader_epochs={}
        )


def test_positions_from_before_the_end_of_a_refill_do_not_pass_for_complete() -> None:
    told = positions_response({(1, 0): CatchingUp()}, leaf_pb2.PositionsRequest(), reached=True)
    assert told.shards[0].incomplete == "is being built again"
