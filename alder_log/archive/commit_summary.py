"""What a restore point says about the commits of its topic, in a bounded size.

A restore needs two things (:mod:`alder_server.saving.whole_commits`): the commit that a time is in,
and since when a topic has commits that another topic's point lacks. So a point has

- the newest commits, and all recent ones that a whole second would divide;
- for each other topic, and for the catalog, a few periods that contain all common commits.
"""

from collections import defaultdict, deque
from collections.abc import Iterable
from functools import partial
from typing import Final

from alder.v1.storage_pb2 import LogCommit, SavedLog
from alder_log import EmbeddedLog
from alder_log.commits.index import CommitList
from alder_log.place import Storage
from alder_log.topics import Topic

CATALOG: Final = b""
"""Stands for the catalog among the keys of topics."""
SECOND_US: Final = 1_000_000
NEWEST_MAX: Final = 1_000
_ACROSS_SECONDS_MAX: Final = 10_000
"""This covers almost three hours, and the points that are kept are at most an hour apart."""
_PERIODS_MAX: Final = 16
_FIRST_SCAN_US: Final = 24 * 3_600 * SECOND_US
"""How far before its last commit a topic is summarized after a start."""
_BATCH_COMMITS: Final = 5_000


class CommitSummary:
    """Follows the commits of one topic. Calls must take turns."""

    def __init__(self) -> None:
        self._until_us: int | None = None
        self._complete_since_us = 0
        self._newest: deque[LogCommit] = deque()
        self._across_seconds: deque[LogCommit] = deque(maxlen=_ACROSS_SECONDS_MAX)
        """Only those that have left ``_newest``."""
        self._periods: dict[bytes, list[tuple[int, int]]] = defaultdict(list)

    async def add_to(self, saved: SavedLog, topic: Topic, log: EmbeddedLog) -> None:
        """Describes the commits up to the time of ``saved``. Raises AlderError."""
        while commits := await log.on_reader(partial(self._next, topic.spec.key, saved.time_us)):
            self._add(commits)
        existing = {other.spec.key for other in log.topics.by_name.values()}
        for key in self._periods.keys() - {*existing, CATALOG}:
            del self._periods[key]
        saved.commits.extend([*self._across_seconds, *self._newest])
        saved.commits_since_us = self._complete_since_us
        for key, periods in self._periods.items():
            first_us, end_us = zip(*periods, strict=True)
            saved.shared.add(topic=key, first_us=first_us, end_us=end_us)

    def _next(self, topic_key: bytes, until_us: int, store: Storage) -> list[LogCommit]:
        commits = CommitList(store, topic_key)
        if self._until_us is None:
            last = commits.last_ending_by()
            skipped = commits.last_ending_by(last.end_us - _FIRST_SCAN_US) if last else None
            self._until_us = self._complete_since_us = skipped.end_us if skipped else 0
        return commits.between(self._until_us, until_us, _BATCH_COMMITS)

    def _add(self, commits: Iterable[LogCommit]) -> None:
        for commit in commits:
            self._until_us = commit.end_us
            self._newest.append(commit)
            for key in (*commit.other_topics, *[CATALOG] * commit.has_edits):
                self._periods[key].append((commit.first_us, commit.end_us))
        while len(self._newest) > NEWEST_MAX:
            commit = self._newest.popleft()
            self._complete_since_us = commit.end_us
            if is_divided_at(commit, (commit.end_us - 2) // SECOND_US * SECOND_US):
                self._across_seconds.append(commit)
        for key, periods in self._periods.items():
            self._periods[key] = _join_nearest(periods)


def is_divided_at(commit: LogCommit, time_us: int) -> bool:
    """True if a commit has records up to a log time, and also later ones."""
    return commit.first_us <= time_us < commit.end_us - 1


def _join_nearest(periods: list[tuple[int, int]]) -> list[tuple[int, int]]:
    """Joins periods so that only the largest gaps between them remain."""
    by_gap = sorted(range(1, len(periods)), key=lambda at: periods[at - 1][1] - periods[at][0])
    begins = [0, *sorted(by_gap[: _PERIODS_MAX - 1])]
    ends = [*begins[1:], len(periods)]
    return [
        (periods[begin][0], periods[end - 1][1]) for begin, end in zip(begins, ends, strict=True)
    ]
