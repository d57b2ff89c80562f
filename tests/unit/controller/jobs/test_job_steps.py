"""Jobs end with all old replicas or all new ones, and never let a wrong copy serve."""

import random
from contextlib import suppress
from dataclasses import replace
from itertools import pairwise

import pytest
from cluster_model import END, Copy, ModelCluster

from alder.catalog.model import next_name
from alder.errors import AlderError, Reason
from alder.states.jobs import Job, JobKind, JobState, Step
from alder.v1 import cluster_pb2
from alder_common.catalog.slots import SLOTS
from controller import nodes
from controller.changes import PutCollection, RemoveCollection
from controller.jobs.scheduling import ENDED_JOBS_MAX, steered
from controller.jobs.shard_map import without


@pytest.fixture
def cluster() -> ModelCluster:
    """One shard on a0 and b0; a1 and b1 are empty."""
    made = ModelCluster("a0", "b0")
    made.create(1, 2)
    made.add("a1", "b1")
    return made


def begin_move(cluster: ModelCluster, **options: object) -> None:
    cluster.submit(cluster.plan(JobKind.MOVE, 0, to_leaf="a1", **options))


def steer(cluster: ModelCluster, state: JobState) -> None:
    cluster.commit(*steered(cluster.state.jobs[1], state))


def test_a_move_step_by_step(cluster: ModelCluster) -> None:
    begin_move(cluster)
    seen = {}
    for _ in range(10):
        step = cluster.run(1).operations[0].step
        on_their_way = [f"{one.leaf} {one.state.name}" for one in cluster.t.in_transit]
        seen[step.name] = (cluster.t.epoch, *cluster.t.shards[0].leaves, *on_their_way)
    assert list(seen.items()) == [
        ("COPYING", (1, "a0", "b0", "a1 JOINING")),
        ("CATCHING_UP", (1, "a0", "b0", "a1 JOINING")),
        ("VERIFYING", (1, "a0", "b0", "a1 JOINING")),
        ("DRAINING", (2, "b0", "a1", "a0 DRAINING")),
        ("DROPPING", (2, "b0", "a1", "a0 DROPPED")),
        ("DONE", (2, "b0", "a1")),
    ]
    assert cluster.plan(JobKind.MOVE, 0, to_leaf="a1").operations == ()


def test_a_copy_with_another_digest_never_serves(cluster: ModelCluster) -> None:
    before = cluster.t
    begin_move(cluster)
    cluster.disks["a1"][1, 0] = Copy(wrong=True)
    job = cluster.run()
    assert (job.state, cluster.t, cluster.disks["a1"]) == (JobState.FAILED, before, {})
    assert job.operations[0].detail == (
        "the digests differ between t/0 on a1 and the replica on b0"
    )


def test_the_old_replica_stays_while_it_is_needed(cluster: ModelCluster) -> None:
    begin_move(cluster, min_serving=2)
    cluster.set_live("b0", False)
    assert cluster.run(20).operations[0].step is Step.VERIFYING
    cluster.set_live("b0", True)
    steer(cluster, JobState.PAUSED)
    assert cluster.run(20).operations[0].step is Step.VERIFYING
    steer(cluster, JobState.RUNNING)
    cluster.readers = ["aggregator"]
    assert cluster.run(20).operations[0].step is Step.DRAINING
    assert cluster.disks["a0"]
    cluster.readers = []
    assert (cluster.run().state, cluster.disks["a0"]) == (JobState.DONE, {})


@pytest.mark.parametrize("rounds", range(7))
def test_a_cancelled_split_is_fully_done_or_fully_undone(
    cluster: ModelCluster, rounds: int
) -> None:
    cluster.submit(cluster.plan(JobKind.SPLIT, 0))
    in_time = cluster.run(rounds).operations[0].is_undecided
    steer(cluster, JobState.CANCELLING)
    expected = (JobState.CANCELLED, [0]) if in_time else (JobState.DONE, [1, 2])
    assert (cluster.run().state, [one.shard for one in cluster.t.shards]) == expected
    assert [shard for _, shard in cluster.disks["a0"]] == expected[1]
    assert cluster.t.unused_shard == 3


def test_a_repair_is_given_up_when_the_leaf_is_back(cluster: ModelCluster) -> None:
    cluster.set_live("a0", False, lost=True)
    cluster.submit(cluster.plan_repair())
    cluster.run(2)
    cluster.set_live("a0", True)
    assert cluster.run().operations[0].detail == "a0 is back"
    assert cluster.t.shards[0].leaves == ("a0", "b0")


def test_shards_without_any_replica_block_no_other_repair(cluster: ModelCluster) -> None:
    cluster.create(12, name="single")
    cluster.set_live("a0", False, lost=True)
    cluster.submit(cluster.plan_repair())
    assert [one.has_ended for one in cluster.run(20).operations] == [False] * 3 + [True]
    assert cluster.t.shards[0].leaves == ("b0", "a1")


def test_the_old_replica_serves_again_if_the_new_one_is_lost_at_once() -> None:
    cluster = ModelCluster("a0", "a1")
    cluster.create(1)
    cluster.readers = ["aggregator"]
    begin_move(cluster)
    cluster.run(10)
    cluster.readers = []
    cluster.set_live("a1", False)
    assert cluster.run(10).operations[0].step is Step.DRAINING
    cluster.set_live("a1", False, lost=True)
    assert cluster.run().state is JobState.FAILED
    assert (cluster.t.shards[0].leaves, cluster.disks["a0"]) == (("a0",), {(1, 0): Copy()})


def test_a_leaf_that_deletes_nothing_is_emptied_one_replica_at_a_time() -> None:
    cluster = ModelCluster("a0", "a1")
    cluster.create(6)
    cluster.submit(cluster.plan(JobKind.DRAIN, from_leaves=["a0"], max_concurrent=1))
    for _ in range(30):
        cluster.control()
        cluster.work("a1")
        assert len(cluster.t.fed_replicas()) <= 7
    assert cluster.counts() == {"a1": 6}


def test_a_job_ends_with_its_collection_and_old_jobs_are_forgotten(cluster: ModelCluster) -> None:
    begin_move(cluster)
    cluster.run(2)
    cluster.commit(RemoveCollection("t"))
    assert cluster.run().has_ended
    for _ in range(ENDED_JOBS_MAX):
        cluster.submit(Job(JobKind.REBALANCE))
        cluster.run()
    assert list(cluster.state.jobs) == list(range(2, ENDED_JOBS_MAX + 2))


@pytest.mark.parametrize(
    ("kind", "options", "outcome"),
    [
        (JobKind.SPLIT, {}, JobState.FAILED),
        (JobKind.MOVE, {"to_leaf": "a1"}, JobState.FAILED),
        (JobKind.DRAIN, {"from_leaves": ["a0"]}, JobState.DONE),
    ],
)
def test_a_job_whose_collection_is_gone_is_done_only_if_its_goal_is_reached(
    cluster: ModelCluster, kind: JobKind, options: dict, outcome: JobState
) -> None:
    cluster.submit(cluster.plan(kind, *([] if kind is JobKind.DRAIN else [0]), **options))
    cluster.run(1)
    steer(cluster, JobState.PAUSED)
    cluster.commit(RemoveCollection("t"))
    job = cluster.run()
    assert (job.state, job.operations[0].detail) == (outcome, "t was dropped or rebuilt")


def test_a_split_that_a_rebuild_would_discard_fails(cluster: ModelCluster) -> None:
    before = cluster.t.shards
    cluster.submit(cluster.plan(JobKind.SPLIT, 0))
    cluster.run(1)
    steer(cluster, JobState.PAUSED)
    cluster.create(1, 2, name=next_name("t"))
    job = cluster.run()
    assert (job.state, cluster.t.shards, cluster.t.in_transit) == (JobState.FAILED, before, ())
    assert "t is being rebuilt" in job.operations[0].detail


def test_a_plan_runs_once_and_not_when_it_is_out_of_date(cluster: ModelCluster) -> None:
    move = replace(cluster.plan(JobKind.MOVE, 0, to_leaf="a1"), plan_id="once")
    stale = cluster.plan(JobKind.SPLIT, 0), cluster.plan(JobKind.DRAIN, from_leaves=["a1"])
    for _ in "running", "done":
        assert cluster.submit(move) == 1
        for plan in stale:
            with pytest.raises(AlderError, match="out of date") as refused:
                cluster.submit(plan)
            assert refused.value.reason is Reason.CONFLICT
        cluster.run()


def test_a_leaf_is_forgotten_only_when_empty_and_stopped(cluster: ModelCluster) -> None:
    remove = cluster_pb2.ChangeNodeRequest(node_id="a0", change=cluster_pb2.NODE_CHANGE_REMOVE)
    with pytest.raises(AlderError, match="alder drain a0"):
        nodes.changed(cluster.state, remove)
    heartbeat = cluster.state.snapshot.nodes["a0"]
    cluster.submit(cluster.plan(JobKind.DRAIN, from_leaves=["a0"]))
    cluster.run()
    cluster.commit(*nodes.announced(cluster.state.snapshot, heartbeat, 10))
    assert "a0" not in cluster.create(8, name="u").shards_by_leaf()
    with pytest.raises(AlderError, match="stop it first"):
        nodes.changed(cluster.state, remove)
    cluster.set_live("a0", False)
    cluster.commit(*nodes.changed(cluster.state, remove))
    assert "a0" not in cluster.state.snapshot.nodes


def random_plan(cluster: ModelCluster, rng: random.Random) -> Job:
    shards, leaf = [one.shard for one in cluster.t.shards], rng.choice(list(cluster.disks))
    first = rng.randrange(len(shards))
    return rng.choice(
        [
            lambda: cluster.plan(JobKind.MOVE, shards[first], to_leaf=leaf),
            lambda: cluster.plan(JobKind.SPLIT, shards[first]),
            lambda: cluster.plan(JobKind.MERGE, *shards[first : first + 2]),
            lambda: cluster.plan(JobKind.REBALANCE),
            cluster.plan_repair,
        ]
    )()


def edited(plan: Job, rng: random.Random) -> Job:
    """Corrupts a plan, as a careless manual edit of a saved plan would."""
    side = rng.choice(["added", "removed"])
    if plan.automatic or not plan.operations:
        return plan
    first, *others = getattr(plan.operations[0], side)
    name = rng.choice(["shard", "slot_begin", "slot_end"])
    wrong = replace(first, **{name: getattr(first, name) + rng.choice([-1, 1])})
    begin = rng.choice([[], [first, first], [wrong], [replace(first, leaf="a0")]])
    return replace(plan, operations=(replace(plan.operations[0], **{side: (*begin, *others)}),))


def disturb(cluster: ModelCluster, rng: random.Random, plans: list[Job]) -> None:
    chance = rng.random()
    if chance < 0.2:
        plans.append(random_plan(cluster, rng))
    elif chance < 0.45 and plans:
        plan = plans.pop(rng.randrange(len(plans)))
        cluster.submit(edited(plan, rng) if rng.random() < 0.3 else plan)
    elif chance < 0.55:
        live = rng.random() < 0.75
        cluster.set_live(rng.choice(list(cluster.disks)), live, not live and rng.random() < 0.5)
    elif chance < 0.6 and cluster.state.jobs:
        job = rng.choice(list(cluster.state.jobs.values())[-3:])
        wanted = rng.choice([JobState.PAUSED, JobState.RUNNING, JobState.CANCELLING])
        cluster.commit(*steered(job, wanted))
    elif chance < 0.62:
        cluster.commit(PutCollection(replace(cluster.t, replicas=rng.randint(1, 3))))


def forget_deleted(cluster: ModelCluster) -> None:
    dropped = set(cluster.t.in_transit) - set(cluster.t.fed_replicas())
    gone = [one for one in dropped if (1, one.shard) not in cluster.disks[one.leaf]]
    cluster.commit(PutCollection(without(cluster.t, gone)))


def check_whole(cluster: ModelCluster, slots: dict[int, tuple[int, int]]) -> None:
    shards = cluster.t.shards
    assert (shards[0].slot_begin, shards[-1].slot_end) == (0, SLOTS)
    assert all(one.slot_end == other.slot_begin for one, other in pairwise(shards))
    serving = [one for shard in shards for one in shard.replicas]
    assert all(cluster.disks[one.leaf][1, one.shard] == Copy(END) for one in serving)
    known = [*serving, *cluster.t.in_transit]
    assert len({(one.leaf, one.shard) for one in known}) == len(known)
    for one in known:
        assert slots.setdefault(one.shard, own := (one.slot_begin, one.slot_end)) == own


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(60))
def test_whatever_happens_all_slots_are_served_and_nothing_is_left(seed: int) -> None:
    rng = random.Random(seed)
    cluster = ModelCluster("a0", "a1", "b0", "b1", "c0")
    cluster.create(3, 2)
    plans, slots = [], {}
    for _ in range(200):
        with suppress(AlderError):
            disturb(cluster, rng, plans)
        cluster.control()
        for leaf in cluster.live:
            if rng.random() < 0.7:
                cluster.work(leaf, rng)
        check_whole(cluster, slots)
    for leaf in cluster.disks:
        cluster.set_live(leaf, True)
        cluster.work(leaf)
    forget_deleted(cluster)
    for job in cluster.state.jobs.values():
        if job.state is JobState.PAUSED:
            cluster.commit(*steered(job, JobState.RUNNING))
    cluster.run()
    check_whole(cluster, slots)
    assert [job for job in cluster.state.jobs.values() if not job.has_ended] == []
    assert cluster.t.epoch > 1, "every plan was refused, so nothing was tried"
    assert cluster.t.in_transit == ()
    stored = {(leaf, shard) for leaf, disk in cluster.disks.items() for _, shard in disk}
    assert stored == {(one.leaf, one.shard) for one in cluster.t.fed_replicas()}
