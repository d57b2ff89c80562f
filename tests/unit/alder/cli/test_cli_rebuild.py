"""Which positions a new copy must reach before it replaces the old copy of a collection."""

from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from alder.catalog.model import Collection, Shard, Snapshot, next_name
from alder.catalog.positions import PositionVector
from alder.cli.commands import rebuild
from alder.client import ClusterStatus
from alder.v1 import catalog_pb2, query_pb2


def status(at: int, end: int, damage: str) -> ClusterStatus:
    new = next_name("c")
    copies = {name: Collection(name, 1, shards=(Shard(0, 0, 4096, "a"),)) for name in ("c", new)}
    message = query_pb2.StatusResponse(catalog=Snapshot(1, copies).to_proto())
    shards = message.leaves.add(node_id="a").shards
    shards.add(collection=new, positions=PositionVector({("log", 0): at}).to_proto())
    if damage:
        shards.add(collection="c", damage=damage)
    message.lags.add(collection=new, source="log", end_offset=end)
    return ClusterStatus.from_proto(message)


@pytest.mark.parametrize("damage", ["", "a wrong checksum"])
def test_the_first_known_end_is_the_target(damage: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rebuild, "POLL_S", 0)
    connection = Mock()
    lines = rebuild.building(connection, "c", None)
    for at, end, line in [(1, -1, "1 of ? records"), (2, 5, "2 of 5 records"), (5, 9, None)]:
        connection.status.return_value = status(at, end, damage)
        assert next(lines, None) == line
    assert connection.rebuild.call_args.args == ("c", catalog_pb2.REBUILD_STEP_FINISH)


def replicated(old: dict[str, int], new: dict[str, int]) -> ClusterStatus:
    shards = (Shard(0, 0, 4096, "a", ("b",)),)
    copies = {name: Collection(name, 1, shards=shards) for name in ("c", next_name("c"))}
    message = query_pb2.StatusResponse(catalog=Snapshot(1, copies).to_proto())
    for leaf in old:
        told = message.leaves.add(node_id=leaf).shards
        for name, at in zip(copies, (old[leaf], new[leaf]), strict=True):
            told.add(collection=name, positions=PositionVector({("log", 0): at}).to_proto())
    return ClusterStatus.from_proto(message)


def test_all_responding_replicas_must_reach_the_furthest_position(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(rebuild, "POLL_S", 0)
    connection = Mock()
    lines = rebuild.building(connection, "c", None)
    for old, new, line in [
        ({}, {}, "waiting for a, b: no answer; see `alder status`"),
        ({"a": 2, "b": 9}, {"a": 9, "b": 4}, "4 of 9 records"),
        ({"b": 9}, {"b": 9}, None),
    ]:
        connection.status.return_value = replicated(old, new)
        assert next(lines, None) == line


@pytest.mark.parametrize("options", [["--retain", "0 days"], ["--abort", "--history", "none"]])
def test_misleading_options_are_refused(options: list[str]) -> None:
    assert CliRunner().invoke(rebuild.rebuild, ["c", *options]).exit_code == 2
