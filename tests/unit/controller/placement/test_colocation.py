"""The members of a colocation group keep one shard map, through every kind of job."""

import random
from contextlib import suppress
from dataclasses import replace

import pytest
from cluster_model import Copy, ModelCluster

from alder.catalog.baseline import KeyForm
from alder.catalog.model import next_name
from alder.errors import AlderError
from alder.states.jobs import JobKind, JobState, Step
from alder.v1 import catalog_pb2, log_pb2
from controller.changes import PutCollection
from controller.collections import rebuild
from controller.collections.creation import created
from controller.collections.redefinition import redefined
from controller.placement.colocation import strays
from controller.settings import ControllerSettings


def grouped(replicas=1, shards=4):
    cluster = ModelCluster("a0", "a1", "b0")
    cluster.create(shards, replicas, group=7)
    cluster.create(1, name="between")
    for name in "uv":
        cluster.create(0, replicas, name, group=7)
    return cluster


def random_job(cluster, rng):
    shards, leaf = [one.shard for one in cluster.t.shards], rng.choice(cluster.live)
    at = rng.randrange(len(shards))
    match rng.randrange(5):
        case 0:
            return cluster.plan(JobKind.MOVE, shards[at], to_leaf=leaf)
        case 1:
            return cluster.plan(JobKind.SPLIT, shards[at])
        case 2:
            return cluster.plan(JobKind.MERGE, *shards[at : at + 2])
        case 3:
            return cluster.plan(JobKind.DRAIN, from_leaves=[leaf], max_concurrent=1)
    cluster.add(f"c{len(cluster.disks)}")
    return cluster.plan(JobKind.REBALANCE, by=rng.randrange(4))


@pytest.mark.parametrize("seed", range(12))
def test_no_commit_of_a_job_separates_a_group(seed, monkeypatch):
    rng, cluster = random.Random(seed), grouped(1 + seed % 2)
    commit = cluster.commit

    def checked(*changes):
        commit(*changes)
        assert not strays(cluster.state.snapshot)

    monkeypatch.setattr(cluster, "commit", checked)
    for step in range(250):
        if not step % 12:
            with suppress(AlderError):
                cluster.submit(random_job(cluster, rng))
        cluster.control()
        for leaf in rng.sample(cluster.live, len(cluster.live) * 2 // 3):
            cluster.work(leaf, rng if seed % 3 else None)
    assert cluster.run().has_ended
    assert cluster.t.epoch > 2


def test_a_wrong_copy_of_one_member_undoes_the_move_of_all():
    cluster = grouped(shards=1)
    cluster.submit(cluster.plan(JobKind.MOVE, 0, to_leaf="b0", max_concurrent=1))
    assert [one.step for one in cluster.run(1).operations] == [Step.COPYING] * 3
    cluster.disks["b0"][3, 0] = Copy(wrong=True)
    job = cluster.run()
    assert (job.state, cluster.t.epoch) == (JobState.FAILED, 1)
    assert job.operations[0].detail.startswith("it is colocated with u: the digests differ")


def test_a_lost_leaf_is_replaced_by_the_same_leaf_for_all_members():
    cluster = grouped(replicas=2)
    cluster.add("c0", "c1")
    cluster.set_live("a0", False, lost=True)
    cluster.submit(cluster.plan_repair())
    cluster.run()
    assert "a0" not in cluster.t.shards_by_leaf()
    assert not strays(cluster.state.snapshot)


def test_a_rebalance_weighs_a_group_as_all_its_members():
    cluster = grouped(shards=6)
    cluster.add("c0", "c1", "c2")
    cluster.submit(cluster.plan(JobKind.REBALANCE))
    cluster.run()
    assert sorted(cluster.counts().values()) == [3, 3, 3, 3, 3, 4]


@pytest.mark.parametrize(("own", "theirs"), [(4, 4), (1, 5), (7, 2), (3, 4)])
def test_a_member_with_another_shard_map_is_brought_back(own, theirs):
    cluster = ModelCluster("a0", "a1", "b0")
    cluster.create(theirs, 2, group=7)
    before = cluster.t
    cluster.add("b1")
    cluster.create(own, 2, "restored", group=7)
    assert strays(cluster.state.snapshot)
    for _ in range(20):
        if (job := cluster.plan_alignment()).operations:
            cluster.submit(job)
            assert cluster.run().state is JobState.DONE
    assert (strays(cluster.state.snapshot), cluster.t) == ([], before)


def create(cluster, name, **fields):
    request = catalog_pb2.CreateCollectionRequest(name=name, **fields)
    topic = log_pb2.CreateTopicResponse(topic_id=name, partitions=1)
    cluster.commit(*created(cluster.state, request, topic, ControllerSettings()))
    return cluster.state.snapshot.collections[name]


def begin_rebuild(cluster, name, shards=0, colocate_with=None, **fields):
    serving = cluster.state.snapshot.collections[name]
    wanted = redefined(serving, catalog_pb2.RebuildRequest(**fields), 0)
    cluster.commit(*rebuild.begun(cluster.state, wanted, shards, colocate_with))
    return cluster.state.snapshot.collections[next_name(name)]


def test_a_collection_joins_a_group_when_it_is_created_or_rebuilt():
    cluster = ModelCluster("a0", "a1", "b0")
    create(cluster, "t", shard_by_path="user", shards=5, replicas=2)
    create(cluster, "late", shards=1)
    users = create(cluster, "users", key_path="name", colocate_with="t")
    late = begin_rebuild(cluster, "late", colocate_with="users", shard_by_path="who")
    for one in (users, late, begin_rebuild(cluster, "users")):
        assert (one.group, one.shards, one.replicas) == (cluster.t.group, cluster.t.shards, 2)
    assert cluster.t.group
    with pytest.raises(AlderError, match="leave the group"):
        begin_rebuild(cluster, "t", shards=2)
    left = begin_rebuild(cluster, "t", shards=2, colocate_with="")
    assert (left.group, len(left.shards)) == (0, 2)


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"colocate_with": "t"}, "new can't be colocated"),
        ({"colocate_with": "plain", "key_path": "k"}, "plain can't be colocated"),
        ({"colocate_with": "old", "key_path": "k"}, "alder rebuild old"),
        ({"colocate_with": "tt", "key_path": "k"}, "tt"),
        ({"colocate_with": "t", "key_path": "k", "shards": 3}, "leave --shards out"),
        ({"colocate_with": "t", "key_path": "k", "replicas": 3}, "leave --replicas out"),
    ],
)
def test_what_can_not_be_colocated_is_refused(fields, message):
    cluster = ModelCluster("a0", "a1")
    create(cluster, "t", shard_by_path="user")
    create(cluster, "plain")
    old = replace(create(cluster, "old", shard_by_path="user"), key_form=KeyForm.TEXT)
    cluster.commit(PutCollection(old))
    with pytest.raises(AlderError, match=message):
        create(cluster, "new", **fields)


def test_a_rebuild_does_not_change_what_a_key_is_made_of():
    cluster = ModelCluster("a0")
    create(cluster, "t", key_path="id")
    with pytest.raises(AlderError, match="which documents of t replace each other"):
        begin_rebuild(cluster, "t", shard_by_path="tenant")
