"""kill -9 of every kind of process at random moments, while events are appended.

Afterwards the collection holds exactly what the log holds: every acknowledged event, nothing twice,
and nothing that was never sent. An append that failed is not repeated, because it may be in the
log.
"""

import random
import threading
import time
from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from deployment import Deployment, cluster, standalone
from waiting import WAIT_S_MAX, eventually

from alder.client import Error

EVENTS_PER_KILL = 4_000
EVENTS_MAX = 200_000
BATCH = 250
KILLS = {"standalone": 4, "cluster": 8}
KILLS_LONG = 100
PAUSE_S = 0.08


@dataclass
class Appender(threading.Thread):
    """Appends numbered events, and records which ones were acknowledged.

    It stops when all were tried and enough were acknowledged. How many are acknowledged depends on
    how long the machine takes to restart a server.
    """

    deployment: Deployment
    events: int
    acknowledged: set[int] = field(default_factory=set)
    attempted: int = 0

    def __post_init__(self) -> None:
        super().__init__(daemon=True)

    def __hash__(self) -> int:
        return id(self)

    def run(self) -> None:
        """Appends batch after batch. After a failure it continues with new events."""
        with self.deployment.connect() as connection:
            while self.attempted < self.events or len(self.acknowledged) < self.events // 2:
                numbers = range(self.attempted, self.attempted + BATCH)
                self.attempted += BATCH
                documents = [{"n": number, "text": f"event {number}"} for number in numbers]
                try:
                    connection.append("events", documents, timeout_s=WAIT_S_MAX)
                    self.acknowledged.update(numbers)
                except Error:
                    time.sleep(0.2)
                time.sleep(PAUSE_S)


def _kill_at_random(
    deployment: Deployment, appender: Appender, rng: random.Random, kills: int
) -> Counter[str]:
    killed: Counter[str] = Counter()
    for _ in range(kills):
        time.sleep(rng.uniform(0.05, 1.0))
        name = rng.choice(sorted(deployment.processes))
        deployment.restart(name)
        killed[name] += 1
    appender.join()
    return killed


def _visible(deployment: Deployment) -> list[int]:
    with deployment.connect() as connection:

        def rows() -> list[tuple[int]]:
            lags = connection.status().lags
            if not lags or any(lag.next_offset != lag.end_offset for lag in lags):
                return []
            found = connection.execute("SELECT n FROM events").fetchall()
            assert len(found) == sum(lag.end_offset for lag in lags)
            return found

        return [row[0] for row in eventually(rows, "reading everything", Error)]


@pytest.mark.parametrize(
    "kind",
    [
        pytest.param("standalone", marks=pytest.mark.quick),
        pytest.param("cluster", marks=pytest.mark.smoke),
    ],
)
def test_acknowledged_events_survive_kills(
    kind: str, tmp_path: Path, pytestconfig: pytest.Config
) -> None:
    kills = KILLS_LONG if pytestconfig.getoption("--long") else KILLS[kind]
    seed = random.SystemRandom().randrange(2**32)
    print(f"seed {seed}")
    settings = {"seal_rows": 5_000}
    deployment = (standalone if kind == "standalone" else cluster)(tmp_path, settings)
    deployment.start()
    try:
        with deployment.connect() as connection:
            connection.create_collection("events", shards=3, log_partitions=4)
        appender = Appender(deployment, min(kills * EVENTS_PER_KILL, EVENTS_MAX))
        appender.start()
        killed = _kill_at_random(deployment, appender, random.Random(seed), kills)
        visible = _visible(deployment)
    finally:
        deployment.stop()
    assert sum(killed.values()) == kills
    twice = [number for number, times in Counter(visible).items() if times > 1]
    lost = appender.acknowledged - set(visible)
    invented = set(visible) - set(range(appender.attempted))
    assert (twice, lost, invented) == ([], set(), set()), f"seed {seed}, kills {killed}"
    assert len(appender.acknowledged) >= appender.events // 2
