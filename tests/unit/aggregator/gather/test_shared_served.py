"""The processes of an aggregator node see each other's served positions."""

import copy

from aggregator.gather.served import Served
from aggregator.gather.shared_served import ServedJournal, SharedServed
from alder.catalog.positions import PositionVector
from alder_common.processes import shared_journal


def at(offset: int) -> PositionVector:
    return PositionVector({("log", 0): offset})


def test_positions_reach_all_processes_and_never_decrease(monkeypatch) -> None:
    monkeypatch.setattr(shared_journal, "COMPACT_BYTES", 2_000)
    journal = ServedJournal()
    # Like a fork, a shallow copy shares the file and the bounds.
    one, other, late = (SharedServed(copy.copy(journal)) for _ in range(3))
    one[7] = Served({(0, 9): at(1)}, at(1))
    for offset in range(1, 200):
        writer, reader = (one, other) if offset % 3 else (other, one)
        writer[1] = Served({**writer[1].cuts, (offset % 2, 9): at(offset)}, at(offset))
        reader[1] = Served({(0, 9): at(0)}, at(0))
        assert reader[1].front == reader[1].cuts[offset % 2, 9] == at(offset)
    assert late[1] == one[1] == Served({(0, 9): at(198), (1, 9): at(199)}, at(199))
    assert late[7].front == at(1)
    assert journal._bounds[1] - journal._bounds[0] < 4_000
