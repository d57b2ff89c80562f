"""An aggregator remembers the cut at which each shard was read, and refuses older ones (I8)."""

import pytest

from aggregator.gather.coverage import LeafError
from aggregator.gather.served import Served
from aggregator.reads.plan import State
from alder.catalog.model import Collection, Shard
from alder.catalog.positions import PositionVector
from alder.errors import Reason
from alder_common.catalog.schema import Schema

EVENTS = Collection("ev", 1, shards=(Shard(0, 0, 2048, "leaf-0"), Shard(1, 2048, 4096, "leaf-1")))


def state(first: int, second: int, **told: object) -> State:
    positions = {0: PositionVector({("log", 0): first}), 1: PositionVector({("log", 0): second})}
    return State(positions, Schema(), **told)


def test_a_reopened_shard_must_reach_its_last_served_cut() -> None:
    served = Served()
    served.check(EVENTS, state(0, 0))
    cut = PositionVector({("log", 0): 10})
    served = served.with_cut(EVENTS, cut)
    assert served.behind(EVENTS, state(12, 9)) == {1: cut}
    with pytest.raises(LeafError, match=r"leaf-1 .*shard 1 .* offset 9 .* up to 10") as error:
        served.check(EVENTS, state(12, 9))
    assert error.value.reason is Reason.UNAVAILABLE
    assert error.value.shards == (1,), "a policy may do without it"
    served.check(EVENTS, state(12, 10))


def at(offset: int) -> PositionVector:
    return PositionVector({("log", 0): offset})


@pytest.mark.parametrize(
    "shards",
    [
        [Shard(1, 2048, 4096, "leaf-2")],
        [Shard(2, 2048, 3000, "leaf-1"), Shard(3, 3000, 4096, "leaf-1")],
        [Shard(2, 0, 4096, "leaf-0")],
    ],
    ids=["moved", "split", "merged"],
)
def test_new_shards_must_reach_the_cut_served_for_their_slots(shards: list[Shard]) -> None:
    half = Collection("ev", 1, shards=EVENTS.shards[1:])
    served = Served().with_cut(half, at(12), is_complete=False)
    served = served.with_cut(EVENTS, at(10))
    now = State({one.shard: at(11) for one in shards}, Schema())
    behind = served.behind(Collection("ev", 1, shards=tuple(shards)), now)
    assert behind == {one.shard: at(12) for one in shards}


def test_a_slow_query_on_another_replica_does_not_undo_a_later_cut() -> None:
    other = Collection("ev", 1, shards=(EVENTS.shards[0], Shard(1, 2048, 4096, "leaf-2")))
    served = Served().with_cut(EVENTS, at(12))
    served = served.with_cut(other, at(10))
    assert served.behind(other, state(12, 11)) == {1: at(12)}


def test_the_error_for_an_incomplete_shard_names_it() -> None:
    with pytest.raises(LeafError, match=r"leaf leaf-0 .*shard 0 is being filled"):
        Served().check(EVENTS, state(0, 5, incomplete={0: "is being filled"}))


def test_after_a_query_for_one_key_all_shards_of_a_cut_must_get_as_far() -> None:
    first, second = (Collection("ev", 1, shards=(one,)) for one in EVENTS.shards)
    served = Served().with_cut(EVENTS, at(10)).with_cut(first, at(12))
    assert served.behind(EVENTS, state(12, 11)) == {1: at(12)}
    assert served.behind(second, state(12, 11)) == {}
    assert served.behind(EVENTS, state(12, 11), at_one_cut=False) == {}
    with pytest.raises(LeafError, match=r"shard 1 .* other shards have served results up to 12"):
        served.check(EVENTS, state(12, 11))
