"""Status never advises giving up records whose rows another replica has."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from aggregator.status import status
from alder.catalog.model import Collection, Node, Shard, Snapshot
from alder.errors import AlderError, Reason
from alder.v1 import catalog_pb2, common_pb2, leaf_pb2, log_pb2, tailer_pb2
from tailer.sources.log.source import LogSource
from tailer.sources.model import ReadLimits


def messages(lost_leaves=(), **progress):
    def leaf(name):
        response = leaf_pb2.DescribeLeafResponse(node_id=name)
        if name in lost_leaves:
            lost = {"state": "cannot_refill", "message": "accept-loss"}
            part = f"shard 0 on {name}"
            response.problems.append(common_pb2.Problem(collection="t", part=part, **lost))
        return SimpleNamespace(describe=AsyncMock(return_value=response))

    reports = [tailer_pb2.PartitionProgress(collection="t", source="log", **progress)]
    described = AsyncMock(return_value=tailer_pb2.DescribeTailerResponse(partitions=reports))
    directory = SimpleNamespace(leaf=leaf, tailer=lambda _: SimpleNamespace(describe=described))
    log = SimpleNamespace(offsets=AsyncMock(return_value=log_pb2.OffsetsResponse()))
    snapshot = Snapshot(
        collections={"t": Collection("t", 1, shards=(Shard(0, 0, 1, "a", ("b",)),))},
        nodes={"r": Node("r", catalog_pb2.NODE_ROLE_TAILER, "", live=True)},
    )
    response = asyncio.run(status(snapshot, directory, log, None, 0, 60))
    return [one.message for one in response.problems]


def test_a_replica_behind_the_start_of_the_log_is_copied_and_not_sought():
    trimmed = AlderError(Reason.OUT_OF_RANGE, "trimmed", begin_offset="50")
    log = SimpleNamespace(read=AsyncMock(side_effect=trimmed))
    with pytest.raises(AlderError, match="seek log earliest") as caught:
        asyncio.run(LogSource(log, "t", "", 0, ReadLimits(1, 1, 1, 1), lambda: 1).read(0, 0))
    error = f"shard 0 on a falls behind: {caught.value.message}"
    [message] = messages(replica_error=error)
    assert message.startswith("shard 0 on a falls behind: offsets 0 to 49 were removed")
    assert ("seek" in message, "another replica has their rows" in message) == (False, True)
    # For a paused source, the tailer does not say whether any replica is healthy.
    assert messages(replica_error=error, paused=True) == [error]


def test_a_loss_is_offered_only_if_no_replica_is_healthy():
    [message] = messages(["a"])
    assert "another replica has their rows" in message
    assert messages(["a", "b"]) == ["accept-loss"] * 2
