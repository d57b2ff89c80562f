"""Frequent checks leave idle shards out, and tailers learn which shards were opened again."""

from pathlib import Path

from leaf_model import StillCatalog, push, rows_bytes, with_leaf
from waiting import until

from alder.v1 import leaf_pb2
from leaf.following import publisher
from leaf.node import open_shards
from leaf.service import Leaf


def test_a_push_publishes_only_its_own_shard(tmp_path: Path, monkeypatch) -> None:
    async def body(leaf: Leaf, catalog: StillCatalog) -> None:
        published = publisher.Publisher.of(tmp_path, [leaf.shards], lambda: catalog.snapshot)
        first, checked, choose = published.publish(checks_all=True), [], publisher.chosen
        await until(lambda: not any(one.needs_maintenance for one in leaf.open_shards().values()))
        with monkeypatch.context() as patch:
            patch.setattr(open_shards, "ACTIVE_S", -1.0)
            await until(lambda: not leaf.shards.active_keys())
        await leaf.apply(push({2: rows_bytes({0: {"a": 1}})}, 0, 1))

        def chosen(replicas, before):
            checked.extend(replicas)
            return choose(checked, before)

        monkeypatch.setattr(publisher, "chosen", chosen)
        assert published.publish() > first
        assert [key for key, _ in checked] == [(1, 2)]
        rows = [one.view.tail_rows for _, one in sorted(published._snapshot.shards.items())]
        assert rows == [0, 0, 1, 0]

    with_leaf(tmp_path, body, shards=4)


def test_a_reopened_shard_is_reported_once(tmp_path: Path) -> None:
    async def body(leaf: Leaf, catalog: StillCatalog) -> None:
        async def after(last: int) -> leaf_pb2.OpeningsResponse:
            return await leaf.openings(leaf_pb2.OpeningsRequest(after=last))

        first = await after(0)
        assert (await after(first.last)).collection_ids == []
        await leaf.shards.reopen((1, 0))
        second = await after(first.last)
        assert first.collection_ids == second.collection_ids == [1]
        assert (await after(second.last)).collection_ids == []

    with_leaf(tmp_path, body)
