"""The log moves any cut back to the latest one that divides no commit."""

import random
from itertools import product

import pytest
from log_scenario import Clock, append, message, stream, use

from alder.v1 import log_pb2
from alder_log.commits.index import CommitList
from alder_log.commits.keys import NEVER_US
from alder_log.storage import LogStorage

PARTITIONS = {"a": 2, "b": 1, "c": 3}


class History:
    """Writes random appends and commits, and keeps what a whole cut needs of each commit."""

    def __init__(self, log, seed):
        self.log, self.random = log, random.Random(seed)
        self.ids, self.commits = {}, []

    def ends(self, name):
        return [partition.bounds.end for partition in self.log.topics.get(name).partitions]

    async def write(self, clock, count):
        for name, partitions in PARTITIONS.items():
            request = log_pb2.CreateTopicRequest(topic=name, partitions=partitions)
            self.ids[name] = (await self.log.create_topic(request)).topic_id
        for _ in range(count):
            clock.now_us += self.random.choice([0, 1, 1_000, 10**9])
            if self.random.random() < 0.3:
                await append(self.log, self._message())
                continue
            messages = [self._message() for _ in range(self.random.randint(1, 3))]
            for request in messages:
                request.commit.last = request is messages[-1]
            before = {request.topic: self.ends(request.topic) for request in messages}
            await self.log.append(stream(*messages))
            self.commits.append({name: (ends, self.ends(name)) for name, ends in before.items()})

    def _message(self):
        name = self.random.choice(list(PARTITIONS))
        return message("1", "2", topic=name, partition=self.random.randrange(PARTITIONS[name]))

    def random_cut(self, names):
        lag = self.random.choice([1, 3, 10, 1_000])
        return {
            name: [self.random.randint(max(0, end - lag), end) for end in self.ends(name)]
            for name in names
        }

    def latest_whole(self, cut):
        cut, previous = dict(cut), None
        while cut != previous:
            previous = dict(cut)
            for commit in self.commits:
                read = commit.keys() & cut.keys()
                if not all(reaches(cut[name], commit[name][1]) for name in read):
                    for name in read:
                        cut[name] = list(map(min, cut[name], commit[name][0], strict=True))
        return cut

    async def round(self, cut, least=None, seen_us=0):
        request = log_pb2.RoundCutRequest(seen_us=seen_us)
        for name, offsets in cut.items():
            request.topics.add(
                topic=name, topic_id=self.ids[name], offsets=offsets, least=least and least[name]
            )
        response = await self.log.round_cut(request)
        topics = dict(zip(cut, response.topics, strict=True))
        whole = {name: list(topic.offsets) for name, topic in topics.items()}
        needed = {name: list(t.least) or [0] * PARTITIONS[name] for name, t in topics.items()}
        return whole, needed, response.seen_us


def reaches(offsets, wanted):
    return all(offset >= least for offset, least in zip(offsets, wanted, strict=True))


@pytest.mark.parametrize(("seed", "step_bytes"), [*product(range(4), [1, 1 << 20])])
def test_no_cut_divides_a_commit(tmp_path, seed, step_bytes):
    clock = Clock()

    async def scenario(log):
        history = History(log, seed)
        await history.write(clock, 40)
        for _ in range(100):
            names = history.random.sample(list(PARTITIONS), history.random.randint(1, 3))
            cut, least = history.random_cut(names), history.random_cut(names)
            whole, needed, seen_us = await history.round(cut, least)
            assert whole == history.latest_whole(cut)
            assert needed == history.latest_whole(needed)
            assert all(reaches(needed[name], least[name]) for name in names)
            # What one query has seen in a topic, a later one needs in the others.
            other = history.random.choice(list(PARTITIONS))
            _, needed, _ = await history.round(history.random_cut([other]), seen_us=seen_us)
            for commit in history.commits:
                seen = [n for n in commit.keys() & names if reaches(whole[n], commit[n][1])]
                if seen and other in commit and len(commit) > 1:
                    assert reaches(needed[other], commit[other][1])

    use(tmp_path, scenario, clock, group_bytes_max=step_bytes)


def test_a_search_reads_few_of_many_commits(tmp_path, monkeypatch):
    clock, lookups, entry_at = Clock(), [], LogStorage.entry_at

    async def scenario(log):
        history = History(log, 0)
        await history.write(clock, 600)
        monkeypatch.setattr(LogStorage, "entry_at", lambda *a: lookups.append(1) or entry_at(*a))
        for share in (0, 0.5, 0.99):
            lookups.clear()
            cut = {"a": [int(end * share) for end in history.ends("a")]}
            assert (await history.round(cut))[0] == history.latest_whole(cut)
            assert len(lookups) < 60

    use(tmp_path, scenario, clock)


def test_the_records_of_commits_go_with_their_topic_and_with_trimming(tmp_path):
    clock = Clock()

    async def scenario(log):
        history = History(log, 1)
        await history.write(clock, 60)
        topic = log.topics.get("b")

        async def ends():
            commits = await log.on_reader(
                lambda s: CommitList(s, topic.spec.key).between(0, NEVER_US, 100)
            )
            return [commit.after[0] for commit in commits]

        every = await ends()
        assert every == [commit["b"][1][0] for commit in history.commits if "b" in commit]
        [partition] = topic.partitions
        await log.starts.advance(partition, partition.bounds.end // 2, 0, lambda: True)
        await log.truncate_expired()
        kept = await ends()
        assert kept == [end for end in every if end >= partition.bounds.begin] != every
        await log.delete_topic(log_pb2.DeleteTopicRequest(topic="b"))
        assert await ends() == []

    use(tmp_path, scenario, clock)
