"""Two controllers over etcd and Kafka. The leader is killed, suspended and stopped under load."""

import re
import secrets
import shutil
import time

import pytest
from catalog_stores import Etcd
from checked_load import CheckedLoad
from elections import ask_cluster, leader_among, shared_cluster
from forensics import files_with
from jvm import free_port
from waiting import eventually

from alder.client import Error
from alder.v1 import cluster_pb2
from alder_common.backup.store import BackupStore
from alder_server.restoring import Request, restore

CONTROLLERS = ("controller-0", "controller-1")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory, kafka, catalog_stores):
    root = tmp_path_factory.mktemp("controllers")
    etcd = Etcd(root / "etcd", [free_port()])
    names = *CONTROLLERS, "leaf", "tailer", "aggregator"
    addresses = {name: f"127.0.0.1:{free_port()}" for name in names}
    log = f"kafka://{kafka.bootstrap}/{secrets.token_hex(4)}"
    deployment = shared_cluster(root, addresses, f"{etcd.url}/first", log)
    try:
        etcd.start()
        deployment.start()
        load = CheckedLoad(deployment.target, policies=(None,))
        load.create()
        yield root, deployment, addresses, load
    finally:
        for process in deployment.processes.values():
            process.kill()
        etcd.kill()


def wait_for_new_events(load):
    for _ in range(2):  # The first may have been acknowledged already.
        before = load.acknowledged
        eventually(lambda before=before: load.acknowledged > before, "an append")
    load.wait_for_all()


def split_a_shard(target):
    now = ask_cluster(target, "describe_cluster", cluster_pb2.DescribeClusterRequest())
    shard = now.catalog.collections[0].shards[0].shard
    wish = cluster_pb2.PlanJobRequest(kind="JOB_KIND_SPLIT", collection="events", shards=[shard])
    return ask_cluster(target, "submit_job", ask_cluster(target, "plan_job", wish))


def end_of(target, job):
    def state_if_ended():
        request = cluster_pb2.ListJobsRequest(job_id=job.job_id, wait_ms=5_000)
        (now,) = ask_cluster(target, "list_jobs", request).jobs
        return now.ended_us and now.state

    return eventually(state_if_ended, "the end of the job")


def test_another_controller_takes_over_and_nothing_is_lost(cluster):
    _, deployment, addresses, load = cluster
    faults = {"kill": "start", "pause": "resume", "stop": "start"}
    with load, deployment.connect() as connection:
        for fault, cure in faults.items():
            create = f"CREATE OR REPLACE VIEW before_{fault} AS SELECT n FROM events"
            eventually(lambda create=create: connection.execute(create), "a view", Error)
            leader = deployment.processes[eventually(lambda: leader_among(addresses), "a leader")]
            job = split_a_shard(deployment.target)
            began_s = time.monotonic()
            assert not getattr(leader, fault)()
            wait_for_new_events(load)
            print(f"{fault}: new events were answered after {time.monotonic() - began_s:.1f} s")
            getattr(leader, cure)()
            assert end_of(deployment.target, job) == cluster_pb2.JOB_STATE_DONE
        views = {row[0] for row in connection.execute("SHOW VIEWS").fetchall()}
    assert views == {f"before_{fault}" for fault in faults}
    load.check()
    assert load.failures == []


def test_status_and_nodes_show_the_leader_and_a_dead_standby(cluster):
    _, deployment, addresses, _ = cluster
    leader = eventually(lambda: leader_among(addresses), "a leader")
    (standby,) = set(CONTROLLERS) - {leader}

    def shows(state):
        printed = [deployment.alder(command).stdout for command in ("status", "nodes")]
        return (
            all(
                re.search(rf"^{name} +controller +{addresses[name]} +{word}", text, re.MULTILINE)
                for name, word in ((leader, "leader"), (standby, state))
                for text in printed
            )
            and printed[0]
        )

    assert "does not respond" not in eventually(lambda: shows("standby"), "both controllers")
    deployment.processes[standby].kill()
    status = eventually(lambda: shows("no answer"), "the dead controller")
    assert status.startswith(f"{standby}: unavailable: the controller does not respond")
    deployment.processes[standby].start()


def test_a_backup_of_the_catalog_is_restored_under_a_new_prefix(cluster):
    root, deployment, _, load = cluster
    backups = str(root / "backups")
    eventually(lambda: not deployment.alder("backup", "create", backups).returncode, "a backup")
    for name in CONTROLLERS:
        deployment.processes[name].kill()
    load.wait_for_all()
    for process in deployment.processes.values():
        process.kill()
    first = deployment.processes[CONTROLLERS[0]]
    restore(BackupStore(backups), root / first.name, Request(only=["catalog"]), print)
    with pytest.raises(AssertionError, match=r"there is a catalog in .*, and one in etcd"):
        first.start()
    file = root / f"{first.name}.toml"
    file.write_text(file.read_text().replace('/first"', '/second"'))
    for name in (first.name, "leaf", "tailer", "aggregator"):
        deployment.processes[name].start()
    with load:
        wait_for_new_events(load)
    load.check()


def test_each_leader_saves_to_object_storage_which_brings_the_cluster_back(
    tmp_path, kafka, catalog_stores
):
    etcd, store = Etcd(tmp_path / "etcd", [free_port()]), BackupStore(str(tmp_path / "store"))
    names = *CONTROLLERS, "leaf", "tailer", "aggregator"
    addresses = {name: f"127.0.0.1:{free_port()}" for name in names}
    log = f"kafka://{kafka.bootstrap}/{secrets.token_hex(4)}"
    deployment = shared_cluster(
        tmp_path, addresses, f"{etcd.url}/first", log, storage=store.location
    )
    try:
        etcd.start()
        deployment.start()
        (load := CheckedLoad(deployment.target, policies=(None,))).create()
        with deployment.connect() as connection:
            for number in range(2):
                leader = deployment.processes[
                    eventually(lambda: leader_among(addresses), "a leader")
                ]
                leader.kill()
                create = f"CREATE OR REPLACE VIEW after_{number}_kills AS SELECT n FROM events"
                eventually(lambda create=create: connection.execute(create), "a view", Error)
                leader.start()
        eventually(
            lambda: files_with(tmp_path / "store/points", "after_1_kills"), "a restore point"
        )
        for process in deployment.processes.values():
            process.kill()
            shutil.rmtree(tmp_path / process.name, ignore_errors=True)
        deployment = shared_cluster(
            tmp_path, addresses, f"{etcd.url}/second", log, storage=store.location
        )
        restore(store, tmp_path / CONTROLLERS[0], Request(only=["catalog"]), print)
        for name in (CONTROLLERS[0], "leaf", "tailer", "aggregator"):
            deployment.processes[name].start()
        with load:
            wait_for_new_events(load)
        load.check()
        with deployment.connect() as connection:
            assert connection.execute("SELECT count(*) FROM after_1_kills").fetchall() == [
                (load.acknowledged,)
            ]
    finally:
        for process in deployment.processes.values():
            process.kill()
        etcd.kill()
