"""Advances, from a tailer's stream to the shards of a real leaf."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from leaf_model import NODE, StillCatalog, ask, push, rows_bytes, with_leaf
from waiting import until

from alder.catalog.positions import PositionVector
from alder.v1 import leaf_pb2
from leaf.rows.push_acceptance import AcceptanceState, PushHeader, decide
from leaf.service import Leaf
from tailer.partition.advances import Advances
from tailer.partition.events import Advance, Advanced, AdvanceFailed, ReplicaId, Slice
from tailer.settings import TailerSettings
from tailer.sources.model import Range

NEVER_S = 3_600.0
REPLICAS = frozenset({ReplicaId(0, NODE)})


class Sender:
    """Sends advances of shard 0, and is also the directory that counts their requests."""

    def __init__(self, leaf: Leaf, interval_s: float) -> None:
        self.requests: list[leaf_pb2.AdvanceRequest] = []
        self.events: list[Advanced | AdvanceFailed] = []
        self._leaf = leaf
        self._reports = [self.events.append, lambda event: self.events.append(event)]
        settings = TailerSettings(advance_interval_s=interval_s, slow_leaf_s=NEVER_S)
        self.advances = Advances(self, settings)

    def leaf(self, node_id: str) -> Sender:
        return self

    def advance(self, requests: AsyncIterator) -> AsyncIterator:
        return self._leaf.advance(self.requests.append(one) or one async for one in requests)

    def send(self, empty_from: int, end: int, partition: int = 0, **fields: int) -> None:
        message = push({0: b""}, end - 1, end, partition=partition, **fields)
        message.shards[0].empty_offsets = end - 1 - empty_from
        effect = Advance(NODE, Range(end - 1, end), (Slice(0, end - 1),))
        self.advances.send(effect, message, self._reports[partition])


def position(leaf: Leaf, partition: int = 0) -> int:
    return leaf.open_shards()[1, 0].view.positions["log", partition]


def test_the_first_advance_goes_at_once_and_later_ones_share_a_request(tmp_path: Path) -> None:
    async def body(leaf: Leaf, catalog: StillCatalog) -> None:
        sender = Sender(leaf, NEVER_S)
        sender.send(0, 1)
        await until(lambda: sender.events == [Advanced(REPLICAS, 1)])
        for end in range(2, 50):
            sender.send(1, end)
            sender.send(0, end, partition=1)
            await asyncio.sleep(0)
        assert position(leaf) == 1
        # Only the waiting query can end the interval.
        wanted = PositionVector({("log", 0): 49, ("log", 1): 49}).to_proto()
        request = leaf_pb2.PositionsRequest(
            collection="c", collection_id=1, min_positions=wanted, wait_ms=60_000
        )
        assert (await leaf.positions(request)).shards[0].positions == wanted
        assert [len(one.pushes) for one in sender.requests] == [1, 2]
        await sender.advances.close()

    async def after_restart(leaf: Leaf, catalog: StillCatalog) -> None:
        assert (position(leaf), position(leaf, 1)) == (49, 49)

    with_leaf(tmp_path, body)
    with_leaf(tmp_path, after_restart)


def test_a_push_may_overtake_advances(tmp_path: Path) -> None:
    async def body(leaf: Leaf, catalog: StillCatalog) -> None:
        rows = push({0: rows_bytes({7: {"a": 1}})}, 7, 8)
        rows.shards[0].empty_offsets = 7
        assert (await leaf.apply(rows)).shards[0].status == leaf_pb2.APPLY_STATUS_APPLIED
        sender = Sender(leaf, 0.0)
        sender.send(0, 7)
        await until(lambda: sender.events == [Advanced(REPLICAS, 7)])
        assert position(leaf) == 8
        assert (await ask(leaf, "SELECT count(*) n FROM rows"))[0].to_pylist() == [{"n": 1}]
        await sender.advances.close()

    with_leaf(tmp_path, body)


@pytest.mark.parametrize("fields", [{}, {"epoch": 2}, {"collection_id": 2}])
def test_an_advance_that_a_push_could_not_make_fails(tmp_path: Path, fields: dict) -> None:
    async def body(leaf: Leaf, catalog: StillCatalog) -> None:
        sender = Sender(leaf, 0.0)
        sender.send(0 if fields else 3, 9, **fields)
        await until(lambda: sender.events == [AdvanceFailed(REPLICAS)])
        assert position(leaf) == 0
        await sender.advances.close()

    with_leaf(tmp_path, body)


def test_advances_wait_for_a_locked_shard_and_fail_when_their_stream_ends(tmp_path: Path) -> None:
    async def body(leaf: Leaf, catalog: StillCatalog) -> None:
        sender = Sender(leaf, NEVER_S)
        with leaf.open_shards()[1, 0]._replica.lock:
            sender.send(0, 1)
            await until(lambda: sender.requests)
        await until(lambda: sender.events)
        sender.send(1, 2)
        leaf.advances.end_streams()
        await until(lambda: sender.events == [Advanced(REPLICAS, 1), AdvanceFailed(REPLICAS)])

    with_leaf(tmp_path, body)


@pytest.mark.parametrize(("generation", "is_accepted"), [(2, True), (1, False)])
def test_empty_offsets_do_not_join_two_histories(generation: int, is_accepted: bool) -> None:
    key = "log", 0
    state = AcceptanceState(1, 1, PositionVector({key: 5}), leader_epochs={key: generation})
    header = PushHeader(1, 1, *key, "t", 8, 9, leader_epoch=2, empty_offsets=6)
    assert decide(state, header).accepted == is_accepted
