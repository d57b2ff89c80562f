"""Moves a reader's cut back until it divides no commit. The functions with a store are blocking.

A cut is *whole* if it has one of a commit's records, or any later record of that topic, only when

- it has all the commit's records in the topics that it covers, and
- it has all earlier records of these topics, in all partitions.

The second rule is needed because a commit may replace the rows of an earlier one in another
partition. Topics without common commits don't hold each other back.
"""

from collections.abc import Sequence
from contextlib import closing
from functools import partial
from itertools import zip_longest
from typing import NamedTuple

from alder.v1 import log_pb2
from alder.v1.storage_pb2 import LogCommit
from alder_log.commits.index import CommitList, reaches
from alder_log.commits.keys import NEVER_US
from alder_log.place import Storage


class ReadTopic(NamedTuple):
    """A topic of a cut. ``edited_at`` is as in :class:`alder_log.topics.Topic`."""

    key: bytes
    offsets: Sequence[int]
    least: Sequence[int] = ()
    edited_at: tuple[int, int] = (0, 0)


def round_cut(
    topics: Sequence[ReadTopic], seen_us: int, store: Storage
) -> log_pb2.RoundCutResponse:
    """Computes the response to ``Log.RoundCut``."""
    response = log_pb2.RoundCutResponse()
    excluded, leasts = first_excluded(topics, store), _least_whole_cut(topics, seen_us, store)
    for topic, commit, least in zip(topics, excluded, leasts, strict=True):
        offsets, until_us = topic.offsets, NEVER_US
        if commit:
            offsets = [min(pair) for pair in zip_longest(offsets, commit.before, fillvalue=0)]
            until_us = commit.first_us
        response.topics.add(offsets=offsets, least=least)
        if shared := CommitList(store, topic.key, only_shared=True).last_ending_by(until_us):
            response.seen_us = max(response.seen_us, shared.end_us)
        if 0 < topic.edited_at[0] <= until_us:
            response.revision = max(response.revision, topic.edited_at[1])
    return response


def first_excluded(topics: Sequence[ReadTopic], store: Storage) -> list[LogCommit | None]:
    """For each topic, the first commit that the latest whole cut lacks."""
    excluded = [
        CommitList(store, topic.key).first_where(partial(_is_beyond, topic.offsets))
        for topic in topics
    ]
    numbers = {topic.key: number for number, topic in enumerate(topics)}
    pending = {number for number, commit in enumerate(excluded) if commit and len(topics) > 1}
    while pending:
        source = pending.pop()
        first = excluded[source]
        assert first is not None
        # Each other topic must end before the first of these commits in which it has records.
        unaffected = numbers.keys() - {topics[source].key}
        shared = CommitList(store, topics[source].key, only_shared=True)
        with closing(shared.ending_after(first.first_us)) as commits:
            for commit in commits:
                for key in unaffected.intersection(commit.other_topics):
                    unaffected.remove(key)
                    known = excluded[number := numbers[key]]
                    if known is None or commit.end_us < known.end_us:
                        own = CommitList(store, key).first_ending_after(commit.first_us)
                        if own and own != known:
                            excluded[number] = own
                            pending.add(number)
                if not unaffected:
                    break
    return excluded


def _least_whole_cut(
    topics: Sequence[ReadTopic], seen_us: int, store: Storage
) -> list[Sequence[int]]:
    """A whole cut that has each topic's ``least``, its last edits, and what was seen elsewhere."""
    ends_us = []
    for topic in topics:
        commits = CommitList(store, topic.key)
        untouched = commits.first_where(partial(_follows, topic.least))
        last = commits.last_ending_by(untouched.first_us if untouched else NEVER_US)
        ends_us.append(max(last.end_us if last else 0, topic.edited_at[0]))
    shared = [CommitList(store, topic.key, only_shared=True) for topic in topics]
    for commits, end_us in zip(shared, ends_us, strict=True) if len(topics) > 1 else ():
        if last := commits.last_ending_by(end_us):
            seen_us = max(seen_us, last.end_us)
    leasts: list[Sequence[int]] = []
    for topic, commits, end_us in zip(topics, shared, ends_us, strict=True):
        last_shared = commits.last_ending_by(seen_us) if seen_us > end_us else None
        end_us = max(end_us, last_shared.end_us if last_shared else 0)
        last = CommitList(store, topic.key).last_ending_by(end_us) if end_us else None
        pairs = zip_longest(topic.least, last.after if last else (), fillvalue=0)
        leasts.append([max(pair) for pair in pairs])
    return leasts


def _follows(offsets: Sequence[int], commit: LogCommit) -> bool:
    return reaches(commit.before, offsets)


def _is_beyond(offsets: Sequence[int], commit: LogCommit) -> bool:
    return not reaches(offsets, commit.after)
