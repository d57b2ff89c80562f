"""No query fails or is wrong while replicas move, split and die during ingest.

``--long -s`` runs the full size, and prints latencies.
"""

import itertools
import random
import time
from collections.abc import Iterator

import numpy as np
import pytest
from checked_load import CheckedLoad
from replicated import Replicated, replicated


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Replicated]:
    with replicated(tmp_path_factory.mktemp("cluster"), {}) as started:
        yield started


def four_clients(cluster: Replicated, name: str, long: bool) -> CheckedLoad:
    load = CheckedLoad(
        cluster.deployment.target, name, 5_000 if long else 1_000, policies=(None,) * 4, pause_s=0.1
    )
    load.create(20_000, shards=2, replicas=2, shard_by_path="n")
    return load


def finish(cluster: Replicated, load: CheckedLoad) -> None:
    print(load.summary())
    load.check()
    assert load.failures == []
    cluster.check_nothing_left(load.collection)
    cluster.connection.drop_collection(load.collection)


def test_moves_and_splits(cluster: Replicated, pytestconfig: pytest.Config) -> None:
    """Each job is followed by an equally long period without a job, as a latency baseline."""
    long, rng = pytestconfig.getoption("--long"), random.Random(0)
    took_ms: dict[str, list[float]] = {"move": [], "split": [], "calm": []}
    for number in range(10 if long else 1):
        turns = []
        with four_clients(cluster, f"events{number}", long) as load:
            load.wait_for_answers(40)
            for kind in ["move", "move", "split"] * (5 if long else 1):
                began_s = time.monotonic()
                cluster.run(cluster.plan(kind, load.collection, rng))
                cluster.check_digests()
                ended_s = time.monotonic()
                time.sleep(long * (ended_s - began_s))
                turns += [(kind, began_s, ended_s), ("calm", ended_s, time.monotonic())]
        for kind, begin, end in turns:
            took_ms[kind] += [
                1e3 * one.took_s for one in load.answers if begin <= one.began_s < end
            ]
        finish(cluster, load)
        took_ms["jobs"] = took_ms["move"] + took_ms["split"]
        assert took_ms["jobs"]
        for kind, times in took_ms.items() if long else ():
            p50, p99 = np.percentile(times, [50, 99])
            print(f"{kind}: {len(times)} questions so far, p50 {p50:.0f} ms, p99 {p99:.0f} ms")


def test_one_of_two_replicas_is_killed(cluster: Replicated, pytestconfig: pytest.Config) -> None:
    long = pytestconfig.getoption("--long")
    with four_clients(cluster, "events", long) as load:
        leaves = sorted(leaf for shard, leaf in cluster.placed("events") if shard == 0)
        for leaf in itertools.islice(itertools.cycle(leaves), 20 if long else 2):
            next_s = time.monotonic() + 30 * long
            cluster.deployment.processes[leaf].kill()
            load.wait_for_answers(150 if long else 10)
            load.wait_for_all()
            cluster.deployment.processes[leaf].start()
            cluster.wait_until_whole("events")
            cluster.check_digests()
            time.sleep(max(0, next_s - time.monotonic()))
    print("p50, p99, max:", np.percentile([1e3 * a.took_s for a in load.answers], [50, 99, 100]))
    finish(cluster, load)


def test_one_of_two_replicas_hangs(cluster: Replicated) -> None:
    connection, sql = cluster.connection, "SELECT count(*), sum(n) FROM frozen"
    connection.create_collection("frozen", shards=2, replicas=2)
    token = connection.append("frozen", [{"n": n} for n in range(1_000)])
    cluster.wait_until_whole("frozen")

    def took_ms() -> list[int]:
        times_s = [time.monotonic()]
        for _ in range(10):
            assert connection.execute(sql, min_positions=token).fetchall() == [(1_000, 499_500)]
            times_s.append(time.monotonic())
        return [round(1e3 * one) for one in np.diff(times_s)]

    for leaf in sorted(leaf for shard, leaf in cluster.placed("frozen") if shard == 0):
        print("ms before:", took_ms())
        cluster.deployment.processes[leaf].pause()
        try:
            print(f"ms while {leaf} hangs:", took_ms())
        finally:
            cluster.deployment.processes[leaf].resume()
    connection.drop_collection("frozen")
