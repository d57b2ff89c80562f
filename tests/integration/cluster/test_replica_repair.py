"""No query fails while two replicas are repaired or moved, in a server with a query process."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from deployment import Deployment, standalone
from peer_leaves import flip_a_byte, text
from tampering import rewrite_segment, without_row
from waiting import eventually

from alder.client import Connection
from alder.states.jobs import Job, JobState


@dataclass
class User:
    server: Deployment
    connection: Connection
    root: Path
    count: int = 0

    def append_and_ask(self, count: int = 1) -> None:
        numbers = range(self.count, self.count + count)
        token = self.connection.append("t", [{"n": n, "s": text(n)} for n in numbers])
        self.count += count
        rows = self.connection.execute("SELECT n, s FROM t", min_positions=token).fetchall()
        assert sorted(rows) == [(n, text(n)) for n in range(self.count)]

    def works_until(self, check: Callable[[], object], what: str) -> None:
        eventually(lambda: self.append_and_ask() or check(), what)
        self.append_and_ask()

    def works_through(self, plan: Job) -> None:
        cluster = self.connection.cluster
        job = cluster.submit(plan)
        self.works_until(lambda: cluster.job(job).has_ended, "the end of the job")
        assert cluster.job(job).state is JobState.DONE, cluster.job(job)


@pytest.fixture(scope="module")
def user(tmp_path_factory: pytest.TempPathFactory) -> Iterator[User]:
    root = tmp_path_factory.mktemp("replicas")
    settings = {"seal_rows": 1000, "scrub_every_s": 0.5, "retry_s": 0.2, "merge_factor": 0}
    server = standalone(root, settings, leaves=2, query_processes=1)
    try:
        server.start()
        with server.connect() as connection:
            yield User(server, connection, root)
    finally:
        server.stop()


@pytest.fixture(autouse=True)
def filled(user: User) -> Iterator[None]:
    user.connection.create_collection("t", key_path="n", shards=1, replicas=2)
    user.count = 0
    user.append_and_ask(1000)
    yield
    user.connection.drop_collection("t")


def replicas(user: User) -> list[Path]:
    (collection,) = user.connection.collections()
    return sorted(user.root.glob(f"data/leaf-*/{collection.collection_id}-t/*"))


def test_a_flipped_byte_is_found_and_repaired_while_the_other_replica_serves(user: User) -> None:
    def copies() -> int:
        return (user.root / "serve.log").read_text().count("a new replica of shard 0")

    def described() -> list:
        return [shard for leaf in user.connection.status().leaves for shard in leaf.shards]

    def are_equal() -> bool:
        digests = [shard.digest for shard in described()]
        return digests == digests[:1] * 2 and not user.connection.status().problems

    eventually(lambda: [shard.segments for shard in described()] == [1, 1], "the seals")
    # Damage each replica in turn, since the query process follows only one of them.
    for count, replica in enumerate(replicas(user), copies() + 1):
        flip_a_byte(replica)
        user.works_until(lambda count=count: copies() == count, "the repair")
        eventually(are_equal, "equal digests")
    verified = user.server.alder("verify", "t")
    assert not verified.returncode, verified.stdout + verified.stderr


def test_a_query_process_follows_a_split_and_a_move(user: User) -> None:
    cluster = user.connection.cluster
    user.works_through(cluster.plan_split("t", 0))
    assert [path.name for path in replicas(user)] == ["1", "2", "1", "2"]
    cluster.set_replicas("t", 1)
    user.works_until(
        lambda: len(replicas(user)) == 2 and all(job.has_ended for job in cluster.jobs()),
        "one replica of each",
    )
    here = next(path for path in replicas(user) if path.name == "1")
    (other,) = {"leaf-0", "leaf-1"} - {here.parents[1].name}
    user.works_through(cluster.plan_move("t", 1, other))
    assert not here.exists()


def test_verify_has_the_replica_replaced_that_differs_from_the_log(user: User) -> None:
    def segments() -> list[int]:
        return [one.segments for leaf in user.connection.status().leaves for one in leaf.shards]

    eventually(lambda: segments() == [1, 1], "the seals")
    wrong = replicas(user)[0]
    user.server.stop()
    rewrite_segment(wrong, lambda table: without_row(table, 11))
    user.server.start()
    verified = user.server.alder("verify", "t", "--conditions", "0")
    assert verified.returncode == 3
    assert "shard 0 on leaf-0 is out of service" in verified.stderr
    user.works_until(lambda: len(user.connection.collections()[0].shards[0].leaves) == 2, "a copy")
    assert not user.server.alder("verify", "t", "--conditions", "0").returncode
