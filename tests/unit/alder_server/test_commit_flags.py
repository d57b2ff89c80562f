"""A collection has the flag for commits from before the first one until it has become quiet."""

import asyncio
from types import SimpleNamespace

from controller_scenario import beat, create, use
from log_scenario import message, stream

from alder.protocol import PROTOCOL
from alder.v1 import catalog_pb2, leaf_pb2, log_pb2
from alder_server.nodes import commit_flags
from alder_server.nodes.commit_flags import CommitFlags


class Leaf:
    """Both shards of the collection, which have ``synced`` records of partition 0 on disk."""

    synced = 0

    async def replicas(self, request, timeout_s):
        needs = {"synced": {"positions": [{"source": "log", "next_offset": self.synced}]}}
        return leaf_pb2.ReplicasResponse(
            replicas=[{"shard": n, "log_needs": needs} for n in (0, 1)]
        )


async def start(controller, log):
    await beat(controller, "leaf")
    await create(controller, "t")
    leaf = Leaf()
    follower = SimpleNamespace(wait_until=lambda *_: asyncio.sleep(0))
    flags = CommitFlags(controller, log, follower, SimpleNamespace(leaf=lambda _: leaf), print)
    log.announcer = flags.announce
    return flags, leaf


async def commit(log, *values):
    request = message(*values)
    request.commit.last = True
    await log.append(stream(request))


def test_the_flag_lasts_until_all_replicas_have_the_last_commit(tmp_path, monkeypatch):
    async def scenario(controller, log):
        def has_flag():
            return controller.snapshot.collections["t"].has_commits

        flags, leaf = await start(controller, log)
        await commit(log, "1")
        assert not has_flag()
        await commit(log, "2", "3")
        revision = controller.snapshot.revision
        await commit(log, "4", "5")
        assert has_flag()
        assert controller.snapshot.revision == revision
        read = log_pb2.ReadRequest(topic="t", size_bytes_max=1)
        assert (await log.read(read)).commits_revision == revision
        leaf.synced = 5
        await flags.clear_quiet()
        assert has_flag()
        monkeypatch.setattr(commit_flags, "QUIET_S", 0)
        leaf.synced = 4
        await flags.clear_quiet()
        assert has_flag()
        leaf.synced = 5
        await flags.clear_quiet()
        assert not has_flag()
        await commit(log, "6", "7")
        assert has_flag()

    use(tmp_path, scenario)


def test_the_first_commit_waits_until_the_aggregators_know_of_it(tmp_path):
    async def scenario(controller, log):
        await start(controller, log)
        role = catalog_pb2.NODE_ROLE_AGGREGATOR
        node = catalog_pb2.Node(node_id="q", role=role, address="127.0.0.1:1", protocol=PROTOCOL)
        await controller.heartbeat(catalog_pb2.HeartbeatRequest(node=node))
        committing = asyncio.create_task(commit(log, "1", "2"))
        request = log_pb2.AwaitAnnouncementRequest(node_id="q")
        request.revision = (await log.await_announcement(request)).revision
        assert request.revision == controller.snapshot.revision
        assert log.topics.get("t").partitions[0].bounds.end == 0
        confirming = asyncio.create_task(log.await_announcement(request))
        await committing
        confirming.cancel()

    use(tmp_path, scenario)
