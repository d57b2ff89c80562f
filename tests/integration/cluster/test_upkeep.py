"""What the controller's reconciler does and refuses to do, with real leaves in this process."""

import asyncio
import shutil
import threading
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock, patch

import pytest
from small_server import SETTINGS, TICK_S, Server, User, patiently, running, submit
from waiting import until

from alder.catalog.model import Node
from alder.catalog.policy import Policy
from alder.errors import AlderError
from alder.states.jobs import Job, JobKind, JobState, Step
from alder.v1 import catalog_pb2, cluster_pb2, proof_pb2, query_pb2
from alder_server.serve.standalone import Standalone
from controller.settings import ControllerSettings, PlacementSettings
from leaf.shard import write_set


@asynccontextmanager
async def server_with(data: Path, leaves: str, **placement: float):
    """A running server. ``leaves`` has one digit for each leaf that is started."""
    controller = ControllerSettings(lease_s=600, placement=PlacementSettings(**placement))
    with patch.object(Standalone, "leaf_ids", [f"leaf-{number}" for number in leaves]):
        async with running(data, settings=replace(SETTINGS, controller=controller)) as server:
            role, catalog = catalog_pb2.NODE_ROLE_LEAF, server.parts.controller
            await until(lambda: len(catalog.snapshot.live_nodes(role)) == len(leaves))
            yield server


async def expire_log(server: Server, offset: int) -> None:
    log = server.parts.log
    await log.exclusively(log._writes.truncate, log.topics.by_name["t"].partitions[0], offset)


async def filled(server: Server, keyed: bool = True) -> User:
    user = User(keyed)
    await user.create(server)
    await user.append(server, 100)
    await patiently(lambda: user.ask(server))
    return user


async def newest_job(server: Server) -> Job:
    listed = await server.parts.cluster.list_jobs(cluster_pb2.ListJobsRequest())
    return Job.from_proto(listed.jobs[-1]) if listed.jobs else Job(JobKind.MOVE)


async def ended(server: Server) -> Job:
    async def has_ended() -> bool:
        return (await newest_job(server)).has_ended

    await until(has_ended)
    return await newest_job(server)


async def waiting_for(server: Server, words: str, job_id: int = 1) -> None:
    async def says_so() -> bool:
        job = await newest_job(server)
        assert job.job_id < job_id or not job.has_ended, job.operations[0].detail
        return any(words in one.detail for one in job.operations)

    await until(says_so)


def placed(server: Server) -> dict[str, list[int]]:
    return server.parts.controller.snapshot.collections["t"].shards_by_leaf()


async def aggregator_says(server: Server, **said: object) -> None:
    node = Node("far", catalog_pb2.NODE_ROLE_AGGREGATOR, "").to_proto()
    await server.parts.controller.heartbeat(catalog_pb2.HeartbeatRequest(node=node, **said))


def test_an_old_replica_stays_until_no_query_can_use_it(tmp_path: Path) -> None:
    async def main() -> None:
        async with server_with(tmp_path, "01", grace_s=TICK_S) as server:
            user, controller = await filled(server), server.parts.controller
            await aggregator_says(server, revision_in_use=controller.snapshot.revision)
            await submit(server, JobKind.MOVE, shards=[0], to_leaf="leaf-1")
            await waiting_for(server, "queries on far")
            assert (await newest_job(server)).operations[0].step is Step.DRAINING
            assert (placed(server), await user.ask(server)) == ({"leaf-1": [0]}, True)
            assert (tmp_path / "leaf-0/1-t/0").exists()
            seek = catalog_pb2.ChangeSourcesRequest(collection="t", paused=True, seeks=[{}])
            with pytest.raises(AlderError, match="are being moved or created"):
                await controller.change_sources(seek)
            await aggregator_says(server, revision_in_use=controller.snapshot.revision)
            assert (await ended(server)).state is JobState.DONE
            assert not (tmp_path / "leaf-0/1-t/0").exists()
            await aggregator_says(server, leaving=True)
            await until(lambda: "far" not in controller.snapshot.nodes)

    asyncio.run(main())


def test_the_last_copy_is_kept_if_no_other_can_be_made(tmp_path: Path) -> None:
    async def main() -> None:
        async with server_with(tmp_path, "0") as server:
            user = await filled(server)
            await expire_log(server, 100)
        async with server_with(tmp_path, "1") as server:
            await submit(server, JobKind.DRAIN, from_leaves=["leaf-0"])
            await waiting_for(server, "waits for a source")
            assert placed(server) == {"leaf-0": [0]}
        async with server_with(tmp_path, "01") as server:
            assert (await ended(server)).state is JobState.DONE
            assert await user.ask(server)

    asyncio.run(main())


def test_a_replica_that_can_never_catch_up_does_not_replace_a_lost_one(tmp_path: Path) -> None:
    async def main() -> None:
        async with server_with(tmp_path, "01") as server:
            user = await filled(server)
            await server.rows("ALTER COLLECTION t SET REPLICAS 2")
            await ended(server)
        async with server_with(tmp_path, "0") as server:
            await user.append(server, 100)
            await patiently(lambda: user.ask(server))
            await expire_log(server, 200)
        async with server_with(tmp_path, "12", grace_s=2) as server:
            await waiting_for(server, "has not caught up", job_id=2)
        async with server_with(tmp_path, "0") as server:
            assert await user.ask(server)

    asyncio.run(main())


def test_a_move_is_rolled_back_if_its_target_dies_right_after_the_switch(tmp_path: Path) -> None:
    async def main() -> None:
        async with server_with(tmp_path, "01") as server:
            user = await filled(server)
            await expire_log(server, 100)
            await aggregator_says(server)
            await submit(server, JobKind.MOVE, shards=[0], to_leaf="leaf-1")
            await waiting_for(server, "queries on far")
        async with server_with(tmp_path, "0", grace_s=1) as server:
            assert (await ended(server)).state is JobState.FAILED
            assert await user.ask(server)

    asyncio.run(main())


def test_a_catalog_from_before_a_move_deletes_nothing(tmp_path: Path) -> None:
    async def main() -> None:
        async with server_with(tmp_path, "01") as server:
            user = await filled(server)
            await server.parts.controller.checkpoint(tmp_path / "older")
            await submit(server, JobKind.MOVE, shards=[0], to_leaf="leaf-1")
            assert (await ended(server)).state is JobState.DONE
        shutil.copy(tmp_path / "older", tmp_path / "catalog.sqlite")
        async with server_with(tmp_path, "01") as server:
            await patiently(lambda: user.ask(server))
        assert (tmp_path / "leaf-1/1-t/0").exists()

    asyncio.run(main())


def test_missing_and_diverged_replicas_are_reported(tmp_path: Path) -> None:
    async def main() -> None:
        async with server_with(tmp_path, "01", audit_interval_s=TICK_S) as server:
            user = await filled(server)
            await server.rows("ALTER COLLECTION t SET REPLICAS 3")
            assert (await ended(server)).state is JobState.DONE
            assert await server.problems_are([("shard 0", "under_replicated")])
            await server.rows("ALTER COLLECTION t SET REPLICAS 2")
            assert await server.problems_are([])
            with patch("leaf.shard.write_set.digest_rows", side_effect=range(99)):
                await user.append(server, 1)
                await until(lambda: server.problems_are([("shard 0", "diverged")]))
            with pytest.raises(AlderError, match="alder verify t --shard 0"):
                await server.rows("SELECT count(*) FROM t")
            request = query_pb2.ExecuteRequest(sql="SELECT count(*) FROM t")
            request.policy.CopyFrom(Policy(coverage_min=0.5).to_proto())
            with pytest.raises(AlderError, match=r"only 0.0 % of t .* have different rows"):
                await anext(server.aggregator.execute(request))
            assert (await server.rows("DESCRIBE t"))[0]

    asyncio.run(main())


async def diverge(server: Server, user: User, leaf: str) -> None:
    """Gives the replica on one leaf another digest for a new record."""
    [shard] = server.parts.leaves[leaf].open_shards().values()
    apply, real, wrong = shard.apply, write_set.digest_rows, threading.local()

    def apply_wrongly(*arguments):
        wrong.by = 1
        try:
            return apply(*arguments)
        finally:
            wrong.by = 0

    def digest_rows(*arguments):
        return real(*arguments) + getattr(wrong, "by", 0)

    before = shard.view.positions
    with (
        patch.object(shard, "apply", apply_wrongly),
        patch.object(write_set, "digest_rows", digest_rows),
    ):
        await user.append(server, 1)
        await until(lambda: shard.view.positions != before)


async def replicated(server: Server, count: int) -> User:
    user = await filled(server, keyed=False)
    await server.rows(f"ALTER COLLECTION t SET REPLICAS {count}")
    await until(lambda: len(placed(server)) == count)
    assert (await ended(server)).state is JobState.DONE
    return user


def digests(server: Server) -> list[int]:
    leaves = server.parts.leaves.values()
    return [one.view.counters.digest for leaf in leaves for one in leaf.open_shards().values()]


@pytest.mark.parametrize("evidence", ["majority", "damage"])
def test_a_replica_that_is_known_to_be_wrong_is_replaced(tmp_path: Path, evidence: str) -> None:
    async def main() -> None:
        leaves = "012" if evidence == "majority" else "01"
        async with server_with(tmp_path, leaves, audit_interval_s=TICK_S) as server:
            user = await replicated(server, len(leaves))
            if evidence == "damage":
                damaged = AsyncMock(return_value=proof_pb2.CheckStoredResponse(damage=["a block"]))
                server.parts.leaves["leaf-0"].prover.check_stored = damaged
            [right] = server.parts.leaves["leaf-1"].open_shards().values()
            await diverge(server, user, "leaf-0")
            await until(lambda: digests(server) == [right.view.counters.digest] * len(leaves))
            await until(lambda: server.problems_are([]))
            assert right in server.parts.leaves["leaf-1"].open_shards().values()
            assert await user.ask(server)

    asyncio.run(main())


def test_a_diverged_shard_is_not_copied_and_serves_again_once_one_replica_is_chosen(tmp_path):
    async def main() -> None:
        async with server_with(tmp_path, "012", audit_interval_s=TICK_S) as server:
            user = await replicated(server, 2)
            wrong, right = placed(server)
            await diverge(server, user, wrong)
            await until(lambda: server.problems_are([("shard 0", "diverged")]))
            await server.rows("ALTER COLLECTION t SET REPLICAS 3")
            await asyncio.sleep(10 * TICK_S)
            assert len(digests(server)) == 2
            request = cluster_pb2.DiscardReplicasRequest(
                collection="t", collection_id=1, wrong_leaves=[wrong, right]
            )
            with pytest.raises(AlderError, match="one right replica"):
                await server.parts.cluster.discard_replicas(request)
            request.right_leaves.append(request.wrong_leaves.pop())
            await server.parts.cluster.discard_replicas(request)
            await until(lambda: len(placed(server)) == 3)
            await until(lambda: server.problems_are([]))
            assert len(set(digests(server))) == 1
            assert await user.ask(server)

    asyncio.run(main())


@pytest.mark.parametrize("totals_compare", [True, False])
def test_digests_decide_whether_a_copy_serves(tmp_path: Path, totals_compare: bool) -> None:
    """If running digests are not comparable, the stored rows are compared. They match here."""

    async def main() -> None:
        async with server_with(tmp_path, "01") as server:
            user = await filled(server)
            await submit(server, JobKind.MOVE, shards=[0], to_leaf="leaf-1")
            job = await ended(server)
            assert (job.state, *placed(server)) == (
                (JobState.FAILED, "leaf-0") if totals_compare else (JobState.DONE, "leaf-1")
            )
            assert (tmp_path / "leaf-1/1-t/0").exists() is not totals_compare
            assert await user.ask(server)

    with (
        patch("controller.jobs.steps.agree", return_value=False),
        patch("controller.jobs.steps.totals_compare", return_value=totals_compare),
    ):
        asyncio.run(main())


def test_a_large_shard_is_split_and_spread_automatically(tmp_path: Path) -> None:
    async def main() -> None:
        async with server_with(tmp_path, "01", auto_interval_s=TICK_S, split_bytes=1) as server:
            user = await filled(server)
            await server.parts.cluster.set_auto_balance(cluster_pb2.AutoBalance(enabled=True))
            await until(lambda: len(placed(server)) == 2)
            assert await user.ask(server)
        async with server_with(tmp_path, "01") as server:
            told = await server.parts.cluster.describe_cluster(cluster_pb2.DescribeClusterRequest())
            assert told.auto_balance.enabled
            job = await ended(server)
            assert (job.state, job.automatic) == (JobState.DONE, True)

    asyncio.run(main())
