"""The record of each commit that a reader must not divide: its times and offsets in one topic.

The records are in the store only, in the order of their times. A topic's offsets grow with time, so
a binary search finds a commit by its offsets too. Functions with a store are blocking.
"""

from collections.abc import Callable, Generator, Sequence
from contextlib import closing
from itertools import islice, starmap, zip_longest
from operator import ge

from alder.v1.storage_pb2 import LogCommit
from alder_log.commits.keys import ALL, NEVER_US, SHARED, timed_key
from alder_log.place import Storage


def entries_of(topic_key: bytes, commit: LogCommit) -> dict[bytes, bytes]:
    """The entries that record a commit for one of its topics."""
    lists = (ALL, SHARED) if commit.other_topics else (ALL,)
    keys = (timed_key(prefix + topic_key, commit.end_us) for prefix in lists)
    return dict.fromkeys(keys, commit.SerializeToString())


def reaches(offsets: Sequence[int], wanted: Sequence[int]) -> bool:
    """True if no partition is before its wanted offset. Missing offsets are 0."""
    return all(starmap(ge, zip_longest(offsets, wanted, fillvalue=0)))


class CommitList:
    """One topic's commits in a store: all of them, or only those with other topics."""

    def __init__(self, store: Storage, topic_key: bytes, only_shared: bool = False) -> None:
        self._store = store
        self._prefix = (SHARED if only_shared else ALL) + topic_key

    def ending_after(self, time_us: int) -> Generator[LogCommit]:
        """Yields the commits whose ``end_us`` is greater. Close the generator."""
        begin, end = timed_key(self._prefix, time_us + 1), timed_key(self._prefix, NEVER_US)
        with closing(self._store.entries(begin, end)) as entries:
            for _, value in entries:
                yield LogCommit.FromString(value)

    def first_ending_after(self, time_us: int) -> LogCommit | None:
        """The first commit whose ``end_us`` is greater."""
        with closing(self.ending_after(time_us)) as commits:
            return next(commits, None)

    def last_ending_by(self, time_us: int = NEVER_US) -> LogCommit | None:
        """The last commit whose ``end_us`` is not greater."""
        entry = self._store.entry_at(timed_key(self._prefix, time_us), self._prefix)
        return None if entry is None else LogCommit.FromString(entry[1])

    def between(self, after_us: int, until_us: int, count_max: int) -> list[LogCommit]:
        """The first commits whose ``end_us`` is greater than one time, but not than the other."""
        with closing(self.ending_after(after_us)) as commits:
            return [commit for commit in islice(commits, count_max) if commit.end_us <= until_us]

    def trimmed_until(self, begins: Sequence[int], read: Sequence[int]) -> int:
        """The end time of the last commit that is before a trimmed record, and was read; or 0."""
        kept = self.first_where(
            lambda commit: reaches(commit.after, begins) or not reaches(read, commit.after)
        )
        last = self.last_ending_by(kept.first_us if kept else NEVER_US)
        return last.end_us if last else 0

    def first_where(self, test: Callable[[LogCommit], bool]) -> LogCommit | None:
        """The first commit that passes a test, which all later commits must pass too."""
        match = self.last_ending_by()
        if match is None or not test(match):
            return None
        # No commit that ends by `low_us` passes. Readers are usually near the end, so the steps
        # begin small.
        low_us, step_us = 0, 1
        while low_us < match.end_us - 1:
            middle_us = max(match.end_us - step_us, (low_us + match.end_us) // 2)
            commit = self.last_ending_by(middle_us)
            if commit is not None and test(commit):
                step_us, match = 4 * (match.end_us - commit.end_us), commit
            else:
                low_us = middle_us
                first = self.first_ending_after(low_us)
                if first is None or test(first):
                    return first
        return match
