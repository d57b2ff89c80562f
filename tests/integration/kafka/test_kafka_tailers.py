"""Tailers that share a topic are stopped, cut off, killed and added during ingest."""

import asyncio
import random
import threading
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import pytest
from deployment import Deployment, ManagedProcess, cluster, node
from gateway import Gateway
from jvm import free_port
from kafka_cluster import KafkaCluster
from waiting import WAIT_S_MAX, eventually

from alder.client import Connection
from alder.errors import AlderError, Reason
from alder.v1 import quarantine_pb2, tailer_pb2
from alder_common.interfaces.tiers import TailerClient
from alder_common.rpc.channels import open_channel
from alder_common.rpc.clients import tailer_client

PARTITIONS: Final = 8
LEASE_S: Final = 6.0
"""Long enough for a tailer on a busy machine to renew its lease in time."""
CHANGES, CHANGES_LONG = 2, 40


@pytest.fixture(scope="module")
def deployment(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployment]:
    """A deployment without a tailer. Tests add the tailers that they need."""
    made = cluster(
        tmp_path_factory.mktemp("tailers"),
        {"seal_rows": 20_000},
        leaves=1,
        tailers=0,
        controller_settings={"lease_s": LEASE_S},
    )
    made.start()
    try:
        yield made
    finally:
        codes = made.stop()
    assert set(codes.values()) == {0}


@dataclass
class Flow(threading.Thread):
    """Produces numbered records to all partitions in turn, until it is stopped."""

    kafka: KafkaCluster
    topic: str
    produced: int = 0
    stopping: threading.Event = field(default_factory=threading.Event)

    def __post_init__(self) -> None:
        super().__init__(daemon=True)

    def __hash__(self) -> int:
        return id(self)

    def run(self) -> None:
        """Repeatedly sends a record to each partition, with a short pause between rounds."""
        producer = self.kafka.producer()
        while not self.stopping.wait(0.1):
            for _ in range(PARTITIONS):
                value = b'{"n": %d}' % self.produced
                self.kafka.send(producer, self.topic, value, self.produced % PARTITIONS)
                self.produced += 1
        assert producer.flush(WAIT_S_MAX) == 0

    def __enter__(self) -> Flow:
        self.start()
        return self

    def __exit__(self, *failure: object) -> None:
        self.stopping.set()

    def stop(self) -> int:
        """Stops producing, and returns the number of records sent."""
        self.stopping.set()
        self.join()
        return self.produced


@dataclass
class Group:
    """The tailers of a deployment that a test starts and stops."""

    root: Path
    controller: str
    running: dict[str, ManagedProcess] = field(default_factory=dict)
    addresses: dict[str, str] = field(default_factory=dict)

    def start(self, name: str, controller: str = "", suspended: bool = False) -> ManagedProcess:
        """Starts a tailer, and returns when it is ready."""
        self.addresses[name] = f"127.0.0.1:{free_port()}"
        process = node(
            self.root, "tailer", name, self.addresses[name], controller or self.controller, {}
        )
        if suspended:
            process.program = (str(Path(__file__).parents[1] / "support" / "suspended_tailer.py"),)
        process.start()
        self.running[name] = process
        return process

    def kill(self, name: str) -> None:
        """Kills a tailer with SIGKILL."""
        self.running.pop(name).kill()

    def stop(self, name: str) -> None:
        """Stops a tailer with SIGTERM."""
        assert self.running.pop(name).stop() == 0

    def errors(self, name: str) -> list[str]:
        """For each topic partition of a tailer, the error that stalls it, or an empty string."""
        request = tailer_pb2.DescribeTailerRequest()
        answer = self.call(name, lambda tailer: tailer.describe(request, timeout_s=WAIT_S_MAX))
        return [one.error for one in answer.partitions if one.source == "kafka1"]

    def call[Answer](self, name: str, ask: Callable[[TailerClient], Awaitable[Answer]]) -> Answer:
        """Makes one RPC to a tailer, and returns the response."""

        async def main() -> Answer:
            async with open_channel(self.addresses[name]) as channel:
                return await ask(tailer_client(channel))

        return asyncio.run(main())


@pytest.fixture
def group(deployment: Deployment, tmp_path: Path) -> Iterator[Group]:
    config = deployment.processes["leaf-0"].arguments[-1]
    lines = dict(line.split(" = ") for line in Path(config).read_text().splitlines() if "=" in line)
    made = Group(tmp_path, lines["controller"].strip('"'))
    try:
        yield made
    finally:
        for process in made.running.values():
            process.kill()


@pytest.fixture
def gateway(group: Group) -> Iterator[Gateway]:
    """A proxy between a tailer and the controller."""
    made = Gateway(group.controller)
    made.open()
    yield made
    made.close()


def positions(connection: Connection, collection: str) -> dict[int, int]:
    """How far each partition of the topic has been read."""
    return {
        lag.partition: lag.next_offset
        for lag in connection.status().lags
        if lag.collection == collection and lag.source == "kafka1"
    }


def check_once(connection: Connection, collection: str, count: int, poisoned: int = 0) -> None:
    """Waits until the numbers up to ``count`` are read, and asserts that each is stored once."""
    eventually(
        lambda: sum(positions(connection, collection).values()) == count + poisoned,
        "reading everything",
        AlderError,
    )
    rows = connection.execute(f"SELECT n FROM {collection}").fetchall()
    assert sorted(row[0] for row in rows) == list(range(count))


def owned(connection: Connection, collection: str) -> dict[str, list[int]]:
    """The topic's partitions, grouped by the tailer that reports reading them."""
    found: dict[str, list[int]] = {}
    for tailer in connection.status().tailers:
        for entry in tailer.partitions:
            if entry.collection == collection and entry.source == "kafka1":
                found.setdefault(tailer.node_id, []).append(entry.partition)
    return found


def redrive_of(connection: Connection, collection: str) -> quarantine_pb2.TailerRedriveRequest:
    """A request to redrive the first record of the topic's first partition."""
    identity = next(one.collection_id for one in connection.collections() if one.name == collection)
    record = quarantine_pb2.RecordPosition(source="kafka1", partition=0, offset=0)
    return quarantine_pb2.TailerRedriveRequest(
        collection=collection, collection_id=identity, records=[record]
    )


def test_stopped_tailers_that_wake_up_are_refused(
    kafka: KafkaCluster, deployment: Deployment, group: Group, gateway: Gateway
) -> None:
    """A tailer whose clock ran sees its lease expire. Leaves fence one whose clock was frozen."""
    topic = kafka.new_topic(PARTITIONS)
    kafka.produce(topic, [b"poison"], partition=0)
    with deployment.connect() as connection, Flow(kafka, topic) as flow:
        connection.create_collection("zombies", source_urls=[kafka.url(topic)], shards=2)
        zombies = {
            "asleep": group.start("asleep", gateway.address),
            "suspended": group.start("suspended", gateway.address, suspended=True),
        }
        group.start("steady")

        def shared() -> bool:
            found = owned(connection, "zombies")
            sizes = sorted(map(len, found.values()))
            return found.keys() == group.running.keys() and sizes == [2, 3, 3]

        eventually(shared, "sharing the partitions", AlderError)
        eventually(
            lambda: all(at > 5 for at in positions(connection, "zombies").values()),
            "reading",
            AlderError,
        )
        gateway.cut()
        for zombie in zombies.values():
            zombie.pause()
        before = positions(connection, "zombies")
        eventually(
            lambda: all(
                at > before[number] + 5 for number, at in positions(connection, "zombies").items()
            ),
            "taking over what the stopped ones had",
            AlderError,
        )
        for zombie in zombies.values():
            zombie.resume()
        eventually(lambda: not group.errors("asleep"), "noticing the end of its lease", AlderError)
        eventually(
            lambda: any(
                "has a newer assignment of partitions" in error
                for error in group.errors("suspended")
            ),
            "refusing the one that knows nothing",
            AlderError,
        )
        request = redrive_of(connection, "zombies")
        for name in zombies:
            with pytest.raises(AlderError) as caught:
                group.call(name, lambda tailer: tailer.redrive(request, timeout_s=WAIT_S_MAX))
            assert caught.value.reason is Reason.STALE_ASSIGNMENT
        gateway.restore()
        eventually(shared, "sharing the partitions again", AlderError)
        eventually(
            lambda: not any(map(any, map(group.errors, zombies))),
            "going on without error",
            AlderError,
        )
        check_once(connection, "zombies", flow.stop(), poisoned=1)
        connection.drop_collection("zombies")


def reading_on(connection: Connection, collection: str) -> None:
    """Waits until every partition has advanced beyond its current position."""
    before = eventually(lambda: positions(connection, collection), "positions", AlderError)

    def is_further() -> bool:
        now = positions(connection, collection)
        return all(now.get(number, 0) > at for number, at in before.items())

    eventually(is_further, "reading on in every partition", AlderError)


def test_tailers_come_and_go_while_records_flow(
    kafka: KafkaCluster, deployment: Deployment, group: Group, request: pytest.FixtureRequest
) -> None:
    changes = CHANGES_LONG if request.config.getoption("--long") else CHANGES
    seed = request.config.getoption("--seed") or random.SystemRandom().randrange(1 << 32)
    print(f"seed {seed}")
    chance = random.Random(seed)
    topic = kafka.new_topic(PARTITIONS)
    with deployment.connect() as connection, Flow(kafka, topic) as flow:
        connection.create_collection("come_and_go", source_urls=[kafka.url(topic)], shards=2)
        group.start("t0")
        group.start("t1")
        eventually(
            lambda: len(positions(connection, "come_and_go")) == PARTITIONS, "beginning", AlderError
        )
        for number in range(2, 2 + changes):
            lost = chance.choice(sorted(group.running))
            (group.kill if chance.random() < 0.7 else group.stop)(lost)
            if number % 2:
                reading_on(connection, "come_and_go")
            group.start(f"t{number}")
        group.start("last")
        eventually(
            lambda: sorted(map(len, owned(connection, "come_and_go").values())) == [2, 3, 3],
            "sharing the partitions evenly",
            AlderError,
        )
        reading_on(connection, "come_and_go")
        check_once(connection, "come_and_go", flow.stop())
