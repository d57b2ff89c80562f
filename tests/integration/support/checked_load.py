"""A writer and clients that go on while a test disturbs a cluster, and a model of their answers.

The documents of each partition are numbered, so the answer to every question follows from how many
of them lie before the positions that the answer names.
"""

import bisect
import itertools
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

import volume
from waiting import WAIT_S_MAX, eventually

from alder.catalog.positions import PositionVector
from alder.client import Connection, Error, connect

PARTITIONS = 2
GROUPS = 7
QUESTIONS = (
    "SELECT g, count(*), sum(n)::BIGINT FROM {} GROUP BY g ORDER BY g",
    "SELECT n FROM {} ORDER BY n DESC LIMIT 5",
    "SELECT count(*), min(n), max(n) FROM {} WHERE p = 1 AND g = 3",
)


def expected(question: int, alive: list[range]) -> list[tuple[int, ...]]:
    """The answer where each partition has the documents with these numbers."""
    if question == 1:
        return sorted(((n,) for numbers in alive for n in numbers[-5:]), reverse=True)[:5]
    groups = [[one[(g - one.start) % GROUPS :: GROUPS] for one in alive] for g in range(GROUPS)]
    if question == 2:
        return [(len(groups[3][1]), groups[3][1][0], groups[3][1][-1])]
    return [
        (g, sum(map(len, parts)), sum(len(one) * (one[0] + one[-1]) // 2 for one in parts))
        for g, parts in enumerate(groups)
    ]


@dataclass
class Answer:
    client: int
    question: int
    began_s: float
    took_s: float
    rows: list[tuple[int, ...]]
    positions: PositionVector
    flagged: bool
    """True if it says that shards are missing."""


@dataclass
class CheckedLoad:
    """Call :meth:`create`, disturb the cluster within ``with``, then call :meth:`check`.

    With ``keys``, a partition has so many, and later documents replace earlier ones. There is one
    client for each of the ``policies``; it pauses between its questions.
    """

    target: str
    collection: str = "events"
    events_per_s: int = 500
    keys: int = 0
    policies: tuple[str | None, ...] = (None, None)
    pause_s: float = field(default_factory=lambda: volume.size(0.12, 0.05))
    timeout_s: float = 60.0
    appends_per_s: int = field(default_factory=lambda: volume.size(8, 20))
    answers: list[Answer] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        self._marks = [[(0, 0)] for _ in range(PARTITIONS)]
        """After each append: the next offset of its partition, and the documents in it so far."""
        self._stopping = threading.Event()

    def create(self, events: int = 200, **options: object) -> None:
        """Makes the collection, with some events."""
        with connect(self.target) as connection:
            key_path = "id" if self.keys else ""
            connection.create_collection(
                self.collection, key_path=key_path, log_partitions=PARTITIONS, **options
            )
            for partition in range(PARTITIONS):
                self._append(connection, partition, events // PARTITIONS)
        self.wait_for_all()

    def __enter__(self) -> CheckedLoad:
        self._stopping.clear()
        self._threads = ThreadPoolExecutor(1 + len(self.policies))
        self._work = [self._threads.submit(self._ask, one) for one in range(len(self.policies))]
        self._work.append(self._threads.submit(self._write))
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        self._threads.shutdown()
        for one in self._work:
            one.result()

    @property
    def acknowledged(self) -> int:
        return sum(marks[-1][1] for marks in self._marks)

    def wait_for_answers(self, count: int) -> None:
        """Returns after so many more answers."""
        wanted = len(self.answers) + count
        eventually(lambda: len(self.answers) >= wanted, f"{count} more answers")

    def wait_for_every_client(self) -> None:
        """Returns once each client has got another answer."""
        before, clients = len(self.answers), set(range(len(self.policies)))
        eventually(lambda: {one.client for one in self.answers[before:]} >= clients, "answers")

    def wait_for_all(self) -> None:
        """Returns once a whole answer has all that is acknowledged by now."""
        ends = PositionVector({("log", p): marks[-1][0] for p, marks in enumerate(self._marks)})
        with connect(self.target) as connection:
            eventually(
                lambda: self._answer(connection, -1, 0, None, ends), "an answer with all", Error
            )

    def check(self) -> None:
        """Nothing is lost, and each whole answer is right and no older than the one before."""
        self.wait_for_all()
        last: dict[int, PositionVector] = {}
        for one in self.answers:
            if one.flagged:
                assert one.client >= 0
                assert self.policies[one.client], f"shards are missing without leave: {one}"
                continue
            assert one.rows == expected(one.question, self._alive(one.positions)), one
            assert one.positions.reaches(last.get(one.client, one.positions)), (one, last)
            last[one.client] = one.positions

    def summary(self) -> str:
        flagged = sum(one.flagged for one in self.answers)
        return (
            f"{self.acknowledged} events, {len(self.answers)} answers ({flagged} flagged), "
            f"{len(self.failures)} failed {Counter(self.failures).most_common(3)}"
        )

    def _alive(self, positions: PositionVector) -> list[range]:
        """Offsets may have gaps between appends, as in Kafka."""
        alive = []
        for partition, marks in enumerate(self._marks):
            offset = positions["log", partition]
            at = min(bisect.bisect_left(marks, (offset, 0), 1), len(marks) - 1)
            count = max(marks[at - 1][1], marks[at][1] - max(0, marks[at][0] - offset))
            alive.append(range(max(0, count - self.keys) if self.keys else 0, count))
        return alive

    def _append(self, connection: Connection, partition: int, count: int) -> None:
        first = self._marks[partition][-1][1]
        documents = (
            f'{{"id":"{partition}-{n % self.keys if self.keys else n}","p":{partition},"n":{n},'
            f'"g":{n % GROUPS}}}'
            for n in range(first, first + count)
        )
        token = connection.append(self.collection, list(documents), partition, WAIT_S_MAX)
        end = token.positions[self.collection]["log", partition]
        self._marks[partition].append((end, first + count))

    def _write(self) -> None:
        began_s, before = time.monotonic(), self.acknowledged
        with connect(self.target) as connection:
            for partition in itertools.cycle(range(PARTITIONS)):
                if self._stopping.wait(1 / self.appends_per_s):
                    return
                due = before + int((time.monotonic() - began_s) * self.events_per_s)
                self._append(connection, partition, max(1, due - self.acknowledged))

    def _ask(self, client: int) -> None:
        with connect(self.target) as connection:
            for turn in itertools.count(client):
                if self._stopping.wait(self.pause_s):
                    return
                try:
                    question = turn % len(QUESTIONS)
                    self._answer(connection, client, question, self.policies[client])
                except Error as error:
                    self.failures.append(str(error))

    def _answer(
        self,
        connection: Connection,
        client: int,
        question: int,
        policy: str | None,
        wanted: PositionVector | None = None,
    ) -> bool:
        began_s = time.monotonic()
        sql = QUESTIONS[question].format(self.collection)
        cursor = connection.execute(sql, timeout_s=self.timeout_s, policy=policy)
        rows = cursor.fetchall()
        took_s = time.monotonic() - began_s
        (read,) = cursor.trailer.collections
        if wanted and not read.positions.reaches(wanted):
            return False
        flagged = bool(read.shards_missing)
        self.answers.append(
            Answer(client, question, began_s, took_s, rows, read.positions, flagged)
        )
        return True
