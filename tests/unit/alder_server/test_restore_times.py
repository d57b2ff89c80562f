"""Restore points of different times are put together without dividing a commit."""

import random
import uuid

import pytest
from log_scenario import Clock, message, stream, use

from alder.v1 import log_pb2
from alder_log.archive import commit_summary
from alder_log.archive.commit_summary import CommitSummary
from alder_server.saving.whole_commits import RestoreTimes


@pytest.mark.parametrize("seed", range(6))
def test_no_choice_of_points_and_time_divides_a_commit(tmp_path, monkeypatch, seed):
    monkeypatch.setattr(commit_summary, "NEWEST_MAX", 5)
    monkeypatch.setattr(commit_summary, "_PERIODS_MAX", 3)
    monkeypatch.setattr(commit_summary, "SECOND_US", 10)
    monkeypatch.setattr("alder_server.saving.whole_commits.SECOND_US", 10)
    chance, clock, commits, points = random.Random(seed), Clock(), [], {}

    async def write(log):
        for name in "abc":
            await log.create_topic(log_pb2.CreateTopicRequest(topic=name, partitions=1))
        topics = {str(topic.spec.topic_id): topic for topic in log.topics.by_name.values()}
        summaries = {topic_id: CommitSummary() for topic_id in topics}
        for step in range(80):
            for topic_id, topic in topics.items():
                if not step or chance.random() < 0.2:
                    saved = await log.state_of(topic)
                    await summaries[topic_id].add_to(saved, topic, log)
                    points.setdefault(topic_id, []).append(saved)
            clock.now_us = log.now_us() + chance.choice([0, 1, 7, 100])
            written = chance.sample(list(topics), chance.randint(1, 2))
            messages = [message("1", "2", topic=topics[key].spec.name) for key in written]
            for request in messages:
                request.commit.last = request is messages[-1]
            await log.append(stream(*messages))
            first_us = clock.now_us
            commits.append(
                [
                    (key, first_us + n)
                    for n, key in enumerate(sorted(written * 2, key=written.index))
                ]
            )

    use(tmp_path, write, clock)
    kept_any = False
    for _ in range(200):
        logs = {topic_id: chance.choice(own) for topic_id, own in points.items()}
        times = RestoreTimes(chance.choice([None, chance.choice(chance.choice(commits))[1]]))
        while True:
            for topic_id, log in logs.items():
                times.note(topic_id, str(uuid.UUID(topic_id)), log, is_cut=True)
            if not times.move_back():
                break
        until = {
            key: min(log.time_us - 1, times.of(key) or log.time_us) for key, log in logs.items()
        }
        for records in commits:
            [is_kept] = {time_us <= until[key] for key, time_us in records}
            kept_any |= is_kept
    assert kept_any
